//! What a run of a move comes to.

use std::{fmt, time::Duration};

use serde::{Serialize, ser::SerializeStruct};
use zms_core::{
    metadata::name::{ClusterName, GroupName, TopicName},
    migration::{self, CutoverOffsets, GroupState, ObservedState, Record},
};

use super::{group_timer::Following, json};

/// What a run of a move came to. Counts cover the whole move; times, what this run has seen of it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MigrationReport {
    /// The topic.
    pub topic: TopicName,
    /// How it ended.
    pub ending: MigrationOutcome,
    /// How often senders were asked to hold.
    pub rounds: u64,
    /// The longest time that senders were held, from just before they were told until just after the end was written.
    /// Each client's own statistics tell what single sends took.
    /// Zero if a pause [was not measured](Self::is_hold_measured).
    pub longest_hold: Duration,
    /// How long the run took.
    pub took: Duration,
    /// How long after the topic each group went to the target. What was sent there meanwhile waited for it. Only of groups
    /// that this run has seen go, and the topic before them.
    pub followed: Vec<GroupCutover>,
    /// Messages that came to the source after its senders had gone, from clients that nobody could reach: handled, but
    /// perhaps not in order. An upper bound: the marks of transactions count too.
    pub stragglers: u64,
    /// Groups that went to the target without having handled the source.
    pub skipped: Vec<GroupName>,
}

/// How long a group took.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct GroupCutover {
    /// The group.
    #[serde(serialize_with = "json::text")]
    pub group: GroupName,
    /// From when the topic was on the target until the group was.
    #[serde(serialize_with = "milliseconds")]
    pub after: Duration,
}

/// How a run ended.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub enum MigrationOutcome {
    /// The topic moved to this cluster.
    Moved(#[serde(serialize_with = "json::text")] ClusterName),
    /// The topic stays where it was: somebody aborted the move, or changed the topic or a group by hand meanwhile, with
    /// what was found.
    Aborted(Option<String>),
    /// No move was under way.
    NothingToDo,
}

impl MigrationReport {
    /// Whether this run measured every pause of the producers. It misses one that began before the run did, or during which
    /// the registry was unavailable.
    pub fn is_hold_measured(&self) -> bool {
        self.rounds == 0 || !self.longest_hold.is_zero()
    }

    pub(super) fn new(topic: &TopicName, ending: migration::TaskOutcome, world: &ObservedState) -> Self {
        let record = world.current().map(|record| &record.value);
        let marks = world.marks.content().map(|marks| &marks.value);
        let marks = marks.filter(|marks| record.is_some_and(|record| record.id == marks.id));
        Self {
            topic: topic.clone(),
            // Fast mode counts a round without pausing producers.
            rounds: record
                .filter(|record| record.mode != migration::Mode::Fast)
                .map_or(0, |record| record.round),
            longest_hold: Duration::ZERO,
            took: Duration::ZERO,
            followed: Vec::new(),
            stragglers: marks.map_or(0, stragglers),
            skipped: record.map(|record| skipped(world, record)).unwrap_or_default(),
            ending: match ending {
                migration::TaskOutcome::Moved { to, .. } => MigrationOutcome::Moved(to),
                migration::TaskOutcome::Aborted { conflict, .. } => {
                    MigrationOutcome::Aborted(conflict.map(|conflict| conflict.to_string()))
                }
                migration::TaskOutcome::NothingToDo => MigrationOutcome::NothingToDo,
            },
        }
    }
}

impl MigrationReport {
    pub(super) fn followed(self, seen: Following) -> Self {
        let followed = seen.groups.into_iter().map(|(group, after)| GroupCutover { group, after });
        Self { followed: followed.collect(), ..self }
    }
}

fn stragglers(marks: &CutoverOffsets) -> u64 {
    let late = marks.final_to.iter().zip(&marks.drain_to).map(|(last, mark)| last - mark);
    late.filter_map(|late| u64::try_from(late).ok()).sum()
}

fn skipped(world: &ObservedState, record: &Record) -> Vec<GroupName> {
    let parts = world.parts.iter().filter_map(|(group, part)| Some((group, &part.content()?.value)));
    let skipped = parts.filter(|(_, part)| part.id == record.id && part.state == GroupState::Skipped);
    skipped.map(|(group, _)| group.clone()).collect()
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
        for GroupCutover { group, after } in &self.followed {
            write!(f, ", group {group} followed after {:.1} s", after.as_secs_f32())?;
        }
        if self.stragglers > 0 {
            write!(f, ", {} late messages on the source were handled", self.stragglers)?;
        }
        for group in &self.skipped {
            write!(f, ", group {group} was skipped")?;
        }
        Ok(())
    }
}
