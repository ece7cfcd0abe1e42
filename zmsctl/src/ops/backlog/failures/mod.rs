//! Counts the messages that a group has failed to handle: its waiting retries and its unreplayed dead
//! letters.
//!
//! [`of_group`] answers for one group, a [`Counter`] for many or repeatedly, and [`letters_in_copy`] for one
//! cluster's copy of a dead-letter topic. Nothing here prints, joins a group or commits.
//!
//! [`survey`] looks for the topics on all clusters, and [`hosts`] says which of those must answer. [`index`]
//! keeps what [`log_reader`] has read, so that a repeated count reads only new records. A [`letter`] is
//! identified by its content, because a migration changes its offset, and [`progress`] keeps the ids of
//! replayed letters in the registry.

mod counter;
pub(crate) mod dead_letters;
mod figure;
pub(crate) mod hosts;
mod index;
mod json;
pub(crate) mod letter;
pub(crate) mod log_reader;
pub(crate) mod progress;
mod retries;
pub(crate) mod survey;

use zms_sdk_client::{GroupName, TopicName};
use zms_sdk_operator::admin::{Entry, GroupMeta};

pub(crate) use self::dead_letters::letters_in_copy;
pub(crate) use self::{counter::Counter, figure::Figure, retries::Retries};
use crate::{context::Context, error::CommandError};

/// The failed messages of one group. The figures are exactly 0 for a group without such topics.
#[derive(Debug, Clone, Default)]
pub(crate) struct Unhandled {
    pub(crate) retries: Retries,
    /// The topics in which the dead letters were counted.
    pub(crate) dead_letter_topics: Vec<TopicName>,
    /// The letters that `zmsctl dlq replay` would send from those topics.
    pub(crate) dead_letters: Figure,
    /// Names the clusters that were not searched, although nothing says that they hold any of the records.
    pub(crate) warnings: Vec<String>,
}

/// Counts the failed messages of the group `name`, whose entry is `group`. Fails only if the registry cannot
/// be connected; any other failure is part of a [`Figure`].
pub(crate) async fn of_group(
    context: &Context,
    name: &GroupName,
    group: &GroupMeta,
) -> Result<Unhandled, CommandError> {
    let counted = Counter::new(context).await?.count(context, &[(name.clone(), group.clone())]).await;
    Ok(counted.into_iter().next().expect("there is one result for each group"))
}

/// Returns the readable ones of `entries`, as [`Counter::count`] takes them.
pub(crate) fn readable(entries: &[Entry<GroupMeta>]) -> Vec<(GroupName, GroupMeta)> {
    let group = |entry: &Entry<GroupMeta>| {
        Some((GroupName::new(&entry.name).ok()?, entry.meta.as_ref().ok()?.clone()?))
    };
    entries.iter().filter_map(group).collect()
}
