//! The safety invariants, each checked at the step that could violate it.

use super::state::{A, B, State, index};
use crate::migration::{
    AckPhase, FenceKind, GroupState, Mode, PastOutcome, Phase, Record, Safeguard, Write, WriteOp, without,
};

fn is_transition(before: &Phase, after: &Phase, mode: &Mode) -> bool {
    use Phase::{Closing, Cut, Drain, Fence, Idle, Init, Prepare, Settle};
    let is_forced = matches!((before, after), (Cut | Settle, Closing)) && *mode == Mode::Forced;
    let is_planned = matches!(
        (before, after),
        (Idle, Init)
            | (Init, Prepare | Closing | Idle)
            | (Prepare, Fence | Settle | Closing | Idle)
            | (Fence, Prepare | Cut | Drain | Closing | Idle)
            | (Cut, Prepare | Settle)
            | (Cut | Settle, Drain)
            | (Drain, Closing)
            | (Closing, Idle)
    );
    is_planned || is_forced
}

impl State {
    pub(super) fn check_write(&mut self, before: &Self, write: &Write) {
        let record_path = crate::metadata::path::migration(&super::state::topic_name());
        let states_record = write.ops.iter().any(|op| op.path() == record_path);
        let has_switched = before.topic_on() != self.topic_on() || before.group_on() != self.group_on();
        if has_switched && !states_record && !without(Safeguard::CheckedGroupMove) {
            self.record_violation("an entry changed its cluster without a check of the record's version");
        }
        self.check_record(before, write);
        self.check_pause(before);
        if before.group_on() != self.group_on() {
            self.check_group_switch(before);
        }
    }

    fn check_record(&mut self, before: &Self, write: &Write) {
        let (Some(old), Some(new)) = (before.record(), self.record()) else {
            if self.record().is_some() {
                self.check_start(before);
            }
            return;
        };
        if old.version == new.version {
            return;
        }
        let (was, is) = (&old.value, &new.value);
        if was.mode.is_grow() || is.mode.is_grow() {
            return self.check_growth(was, is);
        }
        let begins = was.phase == Phase::Idle && is.phase == Phase::Init;
        let stays = was.phase == is.phase;
        if !stays && !is_transition(&was.phase, &is.phase, &is.mode) {
            self.record_violation("the phase transition is not in the protocol");
        }
        if begins {
            self.check_start(before);
        } else if was.id != is.id {
            self.record_violation("a write for one migration took effect on another");
        }
        let data = write.ops.iter().find_map(|op| match op {
            WriteOp::Set { path, data, .. } | WriteOp::Create { path, data } if path.ends_with("/t/g-g") => {
                Some(data)
            }
            _ => None,
        });
        if data.is_some() && self.part().is_some_and(|part| part.value.state == GroupState::Draining) {
            self.check_start_offsets();
        }
        let cuts_over = matches!(was.phase, Phase::Fence | Phase::Cut) && is.phase == Phase::Drain;
        if cuts_over && was.is_copying() {
            self.check_copy();
        }
        if cuts_over && is.mode == Mode::Ordered {
            self.check_cutover();
        }
        if is.phase == Phase::Idle {
            self.check_end(was, is);
        }
    }

    fn check_start(&mut self, before: &Self) {
        let record = self.record().expect("just written");
        let from = record.value.from.as_ref().map(index);
        if from != Some(before.topic_on()) || from != Some(before.group_on()) {
            self.record_violation(
                "a migration started from a cluster other than that of the topic and its group",
            );
        }
    }

    /// No unconsumed record may lie below the start offsets.
    fn check_start_offsets(&mut self) {
        let (record, part) = (self.record().expect("running"), self.part().expect("just written"));
        let to = record.value.to.as_ref().map_or(B, index);
        let is_skipped = part.value.start_at.iter().enumerate().any(|(partition, start)| {
            let mut below = self.brokers[to].messages(partition, 0, *start);
            below.any(|message| self.acked >> message & 1 == 1 && self.handled >> message & 1 == 0)
        });
        if is_skipped {
            self.record_violation("a start offset was stored above an unconsumed message");
        }
    }

    /// At the cutover, no producer with a session has sends in flight on the source.
    fn check_cutover(&mut self) {
        let record = self.record().expect("running");
        let from = record.value.from.as_ref().map_or(A, index);
        let sends = self.producers.iter().any(|producer| {
            producer.has_session() && producer.flight.iter().any(|send| send.bound && send.cluster == from)
        });
        if sends {
            self.record_violation(
                "the topic cut over while a registered producer had sends in flight on the source",
            );
        }
        let offsets = self.marks().expect("written with the cutover");
        if self.producers.iter().any(|producer| producer.has_acked_above(from, &offsets.value.drain_to)) {
            self.record_violation("the cutover offsets are below an acknowledged message");
        }
    }

