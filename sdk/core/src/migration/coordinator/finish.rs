//! Phase `closing` and the end of a migration, by completion or abort.
//!
//! The old cluster is fenced at its brokers, every group consumes it up to its final offsets, and the record
//! returns to `idle`.
//! On request, the source first stays open while producers that do not read the registry still use it.

use std::time::Duration;

use super::{
    Blocker, BrokerQuery, ClosingWaits, Coordinator, Safeguard, Step, WriteState,
    context::{Decision, MigratingGroup, StepContext, wait, wait_for_all},
    memory::{FINAL_END, Memory, Stability},
    without,
};
use crate::{
    metadata::{name::ClusterName, path},
    migration::{
        AckPhase, CutoverOffsets, FenceKind, GroupState, History, PastCutoverOffsets, PastOutcome, Phase,
        Record, WriteOp,
    },
};

/// The source's log end offsets since they last changed. A resumed coordinator starts without them, and so
/// waits for the whole period again.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) struct QuietSource {
    ends: Vec<i64>,
    since: Duration,
    has_seen_write: bool,
}

#[cfg(all(test, not(loom)))]
impl Coordinator {
    /// The time since which the source has had no write.
    pub(crate) fn source_quiet_since(&self) -> Option<Duration> {
        self.memory.quiet_source.as_ref().map(|source| source.since)
    }
}

/// Asks whether every partition leader's log ends at the high watermark. If so, no record awaits replication.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub struct ReplicationQuery {
    /// The cluster.
    pub cluster: ClusterName,
    /// The high watermark of each partition.
    pub high_watermarks: Vec<i64>,
}

impl Coordinator {
    /// The query that belongs to the last [`Step::Look`], if there is one. Requires
    /// [`choosing_fence`](Self::choosing_fence).
    pub fn replication_query(&self) -> Option<ReplicationQuery> {
        self.memory.fence_inputs.replication_query.clone()
    }

    /// Supplies the response to [`replication_query`](Self::replication_query): `false` unless every leader
    /// confirmed it.
    pub fn replication_answered(&mut self, is_replicated: bool) {
        let inputs = &mut self.memory.fence_inputs;
        (inputs.replication_query, inputs.is_replicated) = (None, Some(is_replicated));
    }
}

