//! Parts of the protocol that tests can take away one at a time, to see that the model notices.

/// A part of the protocol without which something goes wrong.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[cfg_attr(
    not(all(test, not(loom))),
    expect(dead_code, reason = "some are taken away in the model's world, not here")
)]
pub(crate) enum Safeguard {
    /// The remainder of the history is copied before the cutover.
    CopyRemainder,
    /// Only the coordinator that wrote the copy's epoch copies and cuts over.
    CopyEpoch,
    /// A copier reads the record between writing and committing.
    CheckedCopyCommit,
    /// Groups start behind the copied history.
    StartAfterCopy,
    /// The record is never deleted.
    KeptRecord,
    /// An acknowledgement names the round.
    AckOfRound,
    /// The move fixes where groups begin on the target.
    FixedStart,
    /// A group begins at its own earlier position on the target.
    OwnStart,
    /// No fence before every member has joined the target.
    ReadyMembers,
    /// The coordinator moves groups too.
    CoordinatorMoves,
    /// The coordinator commits as a member of the group.
    MemberCommit,
    /// The cluster left behind is closed at its brokers.
    Closing,
    /// The record is read before the node, and both are adopted at once.
    ReadingOrder,
    /// A move begins only if nobody has written the topic and its groups since they were read.
    CheckedBeginning,
    /// Marks cover what producers say was acknowledged.
    AckedOffsets,
    /// Fast mode: marks are read after every producer has left.
    Settling,
    /// A group moves only while the record is as it was read.
    CheckedGroupMove,
    /// An abort after the target was opened closes it again.
    CloseAfterAbort,
    /// A client leaves the registry with nothing in flight.
    LeavingLast,
    /// After a forced move the source is handled when it is back.
    ForcedTail,
    /// A group without members moves once the source is closed.
    FinalEndBeforeMove,
    /// The final end has stood still.
    StillFinalEnd,
    /// The final end offsets of an unfenced cluster are read again before the migration ends.
    FinalEndReadAgain,
    /// Outside strict mode, Java producers leave the source before it is closed.
    JavaProducersLeave,
    /// A Java group switches before the replica lag has passed only if no record awaits replication.
    ReplicatedEnds,
    /// It stays on an unfenced source while Java producers may be flushing.
    JavaFlush,
    /// It returns to the source for records that it has missed.
    JavaGroupReturns,
    /// It also returns if its consumers have lost their registrations.
    UnregisteredGroupReturns,
    /// Consumers that were unregistered at the start as well are recognised by their client id.
    JavaClientId,
    /// A returned group leaves a source that has failed again.
    StalledGroupLeaves,
    /// No Java group switches while the topic's entry points at the source.
    GroupStaysWithTopic,
    /// A rewrite of the topic's entry that keeps its cluster is no conflict.
    TolerateRewrite,
    /// Strict mode opens the target with the cut.
    LateOpening,
    /// A coordinator stops with a remedy when a request is refused.
    StopOnRefusal,
    /// It releases paused producers before it stops.
    ReleaseOnRefusal,
    /// A rollback is written to the record before the state of the source is read.
    RollbackMark,
    /// A rollback reopens the source.
    ReopenSource,
    /// Producers are released onto the target when the source cannot be reopened.
    ReleaseToTarget,
    /// `cut` ends after the hold limit when brokers do not answer.
    CutTimeout,
    /// A history copy is abandoned after the hold limit when the source cannot be reopened.
    FinalCopyTimeout,
}

/// Whether this part is taken away: never, outside of tests.
#[cfg(not(all(test, not(loom))))]
pub(crate) const fn without(_fix: Safeguard) -> bool {
    false
}

#[cfg(all(test, not(loom)))]
thread_local! {
    static WITHOUT: std::cell::Cell<Option<Safeguard>> = const { std::cell::Cell::new(None) };
}

/// Whether this part is taken away on this thread.
#[cfg(all(test, not(loom)))]
pub(crate) fn without(fix: Safeguard) -> bool {
    WITHOUT.get() == Some(fix)
}

/// Takes a part away on this thread, or none.
#[cfg(all(test, not(loom)))]
pub(crate) fn take_away(fix: Option<Safeguard>) {
    WITHOUT.set(fix);
}
