//! The migration record, stored at `/zms/migration/<topic>`.
//!
//! | file | job |
//! |---|---|
//! | `mod.rs` | the fields, and how a migration begins, stands and ends |
//! | `attempts.rs` | the rounds of a cutover: readiness checks, pauses and rollbacks |
//! | `copies.rs` | the topic's copy on each cluster: its write fence, its owner and its deletion |
//! | `growth.rs` | partition increases and their barriers |
//! | `codec.rs`, `field_table.rs`, `field_values.rs` | the stored form, which no other code knows |

mod attempts;
mod codec;
mod copies;
mod field_table;
mod field_values;
mod growth;
#[cfg(test)]
mod tests;

use std::{collections::BTreeMap, time::Duration};

pub(super) use self::attempts::within_delivery_timeout;
pub use self::{
    attempts::{Attempts, Rollback, RollbackMark},
    codec::StoredFields,
    copies::{CopyFacts, CopyNote, Owner},
    growth::{GrowRequest, Growth},
};
use super::{Barrier, FencePlan, HistoryCopy, Mode, Phase, Risk, WriteFence};
use crate::{
    consumer::commit_metadata::StartTag,
    metadata::{ChangeId, name::ClusterName},
};

/// The state of a topic's current or latest migration.
///
/// The znode is never deleted, so its version only grows and a write for one migration cannot affect another.
/// Clients derive their routes from it with [`producer_route`](super::producer_route) and
/// [`member_plan`](super::member_plan).
///
/// Only [`topic`](Self::topic) outlives a migration. Every other field describes the migration
/// [`id`](Self::id), and the next migration starts without it.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Default)]
#[expect(clippy::struct_excessive_bools, reason = "they are independent facts")]
pub struct Record {
    /// The migration id, which is a [`StartTag`]. Empty if the record has none.
    pub id: String,
    /// The phase.
    pub phase: Phase,
    /// The ordering guarantee.
    pub mode: Mode,
    /// The current round. Each has a readiness check, a cutover attempt, or both.
    pub round: u64,
    /// The source cluster.
    pub from: Option<ClusterName>,
    /// The target cluster.
    pub to: Option<ClusterName>,
    /// The source's Kafka cluster id, if known.
    pub from_kafka_id: Option<String>,
    /// The target's Kafka cluster id, if known.
    pub to_kafka_id: Option<String>,
    /// The expected version of the topic's entry, incremented by the cutover. Any other version indicates an
    /// external write.
    pub topic_version: i32,
    /// In [`Phase::Closing`], the cluster that is being closed.
    pub tail: Option<ClusterName>,
    /// The clusters that are closed for writes.
    pub closed: ClosedCluster,
    /// The target was closed when the migration started, because the topic has left it before.
    pub was_closed: bool,
    /// The operator has accepted clients that do not acknowledge, such as Java producers.
    pub legacy: bool,
    /// The longest pause of producers in one cutover attempt, in milliseconds. 0 selects the default.
    pub hold_limit_ms: u64,
    /// The coordinator's display name.
    pub coordinator: String,
    /// The start time in milliseconds since the Unix epoch, by the coordinator's clock. For display only.
    pub started_at_ms: u64,
    /// In [`Phase::Closing`], the entries of the topic and its groups have been rewritten to notify Java
    /// clients.
    pub touched: bool,
    /// In [`Phase::Closing`], the path of the last group entry that was rewritten, if they need several
    /// writes.
    pub touched_up_to: Option<String>,
    /// What the operator has accepted and asked for.
    pub terms: Terms,
    /// The decisions about the write fence. `None` if the migration was started without any.
    pub fence_plan: Option<FencePlan>,
    /// The state of the history copy. `None` if the migration copies no history.
    pub history_copy: Option<HistoryCopy>,
    /// The notes on the readiness checks and the cutover attempts.
    pub attempts: Attempts,
    /// The mark that rolls a strict cutover attempt back.
    pub rollback_mark: Option<RollbackMark>,
    /// The migration started in strict mode, and cut over without confirmation that the source was closed.
    pub is_downgraded: bool,
    /// The partition counts, if this is the record of a partition increase.
    pub growth: Option<Growth>,
    /// The idle record that a partition increase restores at its end. Its `topic` is not restored.
    pub replaced: Option<Box<Self>>,
    /// What outlives a migration.
    pub topic: TopicState,
    /// The data that [`encode`](Self::encode) writes back unchanged.
    pub stored: StoredFields,
}

