//! Tracks a subscription's current error and reports each persistent failure once.

use std::{
    collections::VecDeque,
    time::{Duration, Instant, SystemTime},
};

use parking_lot::Mutex;
use tokio::sync::watch;
use zms_core::metadata::name::ClusterName;

use crate::{
    consumer::status::health::{Failure, PersistentFailureKind},
    engine::{EngineError, FailureKind},
};

/// The number of past failures that receivers can still read.
const MAX_FAILURES: usize = 16;
/// A failure that recurs within this time is not reported again, so a client that dies after every restart is reported
/// once.
const RECOVERY_TIME: Duration = Duration::from_secs(60);
/// Brokers report a topic as unknown for a few seconds after its creation.
const UNKNOWN_TOPIC_GRACE: Duration = Duration::from_secs(30);

/// Written by the poll loop and read by the handle.
#[derive(Debug, Default)]
pub(crate) struct HealthMonitor {
    present: Mutex<ErrorState>,
    reported: watch::Sender<FailureLog>,
}

/// The failures that receivers can read.
#[derive(Debug, Default)]
struct FailureLog {
    failures: VecDeque<Failure>,
    /// The number of the last failure.
    count: u64,
    /// The monitors that share this log, other than the first.
    siblings: usize,
    /// The monitors that have ended.
    ended: usize,
}

/// The current error state.
#[derive(Debug, Clone, Default)]
pub(crate) struct ErrorState {
    pub(crate) failure: Option<Failure>,
    /// A transient error, and when it first occurred.
    pub(crate) error: Option<(String, SystemTime)>,
    /// The failures reported since the last healthy period of [`RECOVERY_TIME`].
    episode: Vec<Failure>,
    healthy_since: Option<Instant>,
}

impl HealthMonitor {
    /// Creates the monitor of another topic of the subscription, which reports to the same receivers.
    pub(crate) fn sibling(&self) -> Self {
        self.reported.send_modify(|reported| reported.siblings += 1);
        Self { present: Mutex::default(), reported: self.reported.clone() }
    }

    pub(crate) fn present(&self) -> ErrorState {
        self.present.lock().clone()
    }

    /// Records a persistent failure.
    pub(crate) fn fail(
        &self,
        kind: PersistentFailureKind,
        cluster: &ClusterName,
        reason: &str,
        now: Instant,
    ) {
        self.reported.send_if_modified(|reported| {
            let new_failure = self.present.lock().fail(reported.count + 1, kind, cluster, reason, now);
            let Some(failure) = new_failure else { return false };
            reported.count = failure.number;
            reported.failures.push_back(failure);
            if reported.failures.len() > MAX_FAILURES {
                reported.failures.pop_front();
            }
            true
        });
    }

    /// Records the client's current error and its start time, or `None` if the client works.
    pub(crate) fn watch(&self, cluster: &ClusterName, error: Option<(&EngineError, Instant)>, now: Instant) {
        let Some((error, since)) = error else { return self.present.lock().recover(now) };
        match persistent_kind(error.kind, now.saturating_duration_since(since)) {
            Some(kind) => self.fail(kind, cluster, &error.reason, now),
            None => self.present.lock().set_transient(&error.reason),
        }
    }

    /// Tells receivers that the subscription has ended, once every sibling has.
    pub(crate) fn end(&self) {
        self.reported.send_modify(|reported| reported.ended += 1);
    }

    pub(crate) fn failures(&self) -> Failures {
        Failures { reported: self.reported.subscribe(), next: 0 }
    }
}

fn persistent_kind(kind: FailureKind, duration: Duration) -> Option<PersistentFailureKind> {
    match kind {
        FailureKind::Denied => Some(PersistentFailureKind::Denied),
        FailureKind::Unsuited => Some(PersistentFailureKind::Unsuited),
        FailureKind::Undecodable => Some(PersistentFailureKind::Undecodable),
        FailureKind::UnknownTopic if duration >= UNKNOWN_TOPIC_GRACE => {
            Some(PersistentFailureKind::UnknownTopic)
        }
        _ => None,
    }
}

impl ErrorState {
    /// Records a failure. Returns it if it must be reported.
    fn fail(
        &mut self,
        number: u64,
        kind: PersistentFailureKind,
        cluster: &ClusterName,
        reason: &str,
        now: Instant,
    ) -> Option<Failure> {
        let is_same = |known: &Failure| {
            known.kind == kind && known.cluster == *cluster && is_same_reason(&known.reason, reason)
        };
        if self.failure.as_ref().is_some_and(is_same) {
            return None;
        }
        let healthy_for = self.healthy_since.take().map(|since| now.saturating_duration_since(since));
        if healthy_for >= Some(RECOVERY_TIME) {
            self.episode.clear();
        }
        self.error = None;
        if let Some(known) = self.episode.iter().find(|known| is_same(known)) {
            self.failure = Some(known.clone());
            return None;
        }
        let (cluster, reason) = (cluster.clone(), reason.to_owned());
        let failure = Failure { number, kind, cluster, reason, since: SystemTime::now() };
        if self.episode.len() == MAX_FAILURES {
            self.episode.remove(0);
        }
        self.episode.push(failure.clone());
        self.failure = Some(failure.clone());
        Some(failure)
    }

