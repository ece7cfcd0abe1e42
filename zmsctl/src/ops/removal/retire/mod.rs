//! Deletes the copies that migrations have left on a cluster.

mod checks;
mod letters;

use std::collections::BTreeMap;

use futures_util::{StreamExt, stream};
use zms_core::migration::CopyNote;
use zms_sdk_client::{ClusterName, TopicName};

pub(crate) use self::checks::{Examiner, Overrides, Prospect, Retirement, check_auto_creation};
use super::{delete_copy, lock, obstacle, reason, unknown};
use crate::{
    context::Context,
    error::CommandError,
    ops::{
        inventory::{Inventory, loss::Loss},
        problem::Problem,
    },
    signal::Interrupt,
};

/// The number of topics that are locked and deleted at a time. A lock also delays a failover.
const CONCURRENT_DELETIONS: usize = 4;

/// The result for one copy.
pub(crate) struct Retired {
    pub(crate) retirement: Retirement,
    pub(crate) result: Result<(), Problem>,
}

/// Checks again each copy that the operator has agreed to, and deletes it unless more would be lost than was
/// `shown`. Ctrl-C starts no further deletion, so the later copies have no result.
pub(crate) async fn retire_all(
    context: &Context,
    shown: &[Retirement],
    overrides: Overrides,
) -> Result<Vec<Retired>, CommandError> {
    let mut by_cluster = BTreeMap::<&ClusterName, Vec<_>>::new();
    for retirement in shown {
        by_cluster.entry(&retirement.cluster).or_default().push(retirement);
    }
    let mut interrupt = Interrupt::install()?;
    let mut all = Vec::new();
    for (cluster, shown) in by_cluster {
        let inventory = &Inventory::new(context).await?;
        let examiner = Examiner { inventory, cluster, overrides };
        let topics: Vec<_> = shown.iter().map(|it| it.topic.clone()).collect();
        let Some(found) = interrupt.cancellable(examiner.former(&topics)).await else { break };
        let found = found.unwrap_or_else(|problem| {
            let checks = vec![unknown("registry", &problem)];
            topics
                .iter()
                .map(|topic| Retirement { checks: checks.clone(), ..examiner.unexamined(topic) })
                .collect()
        });
        let deletions = stream::iter(found.into_iter().zip(shown)).take_until(interrupt.received());
        let deletions = deletions.map(|(mut retirement, shown)| async move {
            let result = Box::pin(retire(inventory, &mut retirement, &shown.losses)).await;
            Retired { retirement, result }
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

async fn retire(
    inventory: &Inventory<'_>,
    retirement: &mut Retirement,
    accepted: &[Loss],
) -> Result<(), Problem> {
    let Retirement { topic, cluster, basis, copy, checks, losses, letters } = retirement;
    let Some(basis) = basis.as_mut().filter(|_| obstacle(checks).is_none()) else {
        let refusal = Problem::refused(obstacle(checks).map_or_default(reason));
        return if is_gone(inventory, topic, cluster).await { Ok(()) } else { Err(refusal) };
    };
    if let Some(loss) = losses.iter().find(|loss| !loss.is_within(accepted)) {
        return Err(Problem::refused(format!("{loss} would be lost, which is more than was shown")));
    }
    // A later topic of this name starts at offset 0 again.
    basis.record.forget_barriers(cluster);
    let mut has_started = false;
    let work = async {
        has_started = true;
        if let Some(copy) = &copy {
            Box::pin(letters::carry(inventory, copy, letters)).await?;
            delete_copy(copy).await?;
        }
        inventory.migrator.note_copy(topic, cluster, &CopyNote::Retired).await.map_err(CommandError::from)?;
        inventory.migrator.forget_plain_claims(topic, cluster).await.map_err(CommandError::from)?;
        // This removes the ACLs of the fence, which outlive the topic, and the record's memory of it.
        inventory.migrator.reopen(topic, cluster).await.map_err(CommandError::from)?;
        Ok(())
    };
    let result = lock::hold(basis, inventory.admin.registry(), topic, work).await;
    if result.is_err() && !has_started {
        // Another command may have taken the lock for the same copy.
        let brokers = &inventory.cluster(cluster).await?.brokers;
        let is_deleted = async || Ok(is_gone(inventory, topic, cluster).await);
        return brokers.await_reported("deleted the topic", is_deleted).await.or(result);
    }
    result
}

async fn is_gone(inventory: &Inventory<'_>, topic: &TopicName, cluster: &ClusterName) -> bool {
    matches!(async { inventory.cluster(cluster).await?.brokers.topic(topic).await }.await, Ok(None))
}
