//! The load of each cluster, as `pool show`, `doctor`, `watch` and `serve` report it.

use serde_json::{Value, json};
use zms_core::placement::{Assignment, Usage};
use zms_sdk::{ClusterName, admin::Admin};

use super::{Member, PoolLoad, model, pools, settings_of};
use crate::{
    context::Context,
    error::CommandError,
    ops::{problem::PROBLEM, snapshot::Snapshot},
};

/// Converts a share to a percentage with one decimal.
pub(crate) fn percent(share: f64) -> f64 {
    (share * 1000.0).round() / 10.0
}

/// Returns a row for each cluster that is in a pool and passes `filter`.
pub(crate) async fn all_rows(
    context: &Context,
    filter: impl Fn(&str, &ClusterName) -> bool,
) -> Result<Vec<Value>, CommandError> {
    let admin = context.admin().await?;
    if !has_pools(&admin).await? {
        return Ok(Vec::new());
    }
    let snapshot = Snapshot::read(admin.registry()).await?;
    let mut pools = pools(&snapshot)?;
    pools.retain(|pool, members| members.keys().any(|cluster| filter(pool, cluster)));
    let loads = pools.into_iter().map(|(pool, members)| {
        let (admin, snapshot, filter) = (&admin, &snapshot, &filter);
        async move {
            // The groups' links decide what moves together, and do not change a cluster's figures.
            let load = model::build(&pool, Member::measure_all(context, admin, members).await, snapshot, &[]);
            let rows = load.members.iter().zip(load.rows());
            rows.filter(|(member, _)| filter(&pool, &member.name)).map(|(_, row)| row).collect::<Vec<_>>()
        }
    });
    Ok(futures_util::future::join_all(loads).await.concat())
}

/// Spares a registry without pools the read of all its entries.
async fn has_pools(admin: &Admin) -> Result<bool, CommandError> {
    for entry in admin.clusters().await? {
        if let Ok(Some(cluster)) = &entry.meta
            && settings_of(cluster)?.pool.is_some()
        {
            return Ok(true);
        }
    }
    Ok(false)
}

impl PoolLoad {
    /// Describes each cluster as it is now.
    pub(crate) fn rows(&self) -> Vec<Value> {
        self.rows_after(&Assignment::new(&self.model), false)
    }

    /// Describes each cluster after the moves of `assignment`, with or without the copies that they leave
    /// behind.
    pub(crate) fn rows_after(&self, assignment: &Assignment<'_>, is_retired: bool) -> Vec<Value> {
        let mut topics = vec![0; self.members.len()];
        for (index, unit) in self.units.iter().enumerate() {
            topics[assignment.cluster_of(index)] += unit.topics.len();
        }
        let row = |index: usize| {
            let (member, live) = (&self.members[index], assignment.live(index));
            let mut row = json!({ "pool": member.settings.pool, "cluster": member.name.as_str(), "topics": topics[index] });
            let usage = if is_retired { live } else { assignment.held(index) };
            for (key, value) in self.figures(index, &usage, usage.replicas - live.replicas) {
                row[key] = if member.problem().is_none() { value } else { Value::Null };
            }
            if let Some(closure) = member.closure() {
                row[PROBLEM] = closure.into();
            }
            row
        };
        (0..self.members.len()).map(row).collect()
    }

    fn figures(&self, index: usize, usage: &Usage, former: u64) -> [(&'static str, Value); 7] {
        let limits = &self.model.clusters[index];
        let load = limits.load(usage);
        [
            ("replicas", usage.replicas.into()),
            ("former", former.into()),
            ("maxReplicas", limits.max_replicas.into()),
            ("peakRate", ((usage.peak_rate() * 10.0).round() / 10.0).into()),
            ("maxRate", limits.max_rate.into()),
            ("load", percent(load).into()),
            ("headroom", percent((1.0 - load).max(0.0)).into()),
        ]
    }
}
