//! Reads and describes the states of plain groups.

use std::collections::BTreeMap;

use futures_util::{StreamExt, TryStreamExt, stream};
use zms_sdk_operator::migration::{
    Migrator,
    hand_over::{HandOver, State},
};

use crate::{
    error::CommandError,
    ops::CONCURRENCY,
    text::{
        details::is_verbose,
        fold::{LINE_OF_NAMES, by_key, names_within},
    },
    wrap,
};

/// More states than this are folded.
const MAX_LISTED: usize = 5;

/// Returns the states of all topics' groups.
pub(crate) async fn all(migrator: &Migrator) -> Result<Vec<HandOver>, CommandError> {
    let topics = migrator.topics_with_plain_groups().await?;
    Ok(stream::iter(&topics)
        .map(|topic| migrator.hand_overs(topic))
        .buffered(CONCURRENCY)
        .try_concat()
        .await?)
}

/// Returns the lines with a group's state, its steps and its remedy. The first begins with `prefix`.
pub(crate) fn text(prefix: &str, status: &HandOver) -> String {
    let remedy = status.remedy.as_ref().map(|remedy| wrap::hanging("    do: ", remedy) + "\n");
    let step = |(number, step): (usize, &String)| wrap::hanging(&format!("    {number}. "), step) + "\n";
    let steps: String = (1..).zip(&status.steps).map(step).collect();
    format!("{}\n{steps}{}", wrap::hanging(prefix, &status.to_string()), remedy.unwrap_or_default())
}

/// Describes the groups of one topic, and folds them if they are many.
pub(crate) fn text_of_all(prefix: &str, states: &[HandOver]) -> String {
    if states.len() > MAX_LISTED && !is_verbose() {
        folded(prefix, states)
    } else {
        states.iter().map(|status| text(prefix, status)).collect()
    }
}

/// Describes each group once, by the topic in which it is furthest behind. Of the groups in the same state,
/// only the first gets its details and its remedy. Running groups come first.
pub(crate) fn folded(prefix: &str, states: &[HandOver]) -> String {
    let mut worst = BTreeMap::<&str, &HandOver>::new();
    for status in states {
        let known = worst.entry(&status.group).or_insert(status);
        if (urgency(status), status.unread) > (urgency(known), known.unread) {
            *known = status;
        }
    }
    let key = |status: &&HandOver| {
        (urgency(status), status.reason, status.cluster.clone(), status.members.is_empty())
    };
    let mut alike = by_key(worst.into_values(), key);
    alike.sort_by_key(|groups| (groups[0].members.is_empty(), std::cmp::Reverse(urgency(groups[0]))));
    let describe = |groups: &Vec<&HandOver>| {
        let others = names_within(groups[1..].iter().map(|status| status.group.as_str()), 2 * LINE_OF_NAMES);
        let others = (groups.len() > 1).then(|| wrap::hanging("    likewise: ", &others) + "\n");
        text(prefix, groups[0]) + &others.unwrap_or_default()
    };
    alike.iter().map(describe).collect()
}

fn urgency(status: &HandOver) -> u8 {
    match status.state {
        State::Moved => 0,
        State::Ready => 1,
        State::ReadingSource => 2,
        State::Unknown => 3,
        State::Missed => 4,
    }
}
