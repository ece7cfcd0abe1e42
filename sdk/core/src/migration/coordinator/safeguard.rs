//! Protocol rules that tests disable one at a time, to confirm that the model checker detects their absence.

/// A rule that the protocol needs for correctness.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[cfg_attr(
    not(all(test, not(loom))),
    expect(dead_code, reason = "only the model refers to some of the rules")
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
    /// No migration starts while a copy is deleted.
    LockedDeletion,
    /// A copy is deleted only if the record is unchanged since it was read, and is written once more.
    ConfirmedDeletion,
    /// An acknowledgement names the round.
    AckOfRound,
    /// The coordinator stores the groups' start offsets on the target.
    FixedStart,
    /// A group starts at its own earlier offset on the target.
    OwnStart,
    /// Producers are not paused until every consumer has joined the target.
    ReadyMembers,
    /// Only a failover starts or cuts over while a client of an earlier protocol version is registered.
    CurrentClients,
    /// The coordinator switches groups too.
    CoordinatorMoves,
    /// The coordinator commits as a member of the group.
    MemberCommit,
    /// The old cluster is fenced at its brokers.
    Closing,
    /// The record is read before the entry, and both are applied atomically.
    ReadingOrder,
    /// A migration starts only if the entries of the topic and its groups are unchanged since they were read.
    CheckedBeginning,
    /// The cutover offsets cover the offsets that producers report as acknowledged.
    AckedOffsets,
    /// The baseline for detecting unregistered producers is read a quiet period before the fence.
    EarlyBaseline,
    /// Paused producers account for every offset since the baseline, not only for the last one.
    EveryOffsetAccounted,
    /// Fast mode reads the cutover offsets after every producer has left the source.
    Settling,
    /// A group switches only if the record is unchanged since it was read.
    CheckedGroupMove,
    /// An abort after the target was opened closes it again.
    CloseAfterAbort,
    /// A client deregisters only with nothing in flight.
    LeavingLast,
    /// After a forced migration, the source is consumed when it returns.
    ForcedTail,
    /// A group without SDK consumers switches only after the source is closed.
    FinalEndBeforeMove,
    /// The final offsets must be stable for the replica lag.
    StillFinalEnd,
    /// The final end offsets of an unfenced cluster are read again before the migration ends.
    FinalEndReadAgain,
    /// A read-only topic is sealed before the migration ends.
    Seal,
    /// The seal is lifted for records that are still unread.
    LiftSeal,
    /// The end offsets of a sealed topic must be stable.
    StillSealedEnd,
    /// A sealed topic is left only after the brokers have delivered its delayed messages.
    PendingDeliveries,
    /// Outside strict mode, Java producers leave the source before it is closed.
    JavaProducersLeave,
    /// A Java client that registers after the cutover is notified.
    LateJavaClients,
    /// End offsets count before the replica lag has passed only if no record awaits replication.
    ReplicatedEnds,
    /// It stays on an unfenced source while Java producers may be flushing.
    JavaFlush,
    /// It returns to the source for records that it has missed.
    JavaGroupReturns,
    /// It returns for the retries that a sealed source holds, and stays until it has handled them.
    JavaGroupRetries,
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
    /// Strict mode reopens the target only in `cut`.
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
    /// In a manual switch, a consumer stays on the old cluster until its group has no lag there.
    DrainBeforeSwitch,
    /// A consumer visits the target of a reverted manual switch.
    Detour,
    /// Consumers deliver nothing in the `fence` of a partition increase.
    FencedMembers,
    /// The barrier is stored only after every consumer has acknowledged that `fence`.
    MembersAcknowledgeFence,
    /// The barrier applies to the partitions that existed before.
    BarrierInOldPartitions,
    /// It applies to the added partitions.
    BarrierInNewPartitions,
    /// A producer resumes only once its client knows the added partitions.
    RefreshedProducers,
    /// The partitions are requested only in `cut`.
    CutBeforePartitions,
    /// An abort in `cut` waits until every request for the partitions has expired.
    PartitionRequestsExpire,
    /// A broadcast member consumes the source itself before the target, whenever it has started.
    OwnBroadcastDrain,
    /// A broadcast member finishes the source even if the migration has ended without waiting for it.
    DrainAfterEnd,
    /// Clients acknowledge a new round before they are paused in it.
    ReadinessCheck,
    /// A readiness check leads to one pause at most.
    OnePauseInRound,
    /// On request, the source is closed only after a period without a write.
    AwaitedProducers,
    /// A failover needs a majority of the reporting producers.
    ProducersAgree,
    /// The standby has responded since the source stopped responding.
    FreshStandbyProbe,
    /// The time in which a controller did not probe is no part of an outage.
    ObservedOutage,
    /// A controller waits between two migrations of a topic.
    CoolDown,
    /// Writes that one lost broker has interrupted are not lost.
    LostWrites,
    /// A topic is protected only while its readiness is known.
    Readiness,
    /// A topic does not fail over to a standby that most of its producers cannot use.
    StandbyTrials,
    /// A client keeps its route if a restored registry names another.
    KeptRoute,
    /// A client compares the versions of nodes, and not only their transaction ids.
    ComparedVersions,
    /// A client follows a registry that was repaired after its last route.
    RepairTime,
    /// A repair believes a client only if its copy accepts writes.
    CheckedClaims,
    /// A reader that has read a history copy's source starts behind the copy.
    CopyOnce,
    /// A reader that has lost a history copy's source reads the copy.
    CopyAfterLoss,
    /// The registry notes the stay into which a group was reset.
    ResetPosition,
}

/// Returns `true` if a test has disabled the rule, which never happens in this build.
#[cfg(not(all(test, not(loom))))]
pub(crate) const fn without(_safeguard: Safeguard) -> bool {
    false
}

#[cfg(all(test, not(loom)))]
thread_local! {
    static WITHOUT: std::cell::Cell<Option<Safeguard>> = const { std::cell::Cell::new(None) };
}

/// Returns `true` if the rule is disabled on this thread.
#[cfg(all(test, not(loom)))]
pub(crate) fn without(safeguard: Safeguard) -> bool {
    WITHOUT.get() == Some(safeguard)
}

/// Disables a rule on this thread. `None` enables all rules.
#[cfg(all(test, not(loom)))]
pub(crate) fn take_away(safeguard: Option<Safeguard>) {
    WITHOUT.set(safeguard);
}
