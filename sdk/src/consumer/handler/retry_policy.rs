//! What happens to a message whose handler fails.

use std::time::Duration;

use zms_core::{
    backoff::Backoff,
    metadata::name::{GroupName, NameError, TopicName},
};

use super::outcome::Outcome;

/// How often and how soon a failed message is handled again, and what then. While a message waits, nothing that its
/// ordering puts behind it overtakes it; everything else goes on.
///
/// ```
/// use std::time::Duration;
/// use zms_sdk::consumer::{Exhausted, RetryPolicy};
/// let policy = RetryPolicy::new()
///     .attempts(3)
///     .backoff(Duration::from_millis(50), Duration::from_secs(2))
///     .then(Exhausted::DeadLetter);
/// # let _ = policy;
/// ```
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RetryPolicy {
    attempts: u32,
    backoff: Backoff,
    exhausted: Exhausted,
    dead_letter_topic: Option<String>,
}

/// What happens after the last attempt.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Exhausted {
    /// Keep trying at the longest delay. The position does not move; the message is counted, logged once and shown by
    /// [`Subscription::inspect`](crate::consumer::Subscription::inspect).
    #[default]
    Block,
    /// Go on as if it were done: counted and logged. The message is not handled again.
    Skip,
    /// Send it to the group's dead-letter topic, and go on once that is acknowledged. While it cannot be sent, the
    /// message blocks as with [`Block`](Self::Block), but its handler is not called again: only the sending is repeated.
    /// See [`RetryPolicy::dead_letter_topic`].
    DeadLetter,
}

/// What the names of dead-letter topics begin with, unless another name is chosen.
pub(crate) const DEAD_LETTER_PREFIX: &str = "dlq.";

/// Longer delays than this are cut, so that adding one to a clock cannot overflow.
const MAX_DELAY: Duration = Duration::from_secs(365 * 24 * 60 * 60);

/// What to do after a run of a handler.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum RetryDecision {
    Done,
    Skip,
    /// Send it to the dead-letter topic.
    DeadLetter,
    /// Run it again after the delay; `blocks` is true at the one run that used up the attempts.
    Retry {
        delay: Duration,
        blocks: bool,
    },
}

impl Default for RetryPolicy {
    fn default() -> Self {
        Self::new()
    }
}

impl RetryPolicy {
    /// Five attempts, 100 ms to 30 s apart, then [`Exhausted::Block`].
    pub const fn new() -> Self {
        Self {
            attempts: 5,
            backoff: Backoff::new(Duration::from_millis(100), Duration::from_secs(30)),
            exhausted: Exhausted::Block,
            dead_letter_topic: None,
        }
    }

    /// Attempts in all, the first one included. Default 5; 0 is taken as 1.
    #[must_use]
    pub const fn attempts(mut self, attempts: u32) -> Self {
        self.attempts = attempts;
        self
    }

    /// Delay after the first failure, doubling up to `max`; up to half of each is random. Default 100 ms to 30 s.
    #[must_use]
    pub const fn backoff(mut self, initial: Duration, max: Duration) -> Self {
        self.backoff = Backoff::new(initial, max);
        self
    }

    /// What happens after the last attempt. Default [`Exhausted::Block`].
    #[must_use]
    pub const fn then(mut self, exhausted: Exhausted) -> Self {
        self.exhausted = exhausted;
        self
    }

    /// The topic that dead letters go to, which must be registered like any topic. Default: `dlq.` and the group's name.
    /// One that several groups share is fine; each letter names its group. A group that itself reads a dead-letter
    /// topic (its own target, or one that begins with `dlq.`) must name another topic here: letters about letters
    /// would go from topic to topic for ever.
    #[must_use]
    pub fn dead_letter_topic(mut self, topic: impl Into<String>) -> Self {
        self.dead_letter_topic = Some(topic.into());
        self
    }

    /// Where the dead letters of `group` go, and whether that was said or is the default.
    pub(crate) fn dead_letter_topic_for(&self, group: &GroupName) -> Result<(TopicName, bool), NameError> {
        match &self.dead_letter_topic {
            Some(topic) => Ok((TopicName::new(topic)?, true)),
            None => Ok((TopicName::new(format!("{DEAD_LETTER_PREFIX}{group}"))?, false)),
        }
    }

    /// Whether messages may be buried without their handler asking for it.
    pub(crate) fn uses_dead_letters(&self) -> bool {
        self.exhausted == Exhausted::DeadLetter || self.dead_letter_topic.is_some()
    }

