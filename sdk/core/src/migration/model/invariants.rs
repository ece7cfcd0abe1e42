//! The safety invariants, each checked at the step that could violate it.

use super::state::{A, B, State, index};
use crate::migration::{
    AckPhase, FenceKind, GroupState, Mode, PastOutcome, Phase, Record, Safeguard, Write, WriteOp, without,
};

/// Returns `true` if the protocol allows this change of phase.
fn is_step(before: &Phase, after: &Phase, mode: &Mode) -> bool {
    use Phase::{Closing, Cut, Drain, Fence, Idle, Init, Prepare, Settle};
    let is_given_up = matches!((before, after), (Cut | Settle, Closing)) && *mode == Mode::Forced;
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
    is_planned || is_given_up
}

impl State {
    /// Checks a committed write.
    pub(super) fn judge_write(&mut self, before: &Self, write: &Write) {
        let record_path = crate::metadata::path::migration(&super::state::topic_name());
        let states_record = write.ops.iter().any(|op| op.path() == record_path);
        let moves = before.topic_on() != self.topic_on() || before.group_on() != self.group_on();
        if moves && !states_record && !without(Safeguard::CheckedGroupMove) {
            self.blame("a node changed its cluster without the record being held to what was read");
        }
        self.judge_record(before, write);
        if before.group_on() != self.group_on() {
            self.judge_group_move(before);
        }
    }

    fn judge_record(&mut self, before: &Self, write: &Write) {
        let (Some(old), Some(new)) = (before.record(), self.record()) else {
            if self.record().is_some() {
                self.judge_begin(before);
            }
            return;
        };
        if old.version == new.version {
            return;
        }
        let (was, is) = (&old.value, &new.value);
        let begins = was.phase == Phase::Idle && is.phase == Phase::Init;
        let stays = was.phase == is.phase;
        if !stays && !is_step(&was.phase, &is.phase, &is.mode) {
            self.blame("the phase changed in a way that there is not");
        }
        if begins {
            self.judge_begin(before);
        } else if was.id != is.id {
            self.blame("a write for one move took effect on another");
        }
        let data = write.ops.iter().find_map(|op| match op {
            WriteOp::Set { path, data, .. } | WriteOp::Create { path, data } if path.ends_with("/t/g-g") => {
                Some(data)
            }
            _ => None,
        });
        if data.is_some() && self.part().is_some_and(|part| part.value.state == GroupState::Draining) {
            self.judge_starts();
        }
        let flips = matches!(was.phase, Phase::Fence | Phase::Cut) && is.phase == Phase::Drain;
        if flips && was.is_copying() {
            self.judge_copy();
        }
        if flips && is.mode == Mode::Ordered {
            self.judge_flip();
        }
        if is.phase == Phase::Idle {
            self.judge_end(was, is);
        }
    }

    fn judge_begin(&mut self, before: &Self) {
        let record = self.record().expect("just written");
        let from = record.value.from.as_ref().map(index);
        if from != Some(before.topic_on()) || from != Some(before.group_on()) {
            self.blame("a move began from another cluster than the topic and its group are on");
        }
    }

    /// No unconsumed record may lie below the start offsets.
    fn judge_starts(&mut self) {
        let (record, part) = (self.record().expect("running"), self.part().expect("just written"));
        let to = record.value.to.as_ref().map_or(B, index);
        let is_skipped = part.value.start_at.iter().enumerate().any(|(partition, start)| {
            let mut below = self.brokers[to].messages(partition, 0, *start);
            below.any(|message| self.acked >> message & 1 == 1 && self.handled >> message & 1 == 0)
        });
        if is_skipped {
            self.blame("a start position was fixed above a message that is not handled");
        }
    }

