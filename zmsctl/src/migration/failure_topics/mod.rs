//! Runs and shows the migrations of the [retry and dead-letter topics](crate::ops::migration::failure_topics)
//! of a topic's groups.
//!
//! - [`inspection`] adds them to the commands that change nothing.
//! - [`runs`] runs their migrations.

mod inspection;
mod runs;

use serde_json::{Value, json};

pub(crate) use self::runs::Runs;
use crate::{
    context::Output,
    ops::migration::failure_topics::{FailureTopic, Selection},
    output::print::note,
};

/// The key under which the report of one topic lists these topics.
const KEY: &str = "failureTopics";

impl FailureTopic {
    fn kind(&self) -> &'static str {
        if self.is_retries { "retry topic" } else { "dead-letter topic" }
    }

    /// Adds the topic's name and role to a JSON object.
    fn label(&self, mut value: Value) -> Value {
        value["topic"] = json!(self.name.as_str());
        value["group"] = json!(self.group.as_str());
        value["kind"] = json!(if self.is_retries { "retries" } else { "deadLetters" });
        value
    }
}

impl Selection {
    pub(crate) fn announce_staying(&self, output: Output) {
        for (_, reason) in self.staying.iter().filter(|_| output == Output::Table) {
            note(reason);
        }
    }
}
