//! Fences a cluster at its brokers, so that it rejects writes to the topic, and reopens it.
//!
//! The data to undo a fence is stored in the migration record before any broker is changed. Pausing
//! producers, which is the phase named `fence`, is in `pause_producers.rs`.
//!
//! Brokers that reject writes only together with reads get a seal, as the last step of `closing`.
//! Until then the old cluster is merely read-only, and is treated like an unfenced one. Once the groups have
//! consumed it, the coordinator seals it and reads the end offsets again. If a record has arrived, it lifts
//! the seal and repeats this. Each stage is stored in the record first, and then applied like any other
//! fence.

use std::{collections::BTreeMap, time::Duration};

use super::{
    Blocker, BrokerAction, ClosingWaits, FenceQuery, FenceResponse, Safeguard, Step, WriteState,
    broker_fence_choice::strict_refusal,
    context::{Decision, StepContext, wait, wait_for_all},
    memory::{FINAL_END, Memory, Stability},
    without,
};
use crate::{
    metadata::{
        name::{ClusterName, GroupName},
        path,
    },
    migration::{
        ConfigFence, FenceKind, FencePlan, GroupState, Mode, PendingDeliveries, Phase, Record, SealFence,
        WriteFence, WriteOp,
    },
};

/// Covers the usual flush of a Java producer that has deleted its registration.
const FLUSH_GRACE: Duration = Duration::from_millis(500);

/// The delayed messages that existed after the seal. Later ones belong to other topics, unless a retry has
/// caused them.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) struct AwaitedDeliveries {
    record_version: i32,
    retry_ends: Vec<i64>,
    delayed_ends: BTreeMap<String, i64>,
}