    fn set_transient(&mut self, reason: &str) {
        self.failure = None;
        let (present, _) = self.error.get_or_insert_with(|| (String::new(), SystemTime::now()));
        reason.clone_into(present);
    }

    fn recover(&mut self, now: Instant) {
        self.failure = None;
        self.error = None;
        self.healthy_since.get_or_insert(now);
    }
}

/// Ignores digits, because ports, broker ids and durations vary between reports of the same error.
fn is_same_reason(a: &str, b: &str) -> bool {
    let is_text = |c: &char| !c.is_ascii_digit();
    a == b || a.chars().filter(is_text).eq(b.chars().filter(is_text))
}

/// A receiver of persistent failures. See [`Subscription::failures`](crate::Subscription::failures).
#[derive(Debug)]
pub struct Failures {
    reported: watch::Receiver<FailureLog>,
    next: u64,
}

impl Failures {
    /// Waits for the next failure. Returns `None` once the subscription has ended and all failures are read.
    ///
    /// This method is cancel safe.
    pub async fn next(&mut self) -> Option<Failure> {
        loop {
            let (new_failure, ended) = {
                let reported = self.reported.borrow_and_update();
                (
                    reported.failures.iter().find(|failure| failure.number >= self.next).cloned(),
                    reported.ended > reported.siblings,
                )
            };
            if let Some(failure) = new_failure {
                self.next = failure.number + 1;
                return Some(failure);
            }
            if ended || self.reported.changed().await.is_err() {
                return None;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    fn cluster() -> ClusterName {
        ClusterName::new("a").unwrap()
    }

    fn reported(failures: &mut Failures) -> Vec<String> {
        std::iter::from_fn(|| failures.next().now_or_never().flatten())
            .map(|failure| failure.reason)
            .collect()
    }

    #[test]
    fn a_recurring_failure_is_reported_once_until_a_full_recovery() {
        let monitor = HealthMonitor::default();
        let mut failures = monitor.failures();
        let start = Instant::now();
        let at = |seconds| start + Duration::from_secs(seconds);
        let fail = |reason: &str, seconds| {
            monitor.fail(PersistentFailureKind::Fatal, &cluster(), reason, at(seconds));
        };
        fail("broken (after 5ms)", 0);
        fail("broken (after 17ms)", 1);
        assert_eq!(reported(&mut failures), ["broken (after 5ms)"]);
        fail("otherwise broken", 2);
        fail("broken (after 5ms)", 3);
        assert_eq!(reported(&mut failures), ["otherwise broken"], "two that take turns are two");
        monitor.watch(&cluster(), None, at(4));
        assert_eq!(monitor.present().failure, None);
        fail("broken (after 5ms)", 10);
        assert_eq!(monitor.present().failure.unwrap().number, 1, "back too soon to be another one");
        monitor.watch(&cluster(), None, at(11));
        fail("broken (after 5ms)", 80);
        assert_eq!(reported(&mut failures), ["broken (after 5ms)"]);
        assert_eq!(monitor.present().failure.unwrap().number, 3);
    }

    #[test]
    fn transient_errors_are_not_reported_as_failures() {
        let monitor = HealthMonitor::default();
        let mut failures = monitor.failures();
        let start = Instant::now();
        let report = |kind, seconds| {
            let error = EngineError { kind, reason: format!("{kind:?}") };
            let now = start + Duration::from_secs(seconds);
            monitor.watch(&cluster(), Some((&error, start)), now);
            let present = monitor.present();
            (present.failure.map(|failure| failure.kind), present.error.map(|(reason, _)| reason))
        };
        assert_eq!(report(FailureKind::Unreachable, 0), (None, Some("Unreachable".to_owned())));
        assert_eq!(report(FailureKind::UnknownTopic, 5), (None, Some("UnknownTopic".to_owned())));
        assert_eq!(report(FailureKind::UnknownTopic, 31), (Some(PersistentFailureKind::UnknownTopic), None));
        assert_eq!(report(FailureKind::Denied, 32), (Some(PersistentFailureKind::Denied), None));
        assert_eq!(reported(&mut failures), ["UnknownTopic", "Denied"]);
        monitor.watch(&cluster(), None, start);
        assert_eq!((monitor.present().failure, monitor.present().error), (None, None));
    }

    #[test]
    fn a_slow_receiver_misses_the_oldest_failures() {
        let monitor = HealthMonitor::default();
        for letter in ('a'..).take(20) {
            monitor.fail(PersistentFailureKind::Refused, &cluster(), &letter.to_string(), Instant::now());
        }
        monitor.end();
        let mut late = monitor.failures();
        let first = late.next().now_or_never().unwrap().unwrap();
        assert_eq!((first.number, first.reason.as_str()), (5, "e"));
        assert_eq!(reported(&mut late).len(), MAX_FAILURES - 1);
        assert_eq!(late.next().now_or_never(), Some(None), "it is over");
    }
}
