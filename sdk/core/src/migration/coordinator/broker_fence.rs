//! Fences a cluster at its brokers, so that it rejects writes to the topic, and reopens it.
//!
//! The data to undo a fence is stored in the migration record before any broker is changed. Pausing
//! producers, which is the phase named `fence`, is in `pause_producers.rs`.

use std::time::Duration;

use super::{
    Blocker, BrokerAction, FenceResponse, Safeguard, Step, WriteState,
    context::{Decision, StepContext, wait, wait_for_all},
    memory::Memory,
    without,
};
use crate::{
    metadata::{name::ClusterName, path},
    migration::{ConfigFence, FenceKind, FencePlan, Mode, Phase, Record, WriteFence, WriteOp},
};

/// Covers the usual flush of a Java producer that has deleted its registration.
const FLUSH_GRACE: Duration = Duration::from_millis(500);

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
