//! Names the other groups that would receive replayed letters.

use std::collections::BTreeMap;

use serde_json::json;
use zms_sdk_client::{GroupName, TopicName};

use crate::{
    context::{Context, Output},
    error::CommandError,
    ops::failure_topics::letters::audience::{self, Audience},
    output::print::note,
    text::plural,
};

/// Prints to stderr who receives the letters for each topic. Returns whether other groups do, or might.
pub(super) async fn announce(
    context: &Context,
    group: &GroupName,
    origins: &BTreeMap<TopicName, u64>,
) -> Result<bool, CommandError> {
    let audiences = audience::find(context, group, origins.keys()).await?;
    for ((topic, letters), audience) in origins.iter().zip(&audiences) {
        if !audience.has_own_group {
            note(&format!("warning: group {group} is not registered for topic {topic}"));
        }
        note(&describe(audience, context.output(), topic, *letters));
    }
    Ok(!audiences.iter().all(Audience::is_empty))
}

fn describe(audience: &Audience, output: Output, topic: &TopicName, letters: u64) -> String {
    let Audience { registered, unregistered, unknown, .. } = audience;
    if output == Output::Json {
        let groups = json!({ "registered": registered, "unregistered": unregistered, "unknown": unknown });
        return json!({ "topic": topic.as_str(), "letters": letters, "otherGroups": groups }).to_string();
    }
    let replay = format!("a replay sends {} to topic {topic}", plural(letters, "letter"));
    if audience.is_empty() {
        return format!("{replay}, which no other group reads");
    }
    let lines = (registered.iter().map(|name| format!("group {name}")))
        .chain(unregistered.iter().map(|name| format!("group {name} (not registered)")))
        .chain(unknown.iter().map(|reason| format!("possibly groups that are not registered ({reason})")));
    format!("{replay}, which is also read by:\n  {}", lines.collect::<Vec<_>>().join("\n  "))
}