    fn check_group_switch(&mut self, before: &Self) {
        let Some(record) = before.running() else { return };
        let (from, to) =
            (record.value.from.as_ref().map_or(A, index), record.value.to.as_ref().map_or(B, index));
        if record.value.mode == Mode::Forced
            || self.record().is_some_and(|record| record.value.mode == Mode::Forced)
        {
            return;
        }
        if let (Some(offsets), Some(part)) = (self.marks(), self.part()) {
            let is_early = offsets.value.drain_to.iter().enumerate().any(|(partition, mark)| {
                let mut below = self.brokers[from].messages(partition, 0, *mark);
                below.any(|message| self.acked >> message & 1 == 1 && self.handled >> message & 1 == 0)
            });
            if is_early {
                self.record_violation(
                    "the group switched with an acknowledged message unconsumed below the cutover offsets",
                );
            }
            let commits = self.brokers[to].committed();
            let covered =
                part.value.start_at.iter().zip(commits).all(|(start, commit)| commit >= Some(*start));
            if !covered {
                self.record_violation("the group switched without its start offsets on the target");
            }
        }
        // SDK consumers keep reading the old cluster after the switch, even those that start later.
        let is_java = !self.members.is_empty() && self.members.iter().all(|member| member.java);
        let fence = record.value.chosen_fence(&super::state::cluster(from));
        let is_unfenced = matches!(fence, Some(FenceKind::Unfenced | FenceKind::Seal));
        if is_java && !is_unfenced && !self.lenient && !self.brokers[from].closed {
            self.record_violation("a Java group switched while the source was open");
        }
    }

    /// When a migration ends, the old cluster is closed and has no unconsumed record.
    fn check_end(&mut self, was: &Record, is: &Record) {
        if self.topic_on() != self.group_on() {
            self.record_violation("the migration ended with the topic and its group on different clusters");
        }
        let (Some(from), Some(to)) = (was.from.as_ref().map(index), was.to.as_ref().map(index)) else {
            return;
        };
        let stays = is.topic.past.last().is_some_and(|past| past.outcome == PastOutcome::Aborted);
        if stays && was.was_closed && !self.brokers[to].closed {
            self.record_violation("an aborted migration left the target open after reopening it");
        }
        if stays || self.lenient {
            return;
        }
        let left = &self.brokers[from];
        let position = |partition: usize| left.commits[partition].as_ref().map_or(0, |(offset, _)| *offset);
        let is_left = left.logs.iter().enumerate().any(|(partition, log)| {
            let end = i64::try_from(log.len()).unwrap();
            left.messages(partition, position(partition), end).next().is_some()
        });
        let is_open = !left.closed;
        if is_left || left.has_retry || left.delayed.0 < left.delayed.1 {
            self.record_violation("the migration ended with messages unconsumed on the old cluster");
        }
        if is_open {
            self.record_violation("the migration ended with the old cluster still open");
        }
    }

    pub(super) fn check_state(&mut self) {
        let is_cut = self.is_in(&Phase::Cut);
        let current = &self.brokers[self.topic_on()];
        if (current.closed || current.read_only) && !is_cut {
            self.record_violation("the topic is closed on its current cluster");
        }
        let Some(record) = self.running() else { return };
        let to = record.value.to.as_ref().map_or(B, index);
        let is_early = matches!(record.value.phase, Phase::Init | Phase::Prepare | Phase::Fence);
        if record.value.mode == Mode::Strict
            && is_early
            && record.value.rollback().is_none()
            && record.value.was_closed
            && !self.brokers[to].closed
        {
            self.record_violation("strict mode opened its target before the source was closed");
        }
        if record.value.phase != Phase::Fence {
            return;
        }
        let has_false_ack = self.producers.iter().any(|producer| {
            let ack = producer.registered.as_ref().and_then(|data| data.ack.as_ref());
            ack.is_some_and(|ack| ack.is_of(&record.value, AckPhase::Fence)) && !producer.flight.is_empty()
        });
        if has_false_ack {
            self.record_violation("a producer has sends in flight although it acknowledges the fence");
        }
        let is_active = self.members.iter().any(|member| {
            member.has_session()
                && !member.java
                && member.joined[to].as_ref().is_some_and(|joined| joined.handled)
        });
        if is_active && !record.value.mode.is_grow() {
            self.record_violation("a member handles the target while the source is fenced");
        }
    }
}
