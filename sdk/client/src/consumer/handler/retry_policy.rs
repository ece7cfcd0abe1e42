//! The retry policy for failed messages.

use std::time::Duration;

use zms_core::{
    backoff::Backoff,
    metadata::name::{GroupName, NameError, TopicName},
};

use super::outcome::Outcome;

/// How often and how soon a failed message is retried, and what happens after the last attempt.
///
/// While a message waits for a retry, the messages ordered after it wait too, unless the policy has a
/// [retry topic](Self::via_retry_topic). All others continue.
///
/// ```
/// use std::time::Duration;
/// use zms_sdk::RetryPolicy;
///
/// let policy = RetryPolicy::until_permanent().backoff(Duration::from_millis(50), Duration::from_secs(2));
/// # let _ = policy;
/// ```
#[derive(Debug, Clone, Eq)]
pub struct RetryPolicy {
    attempts: u32,
    pub(crate) initial_backoff: Duration,
    pub(crate) max_backoff: Duration,
    /// `None` unless the application has chosen one.
    exhausted: Option<Exhausted>,
    dead_letter_topic: Option<String>,
    pub(crate) has_retry_topic: bool,
}

/// The default last step equals an explicit [`Exhausted::Block`].
impl PartialEq for RetryPolicy {
    fn eq(&self, other: &Self) -> bool {
        let limits =
            |it: &Self| (it.attempts, it.initial_backoff, it.max_backoff, it.last_step(), it.has_retry_topic);
        limits(self) == limits(other) && self.dead_letter_topic == other.dead_letter_topic
    }
}

/// The action for a message that has failed its last attempt.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Exhausted {
    /// Keep retrying with backoff. The committed offset does not advance. The message is counted, logged once and shown
    /// by [`Subscription::inspect`](crate::Subscription::inspect).
    #[default]
    Block,
    /// Count and log the message, and treat it as done.
    Skip,
    /// Send the message to the [dead-letter topic](RetryPolicy::dead_letter_topic) and continue once that is
    /// acknowledged. If sending fails, the message blocks as with [`Block`](Self::Block), but only the send is retried,
    /// not the handler.
    DeadLetter,
}

/// The prefix of default dead-letter topic names.
pub const DEAD_LETTER_PREFIX: &str = "dlq.";

/// Delays are capped so that adding one to an `Instant` cannot overflow.
const MAX_DELAY: Duration = Duration::from_hours(365 * 24);

