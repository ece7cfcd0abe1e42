//! The reasons for the state of a plain group.

use zms_core::migration::hand_over::Uncertainty;

/// Why a group is in its [`State`](super::State). Groups with the same reason on one cluster need the same
/// kind of remedy.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Reason {
    /// It has run on the topic's cluster.
    HasRun,
    /// It has finished the source.
    HasFinished,
    /// Producers still send to the source.
    ProducersOnSource,
    /// The migration has yet to close the source.
    SourceOpen,
    /// Its retries wait on the source.
    WaitingRetries,
    /// It has records to read on the source.
    Backlog,
    /// Its progress cannot be seen, or it gets no start offsets, because it has never committed.
    NeverCommits,
    /// It reads other topics that have yet to migrate.
    OtherInputs,
    /// It is not ready for its other topics.
    OtherTopicsUnfinished,
    /// The state of a Streams application has yet to migrate.
    StateOnSource,
    /// It has left unread records on a cluster.
    LeftUnread,
    /// Retention has deleted records that it had not read.
    Expired,
    /// Its progress cannot be read.
    Unreadable,
    /// Its offsets have expired or were deleted.
    LostCommits,
    /// It has run when it may have had no offsets.
    Bypassed,
    /// It has left a cluster that may still get records.
    NotFinal,
    /// It has no start offsets.
    NoStartOffsets,
    /// A manual switch has recorded no start offsets.
    ManualSwitch,
    /// A group of its name reads other topics on the target.
    NameTaken,
    /// It is a share group on the topic's cluster.
    ShareGroup,
    /// It is a share group that may lack records.
    ShareGroupLeftBehind,
    /// It is a share group that was dismissed before.
    ShareGroupDismissed,
}

impl From<&Uncertainty> for Reason {
    fn from(uncertainty: &Uncertainty) -> Self {
        match uncertainty {
            Uncertainty::Unreadable(_) => Self::Unreadable,
            Uncertainty::LostCommits => Self::LostCommits,
            Uncertainty::Bypassed => Self::Bypassed,
            Uncertainty::NotFinal => Self::NotFinal,
            Uncertainty::NoStartOffsets => Self::NoStartOffsets,
            Uncertainty::NeverCommits => Self::NeverCommits,
            Uncertainty::ManualSwitch => Self::ManualSwitch,
            Uncertainty::NameTaken => Self::NameTaken,
        }
    }
}
