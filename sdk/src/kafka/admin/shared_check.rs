//! Lets the connections of a process to one address share the check of the cluster's id.
//!
//! The check needs a connection of its own. If each waiting connection had a check, or kept its place for as
//! long as the check takes, clients that fill a broker's connection limit would never get a result.

use std::{
    collections::HashMap,
    sync::{Arc, LazyLock, Weak},
    time::{Duration, Instant},
};

use parking_lot::{Condvar, Mutex};
use zms_core::metadata::ClusterSpec;

use crate::util::thread::spawn_detached;

/// By a spec whose bootstrap server is the address. Other credentials get another check, so that a client
/// which cannot log in delays no other.
static CHECKS: LazyLock<Mutex<HashMap<ClusterSpec, Weak<SharedCheck>>>> = LazyLock::new(Mutex::default);

/// How long a result waits for a connection that has ended to make room. It covers the reconnect backoff.
const RECONNECT_VALIDITY: Duration = Duration::from_secs(10);

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Verdict {
    Verified,
    /// The broker has rejected the credentials, so it did not tell its id.
    Denied,
    Refused(String),
}

#[derive(Default)]
pub(super) struct SharedCheck {
    state: Mutex<State>,
    ended: Condvar,
}

#[derive(Default)]
struct State {
    running_since: Option<Instant>,
    last: Option<(Verdict, Instant)>,
}

/// A connection that waits for a verdict.
#[derive(Clone, Copy)]
pub(super) struct Waiter {
    /// How long after its start a check may keep this connection waiting.
    pub(super) patience: Duration,
    /// When the client's previous connection to this broker ended for lack of a verdict.
    pub(super) gave_up_at: Option<Instant>,
}

impl SharedCheck {
    pub(super) fn of(target: &ClusterSpec) -> Arc<Self> {
        let mut checks = CHECKS.lock();
        checks.get(target).and_then(Weak::upgrade).unwrap_or_else(|| {
            checks.retain(|_, check| check.strong_count() > 0);
            let check = Arc::default();
            checks.insert(target.clone(), Arc::downgrade(&check));
            check
        })
    }

    /// Returns the verdict for a connection that has just been made, and starts `check` if that takes a new
    /// one. Returns `None` if the connection should end, so that the check can have its place.
    pub(super) fn verdict(
        self: &Arc<Self>,
        waiter: Waiter,
        check: impl FnOnce() -> Verdict + Send + 'static,
    ) -> Option<Verdict> {
        let connected_at = Instant::now();
        let mut check = Some(check);
        let mut state = self.state.lock();
        loop {
            if let Some((verdict, ended_at)) = &state.last {
                let was_awaited = waiter.gave_up_at.is_some_and(|at| at <= *ended_at)
                    && ended_at.elapsed() < RECONNECT_VALIDITY;
                let is_current = *ended_at >= connected_at;
                let is_own = check.is_none();
                let applies = match verdict {
                    Verdict::Verified => is_current || was_awaited,
                    Verdict::Refused(_) => is_current,
                    // Another handle may have other tokens, with which the broker would accept it unverified.
                    Verdict::Denied => is_current && is_own,
                };
                if applies {
                    return Some(verdict.clone());
                }
            }
            let began = match state.running_since {
                Some(began) => began,
                None => match self.start(check.take()?) {
                    Ok(()) => *state.running_since.insert(Instant::now()),
                    Err(error) => return Some(Verdict::Refused(format!("cannot start a thread: {error}"))),
                },
            };
            if self.ended.wait_until(&mut state, began + waiter.patience).timed_out() {
                return None;
            }
        }
    }

    fn start(self: &Arc<Self>, check: impl FnOnce() -> Verdict + Send + 'static) -> std::io::Result<()> {
        let this = Arc::clone(self);
        let run = move || {
            let verdict = check();
            *this.state.lock() = State { running_since: None, last: Some((verdict, Instant::now())) };
            this.ended.notify_all();
        };
        spawn_detached("zms-verify", run).map(drop)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use super::*;

    const PATIENT: Waiter = Waiter { patience: Duration::from_secs(60), gave_up_at: None };
    const HASTY: Waiter = Waiter { patience: Duration::ZERO, gave_up_at: None };

    fn refused() -> Verdict {
        Verdict::Refused("another cluster".to_owned())
    }

    #[test]
    fn a_new_connection_does_not_take_an_earlier_verdict() {
        let shared = Arc::<SharedCheck>::default();
        assert_eq!(shared.verdict(PATIENT, || Verdict::Verified), Some(Verdict::Verified));
        assert_eq!(shared.verdict(PATIENT, refused), Some(refused()));
        assert_eq!(shared.verdict(PATIENT, || Verdict::Denied), Some(Verdict::Denied));
    }

    #[test]
    fn connections_that_made_room_for_a_check_take_only_its_match() {
        for (verdict, expected) in [(Verdict::Verified, Verdict::Verified), (Verdict::Denied, refused())] {
            let shared = Arc::<SharedCheck>::default();
            let (finish, finished) = mpsc::sync_channel(1);
            assert_eq!(shared.verdict(HASTY, move || finished.recv().unwrap()), None);
            assert_eq!(shared.verdict(HASTY, refused), None);
            let returned = Waiter { gave_up_at: Some(Instant::now()), ..PATIENT };
            finish.send(verdict).unwrap();
            assert_eq!(shared.verdict(returned, refused), Some(expected));
        }
    }
}