/// The part of a [`Record`] that each migration or partition increase inherits from the one before.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Default)]
pub struct TopicState {
    /// The last [`Record::MAX_PAST`] finished migrations, oldest first. Their offsets are in
    /// [`History`](super::History).
    pub past: Vec<FinishedMigration>,
    /// Who began the finished migrations before the record's own.
    pub origins: Vec<Origin>,
    /// The notes of the migrations before the record's own, by id.
    pub earlier_attempts: BTreeMap<String, Attempts>,
    /// The topic's previous `max.message.bytes` on each cluster that a migration has closed and none has
    /// reopened. `None` if the cluster's default applied.
    pub previous_limits: BTreeMap<ClusterName, Option<String>>,
    /// The write fences that may be in place.
    pub fences: BTreeMap<ClusterName, WriteFence>,
    /// The barriers of the partition increases on all clusters, oldest first.
    pub barriers: Vec<Barrier>,
    /// The id of the latest partition increase that has started.
    pub last_growth_id: Option<String>,
    /// The commands' notes about the topic's copies. `None` is a note that only a later release understands.
    pub copy_notes: BTreeMap<ClusterName, Option<CopyNote>>,
    /// How many copies were deleted on each cluster, which tells its copies apart without topic ids.
    pub retirements: BTreeMap<ClusterName, i64>,
    /// When a repair has last confirmed the topic's cluster, in Unix milliseconds, or 0.
    pub repaired_at_ms: u64,
}

/// What the operator has accepted and asked for. It is stored for every coordinator that resumes the
/// migration.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Default)]
pub struct Terms {
    /// The accepted risks. `None` if the migration was started without preflight checks.
    pub accepted_risks: Option<Vec<Risk>>,
    /// How long the source must have had no write before the migration closes it.
    pub awaits_producers: Option<Duration>,
    /// The migration was started because the topic is a retry or dead-letter topic of another one.
    pub is_taken_along: bool,
}

impl Terms {
    /// Creates the terms of a migration that has passed its preflight checks with the risks that `accepts`.
    pub fn accepting(accepts: impl Fn(Risk) -> bool) -> Self {
        let risks = field_values::RISKS.into_iter().map(|(risk, _)| risk).filter(|risk| accepts(*risk));
        Self { accepted_risks: Some(risks.collect()), ..Self::default() }
    }
}

/// The mode of a finished migration, and the coordinator that began it. They serve only for display.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Origin {
    /// The migration id.
    pub id: String,
    /// The name of the mode.
    pub mode: String,
    /// The coordinator's display name.
    pub coordinator: String,
}

/// The clusters of a migration on which the topic is closed for writes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
pub struct ClosedCluster {
    /// The source's brokers have confirmed that it is closed.
    pub from: bool,
    /// The target's brokers have confirmed that it is closed.
    pub to: bool,
}

/// A finished migration in [`TopicState::past`].
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct FinishedMigration {
    /// The migration id.
    pub id: String,
    /// The outcome.
    pub outcome: PastOutcome,
    /// The end time in milliseconds since the Unix epoch, by the coordinator's clock.
    pub ended_at_ms: u64,
}

/// The outcome of a finished migration.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum PastOutcome {
    /// The topic was migrated.
    Moved,
    /// The topic stayed on the source. Committed offsets with this migration's tag are ignored.
    Aborted,
}

impl Record {
    /// The maximum length of [`TopicState::past`].
    pub const MAX_PAST: usize = 12;

    /// The default hold limit in milliseconds.
    pub const DEFAULT_HOLD_LIMIT_MS: u64 = 10_000;

    /// Returns `true` unless the phase is `idle`. An unknown phase counts as running.
    pub fn is_running(&self) -> bool {
        self.phase != Phase::Idle
    }

    /// Returns whether a migration is running, and has switched the topic's producers to its target.
    pub fn is_after_cutover(&self) -> bool {
        match self.phase {
            Phase::Settle | Phase::Drain => true,
            Phase::Closing => self.tail == self.from,
            _ => false,
        }
    }

    /// Returns the target of a forced migration that has cut over. It may wait for its source for any time.
    pub fn failed_over_to(&self) -> Option<&ClusterName> {
        let is_waiting = self.mode == Mode::Forced && self.phase == Phase::Closing;
        self.to.as_ref().filter(|to| is_waiting && self.kept() == Some(to))
    }

    /// Returns the cluster that stays open in [`Phase::Closing`], or `None` if `tail` is neither the source
    /// nor the target.
    pub fn kept(&self) -> Option<&ClusterName> {
        let (from, to, tail) = (self.from.as_ref()?, self.to.as_ref()?, self.tail.as_ref()?);
        if tail == from {
            Some(to)
        } else if tail == to {
            Some(from)
        } else {
            None
        }
    }

    /// Returns the cluster that producers have switched to, if the running migration is that far.
    pub(in crate::migration) fn switched_to(&self) -> Option<&ClusterName> {
        match self.phase {
            Phase::Settle | Phase::Drain => self.to.as_ref(),
            Phase::Closing => self.kept(),
            _ => None,
        }
    }

    /// Returns the cutover's place in the registry's order, if a coordinator has stored it.
    pub fn cutover_change(&self) -> Option<ChangeId> {
        self.fence_plan.as_ref()?.cutover
    }

    /// Returns the tag for this migration's start offsets, or `None` if its id is not a valid tag.
    pub fn tag(&self) -> Option<StartTag> {
        StartTag::new(self.id.clone()).ok()
    }

    /// Whether this migration was started with `risk` accepted.
    pub fn accepts(&self, risk: Risk) -> bool {
        let accepted = self.terms.accepted_risks.as_deref().unwrap_or_default();
        // Whoever accepts that consumers are stranded accepts that they must be restarted.
        let is_implied = risk == Risk::ConsumerRestarts && accepted.contains(&Risk::StrandedConsumers);
        accepted.contains(&risk) || is_implied
    }

