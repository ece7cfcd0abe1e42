//! Adds the states of a topic's plain groups to a report or a status.

use serde_json::{Value, json};
use zms_sdk_client::TopicName;
use zms_sdk_operator::migration::{MigrationError, Migrator, hand_over::HandOver};

use crate::{ops::migration::plain_groups, wrap};

/// Each group's first line begins with `prefix`. A topic without such groups gets no further key.
pub(crate) async fn add(
    migrator: &Migrator,
    topic: &TopicName,
    prefix: &str,
    value: &mut Value,
    text: &mut String,
) {
    text.push_str(&match add_to_value(migrator, topic, value).await {
        Ok(states) => plain_groups::text_of_all(prefix, &states),
        Err(error) => wrap::hanging(prefix, &format!("the plain groups are unknown: {error}")) + "\n",
    });
}

/// Like [`add`], for a caller that describes the states itself.
pub(super) async fn add_to_value(
    migrator: &Migrator,
    topic: &TopicName,
    value: &mut Value,
) -> Result<Vec<HandOver>, MigrationError> {
    let states = migrator.hand_overs(topic).await;
    match &states {
        Ok(states) if states.is_empty() => {}
        Ok(states) => value["plainGroups"] = json!(states),
        Err(error) => value["plainGroupsError"] = json!(error.to_string()),
    }
    states
}
