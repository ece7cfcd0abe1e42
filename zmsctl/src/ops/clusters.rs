//! The checks and changes of a cluster that need its brokers or other entries.

use std::time::Duration;

use zms_core::{metadata::path, migration::Record};
use zms_sdk::{
    ClusterName,
    admin::{Admin, AdminError, ClusterMeta},
};

use super::placement::ensure_one_engine;
use crate::{
    context::{Context, connect_cluster, open_cluster, run_blocking},
    error::CommandError,
};

/// Asks the brokers for the cluster's id. Returns `None` for brokers without a stable one.
pub(crate) async fn stable_id(
    admin: &Admin,
    name: &ClusterName,
    cluster: &ClusterMeta,
    timeout: Duration,
) -> Result<Option<String>, CommandError> {
    let client = open_cluster(admin, name, cluster)?;
    run_blocking(move || {
        let id = client.cluster_id(timeout).map_err(|error| CommandError::Other(error.to_string()))?;
        Ok(client.capabilities().stable_cluster_id.then_some(id))
    })
    .await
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
    let client = connect_cluster(&admin, &cluster).await?;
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
