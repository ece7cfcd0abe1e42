//! The phases and modes of a migration.

use std::fmt;

/// The phase of a migration.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Default)]
pub enum Phase {
    /// No migration is in progress.
    #[default]
    Idle,
    /// The coordinator stores the start offsets on the target.
    Init,
    /// Clients connect to the target.
    Prepare,
    /// Producers pause: they hold new sends and complete those in flight.
    Fence,
    /// Strict mode only: the coordinator closes the source and reads the cutover offsets.
    Cut,
    /// Producers send to the target and complete their sends to the source. Used by fast mode, and to recover
    /// from a failed `cut`.
    Settle,
    /// Groups consume the source up to the cutover offsets, and then switch.
    Drain,
    /// The old cluster is closed for writes and consumed up to its final offsets.
    Closing,
    /// A phase or schema that this version does not know.
    Unknown(String),
}

impl Phase {
    pub(super) fn from_text(text: &str) -> Self {
        match text {
            "idle" => Self::Idle,
            "init" => Self::Init,
            "prepare" => Self::Prepare,
            "fence" => Self::Fence,
            "cut" => Self::Cut,
            "settle" => Self::Settle,
            "drain" => Self::Drain,
            "closing" => Self::Closing,
            other => Self::Unknown(format!("phase {other:?}")),
        }
    }

    /// Returns `true` if the migration is running and the topic has not cut over yet.
    pub fn is_before_the_flip(&self) -> bool {
        matches!(self, Self::Init | Self::Prepare | Self::Fence | Self::Cut)
    }
}

impl fmt::Display for Phase {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Idle => "idle",
            Self::Init => "init",
            Self::Prepare => "prepare",
            Self::Fence => "fence",
            Self::Cut => "cut",
            Self::Settle => "settle",
            Self::Drain => "drain",
            Self::Closing => "closing",
            Self::Unknown(what) => return write!(f, "unknown {what}"),
        })
    }
}

/// The ordering guarantee of a migration.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Default)]
pub enum Mode {
    /// Preserves order per key, unless a producer loses its registry session or is a Java client.
    #[default]
    Ordered,
    /// Always preserves order. The source is fenced at the brokers before the cutover offsets are read.
    Strict,
    /// Preserves order per producer, without pausing producers.
    Fast,
    /// Switches away from a dead source, without preserving order.
    Forced,
    /// Adds partitions to the topic on its own cluster. Only a partition increase has this mode.
    Grow,
    /// A mode that this version does not know. Clients follow the phases regardless.
    Unknown(String),
}

impl Mode {
    /// Returns `true` for the mode of a partition increase.
    pub fn is_grow(&self) -> bool {
        *self == Self::Grow
    }

    pub(super) fn from_text(text: &str) -> Self {
        match text {
            "ordered" => Self::Ordered,
            "strict" => Self::Strict,
            "fast" => Self::Fast,
            "forced" => Self::Forced,
            "grow" => Self::Grow,
            other => Self::Unknown(other.to_owned()),
        }
    }
}

impl fmt::Display for Mode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Ordered => "ordered",
            Self::Strict => "strict",
            Self::Fast => "fast",
            Self::Forced => "forced",
            Self::Grow => "grow",
            Self::Unknown(what) => what,
        })
    }
}
