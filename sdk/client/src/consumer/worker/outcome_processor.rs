//! Applies the retry policy to a handler's outcome: complete, retry, skip or dead-letter.

use std::{any::Any, sync::Arc, time::Duration};

use zms_core::{consumer::tracker::Completed, text::excerpt};

use super::{
    batch_slice::{PendingDeadLetter, QueuedMessage},
    dead_letter_publisher::{DeadLetterAttempt, DeadLetterPublisher, describe_failure},
    delayed::ms_after,
    limiter::HandlerLimiter,
    pending_calls::Outputs,
};
use crate::{
    consumer::{
        handler::{
            dead_letter::DeadLetterError,
            outcome::Outcome,
            retry_policy::{RetryDecision, RetryPolicy},
            stored_retry::NextAttempt,
        },
        partition::epoch::RunGuard,
        status::{counts::Stats, inspection::FailingRecord},
    },
    util::{clock::unix_ms, log_throttle::LogThrottle, panic::panic_message},
};

/// A handler's outcome and, for a failure, its reason.
pub(crate) type HandlerResult = (Outcome, Option<String>);

/// The reason for a failure that the handler did not explain.
const DEFAULT_REASON: &str = "the handler asked for a retry";

/// The shortest time after which a retry that was not stored is sent again.
const MIN_STORE_DELAY: Duration = Duration::from_millis(100);

/// The next step for a message after a handler call.
pub(crate) enum NextAction {
    Done,
    /// Call the handler again after this delay.
    Retry(Duration),
    /// Publish a dead letter or a retry. The message completes when that is acknowledged.
    Publish(PendingDeadLetter),
}

pub(crate) struct OutcomeProcessor {
    pub(crate) stats: Arc<Stats>,
    pub(crate) publisher: DeadLetterPublisher,
    pub(super) outputs: Arc<Outputs>,
    pub(crate) limiter: Arc<HandlerLimiter>,
    /// The limit for one attempt.
    pub(super) timeout: Option<Duration>,
    retry: RetryPolicy,
    failed: LogThrottle,
    overrun: LogThrottle,
    late: LogThrottle,
    skipped: LogThrottle,
    blocked: LogThrottle,
}

impl OutcomeProcessor {
    pub(crate) fn new(
        retry: RetryPolicy,
        timeout: Option<Duration>,
        publisher: DeadLetterPublisher,
        outputs: Arc<Outputs>,
        limiter: Arc<HandlerLimiter>,
        stats: Arc<Stats>,
    ) -> Self {
        let throttle = LogThrottle::default;
        Self {
            stats,
            publisher,
            outputs,
            limiter,
            timeout,
            retry,
            failed: throttle(),
            overrun: throttle(),
            late: throttle(),
            skipped: throttle(),
            blocked: throttle(),
        }
    }

    /// Converts a handler's panic into a failure.
    pub(crate) fn panicked(&self, panic: Box<dyn Any + Send>) -> HandlerResult {
        self.stats.panics.increment();
        (Outcome::Retry, Some(format!("the handler panicked: {}", panic_message(panic))))
    }

    /// Returns the failure of an attempt that was ended by the timeout.
    pub(super) fn timed_out(&self) -> HandlerResult {
        self.stats.timeouts.increment();
        (Outcome::Retry, Some(format!("the handler timed out after {:?}", self.timeout.unwrap_or_default())))
    }

    /// Reports a blocking call that has returned after the timeout.
    pub(super) fn overran(&self, message: QueuedMessage<'_>, elapsed: Duration) {
        self.stats.timeouts.increment();
        if let Some(not_logged) = self.overrun.pass() {
            log_of!(
                warn,
                message.delivery(),
                ?elapsed,
                not_logged,
                "the blocking handler exceeded its timeout; its result still counts"
            );
        }
    }

    /// Returns `true` if `outcome` would skip `message` or make it a dead letter.
    pub(super) fn gives_up(&self, message: QueuedMessage<'_>, outcome: &Outcome) -> bool {
        matches!(
            self.retry.decide(message.attempt(), outcome, 0),
            RetryDecision::Skip | RetryDecision::DeadLetter
        )
    }

