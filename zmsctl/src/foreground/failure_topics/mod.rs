//! Shows the migrations of the [retry and dead-letter topics](zms_sdk_operator::migration::failure_topics)
//! of a topic's groups.
//!
//! - [`inspection`] adds them to the commands that change nothing.
//! - [`runs`] displays their migrations.

pub(crate) mod inspection;
mod runs;

use serde_json::{Value, json};
use zms_sdk_operator::migration::failure_topics::{FailureTopic, Selection};

pub(crate) use self::runs::Runs;
use crate::{context::Output, output::print::note};

/// The key under which the report of one topic lists these topics.
const KEY: &str = "failureTopics";

fn kind(topic: &FailureTopic) -> &'static str {
    if topic.is_retries { "retry topic" } else { "dead-letter topic" }
}

/// Adds the topic's name and role to a JSON object.
fn label(topic: &FailureTopic, mut value: Value) -> Value {
    value["topic"] = json!(topic.name.as_str());
    value["group"] = json!(topic.group.as_str());
    value["kind"] = json!(if topic.is_retries { "retries" } else { "deadLetters" });
    value
}

pub(crate) fn announce_staying(selection: &Selection, output: Output) {
    for (_, reason) in selection.staying.iter().filter(|_| output == Output::Table) {
        note(reason);
    }
}