impl StepContext<'_> {
    /// Returns the next step towards closing `cluster`, or `None` once every leader enforces the fence. After the cutover
    /// it also returns `None` for a cluster that stays unfenced.
    pub(super) fn close(&self, cluster: &ClusterName, memory: &mut Memory) -> Decision<Option<Step>> {
        let mut record = self.migration().clone();
        match self.state.writes(cluster)? {
            WriteState::Closed => return Ok(None),
            // A coordinator may have stopped between the parts of a fence.
            WriteState::Changing if record.write_fence(cluster).is_some() => {}
            WriteState::Changing => {
                return Err(wait(Blocker::NotYet { cluster: cluster.clone(), wanted: "closed" }));
            }
            WriteState::Open { previous } => {
                if let Some(fence) = self.chosen_fence(cluster, memory)?
                    && let Some(current) = memory.fence_inputs.current(cluster, fence.kind())?
                {
                    if fence.acl.is_none() {
                        self.await_java_producers(cluster, &current)?;
                    }
                    if fence.kind() == FenceKind::Unfenced && record.phase != Phase::Cut {
                        return Ok(None);
                    }
                    self.await_java_flush(cluster, memory)?;
                    save_fence(&mut record, cluster, fence, current)?;
                }
                record.topic.previous_limits.insert(cluster.clone(), previous.clone());
            }
        }
        Ok(Some(if record == *self.migration() {
            self.act(BrokerAction::Close { cluster: cluster.clone() }, memory)
        } else {
            self.commit(
                self.purpose(&format!("save the settings of {cluster} before it is closed")),
                record,
                Vec::new(),
            )
        }))
    }

    /// Returns the next step towards reopening the target, or `None` once every leader accepts writes.
    pub(super) fn reopen_target(&self, memory: &mut Memory) -> Decision<Option<Step>> {
        match self.state.writes(self.to)? {
            WriteState::Open { .. } => Ok(None),
            WriteState::Changing if self.migration().write_fence(self.to).is_none() => {
                Err(wait(Blocker::NotYet { cluster: self.to.clone(), wanted: "open" }))
            }
            WriteState::Closed | WriteState::Changing => Ok(Some(self.open(self.to, memory))),
        }
    }

    pub(super) fn open(&self, cluster: &ClusterName, memory: &mut Memory) -> Step {
        let previous = self.migration().topic.previous_limits.get(cluster).cloned().flatten();
        self.act(BrokerAction::Open { cluster: cluster.clone(), previous }, memory)
    }

    /// Gives Java producers time to flush. A batch that the config fence rejects is retried until the flush
    /// times out, and new sends fail for all that time.
    fn await_java_flush(&self, cluster: &ClusterName, memory: &mut Memory) -> Decision<()> {
        let (record, now) = (self.migration(), self.now.monotonic);
        let grace = FLUSH_GRACE.min(self.settings.linger);
        let may_have_java = record.legacy || record.mode == Mode::Fast;
        if !may_have_java
            || record.mode == Mode::Strict
            || grace.is_zero()
            || record.write_fence(cluster).is_some()
        {
            return Ok(());
        }
        match (*memory.java_producers_left.get_or_insert(now) + grace).saturating_sub(now) {
            Duration::ZERO => Ok(()),
            left => Err(wait(Blocker::Linger { left })),
        }
    }

    /// Waits for the Java producers that have not followed the cutover. Under the config fence they would retry until they
    /// run out of memory, and without a fence their records would be lost. One that follows deletes its registration.
    fn await_java_producers(&self, cluster: &ClusterName, current: &FenceResponse) -> Decision<()> {
        let record = self.migration();
        let applies = cluster == self.from && record.mode != Mode::Strict && record.phase != Phase::Cut;
        let have_left = self.cutover_offsets().is_some_and(|offsets| !offsets.final_to.is_empty());
        if !applies || have_left || without(Safeguard::JavaProducersLeave) {
            return Ok(());
        }
        let plan = record.fence_plan.clone().unwrap_or_default();
        let cutover = plan.cutover.unwrap_or(current.topic_changed);
        let remaining = current.java_producers.iter().filter(|(_, registered)| **registered < cutover);
        let blockers: Vec<_> = remaining
            .map(|(client, _)| Blocker::JavaProducerNotLeft {
                client: client.clone(),
                cluster: cluster.clone(),
            })
            .collect();
        if plan.cutover.is_some() || current.java_producers.is_empty() {
            return wait_for_all(blockers);
        }
        // A Java client can miss a watch event permanently. Writing the same data again notifies it.
        let node = self.topic_node()?;
        let notify =
            WriteOp::Set { path: path::topic(self.topic), data: node.value.encode(), version: node.version };
        let mut record = record.clone();
        record.fence_plan = Some(FencePlan { cutover: Some(cutover), ..plan });
        Err(self.commit(self.purpose("notify Java producers again"), record, vec![notify]))
    }

    fn seal_of(&self, cluster: &ClusterName) -> Option<SealFence> {
        self.migration().write_fence(cluster)?.seal
    }

    pub(super) fn is_sealed(&self, cluster: &ClusterName) -> bool {
        self.seal_of(cluster).is_some_and(|seal| seal.is_sealed)
    }

    /// Returns the step that lifts the seal if a group has not consumed every record, which it could not do
    /// under the seal.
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

    /// Returns the next step towards a final seal, or `None` if there is one or the cluster has another
    /// fence. The brokers must have confirmed the recorded stage.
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
        // This reading may be older than the clock, if a later query was slow. The next one is certainly
        // recent enough.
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

    /// Waits for the groups' retries, and for delayed messages, which the brokers append in spite of the
    /// seal.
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

    /// Returns the fence chosen for `cluster`, or `None` if the engine offers no choice.
    ///
    /// A forced migration, one without a stored plan and an aborted migration back to an old cluster
    /// choose only now. After `prepare` they can no longer be refused, so they use the default if the
    /// requested fence is unavailable.
    pub(super) fn chosen_fence(
        &self,
        cluster: &ClusterName,
        memory: &mut Memory,
    ) -> Decision<Option<WriteFence>> {
        let plan = self.migration().fence_plan.clone().unwrap_or_default();
        // Only strict mode asks in `prepare`.
        let suffices =
            |fence: &WriteFence| fence.kind().suits_strict_mode() || self.migration().phase != Phase::Prepare;
        if let Some((chosen_for, fence)) = &plan.chosen
            && chosen_for == cluster
            && suffices(fence)
        {
            return Ok(Some(fence.clone()));
        }
        let requested = if cluster == self.from { plan.requested } else { plan.target_kind };
        let query = FenceQuery::of(cluster, requested);
        let Some(FenceResponse { support, .. }) = memory.fence_inputs.ask(query)? else { return Ok(None) };
        let fence = match support.choose(requested) {
            Err(reason) if self.migration().phase == Phase::Prepare => {
                return Err(Step::Refused(vec![Blocker::NoFence { cluster: cluster.clone(), reason }]));
            }
            chosen => chosen.or_else(|_| support.choose(None)).unwrap_or_default(),
        };
        if !suffices(&fence) {
            return Err(Step::Refused(vec![Blocker::NoFence {
                cluster: cluster.clone(),
                reason: strict_refusal(&support),
            }]));
        }
        let purpose = self.purpose(&format!("choose the write fence of {cluster}: {}", fence.kind()));
        let mut record = self.migration().clone();
        record.fence_plan =
            Some(FencePlan { chosen: Some((cluster.clone(), fence)), is_saved: false, ..plan });
        Err(self.commit(purpose, record, Vec::new()))
    }

    /// Strict mode pauses no producer unless the source can be fenced.
    pub(super) fn require_fence(&self, memory: &mut Memory) -> Decision<()> {
        self.chosen_fence(self.from, memory).map(drop)
    }
}

/// Stores `fence` with the values that it replaces now, which may have changed since it was chosen.
///
/// Once the fence is saved, another coordinator may be setting it while this one reads. Its settings can be recognised
/// but its ACLs and a seal cannot, so those are read only before the first save.
fn save_fence(
    record: &mut Record,
    cluster: &ClusterName,
    mut fence: WriteFence,
    current: FenceResponse,
) -> Decision<()> {
    let plan = record.fence_plan.clone().unwrap_or_default();
    if let (Some(config), Ok(now)) = (&mut fence.config, current.support.config) {
        if ConfigFence::matches(now.previous_limit.as_deref(), now.previous_compression.as_deref()) {
            return Err(wait(Blocker::NotYet { cluster: cluster.clone(), wanted: "closed" }));
        }
        *config = ConfigFence { is_limit_only: config.is_limit_only, ..now };
    }
    let is_saved = plan.is_saved && record.write_fence(cluster).is_some();
    if let (Some(acl), Ok(now), false) = (&mut fence.acl, current.support.acl, is_saved) {
        *acl = now;
    }
    if let (Some(seal), Some(now), false) = (&mut fence.seal, current.support.seal, is_saved) {
        *seal = now;
    }
    record.set_write_fence(cluster, Some(&fence).filter(|fence| fence.kind() != FenceKind::Unfenced));
    record.fence_plan = Some(FencePlan { chosen: Some((cluster.clone(), fence)), is_saved: true, ..plan });
    Ok(())
}
