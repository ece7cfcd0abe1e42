//! The acknowledgements that clients publish in their registrations during a migration.

use super::{Phase, Record};
use crate::metadata::json_tree::{Value, object};

/// The phase that an acknowledgement refers to.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum AckPhase {
    /// The client is ready for the target. A producer has connected to it; a consumer has joined it, paused,
    /// and committed its start offsets.
    Prepare,
    /// A producer holds new sends and has none in flight. Implies [`AckPhase::Prepare`].
    Fence,
    /// A producer sends to the target and has nothing in flight on the source.
    Settle,
    /// A broadcast consumer has processed the source up to the cutover offsets.
    Drain,
    /// A broadcast consumer has processed the old cluster up to its final offsets.
    Closing,
}

impl AckPhase {
    fn as_str(self) -> &'static str {
        match self {
            Self::Prepare => "prepare",
            Self::Fence => "fence",
            Self::Settle => "settle",
            Self::Drain => "drain",
            Self::Closing => "closing",
        }
    }

    fn from_text(text: &str) -> Option<Self> {
        let all = [Self::Prepare, Self::Fence, Self::Settle, Self::Drain, Self::Closing];
        all.into_iter().find(|phase| phase.as_str() == text)
    }
}

/// One cutover attempt of one migration.
///
/// An acknowledgement is valid for one round only: a producer that paused in round 1 and resumed when that
/// round ended has not acknowledged round 2.
#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Round {
    /// The migration id.
    pub id: String,
    /// The attempt number, starting at 1. It is 0 before the first attempt.
    pub round: u64,
}

impl Round {
    /// Returns the current round of `record`.
    pub fn of(record: &Record) -> Self {
        Self { id: record.id.clone(), round: record.round }
    }
}

/// A client's acknowledgement. Each one replaces the previous one.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Ack {
    /// The migration and its round.
    pub round: Round,
    /// The acknowledged phase.
    pub phase: AckPhase,
}

impl Ack {
    /// Creates an acknowledgement of `phase` in the current round of `record`.
    pub fn of(record: &Record, phase: AckPhase) -> Self {
        Self { round: Round::of(record), phase }
    }

    /// Returns `true` if the client is ready for the target of migration `id`. Readiness carries over to later rounds.
    pub fn is_ready(&self, id: &str) -> bool {
        self.round.id == id && matches!(self.phase, AckPhase::Prepare | AckPhase::Fence | AckPhase::Settle)
    }

    /// Returns `true` if this acknowledges exactly `phase` in the current round of `record`.
    pub fn is_of(&self, record: &Record, phase: AckPhase) -> bool {
        self.phase == phase && self.round.id == record.id && self.round.round == record.round
    }

    pub(crate) fn to_value(&self) -> Value {
        object!({ "id": self.round.id.as_str(), "round": self.round.round, "phase": self.phase.as_str() })
    }

    /// Returns `None`, meaning no acknowledgement, for anything that this version cannot parse.
    pub(crate) fn from_value(value: &Value) -> Option<Self> {
        let round = Round {
            id: value.get("id")?.as_str()?.to_owned(),
            round: value.get("round").map_or(Some(0), Value::as_u64)?,
        };
        Some(Self { round, phase: AckPhase::from_text(value.get("phase")?.as_str()?)? })
    }
}

pub(super) fn producers_ack(phase: &Phase) -> Option<AckPhase> {
    match phase {
        Phase::Prepare => Some(AckPhase::Prepare),
        Phase::Fence => Some(AckPhase::Fence),
        Phase::Settle => Some(AckPhase::Settle),
        _ => None,
    }
}
