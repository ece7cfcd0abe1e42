//! Deletes the copies that migrations have left on a cluster.

mod checks;

use std::collections::BTreeMap;

use futures_util::{StreamExt, stream};
use zms_sdk::{
    ClusterName, TopicName,
    migration::{Check, Migrator},
};

use self::checks::check_auto_creation;
use super::obstacle;
use crate::{
    context::Context,
    error::CommandError,
    ops::{brokers::Connections, problem::Problem, removal::lock},
    signal::Interrupt,
};

pub(crate) use self::checks::{Retirement, examine};

/// The number of topics that are locked and deleted at a time. A lock also delays a failover.
const CONCURRENT_DELETIONS: usize = 4;

/// Returns the check that keeps every topic of `cluster` from being retired, if there is one.
pub(crate) async fn cluster_obstacle(
    context: &Context,
    cluster: &ClusterName,
    accepts_auto_creation: bool,
) -> Result<Option<Check>, CommandError> {
    let brokers = Connections::default().to(context, cluster).await?;
    Ok(obstacle(&[check_auto_creation(&brokers, accepts_auto_creation).await]).cloned())
}

/// The result for one copy.
pub(crate) struct Retired {
    pub(crate) cluster: ClusterName,
    pub(crate) retirement: Retirement,
    pub(crate) result: Result<(), Problem>,
}

/// Checks each copy, and deletes those that pass. The operator has agreed. Ctrl-C starts no further deletion, so
/// the later copies have no result.
pub(crate) async fn retire_all(
    context: &Context,
    copies: &BTreeMap<ClusterName, Vec<TopicName>>,
    accepts_auto_creation: bool,
) -> Result<Vec<Retired>, CommandError> {
    let migrator = &context.migrator().await?;
    let mut interrupt = Interrupt::install()?;
    let mut all = Vec::new();
    for (cluster, topics) in copies {
        let found =
            interrupt.cancellable(examine(context, migrator, cluster, topics, accepts_auto_creation)).await;
        let Some(found) = found else { break };
        let found = found.unwrap_or_else(|error| unexamined(topics, &error.into()));
        let deletions =
            stream::iter(found).take_until(interrupt.received()).map(|mut retirement| async move {
                let result = delete(context, migrator, cluster, &mut retirement).await;
                Retired { cluster: cluster.clone(), retirement, result }
            });
        let results: Vec<_> = deletions.buffered(CONCURRENT_DELETIONS).collect().await;
        let was_interrupted = results.len() < topics.len();
        all.extend(results);
        if was_interrupted {
            break;
        }
    }
    Ok(all)
}

fn unexamined(topics: &[TopicName], problem: &Problem) -> Vec<Retirement> {
    let checks = vec![super::unknown("registry", problem)];
    topics
        .iter()
        .map(|topic| Retirement { topic: topic.clone(), basis: None, copy: None, checks: checks.clone() })
        .collect()
}

async fn delete(
    context: &Context,
    migrator: &Migrator,
    cluster: &ClusterName,
    retirement: &mut Retirement,
) -> Result<(), Problem> {
    let Retirement { topic, basis, copy, checks } = retirement;
    let Some(basis) = basis.as_mut().filter(|_| obstacle(checks).is_none()) else {
        let reason =
            |check: &Check| format!("{}; do: {}", check.detail, check.remedy.as_deref().unwrap_or_default());
        return Err(Problem::refused(obstacle(checks).map(reason).unwrap_or_default()));
    };
    // A later topic of this name starts at offset 0 again.
    basis.record.forget_barriers(cluster);
    let work = async {
        if let Some(copy) = &copy {
            copy.delete().await?;
        }
        // This removes the ACLs of the fence, which outlive the topic, and the record's memory of it.
        migrator.reopen(topic, cluster).await.map_err(CommandError::from)?;
        Ok(())
    };
    lock::hold(basis, &context.registry().await?, topic, work).await
}