    /// At the cutover, no producer with a session has sends in flight on the source.
    fn judge_flip(&mut self) {
        let record = self.record().expect("running");
        let from = record.value.from.as_ref().map_or(A, index);
        let sends = self.producers.iter().any(|producer| {
            producer.has_session() && producer.flight.iter().any(|send| send.bound && send.cluster == from)
        });
        if sends {
            self.blame(
                "the topic went to the target while a registered producer had sends in flight on the source",
            );
        }
        let marks = self.marks().expect("written with the flip");
        if self.producers.iter().any(|producer| producer.has_acked_above(from, &marks.value.drain_to)) {
            self.blame("the marks lie below what was acknowledged");
        }
    }

    fn judge_group_move(&mut self, before: &Self) {
        let Some(record) = before.running() else { return };
        let (from, to) =
            (record.value.from.as_ref().map_or(A, index), record.value.to.as_ref().map_or(B, index));
        if record.value.mode == Mode::Forced
            || self.record().is_some_and(|record| record.value.mode == Mode::Forced)
        {
            return;
        }
        if let (Some(marks), Some(part)) = (self.marks(), self.part()) {
            let is_early = marks.value.drain_to.iter().enumerate().any(|(partition, mark)| {
                let mut below = self.brokers[from].messages(partition, 0, *mark);
                below.any(|message| self.acked >> message & 1 == 1 && self.handled >> message & 1 == 0)
            });
            if is_early {
                self.blame("the group moved with an acknowledged message below the marks unhandled");
            }
            let commits = self.brokers[to].committed();
            let covered =
                part.value.start_at.iter().zip(commits).all(|(start, commit)| commit >= Some(*start));
            if !covered {
                self.blame(
                    "the group moved without a position at its start in every partition of the target",
                );
            }
        }
        // SDK consumers keep reading the old cluster after the switch, even those that start later.
        let is_java = !self.members.is_empty() && self.members.iter().all(|member| member.java);
        let is_unfenced =
            record.value.chosen_fence(&super::state::cluster(from)) == Some(FenceKind::Unfenced);
        if is_java && !is_unfenced && !self.lenient && !self.brokers[from].closed {
            self.blame("a group of Java members moved while the source was open");
        }
    }

    /// When a migration ends, the old cluster is closed and has no unconsumed record.
    fn judge_end(&mut self, was: &Record, is: &Record) {
        if self.topic_on() != self.group_on() {
            self.blame("the move ended with the topic and its group on different clusters");
        }
        let (Some(from), Some(to)) = (was.from.as_ref().map(index), was.to.as_ref().map(index)) else {
            return;
        };
        let stays = is.past.last().is_some_and(|past| past.outcome == PastOutcome::Aborted);
        if stays && was.was_closed && !self.brokers[to].closed {
            self.blame("an aborted move left the target open that it found closed");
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
        if is_left {
            self.blame("the move ended with messages on the cluster left behind that nobody will handle");
        }
        if is_open {
            self.blame("the move ended with the cluster left behind still open");
        }
    }

    /// Checks the invariants of every state.
    pub(super) fn judge_always(&mut self) {
        let is_cut = self.is_in(&Phase::Cut);
        if self.brokers[self.topic_on()].closed && !is_cut {
            self.blame("the topic is closed on the cluster that it lives on");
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
            self.blame("strict mode opened its target before the source was closed");
        }
        if record.value.phase != Phase::Fence {
            return;
        }
        let breaks_its_word = self.producers.iter().any(|producer| {
            let ack = producer.registered.as_ref().and_then(|data| data.ack.as_ref());
            ack.is_some_and(|ack| ack.is_of(&record.value, AckPhase::Fence)) && !producer.flight.is_empty()
        });
        if breaks_its_word {
            self.blame("a producer has sends in flight although it acknowledges the fence");
        }
        let is_active = self.members.iter().any(|member| {
            member.has_session()
                && !member.java
                && member.joined[to].as_ref().is_some_and(|joined| joined.handled)
        });
        if is_active {
            self.blame("a member handles the target while the source is fenced");
        }
    }
}
