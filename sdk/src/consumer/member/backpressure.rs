//! Which partitions may flow.

use std::time::Instant;

use tracing::debug;
use zms_core::consumer::backpressure::{Load, Watermarks};

use super::{BRIEF_POLL, FULL_POLL, IDLE_POLL, MOVING_POLL, Member, QUESTION_LIMIT};
use crate::{
    consumer::{partition::assigned::PartitionState, status::inspection::PauseReason},
    engine::Start,
};

/// What a member is to do with its partitions now.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct PollDirective {
    /// Why nothing at all may flow, if that is so.
    pub(crate) hold: Option<PauseReason>,
    /// Others wait for what this member does: commit often, and be quick to hear.
    pub(crate) urgent: bool,
}

impl PollDirective {
    pub(super) const LEAVE: Self = Self { hold: Some(PauseReason::Leaving), urgent: false };

    /// Why nothing at all may flow, the buffer considered.
    pub(super) fn hold(self, full: bool) -> Option<PauseReason> {
        self.hold.or(full.then_some(PauseReason::BufferFull))
    }
}

impl Member {
    /// Derives for each partition whether it may flow, and tells the client where that is news.
    pub(super) fn regulate(&mut self, directive: PollDirective) {
        self.move_back();
        let mut slots = self.assigned.states();
        let marks = Watermarks::new(self.limits.buffer, slots.len());
        let all = self.assigned.shared.gauge.load();
        let hold = directive.hold(!marks.has_room(all));
        let paused = self.assigned.shared.pauses.now();
        let (mut pause, mut resume) = (Vec::new(), Vec::new());
        let mut waits_for_workers = hold == Some(PauseReason::Leaving);
        for (&partition, slot) in slots.iter_mut() {
            let reason =
                slot.reason(hold.or_else(|| paused.reason(partition)), (marks, all), self.limits.ahead);
            waits_for_workers |= matches!(
                reason,
                Some(PauseReason::BufferFull | PauseReason::ShareFull | PauseReason::FarAhead)
            );
            match (slot.paused, reason) {
                (None, Some(_)) => pause.push(partition),
                (Some(_), None) => resume.push(partition),
                _ => {}
            }
            slot.paused = reason;
        }
        drop(slots);
        self.poll_limit = match () {
            () if !waits_for_workers && directive.urgent => MOVING_POLL,
            () if !waits_for_workers => IDLE_POLL,
            () if self.fetched || self.poll_limit > FULL_POLL => BRIEF_POLL,
            () => (self.poll_limit * 2).min(FULL_POLL),
        };
        if !pause.is_empty() {
            self.client.pause(&pause);
        }
        if !resume.is_empty() {
            self.client.resume(&resume);
        }
    }

    /// Moves the client back to where records were dropped.
    fn move_back(&mut self) {
        let mut back = Vec::new();
        for (&partition, slot) in self.assigned.states().iter_mut() {
            slot.fresh = false;
            if let (true, Some(assignment)) = (slot.seek, &slot.assignment) {
                back.push((partition, assignment.progress().tracker.next()));
            }
        }
        if back.is_empty() || !self.questions.is_due(Instant::now()) {
            return;
        }
        for (partition, offset) in back {
            match self.client.seek(partition, Start::At(offset), QUESTION_LIMIT) {
                Ok(()) => {
                    if let Some(slot) = self.assigned.states().get_mut(&partition) {
                        slot.seek = false;
                    }
                }
                Err(error) => {
                    debug!(cluster = %self.target.route.cluster.name, partition, offset, %error, "seek failed; tried again");
                    self.questions.fail(Instant::now());
                    return;
                }
            }
        }
        self.questions.succeed(Instant::now());
    }
}

impl PartitionState {
    /// Why the partition must not flow.
    fn reason(
        &mut self,
        hold: Option<PauseReason>,
        (marks, all): (Watermarks, Load),
        ahead: usize,
    ) -> Option<PauseReason> {
        let tracked = self.assignment.as_ref().map(|assignment| {
            let tracker = &assignment.progress().tracker;
            (marks.counted(tracker.load(), assignment.held(), all), tracker.span())
        });
        let (load, span) = tracked.unwrap_or_default();
        let open = self.buffer_backpressure.update(load, marks.high());
        let near = self.ahead.update_count(span, marks.ahead(ahead));
        match () {
            () if tracked.is_none() || self.seek => Some(PauseReason::Starting),
            () if hold.is_some() => hold,
            () if !open => Some(PauseReason::ShareFull),
            () if !near => Some(PauseReason::FarAhead),
            () => None,
        }
    }
}
