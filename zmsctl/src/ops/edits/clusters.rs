//! The checks and changes of a cluster that need its brokers or other entries.

use std::time::Duration;

use zms_core::{
    metadata::{BrokerKind, path},
    migration::Record,
    routing::resolve::ASSUMED_PRODUCER_EXPIRATION,
};
use zms_sdk::{
    ClusterName,
    admin::{Admin, AdminError, ClusterMeta},
    spi::BrokerSettings,
};

use crate::{
    context::{Context, run_blocking},
    error::CommandError,
    ops::{brokers::endpoint::Endpoint, placement::ensure_one_engine},
};

/// Asks the brokers for the cluster's id. Returns `None` for brokers without a stable one.
pub(crate) async fn stable_id(
    admin: &Admin,
    name: &ClusterName,
    cluster: &ClusterMeta,
    timeout: Duration,
) -> Result<Option<String>, CommandError> {
    let client = Endpoint::of(admin, name, cluster)?.admin()?;
    run_blocking(move || {
        let id = client.cluster_id(timeout).map_err(|error| CommandError::Other(error.to_string()))?;
        Ok(client.capabilities().stable_cluster_id.then_some(id))
    })
    .await
}

/// Returns the brokers' shortest producer expiration, if it is shorter than clients assume.
pub(crate) fn short_producer_expiration(brokers: &[BrokerSettings]) -> Option<Duration> {
    let of = |BrokerSettings { settings, .. }: &BrokerSettings| {
        // Before Kafka 3.4, producers expire with transactional ids.
        let ms =
            settings.get("producer.id.expiration.ms").or(settings.get("transactional.id.expiration.ms"))?;
        ms.parse().ok().map(Duration::from_millis)
    };
    brokers.iter().filter_map(of).min().filter(|it| *it < ASSUMED_PRODUCER_EXPIRATION)
}

/// Stores a Kafka cluster's [`short_producer_expiration`] in its entry. Returns a warning if it cannot be
/// read, because a cluster may be registered before its brokers run.
pub(crate) async fn record_producer_expiration(
    admin: &Admin,
    name: &ClusterName,
) -> Result<Option<String>, AdminError> {
    const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
    const TIMEOUT: Duration = Duration::from_secs(10);
    let cluster = admin.cluster(name).await?;
    if cluster.broker != BrokerKind::Kafka {
        return Ok(None);
    }
    let read = async {
        let client = Endpoint::of(admin, name, &cluster)?.admin()?;
        run_blocking(move || {
            let settings = client.cluster_id(CONNECT_TIMEOUT).and_then(|_| client.broker_settings(TIMEOUT));
            settings.map_err(|it| CommandError::Other(it.to_string()))
        })
        .await
    };
    match read.await.map(|brokers| short_producer_expiration(&brokers)) {
        Ok(found) if found == cluster.producer_expiration() => {}
        Ok(found) => drop(admin.set_cluster(name, |it| it.set_producer_expiration(found)).await?),
        Err(error) => {
            return Ok(Some(format!(
                "cannot read the producer expiration ({error}). Once that is resolved, run: zmsctl doctor --cluster {name}"
            )));
        }
    }
    Ok(None)
}

/// Fails if the cluster would join a pool with another kind of broker.
pub(crate) async fn check_pool(
    admin: &Admin,
    pool: &str,
    name: &ClusterName,
    cluster: &ClusterMeta,
) -> Result<(), CommandError> {
    let entries = admin.clusters().await?;
    let others = entries.iter().filter_map(|it| Some((it.name.as_str(), it.meta.as_ref().ok()?.as_ref()?)));
    let members =
        others.filter(|(_, other)| other.pool_settings().is_ok_and(|it| it.pool.as_deref() == Some(pool)));
    ensure_one_engine(pool, members.chain([(name.as_str(), cluster)]))
}

/// Removes the queues of a RocketMQ broker that is gone, and returns the topics that had any.
pub(crate) async fn forget_broker(
    context: &Context,
    cluster: ClusterName,
    broker: String,
) -> Result<Vec<String>, CommandError> {
    let admin = context.admin().await?;
    // A migration stores offsets by partition number.
    let migrated = admin.registry().children(path::MIGRATIONS).await.map_err(AdminError::from)?;
    for topic in migrated.unwrap_or_default().iter().filter_map(|name| name.parse().ok()) {
        let record = admin.migration(&topic).await?.filter(Record::is_running);
        if record.is_some_and(|record| record.from.iter().chain(&record.to).any(|it| *it == cluster)) {
            return Err(CommandError::Refused(format!(
                "topic {topic} is migrating from or to cluster {cluster}; end that first, as `zmsctl migrate status {topic}` describes"
            )));
        }
    }
    let client = Endpoint::read(&admin, &cluster).await?.admin()?;
    let timeout = context.timeout();
    run_blocking(move || match client.forget_broker(&broker, timeout) {
        Err(error) => {
            let what = format!("cannot forget {broker} in all topics (the command is safe to repeat)");
            Err(CommandError::Cluster { cluster, what, error })
        }
        Ok(None) => Err(CommandError::Refused(format!("cluster {cluster} is not a RocketMQ cluster"))),
        Ok(Some(topics)) if topics.is_empty() => {
            Err(CommandError::Missing(format!("no topic of cluster {cluster} has queues on {broker}")))
        }
        Ok(Some(topics)) => Ok(topics),
    })
    .await
}
