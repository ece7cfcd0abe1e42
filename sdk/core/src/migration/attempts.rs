//! The record's notes on cutover attempts, in a field that every version preserves.
//!
//! A round begins in `prepare` with a readiness check: clients of every version acknowledge the phase again
//! when its round changes. If they do so quickly, the same round continues in `fence`.

use super::{Phase, Record, Safeguard, registration::RegistrationName, without};
use crate::metadata::json_tree::{Value, object};

const FIELD: &str = "attempts";
/// These two bound the size of the record.
const MAX_NAMES: usize = 5;
const MAX_NAME_CHARS: usize = 80;

/// The notes of one migration.
#[derive(Default)]
struct Attempts {
    /// The round of the last readiness check, unless it has led to a pause.
    check: Option<u64>,
    /// The number of rounds without a pause.
    unpaused: u64,
    /// The operator's hold limit, if the record's has been lowered.
    requested_limit_ms: Option<u64>,
    delayed_by: Vec<String>,
}

impl Record {
    /// Returns the number of cutover attempts, which leaves out the rounds that were only readiness checks.
    pub fn attempts(&self) -> u64 {
        self.round.saturating_sub(self.notes(&self.id).unpaused)
    }

    /// Returns whether the current round is a readiness check, in which no client has been paused.
    pub fn is_checking(&self) -> bool {
        self.phase == Phase::Prepare && self.notes(&self.id).check == Some(self.round)
    }

    /// Returns the hold limit that the operator has set, in milliseconds, or 0 for the default.
    pub fn requested_hold_limit_ms(&self) -> u64 {
        self.notes(&self.id).requested_limit_ms.unwrap_or(self.hold_limit_ms)
    }

    /// Returns the first few instances that have delayed the cutover of migration `id`.
    pub fn delayed_by(&self, id: &str) -> Vec<String> {
        self.notes(id).delayed_by
    }

    /// Returns the round of the next pause.
    pub(super) fn pause_round(&self) -> u64 {
        if self.is_checking() { self.round } else { self.next_round() }
    }

    /// Returns the record that begins a readiness check.
    pub(super) fn with_check(&self) -> Self {
        let round = self.next_round();
        let notes = self.notes(&self.id);
        let unpaused = notes.unpaused.saturating_add(1);
        Self { round, ..self.clone() }.with_notes(Attempts { check: Some(round), unpaused, ..notes })
    }

    /// Returns the record that pauses clients, which resume by themselves after `limit_ms`.
    pub(super) fn with_pause(&self, limit_ms: u64) -> Self {
        let mut record = Self { phase: Phase::Fence, round: self.pause_round(), ..self.clone() };
        let mut notes = self.notes(&self.id);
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
    pub(super) fn with_delays<'a>(&self, clients: impl Iterator<Item = &'a str>) -> Option<Self> {
        let mut notes = self.notes(&self.id);
        let known = notes.delayed_by.len();
        for client in clients {
            let name = RegistrationName::describe(client).chars().take(MAX_NAME_CHARS).collect();
            if notes.delayed_by.len() < MAX_NAMES && !notes.delayed_by.contains(&name) {
                notes.delayed_by.push(name);
            }
        }
        (notes.delayed_by.len() > known).then(|| self.clone().with_notes(notes))
    }

    fn notes(&self, id: &str) -> Attempts {
        let field = self.others.get(FIELD);
        let Some(notes) = field.as_ref().and_then(|it| it.get(id)) else { return Attempts::default() };
        let number = |name| notes.get(name).and_then(Value::as_u64);
        let names = notes.get("delayedBy").and_then(Value::as_array).into_iter().flatten();
        Attempts {
            check: number("check"),
            unpaused: number("unpaused").unwrap_or_default(),
            requested_limit_ms: number("requestedLimitMs"),
            delayed_by: names.filter_map(Value::as_str).map(str::to_owned).collect(),
        }
    }

    fn with_notes(mut self, notes: Attempts) -> Self {
        let mut all = self.others.get(FIELD).and_then(|it| it.as_object().cloned()).unwrap_or_default();
        all.retain(|id, _| self.past.iter().any(|past| past.id == *id));
        let Attempts { check, unpaused, requested_limit_ms, delayed_by } = notes;
        if check.is_some() || unpaused > 0 || requested_limit_ms.is_some() || !delayed_by.is_empty() {
            let notes = object!({
                "check": check,
                "unpaused": unpaused,
                "requestedLimitMs": requested_limit_ms,
                "delayedBy": delayed_by,
            });
            all.insert(self.id.clone(), notes);
        }
        self.others.set(FIELD, (!all.is_empty()).then_some(Value::Object(all)));
        self
    }
}

/// Lowers a hold limit to a third of a delivery timeout, which is 0 if it is unknown. A strict cutover can
/// hold a send for the limit in `fence`, again in `cut`, and for half of it in a rollback.
pub(super) fn within_delivery_timeout(limit_ms: u64, delivery_timeout_ms: u64) -> u64 {
    if delivery_timeout_ms == 0 { limit_ms } else { limit_ms.min(delivery_timeout_ms.div_ceil(3)) }
}
