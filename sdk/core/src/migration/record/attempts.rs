//! The rounds of a cutover: readiness checks, pauses and rollbacks.
//!
//! A round begins in `prepare` with a readiness check: clients acknowledge the phase again when its round
//! changes. If they do so quickly, the same round continues in `fence`.

use super::{Record, TopicState, field_table};
use crate::{
    metadata::name::ClusterName,
    migration::{Mode, Phase, Safeguard, registration::RegistrationName, without},
};

/// These two bound the size of the record.
const MAX_NAMES: usize = 5;
const MAX_NAME_CHARS: usize = 80;

/// The notes on the rounds of one migration.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Default)]
pub struct Attempts {
    /// The round of the last readiness check, unless it has led to a pause.
    pub(super) check: Option<u64>,
    /// The number of rounds without a pause.
    pub(super) unpaused: u64,
    /// The operator's hold limit, if the record's has been lowered.
    pub(super) requested_limit_ms: Option<u64>,
    /// The first few instances that have delayed the cutover.
    pub(super) delayed_by: Vec<String>,
}

/// The mark on a strict cutover attempt that could not be completed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct RollbackMark {
    /// The round of the attempt. The mark has no effect on a later one.
    pub(super) round: u64,
    pub(super) outcome: Rollback,
}

/// The outcome of rolling a cutover attempt back.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Rollback {
    /// The migration returns to `prepare` and can be resumed.
    ToPrepare,
    /// The migration is aborted.
    Abort,
}

impl Record {
    /// Returns the effective hold limit in milliseconds.
    pub fn hold_limit_ms(&self) -> u64 {
        if self.hold_limit_ms == 0 { Self::DEFAULT_HOLD_LIMIT_MS } else { self.hold_limit_ms }
    }

    /// Returns the hold limit that the operator has set, in milliseconds, or 0 for the default.
    pub fn requested_hold_limit_ms(&self) -> u64 {
        self.attempts.requested_limit_ms.unwrap_or(self.hold_limit_ms)
    }

    /// Returns the number of cutover attempts, which leaves out the rounds that were only readiness checks.
    pub fn attempts(&self) -> u64 {
        self.round.saturating_sub(self.attempts.unpaused)
    }

    /// Returns whether the current round is a readiness check, in which no client has been paused.
    pub fn is_checking(&self) -> bool {
        self.phase == Phase::Prepare && self.attempts.check == Some(self.round)
    }

    /// Returns the first few instances that have delayed the cutover of migration `id`.
    pub fn delayed_by(&self, id: &str) -> Vec<String> {
        let attempts = if id == self.id { Some(&self.attempts) } else { self.topic.earlier_attempts.get(id) };
        attempts.map_or_default(|attempts| attempts.delayed_by.clone())
    }

    /// Returns the number of the next cutover attempt. It wraps, because a repeated number would revive
    /// acknowledgements.
    pub(in crate::migration) fn next_round(&self) -> u64 {
        self.round.wrapping_add(1)
    }

    /// Returns the round of the next pause.
    pub(in crate::migration) fn pause_round(&self) -> u64 {
        if self.is_checking() { self.round } else { self.next_round() }
    }

    /// Returns the record that begins a readiness check.
    pub(in crate::migration) fn with_check(&self) -> Self {
        let round = self.next_round();
        let notes = self.attempts.clone();
        let unpaused = notes.unpaused.saturating_add(1);
        Self { round, ..self.clone() }.with_notes(Attempts { check: Some(round), unpaused, ..notes })
    }

    /// Returns the record that pauses clients, which resume by themselves after `limit_ms`.
    pub(in crate::migration) fn with_pause(&self, limit_ms: u64) -> Self {
        let mut record = Self { phase: Phase::Fence, round: self.pause_round(), ..self.clone() };
        let mut notes = self.attempts.clone();
        notes.unpaused = notes.unpaused.saturating_sub(self.is_checking().into());
        // A second pause in this round would find the acknowledgements of the first.
        notes.check = notes.check.filter(|_| without(Safeguard::OnePauseInRound));
        if limit_ms != self.hold_limit_ms() {
            notes.requested_limit_ms = Some(self.requested_hold_limit_ms());
            record.hold_limit_ms = limit_ms;
        }
        record.with_notes(notes)
    }

    /// Returns the record with the instances of these registrations, or `None` if that adds nothing.
    pub(in crate::migration) fn with_delays<'a>(
        &self,
        clients: impl Iterator<Item = &'a str>,
    ) -> Option<Self> {
        let mut notes = self.attempts.clone();
        let known = notes.delayed_by.len();
        for client in clients {
            let name = RegistrationName::describe(client).chars().take(MAX_NAME_CHARS).collect();
            if notes.delayed_by.len() < MAX_NAMES && !notes.delayed_by.contains(&name) {
                notes.delayed_by.push(name);
            }
        }
        (notes.delayed_by.len() > known).then(|| self.clone().with_notes(notes))
    }

    fn with_notes(mut self, attempts: Attempts) -> Self {
        let TopicState { past, earlier_attempts, .. } = &mut self.topic;
        earlier_attempts.retain(|id, _| past.iter().any(|past| past.id == *id));
        Self { attempts, ..self }
    }

    /// Returns the rollback of the current cutover attempt. No coordinator closes the source while there is
    /// one.
    pub(in crate::migration) fn rollback(&self) -> Option<Rollback> {
        if !matches!(self.phase, Phase::Cut | Phase::Prepare) {
            return None;
        }
        self.rollback_of_round()
    }

    /// Returns the source if the migration was aborted without confirmation that the source is open.
    pub(in crate::migration) fn unconfirmed_source(&self) -> Option<&ClusterName> {
        self.rollback_of_round().filter(|_| self.was_aborted(&self.id))?;
        self.from.as_ref().filter(|source| self.topic.previous_limits.contains_key(*source))
    }

    fn rollback_of_round(&self) -> Option<Rollback> {
        self.rollback_mark.filter(|mark| mark.round == self.round).map(|mark| mark.outcome)
    }

    /// Marks the current round. `None` removes the mark, also one that an earlier migration has stored.
    pub(in crate::migration) fn with_rollback(mut self, rollback: Option<Rollback>) -> Self {
        if rollback.is_none() {
            self.stored.remove(field_table::ROLLBACK);
        }
        Self { rollback_mark: rollback.map(|outcome| RollbackMark { round: self.round, outcome }), ..self }
    }

    /// Continues a strict migration with the guarantees of ordered mode.
    pub(in crate::migration) fn downgraded(self) -> Self {
        Self { mode: Mode::Ordered, legacy: true, is_downgraded: true, ..self }
    }
}

impl TopicState {
    /// Keeps the notes of migration `id`, whose record is replaced.
    pub(super) fn keep_attempts(&mut self, id: &str, attempts: &Attempts) {
        if *attempts != Attempts::default() {
            self.earlier_attempts.insert(id.to_owned(), attempts.clone());
        }
    }
}

/// Lowers a hold limit to a third of a delivery timeout, which is 0 if it is unknown. A strict cutover can
/// hold a send for the limit in `fence`, again in `cut`, and for half of it in a rollback.
pub(in crate::migration) fn within_delivery_timeout(limit_ms: u64, delivery_timeout_ms: u64) -> u64 {
    if delivery_timeout_ms == 0 { limit_ms } else { limit_ms.min(delivery_timeout_ms.div_ceil(3)) }
}