impl StepContext<'_> {
    pub(super) fn closing(&self, memory: &mut Memory) -> Decision {
        let seen = memory.in_closing(&self.migration().id, self.now.monotonic);
        let (Some(tail), Some(kept)) = (self.migration().tail.as_ref(), self.migration().kept()) else {
            return Ok(self.incomplete("the cluster to close"));
        };
        if !self.overrides.accept_stragglers {
            if let Some(step) = self.lift_seal_for_unread(tail)? {
                return Ok(step);
            }
            if tail == self.from
                && let Some(step) = self.switch_again(memory)?
            {
                return Ok(step);
            }
            if !without(Safeguard::Closing)
                && let Some(step) = self.final_end(tail, memory)?
            {
                return Ok(step);
            }
            if tail == self.from
                && let Some(step) = self.return_for_unread(memory)?
            {
                return Ok(step);
            }
            self.await_all_consumed(tail)?;
        }
        if let Some(step) = self.switch_late_group(kept, memory)? {
            return Ok(step);
        }
        let mut blockers = self.state.unreadable_nodes();
        blockers.extend(self.group_conflicts(&[kept]));
        blockers.extend(self.topic_conflict_with(kept));
        // A seal is set after the linger, so a resumed run does not repeat it.
        let lingers = self.closing_waits(tail).linger.is_some() && !self.is_sealed(tail);
        let left = self.settings.linger.saturating_sub(seen);
        if lingers && !left.is_zero() && !self.overrides.accept_stragglers {
            blockers.push(Blocker::Linger { left });
        }
        if !blockers.is_empty() {
            return Ok(Step::Wait(blockers));
        }
        if !self.migration().touched {
            return self.notify_clients();
        }
        if !self.overrides.accept_stragglers
            && let Some(step) = self.seal(tail, memory)?
        {
            return Ok(step);
        }
        self.end(if tail == self.from { PastOutcome::Moved } else { PastOutcome::Aborted })
    }

    /// Succeeds once every group that was not skipped has consumed the old cluster up to its final offsets.
    pub(super) fn await_all_consumed(&self, tail: &ClusterName) -> Decision<()> {
        let offsets = self.cutover_offsets().map_or_default(|offsets| offsets.final_to.clone());
        let (mut behind, mut pending_queries) = (Vec::new(), Vec::new());
        for group in self.migrating_groups().filter(|group| group.record.value.state != GroupState::Skipped) {
            let consumed = match self.await_broadcast_acks(group.name, AckPhase::Closing) {
                Ok(()) if !self.is_broadcast(group.name) => self.await_consumed(group.name, tail, &offsets),
                result => result,
            };
            match consumed {
                Ok(()) => {}
                Err(Step::Wait(found)) => behind.extend(found),
                Err(Step::Look(queries)) => pending_queries.extend(queries),
                Err(step) => return Err(step),
            }
        }
        if !pending_queries.is_empty() {
            return Err(Step::Look(pending_queries));
        }
        wait_for_all(behind)
    }

    /// Switches a group that was created on the source after the others had left.
    fn switch_late_group(&self, kept: &ClusterName, memory: &mut Memory) -> Decision<Option<Step>> {
        if kept != self.to {
            return Ok(None);
        }
        if !self.groups_without_record().is_empty() {
            return self.adopt_late_groups().map(Some);
        }
        let late = self.migrating_groups().find(|group| group.node.value.cluster == *self.from);
        let Some(group) = late else { return Ok(None) };
        self.await_topic_on_target()?;
        if !self.overrides.accept_stragglers && self.has_java_retries(group.name, memory)? {
            self.await_deliveries(self.from, memory)?;
        }
        self.ensure_start_offsets(group, memory)?;
        self.switch_in_closing(group).map(Some)
    }

    pub(super) fn switch_in_closing(&self, group: MigratingGroup<'_>) -> Decision {
        let is_skipped = group.record.value.state == GroupState::Skipped;
        self.switch_write(group, if is_skipped { GroupState::Skipped } else { GroupState::Moved })
    }

    /// Rewrites the entries of the topic and its groups unchanged. ZMS's Java clients can miss a watch event
    /// permanently, and this triggers another one. Clients that are up to date ignore equal data.
    fn notify_clients(&self) -> Decision {
        let node = self.topic_node()?;
        let mut others = vec![WriteOp::Set {
            path: path::topic(self.topic),
            data: node.value.encode(),
            version: node.version,
        }];
        others.extend(self.state.groups.iter().map(|(group, node)| WriteOp::Set {
            path: path::group(group),
            data: node.value.encode(),
            version: node.version,
        }));
        let record = Record { touched: true, ..self.migration().clone() };
        Ok(self.commit(self.purpose("notify all clients again"), record, others))
    }

    /// Ends the migration. The offsets of a completed one are appended to the history.
    pub(super) fn end(&self, outcome: PastOutcome) -> Decision {
        let record = self.migration().ended(outcome, self.now.unix_ms);
        let mut others = vec![self.check_topic()?];
        others.extend(self.check_groups());
        if outcome == PastOutcome::Moved {
            let offsets = self.cutover_offsets().cloned().unwrap_or_default();
            let is_answering = !offsets.final_to.is_empty() && !self.overrides.accept_stragglers;
            let expires_at_ms = if is_answering { self.source_expiry()? } else { None };
            let past = PastCutoverOffsets {
                id: self.migration().id.clone(),
                from: self.from.clone(),
                to: self.to.clone(),
                drain_to: offsets.drain_to,
                final_to: offsets.final_to,
                base_start: offsets.base_start,
                is_copied: Some(self.migration().has_copied_history()),
                expires_at_ms,
            };
            let history = self.state.history.content().map(|history| &history.value);
            let history = history.unwrap_or(&History::default()).with(past);
            others.push(self.state.history.put(path::migration_history(self.topic), history.encode()));
        }
        Ok(self.commit(self.purpose("end"), record, others))
    }

    /// Returns when the retention of the source's last record has passed. The migration ends without that
    /// time if the source does not tell its settings.
    fn source_expiry(&self) -> Decision<Option<u64>> {
        let settings = match self.state.topic_on(self.from) {
            Ok(Some(facts)) => &facts.settings,
            Err(look @ Step::Look(_)) => return Err(look),
            Ok(None) | Err(_) => return Ok(None),
        };
        let deletes = settings.get("cleanup.policy").is_none_or(|policy| policy.contains("delete"));
        // -1 is unlimited.
        let retention = settings.get("retention.ms").and_then(|ms| ms.parse::<u64>().ok());
        Ok(retention.filter(|_| deletes).map(|ms| self.now.unix_ms.saturating_add(ms)))
    }

    /// Aborts the migration. A target that may have been reopened may also have received records, so it is
    /// closed and consumed first.
    pub(super) fn abort(&self) -> Decision {
        if self.may_have_opened()? && !without(Safeguard::CloseAfterAbort) {
            let mut record = self.in_phase(Phase::Closing);
            record.tail = Some(self.to.clone());
            return Ok(self.commit(self.purpose("abort, closing the target again"), record, Vec::new()));
        }
        Ok(self.commit(
            self.purpose("abort"),
            self.migration().ended(PastOutcome::Aborted, self.now.unix_ms),
            Vec::new(),
        ))
    }

    pub(super) fn may_have_opened(&self) -> Decision<bool> {
        // No coordinator reopens the target before the start offsets are stored.
        if !self.migration().was_closed || self.cutover_offsets().is_none() {
            return Ok(false);
        }
        if self.migration().mode != crate::migration::Mode::Strict {
            return Ok(true);
        }
        match self.state.writes(self.to) {
            Ok(writes) => Ok(*writes != WriteState::Closed),
            Err(Step::Look(queries)) => Err(Step::Look(queries)),
            Err(_) => Ok(true),
        }
    }

    /// Succeeds once the source has had no write for the period that the operator has asked for.
    pub(super) fn await_plain_producers(&self, memory: &mut Memory) -> Decision<()> {
        let Some(period) = self.migration().terms.awaits_producers else { return Ok(()) };
        // Once any part of the fence is set, sends fail anyway.
        if self.is_forced()
            || without(Safeguard::AwaitedProducers)
            || !matches!(self.state.writes(self.from)?, WriteState::Open { .. })
        {
            return Ok(());
        }
        let now = self.now.monotonic;
        let ends: Vec<_> = self.state.ends(self.from)?.iter().map(|ends| ends.high).collect();
        let has_seen_write = memory.quiet_source.take_if(|known| known.ends != ends).is_some();
        let source = memory.quiet_source.get_or_insert(QuietSource { ends, since: now, has_seen_write });
        let quiet = now.saturating_sub(source.since);
        if quiet >= period {
            return Ok(());
        }
        Err(wait(Blocker::AwaitingProducers {
            cluster: self.from.clone(),
            period,
            quiet,
            has_seen_write: source.has_seen_write,
            target: self.to.to_string(),
        }))
    }

    /// Returns the next step towards the final end offsets of `cluster`, or `None` once they are stored.
    ///
    /// An unfenced cluster accepts later records, as an ACL fence does from super users. The offsets are then
    /// stored again.
    pub(super) fn final_end(&self, cluster: &ClusterName, memory: &mut Memory) -> Decision<Option<Step>> {
        // Java producers follow the entry, so the fence would reject them.
        if cluster == self.from
            && let Some(conflict) = self.topic_conflict_with(self.to)
        {
            return Err(wait(conflict));
        }
        if cluster == self.from {
            self.await_plain_producers(memory)?;
        }
        let kind = self.migration().chosen_fence(cluster);
        if let Some(step) = self.close(cluster, memory)? {
            // An engine's own fence may reject the markers that end a transaction.
            if kind.is_none() && matches!(step, Step::Broker { .. }) {
                self.await_transactions(cluster)?;
            }
            return Ok(Some(step));
        }
        // A transaction that was open when the fence was set can still commit.
        if kind.is_some() {
            self.await_transactions(cluster)?;
        }
        let mut record = self.migration().clone();
        let is_closed = if cluster == self.from { &mut record.closed.from } else { &mut record.closed.to };
        let stored = self.cutover_offsets().map(|offsets| &offsets.final_to).filter(|ends| !ends.is_empty());
        if let Some(stored) = stored.filter(|_| *is_closed || kind == Some(FenceKind::Unfenced))
            && (kind.is_none()
                || without(Safeguard::FinalEndReadAgain)
                || !self.has_records_after(cluster, stored)?)
        {
            return Ok(None);
        }
        let purpose = format!("{FINAL_END} {cluster}, {}", self.migration().id);
        let ends = self.ends_without_markers(cluster, memory.ends_of(&purpose))?;
        if !without(Safeguard::StillFinalEnd) {
            self.await_final(cluster, purpose, &ends, memory)?;
        }
        *is_closed = *self.state.writes(cluster)? == WriteState::Closed;
        let offsets = CutoverOffsets {
            id: record.id.clone(),
            final_to: ends,
            ..self.cutover_offsets().cloned().unwrap_or_default()
        };
        let purpose = self.purpose(&format!("store the final offsets of {cluster}"));
        Ok(Some(self.commit(purpose, record, vec![self.put_offsets(&offsets)])))
    }

    /// Succeeds once no record can appear at or above `ends` any more.
    ///
    /// A record acknowledged with `acks=1` becomes visible only when the followers have it or have fallen out
    /// of sync. That takes up to the replica lag, unless the leaders confirm that they hold no such record.
    fn await_final(
        &self,
        cluster: &ClusterName,
        purpose: String,
        ends: &[i64],
        memory: &mut Memory,
    ) -> Decision<()> {
        let (now, lag) = (self.now.monotonic, self.settings.lag);
        let left = match memory.observe_ends(purpose, ends, now, lag) {
            Stability::Stable => return Ok(()),
            Stability::Pending { left } => left,
            Stability::Moved { partition, .. }
                if self.migration().chosen_fence(cluster) == Some(FenceKind::Unfenced) =>
            {
                return Err(wait(Blocker::UnfencedWriter { cluster: cluster.clone(), partition }));
            }
            Stability::Moved { .. } => lag,
        };
        let pending = |left| Err(wait(Blocker::EndsYoung { cluster: cluster.clone(), left }));
        if lag.is_zero() || self.closing_waits(cluster).lag.is_some() {
            return pending(left);
        }
        let appending = ClosingWaits::append_time(self.settings).saturating_sub(memory.unchanged_for(now));
        if !appending.is_zero() {
            return pending(appending);
        }
        if self.is_replicated(cluster, memory)? { Ok(()) } else { pending(left) }
    }

    /// Returns `true` if every leader confirms that its log ends at the high watermark that was just read.
    pub(super) fn is_replicated(&self, cluster: &ClusterName, memory: &mut Memory) -> Decision<bool> {
        let inputs = &mut memory.fence_inputs;
        match inputs.is_replicated {
            Some(is_replicated) => Ok(is_replicated || without(Safeguard::ReplicatedEnds)),
            None if inputs.is_enabled => {
                let high_watermarks = self.state.ends(cluster)?.iter().map(|ends| ends.high).collect();
                inputs.replication_query =
                    Some(ReplicationQuery { cluster: cluster.clone(), high_watermarks });
                Err(Step::Look(vec![BrokerQuery::ends(cluster)]))
            }
            None => Ok(false),
        }
    }

    /// Returns the end offsets, or the `previous` reading if no record was added since. A transactional
    /// producer that keeps retrying against the fence appends an abort marker each time.
    pub(super) fn ends_without_markers(
        &self,
        cluster: &ClusterName,
        previous: Option<&[i64]>,
    ) -> Decision<Vec<i64>> {
        match previous.filter(|_| self.migration().chosen_fence(cluster).is_some()) {
            Some(previous) if !self.has_records_after(cluster, previous)? => Ok(previous.to_vec()),
            _ => Ok(self.state.ends(cluster)?.iter().map(|ends| ends.high).collect()),
        }
    }

    /// A range that cannot be read counts as holding records, and so does a log that has shrunk.
    pub(super) fn has_records_after(&self, cluster: &ClusterName, offsets: &[i64]) -> Decision<bool> {
        let mut ranges = Vec::new();
        for (partition, ends) in self.state.ends(cluster)?.iter().enumerate() {
            let from = offsets.get(partition).copied().unwrap_or(0);
            if from > ends.high {
                return Ok(true);
            }
            if from < ends.high {
                ranges.push(BrokerQuery::Remainder {
                    cluster: cluster.clone(),
                    partition,
                    from,
                    to: ends.high,
                });
            }
        }
        self.state.ask(ranges.clone())?;
        Ok(ranges.into_iter().any(|range| self.state.has_remainder(range).unwrap_or(true)))
    }

    pub(super) fn closing_waits(&self, cluster: &ClusterName) -> ClosingWaits {
        let record = self.migration();
        ClosingWaits::of(self.state, &record.write_fence(cluster).unwrap_or_default(), record.legacy)
    }
}
