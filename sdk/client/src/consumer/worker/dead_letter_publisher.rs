//! Publishes dead letters and the records of the retry topic, and reports the result.

use std::{
    panic::{AssertUnwindSafe, catch_unwind},
    sync::Arc,
};

use tracing::warn;
use zms_core::{
    metadata::name::{GroupName, TopicName},
    text::{escaped, excerpt, plural},
};

use super::retry_store::RetryStore;
use crate::{
    consumer::{
        handler::{
            dead_letter::{DeadLetter, DeadLetterCallback, DeadLetterError, DeadLetterSink},
            delivery::Delivery,
            outputs::substitute_id,
            retry_policy::{DEAD_LETTER_PREFIX, RetryPolicy},
            stored_retry::NextAttempt,
        },
        status::{counts::Stats, inspection::FailingRecord},
    },
    util::{log_throttle::LogThrottle, panic::panic_message},
};

/// Publishes, counts and logs the dead letters of one subscription.
pub(crate) struct DeadLetterPublisher {
    sink: Option<Arc<dyn DeadLetterSink>>,
    /// The dead-letter topic and whether the application chose it, or the reason why its name is invalid.
    topic: Result<(TopicName, bool), String>,
    pub(crate) retries: Option<Arc<RetryStore>>,
    stats: Arc<Stats>,
    published_log: LogThrottle,
    failure_log: Arc<LogThrottle>,
}

/// One attempt to publish a dead letter.
pub(crate) struct DeadLetterAttempt<'a> {
    pub(crate) delivery: &'a Delivery,
    /// Why the message is dead-lettered.
    pub(crate) reason: &'a str,
    /// The number of earlier attempts that failed.
    pub(crate) failures: u32,
    /// Set if the message goes to the retry topic.
    pub(crate) retry: Option<NextAttempt>,
    /// The subscription's handler has sent outputs.
    pub(crate) may_have_outputs: bool,
}

impl DeadLetterAttempt<'_> {
    /// Returns `true` if a waiting retry is stored again, without a handler call since its fetch.
    pub(super) fn is_move(&self) -> bool {
        self.retry.is_some_and(|next| next.failed < self.delivery.attempt())
    }
}

impl DeadLetterPublisher {
    pub(crate) fn new(
        sink: Option<Arc<dyn DeadLetterSink>>,
        policy: &RetryPolicy,
        group: &GroupName,
        stats: Arc<Stats>,
    ) -> Self {
        let topic = policy
            .dead_letter_topic_for(group)
            .map_err(|error| format!("{error}; set `dead_letter_topic` or RetryPolicy::dead_letter_topic"));
        Self {
            sink,
            topic,
            retries: None,
            stats,
            published_log: LogThrottle::default(),
            failure_log: Arc::default(),
        }
    }

    /// Checks that messages from `source` can be dead-lettered, if the policy calls for it.
    pub(crate) fn check(&self, policy: &RetryPolicy, source: &TopicName) -> Result<(), String> {
        if !policy.uses_dead_letters() {
            return Ok(());
        }
        if self.sink.is_none() {
            return Err(NO_SINK.to_owned());
        }
        self.topic_for(source).map(drop)
    }

    /// Publishes a dead letter without blocking. Calls `done` exactly once, on any thread, possibly before returning.
    pub(crate) fn publish(
        &self,
        attempt: &DeadLetterAttempt<'_>,
        done: impl FnOnce(Result<(), DeadLetterError>) + Send + 'static,
    ) {
        let done = self.instrument(attempt, done);
        if let Some((next, store)) = attempt.retry.zip(self.retries.as_ref()) {
            return store.store(attempt.delivery, next, done);
        }
        let topic = match self.topic_for(attempt.delivery.topic()) {
            Ok(topic) => topic.clone(),
            Err(reason) => return done(Err(DeadLetterError::new(reason))),
        };
        let Some(sink) = &self.sink else { return done(Err(DeadLetterError::new(NO_SINK))) };
        if attempt.failures == 0
            && let Some(not_logged) = self.published_log.pass()
        {
            let reason = excerpt(attempt.reason);
            log_of!(warn, attempt.delivery, to = %topic, reason, not_logged, "sending the message to the dead-letter topic");
        }
        let mut letter = DeadLetter::new(topic, attempt.delivery, attempt.reason);
        // Some outputs may be stored already, and those of a replay must get the same ids.
        if let Some(id) = substitute_id(attempt.delivery).filter(|_| attempt.may_have_outputs) {
            letter.message = letter.message.id(id);
        }
        if let Err(panic) = catch_unwind(AssertUnwindSafe(|| sink.bury(letter, done))) {
            // Unwinding dropped the callback, which reported the failure.
            warn!(group = %attempt.delivery.group(), panic = panic_message(panic), "the dead-letter sink panicked");
        }
    }

