//! What happens around a handler, the same for all kinds.

use std::{
    any::Any,
    hash::{BuildHasher, RandomState},
    sync::Arc,
    time::Duration,
};

use zms_core::consumer::tracker::Completed;

use super::{
    batch_slice::Queued,
    dead_letter_publisher::{DeadLetterAttempt, DeadLetterPublisher, trouble_of},
    limiter::HandlerLimiter,
};
use crate::{
    consumer::{
        handler::{
            dead_letter::DeadLetterError,
            outcome::Outcome,
            retry_policy::{RetryPolicy, Verdict},
        },
        partition::epoch::Run,
        status::{counts::Stats, inspection::FailingRecord},
    },
    util::{log_throttle::LogThrottle, panic::panic_message},
};

/// What a handler said about a message, and in words why it failed.
pub(crate) type HandlerResult = (Outcome, Option<String>);

/// Stands for the reason where a handler gives none.
const ASKED: &str = "the handler asked for a retry";

/// What comes after a message's call.
pub(crate) enum NextAction {
    /// The message is over.
    Nothing,
    /// Another call after this delay.
    Again(Duration),
    /// A dead letter, for this reason; the message is over when that is acknowledged.
    Bury(String),
}

pub(crate) struct OutcomeProcessor {
    pub(crate) stats: Arc<Stats>,
    pub(crate) burials: DeadLetterPublisher,
    pub(crate) governor: HandlerLimiter,
    retry: RetryPolicy,
    random: RandomState,
    late: LogThrottle,
    skipped: LogThrottle,
    blocked: LogThrottle,
}

impl OutcomeProcessor {
    pub(crate) fn new(
        retry: RetryPolicy,
        burials: DeadLetterPublisher,
        governor: HandlerLimiter,
        stats: Arc<Stats>,
    ) -> Self {
        let throttle = LogThrottle::default;
        let random = RandomState::new();
        Self {
            stats,
            burials,
            governor,
            retry,
            random,
            late: throttle(),
            skipped: throttle(),
            blocked: throttle(),
        }
    }

    /// What a panic says in place of a handler.
    pub(crate) fn panicked(&self, panic: Box<dyn Any + Send>) -> HandlerResult {
        self.stats.panics.increment();
        (Outcome::Retry, Some(format!("the handler panicked: {}", panic_message(panic))))
    }

    /// Books the end of a message's call by `worker`.
    pub(crate) fn progress(
        &self,
        message: Queued<'_>,
        run: &Run,
        worker: usize,
        (outcome, reason): HandlerResult,
    ) -> NextAction {
        if outcome == Outcome::Done {
            self.complete(message, run, worker);
            return NextAction::Nothing;
        }
        self.stats.failures.increment();
        match self.retry.judge(message.attempt, &outcome, self.chance(message, message.attempt)) {
            Verdict::Done => self.complete(message, run, worker),
            Verdict::Skip => {
                self.stats.skipped.increment();
                if let Some(not_logged) = self.skipped.pass() {
                    log_of!(
                        warn,
                        message.delivery(),
                        reason,
                        not_logged,
                        "message skipped after its last attempt"
                    );
                }
                self.complete(message, run, worker);
            }
            Verdict::Bury => {
                let said = if let Outcome::DeadLetter(said) = outcome { Some(said) } else { reason };
                return NextAction::Bury(said.unwrap_or_else(|| ASKED.to_owned()));
            }
            Verdict::Again { delay, blocks } => {
                // While the run counts as running its assignment cannot end under the note.
                self.note(message, blocks, reason);
                return NextAction::Again(delay);
            }
        }
        NextAction::Nothing
    }

    /// Books an attempt to send a dead letter; the delay before the next one, or `None` when the message is over.
    pub(crate) fn book_burial(
        &self,
        message: Queued<'_>,
        run: &Run,
        burial: &DeadLetterAttempt<'_>,
        buried: Result<(), DeadLetterError>,
    ) -> Option<Duration> {
        let Err(failure) = buried else {
            self.complete(message, run, 0);
            return None;
        };
        message.assignment().note_trouble(trouble_of(burial, &failure));
        message.assignment().note_blocked(message.offset());
        let failures = burial.failures.saturating_add(1);
        Some(self.retry.burial_delay(failures, self.chance(message, failures)))
    }

    fn chance(&self, message: Queued<'_>, attempt: u32) -> u64 {
        self.random.hash_one((message.offset(), attempt))
    }

    fn complete(&self, message: Queued<'_>, run: &Run, worker: usize) {
        match run.complete(message.offset()) {
            Completed::Counted => self.stats.handled_by.one(worker),
            Completed::Late | Completed::Unknown => {
                self.stats.late_completions.increment();
                if let Some(not_logged) = self.late.pass() {
                    log_of!(
                        warn,
                        message.delivery(),
                        not_logged,
                        "handler ended after its assignment; not committed"
                    );
                }
            }
        }
    }

    fn note(&self, message: Queued<'_>, blocks: bool, reason: Option<String>) {
        let reason = reason.unwrap_or_else(|| ASKED.to_owned());
        log_of!(debug, message.delivery(), reason, "handler failed");
        if blocks {
            self.stats.blocked.increment();
            message.assignment().note_blocked(message.offset());
            if let Some(not_logged) = self.blocked.pass() {
                log_of!(
                    warn,
                    message.delivery(),
                    attempts = message.attempt,
                    reason,
                    not_logged,
                    "attempts used up; what comes behind this message waits for it, and it is tried on: mend the handler"
                );
            }
        }
        let trouble = FailingRecord { offset: message.offset(), attempts: message.attempt, reason };
        message.assignment().note_trouble(trouble);
    }
}
