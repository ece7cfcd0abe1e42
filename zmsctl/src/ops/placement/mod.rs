//! Reads the load of a pool's clusters for the planner in [`zms_core::placement`].
//!
//! Every command that shows a load or acts on one gets it from a [`PoolLoad`].

mod choice;
mod families;
mod measurement;
mod model;
pub(crate) mod moves;
pub(crate) mod rebalance;
mod rows;
pub(crate) mod spread;

use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::join_all;
use zms_core::{
    metadata::PoolSettings,
    placement::{self, Pool},
    zmsctl,
};
use zms_sdk_client::{ClusterName, TopicName};
use zms_sdk_operator::admin::{Admin, AdminError, ClusterMeta};

use self::measurement::Measurement;
pub(crate) use self::{
    choice::{Choice, choose_standby},
    rows::{LoadRow, all_rows, percent},
};
use crate::{
    context::Context,
    error::CommandError,
    ops::{
        problem::Problem,
        registry::{group_links, snapshot::Snapshot},
    },
};

/// Some clusters with their topics. `members` and `units` have the indices of the `model`.
pub(crate) struct PoolLoad {
    pub(crate) name: String,
    pub(crate) members: Vec<Member>,
    pub(crate) units: Vec<UnitTopics>,
    pub(crate) model: Pool,
    /// The migrations that have started on one of the clusters, with their sources and targets.
    pub(crate) running: BTreeMap<TopicName, (ClusterName, ClusterName)>,
    /// The copies that finished migrations have left behind, other than standbys.
    pub(crate) former_copies: BTreeSet<(ClusterName, TopicName)>,
}

pub(crate) struct Member {
    pub(crate) name: ClusterName,
    settings: PoolSettings,
    measurement: Result<Measurement, Problem>,
}

/// The topics of one unit.
pub(crate) struct UnitTopics {
    pub(crate) topics: Vec<TopicName>,
    /// When the last migration of one of them ended, in Unix milliseconds.
    pub(crate) migrated_at_ms: Option<u64>,
}

impl PoolLoad {
    /// Measures the clusters of a pool, and `outsider` even if it is not one of them.
    pub(crate) async fn read(
        context: &Context,
        admin: &Admin,
        pool: &str,
        outsider: Option<&ClusterName>,
    ) -> Result<Self, CommandError> {
        let snapshot = Snapshot::read(admin.registry()).await?;
        let mut clusters = members_of(&snapshot, pool)?;
        if let Some(name) = outsider.filter(|name| !clusters.contains_key(*name)) {
            clusters.insert(name.clone(), PoolSettings::default());
        }
        let groups = group_links::read(admin, snapshot.groups.readable()).await?;
        // Only a drain moves the topics of plain groups.
        let plain = match outsider {
            Some(source) => context.migrator().await?.plain_families(source).await?,
            None => Vec::new(),
        };
        Ok(model::build(pool, Member::measure_all(context, admin, clusters).await, &snapshot, &groups, plain))
    }

    pub(crate) fn index_of(&self, cluster: &ClusterName) -> Option<usize> {
        self.members.iter().position(|member| member.name == *cluster)
    }
}

impl Member {
    async fn measure_all(
        context: &Context,
        admin: &Admin,
        clusters: BTreeMap<ClusterName, PoolSettings>,
    ) -> Vec<Self> {
        let measure = async |(name, settings): (ClusterName, PoolSettings)| {
            let measurement = Measurement::take(context, admin, &name).await;
            Self { name, settings, measurement }
        };
        join_all(clusters.into_iter().map(&measure)).await
    }

    /// Returns why the cluster's load is unknown, if it is.
    pub(crate) fn problem(&self) -> Option<&Problem> {
        self.measurement.as_ref().err()
    }

    /// Returns why the cluster takes no topics, if it does not.
    fn closure(&self) -> Option<String> {
        match &self.measurement {
            Err(problem) => Some(format!("its load is unknown: {problem}")),
            Ok(measurement) if measurement.footprint.brokers_down.is_empty() => None,
            Ok(measurement) => {
                Some(format!("brokers are down: {}", measurement.footprint.brokers_down.join(", ")))
            }
        }
    }

    fn limits(&self) -> placement::Cluster {
        let footprint = self.measurement.as_ref().ok().map(|measurement| &measurement.footprint);
        let brokers = footprint.map_or(0, |it| it.brokers + it.brokers_down.len() as u64);
        placement::Cluster {
            max_replicas: self.settings.max_replicas.unwrap_or(brokers * placement::REPLICAS_PER_BROKER),
            max_rate: self.settings.max_rate,
            max_replication: footprint.map_or(0, |it| it.max_replication),
            is_open: self.closure().is_none(),
            ..placement::Cluster::default()
        }
    }
}

pub(crate) fn settings_of(cluster: &ClusterMeta) -> Result<PoolSettings, AdminError> {
    cluster.pool_settings().map_err(AdminError::Unreadable)
}

/// Returns the clusters that are in a pool, by pool.
fn pools(snapshot: &Snapshot) -> Result<BTreeMap<String, BTreeMap<ClusterName, PoolSettings>>, AdminError> {
    let mut pools = BTreeMap::<_, BTreeMap<_, _>>::new();
    for (name, cluster) in snapshot.clusters.readable() {
        let settings = settings_of(cluster)?;
        if let (Some(pool), Ok(name)) = (settings.pool.clone(), name.parse()) {
            pools.entry(pool).or_default().insert(name, settings);
        }
    }
    Ok(pools)
}

fn members_of(snapshot: &Snapshot, pool: &str) -> Result<BTreeMap<ClusterName, PoolSettings>, CommandError> {
    let members = pools(snapshot)?.remove(pool).ok_or_else(|| no_such_pool(pool))?;
    let entries = members.keys().filter_map(|name| Some((name.as_str(), snapshot.clusters.get(name).ok()??)));
    ensure_one_engine(pool, entries)?;
    Ok(members)
}

pub(crate) fn no_such_pool(pool: &str) -> CommandError {
    CommandError::Missing(format!(
        "no cluster is in pool {pool}; `zmsctl pool show` lists the pools, and `{}` adds a cluster",
        zmsctl!("cluster set NAME --pool {}", pool)
    ))
}

/// A migration between engines changes a topic's limits and features, so no planner may choose one.
pub(crate) fn ensure_one_engine<'a>(
    pool: &str,
    mut members: impl Iterator<Item = (&'a str, &'a ClusterMeta)>,
) -> Result<(), CommandError> {
    let Some((first, entry)) = members.next() else { return Ok(()) };
    match members.find(|(_, other)| other.broker != entry.broker) {
        None => Ok(()),
        Some((name, other)) => Err(CommandError::Refused(format!(
            "the clusters of pool {pool} must have one kind of broker, but {first} runs {} and {name} runs {}",
            entry.broker, other.broker
        ))),
    }
}
