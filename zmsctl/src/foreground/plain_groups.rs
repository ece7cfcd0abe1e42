//! Adds the states of a topic's plain groups to a report or a status.

use serde_json::{Value, json};
use zms_sdk::{TopicName, migration::Migrator};

use crate::{ops::migration::plain_groups, wrap};

/// Each group's first line begins with `prefix`. A topic without such groups gets no further key.
pub(crate) async fn add(
    migrator: &Migrator,
    topic: &TopicName,
    prefix: &str,
    value: &mut Value,
    text: &mut String,
) {
    match migrator.hand_overs(topic).await {
        Ok(states) if states.is_empty() => {}
        Ok(states) => {
            text.push_str(&plain_groups::text_of_all(prefix, &states));
            value["plainGroups"] = json!(states);
        }
        Err(error) => {
            text.push_str(&(wrap::hanging(prefix, &format!("the plain groups are unknown: {error}")) + "\n"));
            value["plainGroupsError"] = json!(error.to_string());
        }
    }
}
