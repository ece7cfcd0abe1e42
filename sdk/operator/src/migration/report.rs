//! The result of a migration run.

use std::{fmt, time::Duration};

use serde::{Serialize, ser::SerializeStruct};
use zms_core::{
    metadata::name::{ClusterName, GroupName, TopicName},
    migration::{CutoverOffsets, Mode, ObservedState, Record, TaskOutcome},
    text::plural,
};

use super::{
    json,
    progress::{count_offsets, was_skipped},
};

/// The result of a run. Counts cover the whole migration, and durations only the part that this run observed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MigrationReport {
    /// The topic.
    pub topic: TopicName,
    /// The outcome.
    pub ending: MigrationOutcome,
    /// The number of times that producers were paused.
    pub rounds: u64,
    /// The longest pause of producers, from just before the write that began it until just after the write
    /// that ended it. Zero if a pause [was not measured](Self::is_hold_measured). Each client's statistics
    /// show the latency of individual sends.
    pub longest_hold: Duration,
    /// The duration of the run.
    pub took: Duration,
    /// The delay of each group's switch, during which new records waited on the target. Present only if this
    /// run observed both the cutover and the switch.
    pub followed: Vec<GroupCutover>,
    /// The records that unreachable producers wrote to the source after the cutover. They were consumed, but
    /// possibly out of order. This is an upper bound, because transaction markers count too.
    pub stragglers: u64,
    /// The groups that switched without consuming the source.
    pub skipped: Vec<GroupName>,
}

/// The delay of one group's switch to the target.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct GroupCutover {
    /// The group.
    #[serde(serialize_with = "json::text")]
    pub group: GroupName,
    /// The time from the topic's cutover to the group's switch.
    #[serde(serialize_with = "milliseconds")]
    pub after: Duration,
}

/// The outcome of a run.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub enum MigrationOutcome {
    /// The topic was migrated to this cluster.
    Moved(#[serde(serialize_with = "json::text")] ClusterName),
    /// The migration was aborted. Has the cause, such as a manual switch of the topic, unless an operator aborted it.
    Aborted(Option<String>),
    /// No migration was in progress.
    NothingToDo,
}

impl MigrationReport {
    /// Whether this run measured every pause of the producers. It misses one that began before the run did, or during which
    /// the registry was unavailable.
    pub fn is_hold_measured(&self) -> bool {
        self.rounds == 0 || !self.longest_hold.is_zero()
    }

    pub(super) fn new(topic: &TopicName, ending: TaskOutcome, state: &ObservedState) -> Self {
        let record = state.migration();
        let offsets = state.marks.content().map(|offsets| &offsets.value);
        let offsets = offsets.filter(|offsets| record.is_some_and(|record| record.id == offsets.id));
        let is_skipped = |group: &&GroupName| record.is_some_and(|record| was_skipped(state, record, group));
        Self {
            topic: topic.clone(),
            // Fast mode counts a round without pausing producers.
            rounds: record.filter(|record| record.mode != Mode::Fast).map_or(0, Record::attempts),
            longest_hold: Duration::ZERO,
            took: Duration::ZERO,
            followed: Vec::new(),
            stragglers: offsets.map_or(0, stragglers),
            skipped: state.parts.keys().filter(is_skipped).cloned().collect(),
            ending: match ending {
                TaskOutcome::Moved { to, .. } => MigrationOutcome::Moved(to),
                TaskOutcome::Aborted { conflict, .. } => {
                    MigrationOutcome::Aborted(conflict.map(|conflict| conflict.to_string()))
                }
                TaskOutcome::NothingToDo => MigrationOutcome::NothingToDo,
            },
        }
    }
}

fn stragglers(offsets: &CutoverOffsets) -> u64 {
    count_offsets(offsets.drain_to.iter().zip(&offsets.final_to).map(|(cutover, last)| *cutover..*last))
}

fn milliseconds<S: serde::Serializer>(duration: &Duration, to: S) -> Result<S::Ok, S::Error> {
    to.serialize_u64(u64::try_from(duration.as_millis()).unwrap_or(u64::MAX))
}

impl Serialize for MigrationReport {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let millis = |duration: Duration| u64::try_from(duration.as_millis()).unwrap_or(u64::MAX);
        let mut fields = serializer.serialize_struct("Report", 9)?;
        fields.serialize_field("topic", self.topic.as_str())?;
        fields.serialize_field("ending", &self.ending)?;
        fields.serialize_field("rounds", &self.rounds)?;
        fields.serialize_field("longestHold", &millis(self.longest_hold))?;
        fields.serialize_field("holdMeasured", &self.is_hold_measured())?;
        fields.serialize_field("took", &millis(self.took))?;
        fields.serialize_field("followed", &self.followed)?;
        fields.serialize_field("stragglers", &self.stragglers)?;
        fields.serialize_field("skipped", &self.skipped.iter().map(GroupName::as_str).collect::<Vec<_>>())?;
        fields.end()
    }
}

impl fmt::Display for MigrationReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let topic = &self.topic;
        match &self.ending {
            MigrationOutcome::NothingToDo => return write!(f, "{topic}: no migration is in progress"),
            MigrationOutcome::Aborted(None) => write!(f, "{topic} stays where it was")?,
            MigrationOutcome::Aborted(Some(conflict)) => write!(f, "{topic} stays where it was: {conflict}")?,
            MigrationOutcome::Moved(to) => write!(f, "{topic} is on {to}")?,
        }
        write!(f, "; took {:.1} s", self.took.as_secs_f32())?;
        if !self.is_hold_measured() {
            f.write_str(", a pause of the producers was not measured")?;
        } else if !self.longest_hold.is_zero() {
            write!(f, ", producers paused for {} ms at most", self.longest_hold.as_millis())?;
        }
        for GroupCutover { group, after } in
            self.followed.iter().filter(|it| !self.skipped.contains(&it.group))
        {
            write!(f, ", group {group} followed after {:.1} s", after.as_secs_f32())?;
        }
        if self.stragglers > 0 {
            write!(
                f,
                ", {} reached the source, and a plain producer there no longer reaches any group",
                plural(self.stragglers, "late message")
            )?;
        }
        for group in &self.skipped {
            write!(f, ", group {group} was skipped")?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_stored_offsets_can_be_counted() {
        let count = |drain_to: &[i64], final_to: &[i64]| {
            let (drain_to, final_to) = (drain_to.to_vec(), final_to.to_vec());
            stragglers(&CutoverOffsets { drain_to, final_to, ..CutoverOffsets::default() })
        };
        assert_eq!(count(&[3, 9], &[5, 1]), 2);
        assert_eq!(count(&[i64::MAX], &[i64::MIN]), 0);
        assert_eq!(count(&[i64::MIN, 0], &[i64::MAX, 1]), u64::MAX);
    }
}
