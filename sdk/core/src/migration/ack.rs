//! What a client says, in its registration, about its part in a move.

use super::{Phase, Record};
use crate::metadata::json_tree::{Value, object};

/// The phase that an acknowledgement is about.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum AckPhase {
    /// Ready for the target. A producer has opened it; a member has joined it, paused, and fixed its positions.
    Prepare,
    /// A producer holds new sends and has nothing in flight. Stands for [`AckPhase::Prepare`] too.
    Fence,
    /// A producer sends to the target and has nothing in flight on the source.
    Settle,
    /// A member of a broadcast group has handled the source up to its marks.
    Drain,
    /// A member of a broadcast group has handled the cluster left behind up to its final end.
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
        Some(match text {
            "prepare" => Self::Prepare,
            "fence" => Self::Fence,
            "settle" => Self::Settle,
            "drain" => Self::Drain,
            "closing" => Self::Closing,
            _ => return None,
        })
    }
}

/// One round of one move. Fences are counted within a move, and whatever is said about one fence says nothing about the
/// next: a producer that held in round 1 and went on when that round ended has not acknowledged round 2.
#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Round {
    /// The move's id.
    pub id: String,
    /// The fence within it, from 1; 0 before the first.
    pub round: u64,
}

impl Round {
    /// The round that a record is in.
    pub fn of(record: &Record) -> Self {
        Self { id: record.id.clone(), round: record.round }
    }
}

/// What a client acknowledges. A client has one acknowledgement at a time; the next replaces it.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Ack {
    /// The move and its round.
    pub round: Round,
    /// What is acknowledged.
    pub phase: AckPhase,
}

impl Ack {
    /// An acknowledgement of `phase` in the round that `record` is in.
    pub fn of(record: &Record, phase: AckPhase) -> Self {
        Self { round: Round::of(record), phase }
    }

    /// Whether this says that the client is ready for the target of the move `id`. The round does not matter: who was
    /// ready before a fence is so after it.
    pub fn is_ready(&self, id: &str) -> bool {
        self.round.id == id && matches!(self.phase, AckPhase::Prepare | AckPhase::Fence | AckPhase::Settle)
    }

    /// Whether this is exactly the acknowledgement of `phase` in `record`'s round.
    pub fn is_of(&self, record: &Record, phase: AckPhase) -> bool {
        self.phase == phase && self.round.id == record.id && self.round.round == record.round
    }

    pub(crate) fn to_value(&self) -> Value {
        object!({ "id": self.round.id.as_str(), "round": self.round.round, "phase": self.phase.as_str() })
    }

    /// `None` for anything that this version cannot read: then nothing is acknowledged.
    pub(crate) fn from_value(value: &Value) -> Option<Self> {
        let round = Round {
            id: value.get("id")?.as_str()?.to_owned(),
            round: value.get("round").map_or(Some(0), Value::as_u64)?,
        };
        Some(Self { round, phase: AckPhase::from_text(value.get("phase")?.as_str()?)? })
    }
}

/// The phase that a producer acknowledges while a move is in `phase`.
pub(super) fn producers_ack(phase: &Phase) -> Option<AckPhase> {
    match phase {
        Phase::Prepare => Some(AckPhase::Prepare),
        Phase::Fence => Some(AckPhase::Fence),
        Phase::Settle => Some(AckPhase::Settle),
        _ => None,
    }
}