    /// Returns the topic for dead letters from `source`.
    fn topic_for(&self, source: &TopicName) -> Result<&TopicName, String> {
        let (topic, is_explicit) = self.topic.as_ref().map_err(Clone::clone)?;
        let is_dead_letter_topic = !is_explicit && source.as_str().starts_with(DEAD_LETTER_PREFIX);
        if topic == source || is_dead_letter_topic {
            return Err(format!(
                "{source} is a dead-letter topic itself, so dead letters could loop forever; set \
                 `dead_letter_topic` or RetryPolicy::dead_letter_topic to another topic, or let the message \
                 block or be skipped"
            ));
        }
        Ok(topic)
    }

    /// Wraps `done` to count and log the result. Dropping the callback without calling it reports a failure.
    fn instrument(
        &self,
        attempt: &DeadLetterAttempt<'_>,
        done: impl FnOnce(Result<(), DeadLetterError>) + Send + 'static,
    ) -> DeadLetterCallback {
        let (stats, throttle) = (Arc::clone(&self.stats), Arc::clone(&self.failure_log));
        let (delivery, first) = (attempt.delivery.clone(), attempt.failures == 0);
        let is_retry = attempt.retry.is_some();
        let is_move = attempt.is_move();
        let once = CallOnDrop(Some(Box::new(move |result: Result<(), DeadLetterError>| {
            match &result {
                Ok(()) if is_move => {}
                Ok(()) if is_retry => stats.stored_retries.increment(),
                Ok(()) => stats.dead_lettered.increment(),
                Err(reason) => {
                    stats.dead_letter_failures.increment();
                    // Log only a message's first failure.
                    if first && let Some(not_logged) = throttle.pass() {
                        let text = if is_retry {
                            "retry not stored; it waits in memory until it is stored or due"
                        } else {
                            "dead letter not sent; retrying, and the message stays blocked until then"
                        };
                        log_of!(error, &delivery, reason = %escaped(&reason), not_logged, "{text}");
                    }
                }
            }
            // Release the batch's memory before the lane continues.
            drop(delivery);
            done(result);
        })));
        Box::new(move |result| once.call(result))
    }
}

const NO_SINK: &str = "no dead-letter sink: this subscription was created without a ZMS handle; \
                       set one with Subscriber::dead_letters, or let messages block or be skipped";

/// Describes a failed attempt for `Subscription::inspect`.
pub(crate) fn describe_failure(attempt: &DeadLetterAttempt<'_>, failure: &DeadLetterError) -> FailingRecord {
    let DeadLetterAttempt { delivery, reason, failures, retry, .. } = attempt;
    let what = if retry.is_some() { "not stored in the retry topic" } else { "not dead-lettered" };
    let reason = format!(
        "{what} ({}): {failure}. The handler's failure: {reason}",
        plural(failures.saturating_add(1), "attempt")
    );
    FailingRecord { offset: delivery.fetched_offset(), attempts: delivery.attempt(), reason }
}

/// Calls the callback with an error if it is dropped before it was called.
struct CallOnDrop(Option<DeadLetterCallback>);

impl CallOnDrop {
    fn call(mut self, result: Result<(), DeadLetterError>) {
        if let Some(done) = self.0.take() {
            done(result);
        }
    }
}

impl Drop for CallOnDrop {
    fn drop(&mut self) {
        if let Some(done) = self.0.take() {
            done(Err(DeadLetterError::new(
                "the dead-letter sink reported no result; the dead letter may have been sent",
            )));
        }
    }
}
