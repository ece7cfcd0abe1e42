//! The name, layout and settings of a group's retry topic.
//!
//! The topic and the group that reads it are both named `retry.<group>`.

mod layout;
mod settings;

use std::time::Duration;

pub use self::{
    layout::{Layout, RecordTimes, Step},
    settings::{SettingFault, setting_faults},
};
use crate::metadata::name::{GroupName, NameError, TopicName};

const PREFIX: &str = "retry.";

/// The header with the time of a retry's next attempt, as decimal milliseconds since the Unix epoch.
pub const DUE_HEADER: &str = "__zms.retry.due";

/// The longest delay of each partition, in seconds, where a topic has too few partitions for a [`Layout`].
const DELAYS: [u64; 18] =
    [1, 5, 10, 30, 60, 120, 180, 240, 300, 360, 420, 480, 540, 600, 1200, 1800, 3600, 7200];

/// The number of partitions that a retry topic needs.
pub const PARTITIONS: usize = DELAYS.len();

/// The longest time for which a record waits. A retry with a longer delay is then stored again.
pub const LONGEST_DELAY: Duration = Duration::from_secs(DELAYS[PARTITIONS - 1]);

/// Returns the retry topic of `group`, and the group that reads it.
///
/// # Errors
/// Fails if the result is not a valid topic name.
pub fn names_for(group: &GroupName) -> Result<(TopicName, GroupName), NameError> {
    let name = format!("{PREFIX}{group}");
    Ok((TopicName::new(&name)?, GroupName::new(&name)?))
}

/// Returns the partition for a retry that is due after `delay`, where a topic has too few partitions for a
/// [`Layout`].
pub fn partition_for(delay: Duration) -> i32 {
    DELAYS[..PARTITIONS - 1].iter().map(|seconds| i32::from(delay > Duration::from_secs(*seconds))).sum()
}

/// Returns the group whose retry topic, or the reader of that topic, would be called `name`.
pub fn group_of(name: &str) -> Option<GroupName> {
    GroupName::new(name.strip_prefix(PREFIX)?).ok()
}

/// Returns the number of partitions that `topic` needs, if it has the name of a retry topic.
pub fn partitions_needed(topic: &TopicName) -> Option<usize> {
    topic.as_str().starts_with(PREFIX).then_some(PARTITIONS)
}

/// Describes a topic to which a group sends its failed messages.
pub fn describe(topic: &TopicName) -> String {
    let kind = if topic.as_str().starts_with(PREFIX) { "retry" } else { "dead-letter" };
    format!("the {kind} topic {topic}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_delay_goes_to_the_first_partition_that_covers_it() {
        let delays = [0, 1000, 1001, 5000, 600_001, 3_600_000, 7_200_000, u64::MAX];
        assert_eq!(delays.map(Duration::from_millis).map(partition_for), [0, 0, 1, 1, 14, 16, 17, 17]);
    }
}
