//! Declares copies to be ours. The [inventory](crate::ops::inventory) judges the others.

use zms_sdk_client::{ClusterName, TopicName};

use crate::{context::Context, error::CommandError, ops::brokers::Connections};

/// Adopts the existing copies of registered topics. Adopts none if one is missing.
pub(crate) async fn adopt(
    context: &Context,
    topics: &[TopicName],
    cluster: &ClusterName,
) -> Result<(), CommandError> {
    let admin = context.admin().await?;
    let brokers = Connections::default().to(context, cluster).await?;
    for topic in topics {
        admin.topic(topic).await?;
        if brokers.topic(topic).await?.is_none() {
            return Err(CommandError::Missing(format!("topic {topic} does not exist on cluster {cluster}")));
        }
    }
    let migrator = context.migrator().await?;
    for topic in topics {
        migrator.adopt(topic, cluster).await?;
    }
    Ok(())
}
