//! Phases `fence`, `cut` and `settle`: producers stop sending to the source, the cutover offsets are read,
//! and the topic switches to the target.
//!
//! The phase named `fence` pauses producers through their acknowledgements. The fence at the brokers is in
//! `broker_fence.rs`.

use super::{
    Blocker, BrokerQuery, Safeguard, Step,
    context::{Decision, StepContext, wait, wait_for_all},
    memory::{Memory, Stability},
    without,
};
use crate::migration::{
    AckPhase, CutoverOffsets, Mode, Phase, Record, producer::end_of_round, registration::RegistrationData,
};

impl StepContext<'_> {
    pub(super) fn fence(&self, memory: &mut Memory) -> Decision {
        let since = memory.attempt_started(&self.round(), self.now.monotonic);

        let paused_for = self.now.monotonic.saturating_sub(since);
        let is_over = paused_for >= self.hold_limit();
        let are_acks_due = paused_for >= self.ack_limit(memory);
        match self.try_cutover(memory) {
            Ok(step) => Ok(step),
            Err(step) if !memory.recovery.blocking(&step).is_empty() => Err(step),
            Err(Step::Wait(blockers)) if are_acks_due && blockers.iter().any(is_unpaused_client) => {
                let record = self.in_phase(Phase::Prepare);
                let noted = record.with_delays(blockers.iter().filter_map(Blocker::awaited_client));
                Ok(self.commit(self.purpose("end the round"), noted.unwrap_or(record), Vec::new()))
            }
            // Producers are never paused for longer than the hold limit, whatever the blocker.
            Err(Step::Wait(_)) if is_over => Ok(self.end_round()),
            // These blockers will not clear while producers are paused.
            Err(Step::Wait(blockers)) if blockers.iter().any(aborts_attempt) => Ok(self.end_round()),
            Err(early) => Err(early),
        }
    }

    pub(super) fn end_round(&self) -> Step {
        Step::Commit(end_of_round(self.topic, self.record))
    }

    fn try_cutover(&self, memory: &mut Memory) -> Decision {
        // This is the last moment at which a client that has registered since `prepare` can be refused.
        wait_for_all(self.state.required_upgrades())?;
        if let Some(growth) = self.migration().growth {
            return self.store_barrier(growth, memory);
        }
        wait_for_all(self.group_conflicts(&[self.from]))?;
        self.await_producer_acks(AckPhase::Fence)?;
        // One query for each cluster, because a broker answers the requests of a connection one at a time.
        self.state.ask(vec![BrokerQuery::topic(self.to), BrokerQuery::ends(self.from)])?;
        if let Some(few) = self.fewer_partitions_than(self.state.ends(self.from)?.len())? {
            return Err(wait(few));
        }
        self.copy_is_ready(memory)?;
        if self.migration().mode == Mode::Strict {
            self.await_transactions(self.from)?;
            return Ok(self.commit(
                self.purpose("cut"),
                self.in_phase(Phase::Cut),
                vec![self.check_topic()?],
            ));
        }
        let ends = self.quiet_source_ends(memory)?;
        self.copy_remainder(&ends, memory)?;
        self.cut_over(self.purpose("cut over"), self.in_phase(Phase::Drain), &ends)
    }

    /// Succeeds once every registered producer has acknowledged this round. A producer that has deregistered
    /// had nothing in flight or lost its session. One that registered during the round has read the phase
    /// before its first send.
    pub(super) fn await_producer_acks(&self, phase: AckPhase) -> Decision<()> {
        let round = self.migration().attempts();
        let late = self.state.sdk_producers().filter(|(_, data)| !self.has_acknowledged(data, phase));
        let mut blockers: Vec<_> = late
            .map(|(client, _)| match phase {
                AckPhase::Settle => Blocker::ProducerNotLeft { client: client.clone(), round },
                _ => Blocker::ProducerNotQuiet { client: client.clone(), round },
            })
            .collect();
        // A legacy client that registered after `prepare` does not pause, and the operator has not accepted that.
        blockers.extend(self.unaccepted_legacy_clients());
        wait_for_all(blockers)
    }

    pub(super) fn has_acknowledged(&self, data: &RegistrationData, phase: AckPhase) -> bool {
        let Some(ack) = &data.ack else { return false };
        if without(Safeguard::AckOfRound) {
            return ack.phase == phase && ack.round.id == self.migration().id;
        }
        ack.is_of(self.migration(), phase)
    }

    pub(super) fn ends_now(&self) -> Decision<Vec<i64>> {
        Ok(self.state.ends(self.from)?.iter().map(|ends| ends.high).collect())
    }

    /// Returns the source's log end offsets once they are unchanged over two readings. This detects an
    /// unregistered producer if it sends often enough.
    pub(super) fn stable_source_ends(&self, what: &str, memory: &mut Memory) -> Decision<Vec<i64>> {
        let purpose = format!("{what} {} {}", self.migration().id, self.migration().round);
        let since_closed = memory.ends_of(&purpose).filter(|_| self.migration().phase == Phase::Cut);
        let ends = self.ends_without_markers(self.from, since_closed)?;
        match memory.observe_ends(purpose, &ends, self.now.monotonic, self.settings.quiet) {
            Stability::Stable => Ok(ends),
            Stability::Pending { left } => Err(wait(Blocker::EndsYoung { cluster: self.from.clone(), left })),
            Stability::Moved { partition, was, is } => {
                Err(wait(Blocker::UnknownWriter { cluster: self.from.clone(), partition, was, is }))
            }
        }
    }

    /// Strict mode: closes the source, opens the target, reads the cutover offsets and cuts over. Producers
    /// are paused and cannot end the round themselves.
    pub(super) fn cut(&self, memory: &mut Memory) -> Decision {
        let node = self.topic_node()?;
        // An external write that still names the source or the target is no reason to keep producers paused.
        if let Some(conflict) = self.topic_conflict()
            && ![self.from, self.to].contains(&&node.value.cluster)
        {
            return Ok(wait(conflict));
        }
        if let Some(step) = self.close(self.from, memory)? {
            return Ok(step);
        }
        let mut record = self.in_phase(Phase::Drain);
        record.closed.from = true;
        if self.migration().was_closed {
            if let Some(step) = self.reopen_target(memory)? {
                return Ok(step);
            }
            record = self.as_opened(record);
        }
        let ends = self.stable_source_ends("cut", memory)?;
        self.copy_remainder(&ends, memory)?;
        self.cut_over(self.purpose("cut over"), record, &ends)
    }

    /// Fast mode: the topic has already switched. Reads the cutover offsets once every producer has left the source.
    pub(super) fn settle(&self) -> Decision {
        self.await_producer_acks(AckPhase::Settle)?;
        let ends = self.ends_now()?;
        let offsets = self.put_offsets(&self.with_drain_to(&ends)?);
        Ok(self.commit(self.purpose("drain"), self.in_phase(Phase::Drain), vec![offsets]))
    }

    /// Writes the cutover offsets, the topic's entry and the records of late groups in one transaction.
    pub(super) fn cut_over(&self, purpose: String, record: Record, ends: &[i64]) -> Decision {
        let record = Record { topic_version: self.topic_node()?.version + 1, ..record };
        let mut others = self.put_cutover_offsets(self.with_drain_to(ends)?)?;
        others.push(self.set_topic()?);
        others.extend(self.late_group_records()?);
        Ok(self.commit(purpose, record, others))
    }

    pub(super) fn with_drain_to(&self, ends: &[i64]) -> Decision<CutoverOffsets> {
        let offsets = self.cutover_offsets().ok_or_else(|| self.incomplete("the cutover offsets"))?;
        Ok(CutoverOffsets { drain_to: self.with_acked_offsets(ends), ..offsets.clone() })
    }

    /// Returns `ends`, raised to the offsets that producers report as acknowledged. With `acks=1` those can exceed the
    /// high watermark.
    pub(super) fn with_acked_offsets(&self, ends: &[i64]) -> Vec<i64> {
        let mut drain_to = ends.to_vec();
        let acked = self.state.sdk_producers().filter(|(_, data)| {
            let ack = data.ack.as_ref();
            ack.is_some_and(|ack| ack.round.id == self.migration().id) && !without(Safeguard::AckedOffsets)
        });
        for (_, data) in acked {
            for (mark, acked) in drain_to.iter_mut().zip(&data.max_acked) {
                *mark = (*mark).max(*acked);
            }
        }
        drain_to
    }
}

fn is_unpaused_client(blocker: &Blocker) -> bool {
    blocker.awaited_client().is_some() || matches!(blocker, Blocker::UnknownWriter { .. })
}

/// Returns `true` for a blocker that ends the cutover attempt at once, because it cannot clear during the pause.
pub(super) fn aborts_attempt(blocker: &Blocker) -> bool {
    matches!(
        blocker,
        Blocker::NoAnswer { .. }
            | Blocker::FewerPartitions { .. }
            | Blocker::NoSuchTopic { .. }
            | Blocker::Conflict { .. }
            | Blocker::OpenTransaction { .. }
            | Blocker::Incomplete { .. }
            | Blocker::Legacy { .. }
            | Blocker::OutdatedClient(_)
            | Blocker::UnorderedClient { .. }
    )
}