/// The policy's decision after a handler call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum RetryDecision {
    Done,
    Skip,
    DeadLetter,
    /// `blocks` is set once the attempts are exhausted, and for a permanent failure before that.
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
    /// Creates the default policy: five attempts, 100 ms to 30 s apart, then [`Exhausted::Block`].
    pub const fn new() -> Self {
        Self {
            attempts: 5,
            initial_backoff: Duration::from_millis(100),
            max_backoff: Duration::from_secs(30),
            exhausted: None,
            dead_letter_topic: None,
            has_retry_topic: false,
        }
    }

    /// Creates the policy that suits most services. Only a [permanent error](crate::consumer::PermanentError)
    /// makes a dead letter. Any other, such as a database outage, is retried until it ends, 100 ms to 5 s
    /// apart.
    pub const fn until_permanent() -> Self {
        let mut policy = Self::new();
        (policy.attempts, policy.max_backoff) = (u32::MAX, Duration::from_secs(5));
        policy.exhausted = Some(Exhausted::DeadLetter);
        policy
    }

    /// Sets the total number of attempts, including the first. 0 counts as 1. Default: 5.
    #[must_use]
    pub const fn attempts(mut self, attempts: u32) -> Self {
        self.attempts = attempts;
        self
    }

    /// Sets the delay after the first failure, which doubles up to `max`. Jitter shortens each delay by up to half.
    /// Default: 100 ms to 30 s.
    #[must_use]
    pub const fn backoff(mut self, initial: Duration, max: Duration) -> Self {
        (self.initial_backoff, self.max_backoff) = (initial, max);
        self
    }

    /// Sets the action after the last attempt or a [permanent error](crate::consumer::PermanentError).
    /// Default: [`Exhausted::Block`], except with a [retry topic](Self::via_retry_topic).
    #[must_use]
    pub const fn then(mut self, exhausted: Exhausted) -> Self {
        self.exhausted = Some(exhausted);
        self
    }

    /// Sets the dead-letter topic, which must be registered like any other. Default: the one in the group's
    /// entry, or else `dlq.<group>`.
    ///
    /// Groups can share a topic, because each dead letter names its group. To prevent loops, a group that consumes a
    /// dead-letter topic (its own, or any that starts with `dlq.`) must set a different one here.
    #[must_use]
    pub fn dead_letter_topic(mut self, topic: impl Into<String>) -> Self {
        self.dead_letter_topic = Some(topic.into());
        self
    }

    /// Stores each failed message in the topic `retry.<group>` until its retry is due. The retry then blocks
    /// no other message, and its delay and attempt number survive a restart. Default: off.
    ///
    /// **This gives up the order per key.** Later messages pass the failed one, and any member may handle its
    /// retry. One member never runs two calls for a key at once, but two members can.
    ///
    /// An operator sets the topic up with `zmsctl group set GROUP --retries --dead-letters`. Every member
    /// then reads it, with the same handler and limits, and this option decides whether the member writes
    /// there. A retry never runs early. One that the topic does not take waits in memory.
    ///
    /// The policy must [end](Self::then) in [`Exhausted::DeadLetter`] or [`Exhausted::Skip`]. The first is
    /// the default if the group's entry names a dead-letter topic. The subscription must be a member of its
    /// group, and cannot have an [assignment callback](crate::Subscriber::on_assignment).
    #[must_use]
    pub const fn via_retry_topic(mut self) -> Self {
        self.has_retry_topic = true;
        self
    }

    /// Applies the defaults that depend on the dead-letter topic in the group's entry.
    pub(crate) fn with_linked_dead_letters(mut self, linked: Option<&TopicName>) -> Self {
        if self.has_retry_topic && linked.is_some() {
            self.default_to_dead_letters();
        }
        self.dead_letter_topic = self.dead_letter_topic.or_else(|| linked.map(ToString::to_string));
        self
    }

    /// Keeps only the attempts and the backoff.
    pub(crate) fn without_last_step(&self) -> Self {
        Self { exhausted: None, dead_letter_topic: None, has_retry_topic: false, ..*self }
    }

    /// Makes the last step a dead letter, unless the application has chosen one.
    pub(crate) fn default_to_dead_letters(&mut self) {
        self.exhausted.get_or_insert(Exhausted::DeadLetter);
    }

    fn last_step(&self) -> Exhausted {
        self.exhausted.unwrap_or_default()
    }

    /// Returns `true` if a message is retried for ever.
    pub(crate) fn blocks(&self) -> bool {
        self.last_step() == Exhausted::Block
    }

    pub(crate) fn names_dead_letter_topic(&self) -> bool {
        self.dead_letter_topic.is_some()
    }

    /// Returns the dead-letter topic of `group`, and whether it was set explicitly.
    pub(crate) fn dead_letter_topic_for(&self, group: &GroupName) -> Result<(TopicName, bool), NameError> {
        match &self.dead_letter_topic {
            Some(topic) => Ok((TopicName::new(topic)?, true)),
            None => Ok((TopicName::new(format!("{DEAD_LETTER_PREFIX}{group}"))?, false)),
        }
    }

    /// Returns `true` if the policy mentions dead letters, so that the subscription must be able to send them.
    pub(crate) fn uses_dead_letters(&self) -> bool {
        self.last_step() == Exhausted::DeadLetter || self.names_dead_letter_topic()
    }

    fn delay(&self, failures: u32, random: u64) -> Duration {
        Backoff::new(self.initial_backoff, self.max_backoff).delay(failures, random)
    }

    /// Returns the delay before a dead letter is published again.
    pub(crate) fn dead_letter_delay(&self, failures: u32, random: u64) -> Duration {
        self.delay(failures, random).min(MAX_DELAY)
    }

    /// Decides what follows attempt number `attempt`, counted from 1. `random` provides the jitter.
    pub(crate) fn decide(&self, attempt: u32, outcome: &Outcome, random: u64) -> RetryDecision {
        let last = self.attempts.max(1);
        let (attempt, requested) = match outcome {
            Outcome::Done => return RetryDecision::Done,
            Outcome::DeadLetter(_) => return RetryDecision::DeadLetter,
            Outcome::Retry => (attempt, None),
            Outcome::RetryAfter(delay) => (attempt, Some(*delay)),
            Outcome::Permanent(_) => (attempt.max(last), None),
        };
        if attempt >= last {
            match self.last_step() {
                Exhausted::Skip => return RetryDecision::Skip,
                Exhausted::DeadLetter => return RetryDecision::DeadLetter,
                Exhausted::Block => {}
            }
        }
        // Attempts without end must not run without a pause, as they would for a deadline in the past.
        let requested = requested.filter(|delay| attempt < last || !delay.is_zero());
        let delay = requested.unwrap_or_else(|| self.delay(attempt, random)).min(MAX_DELAY);
        RetryDecision::Retry { delay, blocks: attempt >= last }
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
    fn a_blocked_message_is_retried_forever_at_the_maximum_delay() {
        assert_eq!(POLICY.decide(1, &Outcome::Retry, 0), retry(5, false));
        assert_eq!(POLICY.decide(2, &Outcome::Retry, 0), retry(10, true));
        assert_eq!(POLICY.decide(1000, &Outcome::Retry, 0), retry(20, true));
        assert_eq!(POLICY.decide(1001, &Outcome::Done, 0), RetryDecision::Done);
    }

    #[test]
    fn until_permanent_makes_a_dead_letter_only_of_a_permanent_error() {
        let policy = RetryPolicy::until_permanent();
        assert_eq!(policy.decide(1_000_000, &Outcome::Retry, 0), retry(2500, false));
        assert_eq!(policy.decide(1, &Outcome::Permanent("no".to_owned()), 0), RetryDecision::DeadLetter);
    }

    #[test]
    fn skipping_comes_after_the_last_attempt() {
        let policy = POLICY.clone().then(Exhausted::Skip);
        assert_eq!(policy.decide(1, &Outcome::Retry, 0), retry(5, false));
        assert_eq!(policy.decide(2, &Outcome::Retry, 0), RetryDecision::Skip);
        assert_eq!(policy.attempts(0).decide(1, &Outcome::Retry, 0), RetryDecision::Skip);
    }

    #[test]
    fn a_message_is_dead_lettered_after_the_last_attempt_or_on_request() {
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
    fn a_requested_delay_of_zero_gives_way_to_the_backoff_after_the_last_attempt() {
        let at_once = Outcome::RetryAfter(Duration::ZERO);
        assert_eq!(POLICY.decide(1, &at_once, 0), retry(0, false));
        assert_eq!(POLICY.decide(2, &at_once, 0), retry(10, true));
    }

    #[test]
    fn a_requested_delay_is_used_and_capped() {
        assert_eq!(
            POLICY.decide(1, &Outcome::RetryAfter(Duration::from_secs(7)), u64::MAX),
            retry(7000, false)
        );
        let endless = POLICY.decide(1, &Outcome::RetryAfter(Duration::MAX), 0);
        assert_eq!(endless, RetryDecision::Retry { delay: MAX_DELAY, blocks: false });
    }
}
