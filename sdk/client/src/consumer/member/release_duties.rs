//! The tasks that a poll loop runs while it waits for the handler calls of revoked partitions.

use std::time::{Instant, SystemTime};

use super::seek;
use crate::{
    consumer::{
        control::context::SubscriptionContext,
        partition::{
            assigned::AssignedPartitions,
            release::{PollLoop, ShutdownLimits},
        },
    },
    engine::ConsumerControl,
};

impl PollLoop for SubscriptionContext {
    fn shutdown(&self) -> Option<ShutdownLimits> {
        let deadline = self.stop.deadline()?;
        // Most of the time after the handlers' deadline stays with the final commit.
        let grace = deadline.end.saturating_duration_since(deadline.handlers) / 4;
        Some(ShutdownLimits { running_calls: deadline.handlers, cancelled_calls: deadline.handlers + grace })
    }

    fn refresh(&self) {
        // The workers of the other partitions continue with what is buffered.
        self.shared.pauses.follow_suspension();
        // Calls are timed by sampling, and the health names one that takes too long.
        self.sizer.stuck_calls(Instant::now());
        self.view().last_poll = (Instant::now(), SystemTime::now());
    }

    fn serve_seeks(&self, assigned: &AssignedPartitions, control: &dyn ConsumerControl) {
        while let Some(request) = self.seeks.next() {
            // A request that is dropped tells its caller that the subscription is closed.
            if self.stop.deadline().is_none() && !seek::execute(assigned, control, request, None) {
                // Callers that repeat seeks which time out must not keep the partitions from being released.
                break;
            }
        }
    }
}
