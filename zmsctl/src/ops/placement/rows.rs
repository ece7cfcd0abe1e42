//! The load of each cluster, as `pool show`, `doctor`, `watch` and `serve` report it.

use serde::Serialize;
use zms_core::placement::{Assignment, Usage};
use zms_sdk_client::ClusterName;
use zms_sdk_operator::admin::Admin;

use super::{Member, PoolLoad, model, pools, settings_of};
use crate::{context::Context, error::CommandError, ops::registry::snapshot::Snapshot};

/// One cluster of a pool. The figures are `None` if its load is unknown.
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct LoadRow {
    pub(crate) pool: Option<String>,
    pub(crate) cluster: String,
    pub(crate) topics: usize,
    pub(crate) replicas: Option<u64>,
    pub(crate) former: Option<u64>,
    pub(crate) max_replicas: Option<u64>,
    pub(crate) peak_rate: Option<f64>,
    pub(crate) max_rate: Option<u64>,
    /// In percent, like the headroom.
    pub(crate) load: Option<f64>,
    pub(crate) headroom: Option<f64>,
    /// Why the cluster takes no topics.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) problem: Option<String>,
}

/// Converts a share to a percentage with one decimal.
pub(crate) fn percent(share: f64) -> f64 {
    (share * 1000.0).round() / 10.0
}

/// Returns a row for each cluster that is in a pool and passes `filter`.
pub(crate) async fn all_rows(
    context: &Context,
    filter: impl Fn(&str, &ClusterName) -> bool,
) -> Result<Vec<LoadRow>, CommandError> {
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
            let load = model::build(
                &pool,
                Member::measure_all(context, admin, members).await,
                snapshot,
                &[],
                Vec::new(),
            );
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
    pub(crate) fn rows(&self) -> Vec<LoadRow> {
        self.rows_after(&Assignment::new(&self.model), |_| 0)
    }

    /// Describes each cluster after the moves of `assignment`, and after up to `retired` replicas of its
    /// former copies have been deleted.
    pub(crate) fn rows_after(
        &self,
        assignment: &Assignment<'_>,
        retired: impl Fn(&ClusterName) -> u64,
    ) -> Vec<LoadRow> {
        let mut topics = vec![0; self.members.len()];
        for (index, unit) in self.units.iter().enumerate() {
            topics[assignment.cluster_of(index)] += unit.topics.len();
        }
        let row = |(index, member): (usize, &Member)| {
            let row = LoadRow {
                pool: member.settings.pool.clone(),
                cluster: member.name.to_string(),
                topics: topics[index],
                problem: member.closure(),
                ..LoadRow::default()
            };
            if member.problem().is_some() {
                return row;
            }
            let live = assignment.live(index);
            let former =
                (assignment.held(index).replicas - live.replicas).saturating_sub(retired(&member.name));
            let usage = Usage { replicas: live.replicas + former, ..live };
            let limits = &self.model.clusters[index];
            let load = limits.load(&usage);
            LoadRow {
                replicas: Some(usage.replicas),
                former: Some(former),
                max_replicas: Some(limits.max_replicas),
                peak_rate: Some((usage.peak_rate() * 10.0).round() / 10.0),
                max_rate: limits.max_rate,
                load: Some(percent(load)),
                headroom: Some(percent((1.0 - load).max(0.0))),
                ..row
            }
        };
        self.members.iter().enumerate().map(row).collect()
    }
}
