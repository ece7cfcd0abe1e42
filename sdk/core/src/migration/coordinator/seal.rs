//! The last step of `closing` on brokers that reject writes only together with reads.
//!
//! Until then the old cluster is merely read-only, and is treated like an unfenced one. Once the groups have consumed it,
//! the coordinator seals it and reads the end offsets again. If a record has arrived, it lifts the seal and repeats this.
//! Each stage is stored in the record first, and `broker_fence.rs` applies it.

use std::{collections::BTreeMap, time::Duration};

use super::{
    Blocker, ClosingWaits, FenceQuery, Safeguard, Step,
    context::{Decision, StepContext, wait, wait_for_all},
    memory::{FINAL_END, Memory, Stability},
    without,
};
use crate::{
    metadata::name::{ClusterName, GroupName},
    migration::{GroupState, PendingDeliveries, SealFence, WriteFence},
};

/// The delayed messages that existed after the seal. Later ones belong to other topics, unless a retry has caused them.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) struct AwaitedDeliveries {
    record_version: i32,
    retry_ends: Vec<i64>,
    delayed_ends: BTreeMap<String, i64>,
}

impl StepContext<'_> {
    fn seal_of(&self, cluster: &ClusterName) -> Option<SealFence> {
        self.migration().write_fence(cluster)?.seal
    }

    pub(super) fn is_sealed(&self, cluster: &ClusterName) -> bool {
        self.seal_of(cluster).is_some_and(|seal| seal.is_sealed)
    }

    /// Returns the step that lifts the seal if a group has not consumed every record, which it could not do under the seal.
    pub(super) fn lift_seal_for_unread(&self, cluster: &ClusterName) -> Decision<Option<Step>> {
        let seal = self.seal_of(cluster).filter(|seal| seal.is_sealed && !without(Safeguard::LiftSeal));
        let (Some(seal), Some(offsets)) = (seal, self.cutover_offsets()) else { return Ok(None) };
        let is_behind = |blocker: &Blocker| !matches!(blocker, Blocker::NoAnswer { .. });
        let has_unread = self.has_records_after(cluster, &offsets.final_to)?
            || match self.await_all_consumed(cluster) {
                Ok(()) => false,
                Err(Step::Wait(blockers)) => blockers.iter().any(is_behind),
                Err(step) => return Err(step),
            };
        Ok(has_unread.then(|| self.store_seal(cluster, SealFence { is_sealed: false, ..seal })))
    }

    /// Returns the next step towards a final seal, or `None` if there is one or the cluster has another fence. The brokers
    /// must have confirmed the recorded stage.
    pub(super) fn seal(&self, cluster: &ClusterName, memory: &mut Memory) -> Decision<Option<Step>> {
        let Some(seal) = self.seal_of(cluster).filter(|_| !without(Safeguard::Seal)) else { return Ok(None) };
        if !seal.is_sealed {
            return Ok(Some(self.store_seal(cluster, SealFence { is_sealed: true, ..seal })));
        }
        let awaited = self.await_deliveries(cluster, memory)?;
        // The second reading of the offsets follows both the seal and the last delivery.
        let purpose = format!("{FINAL_END} sealed {cluster}, {awaited:?}");
        let ends: Vec<i64> = self.state.ends(cluster)?.iter().map(|ends| ends.high).collect();
        let period = ClosingWaits::append_time(self.settings);
        let stability = memory.observe_ends(purpose, &ends, self.now.monotonic, period);
        // This reading may be older than the clock, if a later query was slow. The next one is certainly recent enough.
        let was_stable =
            std::mem::replace(&mut memory.is_seal_stable, matches!(stability, Stability::Stable));
        let left = match stability {
            _ if without(Safeguard::StillSealedEnd) => return Ok(None),
            Stability::Stable if was_stable => return Ok(None),
            Stability::Stable => Duration::ZERO,
            Stability::Pending { left } => left,
            Stability::Moved { .. } => period,
        };
        Err(wait(Blocker::EndsYoung { cluster: cluster.clone(), left }))
    }

    fn pending_deliveries(&self, cluster: &ClusterName, memory: &mut Memory) -> Decision<PendingDeliveries> {
        let groups = self.migrating_groups().filter(|group| group.record.value.state != GroupState::Skipped);
        let pending_of = Some(groups.map(|group| group.name.clone()).collect());
        let query = FenceQuery { is_chosen: true, pending_of, ..FenceQuery::new(cluster.clone()) };
        let response = memory.fence_inputs.ask(query)?.filter(|_| !without(Safeguard::PendingDeliveries));
        Ok(response.map_or_default(|it| it.support.pending))
    }

    /// Returns whether the sealed source confirms that it holds retries of a group without SDK consumers. A
    /// source that does not respond keeps no group from the target, and the seal still waits for it.
    pub(super) fn has_java_retries(&self, group: &GroupName, memory: &mut Memory) -> Decision<bool> {
        if !self.is_sealed(self.from)
            || self.state.sdk_consumers(group).next().is_some()
            || without(Safeguard::JavaGroupRetries)
        {
            return Ok(false);
        }
        match self.pending_deliveries(self.from, memory) {
            Ok(pending) => Ok(pending.has_retries_of(group)),
            Err(Step::Wait(_)) => Ok(false),
            Err(step) => Err(step),
        }
    }

    /// Waits for the groups' retries, and for delayed messages, which the brokers append in spite of the seal.
    pub(super) fn await_deliveries(
        &self,
        cluster: &ClusterName,
        memory: &mut Memory,
    ) -> Decision<AwaitedDeliveries> {
        let PendingDeliveries { delayed, retries } = self.pending_deliveries(cluster, memory)?;
        let blocker = |queue: &String, position: i64, end: i64| {
            let (cluster, count) = (cluster.clone(), end.abs_diff(position));
            (position < end).then(|| Blocker::PendingDeliveries { cluster, queue: queue.clone(), count })
        };
        wait_for_all(
            retries.iter().filter_map(|(queue, left)| blocker(queue, left.start, left.end)).collect(),
        )?;

        // A consumer that fails a retry sends it back as a delayed message.
        let (record_version, retry_ends) =
            (self.record.version, retries.values().map(|left| left.end).collect());
        memory
            .awaited_deliveries
            .take_if(|it| it.record_version != record_version || it.retry_ends != retry_ends);
        let awaited = memory.awaited_deliveries.get_or_insert_with(|| AwaitedDeliveries {
            record_version,
            retry_ends,
            delayed_ends: delayed.iter().map(|(queue, left)| (queue.clone(), left.end)).collect(),
        });
        let undelivered = delayed
            .iter()
            .filter_map(|(queue, left)| blocker(queue, left.start, *awaited.delayed_ends.get(queue)?));
        wait_for_all(undelivered.collect())?;
        Ok(awaited.clone())
    }

    fn store_seal(&self, cluster: &ClusterName, seal: SealFence) -> Step {
        let what = if seal.is_sealed { "seal" } else { "lift the seal of" };
        let mut record = self.migration().clone();
        record.set_write_fence(cluster, Some(&WriteFence { seal: Some(seal), ..WriteFence::default() }));
        self.commit(self.purpose(&format!("{what} {cluster}")), record, Vec::new())
    }
}
