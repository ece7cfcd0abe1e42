//! Finds where topics are after a restore of the registry, and corrects their nodes.
//!
//! `doctor`, its repair and the commands that could split a topic all decide from a [`Survey`].

mod copies;
pub(crate) mod plan;
mod survey;

use zms_core::{
    migration::restore::{Doubt, locate},
    zmsctl,
};
use zms_sdk_client::{ClusterName, TopicName};
use zms_sdk_operator::admin::{LiveClient, StrayClient};

pub(crate) use self::survey::{Survey, Surveyor};
use super::{inventory::Inventory, problem::Problem};
use crate::context::Context;

/// The command that repairs the registry.
pub(crate) const REPAIR: &str = "zmsctl doctor --repair";

/// Fails if the registry sends `topic` to `cluster`, although the topic has moved on. Creating or reopening it
/// there would give it a second copy that accepts writes.
pub(crate) async fn ensure_not_moved(
    context: &Context,
    topic: &TopicName,
    cluster: &ClusterName,
) -> Result<(), Problem> {
    let inventory = Inventory::new(context).await?;
    let is_listed = inventory.admin.topic(topic).await.is_ok_and(|entry| entry.cluster == *cluster);
    let uses_topic = |client: &LiveClient| StrayClient::unlisted(client, topic).is_some();
    if !is_listed && !inventory.admin.unlisted_clients().await?.iter().any(uses_topic) {
        return Ok(());
    }
    let survey = Surveyor::new(&inventory, Some(topic)).await?.survey(topic).await?;
    let is_elsewhere = match locate(&survey.evidence) {
        Ok(home) => home != *cluster,
        Err(doubt) => matches!(doubt, Doubt::UnknownCluster(_) | Doubt::Several(_)),
    };
    match survey.sign_of_restore().filter(|_| is_elsewhere) {
        Some(sign) => Err(Problem::refused(format!(
            "nothing was changed, because the registry may have been restored: topic {topic} {sign}; run `{REPAIR}`, or \
             `{}` if it does belong on {cluster}",
            zmsctl!("doctor --repair --topic {} --to {}", topic, cluster)
        ))),
        None => Ok(()),
    }
}