    /// Processes the result of a handler call on `worker`.
    pub(crate) fn process(
        &self,
        message: QueuedMessage<'_>,
        guard: &RunGuard,
        worker: usize,
        (outcome, reason): HandlerResult,
    ) -> NextAction {
        if outcome == Outcome::Done {
            self.complete(message, guard, worker);
            return NextAction::Done;
        }
        self.stats.failures.increment();
        let reason = match &outcome {
            Outcome::DeadLetter(reason) | Outcome::Permanent(reason) => reason.clone(),
            _ => reason.unwrap_or_else(|| DEFAULT_REASON.to_owned()),
        };
        match self.retry.decide(message.attempt(), &outcome, fastrand::u64(..)) {
            RetryDecision::Done => self.complete(message, guard, worker),
            RetryDecision::Skip => {
                self.stats.skipped.increment();
                if let Some(not_logged) = self.skipped.pass() {
                    log_of!(
                        warn,
                        message.delivery(),
                        reason = excerpt(&reason),
                        not_logged,
                        "message skipped after its last attempt"
                    );
                }
                self.complete(message, guard, worker);
            }
            RetryDecision::DeadLetter => return publish(reason, None),
            RetryDecision::Retry { delay, .. } if self.retry.has_retry_topic => {
                self.log_failure(message, false, &reason);
                let next = NextAttempt { due_ms: ms_after(unix_ms(), delay), failed: message.attempt() };
                return publish(reason, Some(next));
            }
            RetryDecision::Retry { delay, blocks } => {
                // The guard is still held, so the assignment cannot end before the failure is recorded.
                self.record_failure(message, blocks, reason);
                return NextAction::Retry(delay);
            }
        }
        NextAction::Done
    }

    /// Processes the result of publishing a dead letter. Returns the retry delay if it failed.
    pub(crate) fn process_dead_letter(
        &self,
        message: QueuedMessage<'_>,
        guard: &RunGuard,
        attempt: &DeadLetterAttempt<'_>,
        result: Result<(), DeadLetterError>,
    ) -> Option<Duration> {
        let Err(failure) = result else {
            if attempt.is_move() {
                // This is no handled message. If the assignment has ended, the next owner stores a second
                // copy.
                guard.complete(message.offset());
            } else {
                self.complete(message, guard, 0);
            }
            return None;
        };
        message.assignment().set_failing(describe_failure(attempt, &failure));
        let delay = self.retry.dead_letter_delay(attempt.failures.saturating_add(1), fastrand::u64(..));
        if attempt.retry.is_some() {
            // The send can fail at once, and the policy's backoff can be zero.
            return Some(delay.max(MIN_STORE_DELAY));
        }
        message.assignment().mark_blocked(message.offset());
        Some(delay)
    }

    pub(super) fn complete(&self, message: QueuedMessage<'_>, guard: &RunGuard, worker: usize) {
        match guard.complete(message.offset()) {
            Completed::Counted => self.stats.handled_by.increment(worker),
            Completed::Late | Completed::Unknown => {
                self.stats.late_completions.increment();
                if let Some(not_logged) = self.late.pass() {
                    log_of!(
                        warn,
                        message.delivery(),
                        not_logged,
                        "handler finished after a seek or a revocation; the offset is not committed"
                    );
                }
            }
        }
    }

    fn record_failure(&self, message: QueuedMessage<'_>, blocks: bool, reason: String) {
        self.log_failure(message, blocks, &reason);
        if blocks && message.assignment().mark_blocked(message.offset()) {
            self.stats.blocked.increment();
            if let Some(not_logged) = self.blocked.pass() {
                log_of!(
                    warn,
                    message.delivery(),
                    attempts = message.attempt(),
                    reason = excerpt(&reason),
                    not_logged,
                    "retries exhausted; still retrying, and messages ordered after this one are blocked"
                );
            }
        }
        let failing = FailingRecord { offset: message.offset(), attempts: message.attempt(), reason };
        message.assignment().set_failing(failing);
    }

    /// Logs an attempt that will be repeated. Every attempt counts for the throttle, so a message whose first
    /// failure was suppressed is still named if it keeps failing.
    fn log_failure(&self, message: QueuedMessage<'_>, blocks: bool, reason: &str) {
        let (delivery, attempt) = (message.delivery(), message.attempt());
        // A message that blocks has a warning of its own.
        if !blocks && let Some(not_logged) = self.failed.pass() {
            log_of!(
                warn,
                delivery,
                attempt,
                reason = excerpt(reason),
                not_logged,
                "handler failed; retrying"
            );
        } else {
            log_of!(debug, delivery, attempt, reason = excerpt(reason), "handler failed");
        }
    }
}

fn publish(reason: String, retry: Option<NextAttempt>) -> NextAction {
    NextAction::Publish(PendingDeadLetter { reason, failures: 0, retry })
}