    /// Whether this migration passed the preflight checks. One that a repair has inferred did not.
    pub fn had_preflight(&self) -> bool {
        self.terms.accepted_risks.is_some()
    }

    /// Returns `true` while history is being copied, which is also while the start offsets are unknown.
    pub fn is_copying(&self) -> bool {
        self.phase.is_before_the_flip() && self.history_copy.is_some_and(|copy| !copy.is_abandoned)
    }

    /// Returns whether the target has the source's records once this migration has cut over. A migration that
    /// is forced ends its copy early.
    pub fn has_copied_history(&self) -> bool {
        self.history_copy.is_some_and(|copy| !copy.is_abandoned) && self.mode != Mode::Forced
    }

    /// Returns `true` if a copier that received its order under the record `ordered` may still commit.
    pub fn allows_copier_of(&self, ordered: &Self) -> bool {
        self.is_copying() && self.id == ordered.id && self.history_copy == ordered.history_copy
    }

    /// Returns `true` if migration `id` is known to have been aborted.
    pub fn was_aborted(&self, id: &str) -> bool {
        self.topic.past.iter().any(|past| past.id == id && past.outcome == PastOutcome::Aborted)
    }

    /// Returns the ids of the known aborted migrations.
    pub fn aborted(&self) -> Vec<String> {
        let aborted = self.topic.past.iter().filter(|past| past.outcome == PastOutcome::Aborted);
        aborted.map(|past| past.id.clone()).collect()
    }

    /// Returns the mode of a migration and the coordinator that began it, if they were stored.
    pub fn origin_of(&self, id: &str) -> Option<(String, String)> {
        if self.id == id {
            return Some((self.mode.to_string(), self.coordinator.clone()));
        }
        let origin = self.topic.origins.iter().find(|origin| origin.id == id)?;
        Some((origin.mode.clone(), origin.coordinator.clone()))
    }

    /// Returns the time of the latest event in this record, in Unix milliseconds, or 0.
    ///
    /// Versions and transaction ids start again in a rebuilt registry, so only the operators' clocks can
    /// order the records of two registries. Such events are minutes or days apart.
    pub fn last_event_ms(&self) -> u64 {
        let migrations = self.topic.past.iter().map(|past| past.ended_at_ms);
        let increases = self.topic.barriers.iter().map(|barrier| barrier.ended_at_ms);
        migrations.chain(increases).fold(self.started_at_ms.max(self.topic.repaired_at_ms), u64::max)
    }

    /// Orders the states of a topic's record by age, also those of different registries.
    pub(in crate::migration) fn recency(&self) -> (u64, u8) {
        let progress = match self.phase {
            Phase::Settle | Phase::Drain => 1,
            Phase::Closing => 2,
            Phase::Idle => 3,
            _ => 0,
        };
        (self.last_event_ms(), progress)
    }

    /// Returns the blank record of migration `id`, which replaces this one and inherits only its `topic`.
    fn successor(&self, id: &str) -> Self {
        let mut topic = self.topic.clone();
        topic.keep_attempts(&self.id, &self.attempts);
        Self { id: id.to_owned(), topic, stored: StoredFields::of(self), ..Self::default() }
    }

    /// Returns the first record of migration `id`, which replaces this one. The caller adds the phase and the
    /// request.
    pub(in crate::migration) fn next_migration(
        &self,
        id: &str,
        from: &ClusterName,
        to: &ClusterName,
    ) -> Self {
        let mut record = Self { from: Some(from.clone()), to: Some(to.clone()), ..self.successor(id) };
        let origin = |past: &FinishedMigration| {
            let (mode, coordinator) = self.origin_of(&past.id)?;
            Some(Origin { id: past.id.clone(), mode, coordinator })
        };
        record.topic.origins = self.topic.past.iter().filter_map(origin).collect();
        // A migration that starts has a copy on both of its clusters.
        for cluster in [from, to] {
            if record.copy_note(cluster) == Some(CopyNote::Retired) {
                record.set_copy_note(cluster, None);
            }
        }
        record
    }

    /// Sets the state of the history copy. `None` also removes the state that an earlier migration has
    /// stored.
    pub(in crate::migration) fn with_history_copy(mut self, copy: Option<HistoryCopy>) -> Self {
        if copy.is_none() {
            self.stored.remove(field_table::COPY);
        }
        Self { history_copy: copy, ..self }
    }

    /// Returns the idle record in which this migration has ended at `now_ms`.
    pub(in crate::migration) fn ended(&self, outcome: PastOutcome, now_ms: u64) -> Self {
        let mut record = Self { phase: Phase::Idle, tail: None, ..self.clone() };
        let past = &mut record.topic.past;
        past.retain(|past| past.id != self.id);
        past.push(FinishedMigration { id: self.id.clone(), outcome, ended_at_ms: now_ms });
        past.drain(..past.len().saturating_sub(Self::MAX_PAST));
        record
    }
}
