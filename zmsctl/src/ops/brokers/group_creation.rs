//! Creates a registered group on brokers that need that before a Java consumer can receive anything.

use std::time::Duration;

use zms_core::{metadata::BrokerKind, zmsctl};
use zms_sdk_client::{ClusterName, GroupName, TopicName};
use zms_sdk_operator::admin::Admin;

use crate::{context::run_blocking, error::CommandError, ops::brokers::endpoint::Endpoint};

/// Returns the command that creates the group and leaves its entry as it is.
pub(crate) fn command(name: &GroupName, cluster: &ClusterName) -> String {
    zmsctl!("group set {} --cluster {}", name, cluster).to_string()
}

pub(crate) async fn on_cluster(
    admin: &Admin,
    cluster: &ClusterName,
    group: GroupName,
    topic: TopicName,
    timeout: Duration,
) -> Result<(), CommandError> {
    if admin.cluster(cluster).await.is_ok_and(|entry| entry.broker == BrokerKind::RocketMq) {
        let client = Endpoint::read(admin, cluster).await?.admin()?;
        let failed = |error: zms_sdk_client::engine::EngineError| CommandError::Other(error.reason);
        run_blocking(move || client.create_group(&group, &topic, timeout).map_err(failed)).await?;
    }
    Ok(())
}
