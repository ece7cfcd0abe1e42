//! Creates a registered group on brokers that need that before a Java consumer can receive anything.

use std::time::Duration;

use zms_core::metadata::{BrokerKind, name::shell_quoted};
use zms_sdk::{
    ClusterName, GroupName, TopicName,
    admin::{Admin, GroupMeta},
};

use crate::{
    context::{connect_cluster, run_blocking},
    error::CommandError,
    output::print::note,
    unread::clusters_of,
};

/// The entry is written by now, and an SDK consumer creates its own group, so a failure is a warning.
pub(crate) async fn on_brokers(admin: &Admin, name: &GroupName, group: &GroupMeta, timeout: Duration) {
    for meta in group.per_topic() {
        for cluster in clusters_of(&meta.cluster, meta.gate.as_ref()) {
            if let Err(error) = on_cluster(admin, &cluster, name.clone(), meta.topic.clone(), timeout).await {
                note(&format!(
                    "warning: group {name} may be missing on the brokers of cluster {cluster}, where Java consumers \
                     would then receive nothing: {error}; after the fix, run `{}`",
                    command(name, &meta.cluster)
                ));
            }
        }
    }
}

/// Returns the command that creates the group and leaves its entry as it is.
pub(crate) fn command(name: &GroupName, cluster: &ClusterName) -> String {
    format!("zmsctl group set {} --cluster {}", shell_quoted(name), shell_quoted(cluster))
}

pub(super) async fn on_cluster(
    admin: &Admin,
    cluster: &ClusterName,
    group: GroupName,
    topic: TopicName,
    timeout: Duration,
) -> Result<(), CommandError> {
    if admin.cluster(cluster).await.is_ok_and(|entry| entry.broker == BrokerKind::RocketMq) {
        let client = connect_cluster(admin, cluster).await?;
        let failed = |error: zms_sdk::spi::EngineError| CommandError::Other(error.reason);
        run_blocking(move || client.create_group(&group, &topic, timeout).map_err(failed)).await?;
    }
    Ok(())
}
