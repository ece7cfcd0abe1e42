//! Determines the final end offsets of the cluster that a migration leaves behind.

use super::{
    Blocker, BrokerQuery, ClosingWaits, Coordinator, Safeguard, Step, WriteState,
    context::{Decision, StepContext, wait},
    memory::{FINAL_END, Memory, Stability},
    without,
};
use crate::{
    metadata::name::ClusterName,
    migration::{CutoverOffsets, FenceKind},
};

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
    /// Returns the next step towards the final end offsets of `cluster`, or `None` once they are stored.
    ///
    /// An unfenced cluster accepts later records, as an ACL fence does from super users. The offsets are then stored again.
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

    /// Returns the end offsets, or the `previous` reading if no record was added since. A transactional producer that keeps
    /// retrying against the fence appends an abort marker each time.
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
}