    /// The wait before a dead letter is sent again that has failed to go out `failures` times.
    pub(crate) fn dead_letter_delay(&self, failures: u32, random: u64) -> Duration {
        self.backoff.delay(failures, random).min(MAX_DELAY)
    }

    /// Judges the `attempt`-th run, counted from 1. `random` spreads the delay.
    pub(crate) fn decide(&self, attempt: u32, outcome: &Outcome, random: u64) -> RetryDecision {
        let requested = match outcome {
            Outcome::Done => return RetryDecision::Done,
            Outcome::DeadLetter(_) => return RetryDecision::DeadLetter,
            Outcome::Retry => None,
            Outcome::RetryAfter(delay) => Some(*delay),
        };
        let last = self.attempts.max(1);
        if attempt >= last {
            match self.exhausted {
                Exhausted::Skip => return RetryDecision::Skip,
                Exhausted::DeadLetter => return RetryDecision::DeadLetter,
                Exhausted::Block => {}
            }
        }
        let delay = requested.unwrap_or_else(|| self.backoff.delay(attempt, random)).min(MAX_DELAY);
        RetryDecision::Retry { delay, blocks: attempt == last }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const POLICY: RetryPolicy =
        RetryPolicy::new().attempts(2).backoff(Duration::from_millis(10), Duration::from_millis(40));

    fn retry(millis: u64, blocks: bool) -> RetryDecision {
        RetryDecision::Retry { delay: Duration::from_millis(millis), blocks }
    }

    #[test]
    fn a_blocked_message_is_tried_for_ever_at_the_longest_delay() {
        assert_eq!(POLICY.decide(1, &Outcome::Retry, 0), retry(5, false));
        assert_eq!(POLICY.decide(2, &Outcome::Retry, 0), retry(10, true));
        assert_eq!(POLICY.decide(1000, &Outcome::Retry, 0), retry(20, false));
        assert_eq!(POLICY.decide(1001, &Outcome::Done, 0), RetryDecision::Done);
    }

    #[test]
    fn skipping_comes_after_the_last_attempt() {
        let policy = POLICY.clone().then(Exhausted::Skip);
        assert_eq!(policy.decide(1, &Outcome::Retry, 0), retry(5, false));
        assert_eq!(policy.decide(2, &Outcome::Retry, 0), RetryDecision::Skip);
        assert_eq!(policy.attempts(0).decide(1, &Outcome::Retry, 0), RetryDecision::Skip);
    }

    #[test]
    fn a_message_is_buried_after_the_last_attempt_or_when_its_handler_says_so() {
        let policy = POLICY.then(Exhausted::DeadLetter);
        assert_eq!(policy.decide(1, &Outcome::Retry, 0), retry(5, false));
        assert_eq!(policy.decide(2, &Outcome::Retry, 0), RetryDecision::DeadLetter);
        assert_eq!(policy.decide(2, &Outcome::RetryAfter(Duration::ZERO), 0), RetryDecision::DeadLetter);
        for any in [POLICY, POLICY.then(Exhausted::Skip), policy] {
            assert_eq!(any.decide(1, &Outcome::dead_letter("no"), 0), RetryDecision::DeadLetter);
        }
    }

    #[test]
    fn dead_letters_go_to_the_groups_topic_or_the_one_chosen() {
        let group = GroupName::new("billing").unwrap();
        let dead_letter_topic_for = |policy: RetryPolicy| {
            policy.dead_letter_topic_for(&group).map(|(topic, is_explicit)| (topic.to_string(), is_explicit))
        };
        assert_eq!(dead_letter_topic_for(POLICY), Ok(("dlq.billing".to_owned(), false)));
        assert_eq!(dead_letter_topic_for(POLICY.dead_letter_topic("lost")), Ok(("lost".to_owned(), true)));
        assert!(dead_letter_topic_for(POLICY.dead_letter_topic("not a name")).is_err());
    }

    #[test]
    fn a_delay_asked_for_is_kept() {
        assert_eq!(
            POLICY.decide(1, &Outcome::RetryAfter(Duration::from_secs(7)), u64::MAX),
            retry(7000, false)
        );
        let endless = POLICY.decide(1, &Outcome::RetryAfter(Duration::MAX), 0);
        assert_eq!(endless, RetryDecision::Retry { delay: MAX_DELAY, blocks: false });
    }
}
