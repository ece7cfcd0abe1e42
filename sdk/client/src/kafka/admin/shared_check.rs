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

/// How long a match serves each client's next connection, if connections have had to end to make room for its
/// check. Clients need several attempts to return then, and a check for each would lack a place again.
const CONTENDED_VALIDITY: Duration = Duration::from_secs(10);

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
    /// Whether a connection has given up waiting for the running check.
    is_contended: bool,
    last: Option<Finished>,
}

struct Finished {
    verdict: Verdict,
    at: Instant,
    was_contended: bool,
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
    /// one. Returns `None` once the check has run for `patience`. The connection should end then, so that the
    /// check can have its place. `admitted_at` is when the client last got a connection like this one.
    pub(super) fn verdict(
        self: &Arc<Self>,
        patience: Duration,
        admitted_at: Option<Instant>,
        check: impl FnOnce() -> Verdict + Send + 'static,
    ) -> Option<Verdict> {
        let connected_at = Instant::now();
        let mut check = Some(check);
        let mut state = self.state.lock();
        loop {
            if let Some(Finished { verdict, at, was_contended }) = &state.last {
                // A connection that has ended since the match may have ended because the address has changed hands.
                let is_in_doubt =
                    admitted_at.is_some_and(|admitted| admitted >= *at) || state.running_since.is_some();
                let was_awaited = *was_contended && at.elapsed() < CONTENDED_VALIDITY && !is_in_doubt;
                let is_current = *at >= connected_at;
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
            if self.ended.wait_until(&mut state, began + patience).timed_out()
                && state.running_since.is_some()
            {
                state.is_contended = true;
                return None;
            }
        }
    }

    /// Waits for the end of the running check, for at most `timeout`.
    pub(super) fn await_end(&self, timeout: Duration) {
        let mut state = self.state.lock();
        if state.running_since.is_some() {
            self.ended.wait_for(&mut state, timeout);
        }
    }

    fn start(self: &Arc<Self>, check: impl FnOnce() -> Verdict + Send + 'static) -> std::io::Result<()> {
        let this = Arc::clone(self);
        let run = move || {
            let verdict = check();
            let mut state = this.state.lock();
            let finished = Finished { verdict, at: Instant::now(), was_contended: state.is_contended };
            *state = State { last: Some(finished), ..State::default() };
            this.ended.notify_all();
        };
        spawn_detached("zms-verify", run).map(drop)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use super::*;

    const PATIENT: Duration = Duration::from_secs(60);
    const HASTY: Duration = Duration::ZERO;

    fn refused() -> Verdict {
        Verdict::Refused("another cluster".to_owned())
    }

    #[test]
    fn a_new_connection_does_not_take_an_earlier_verdict() {
        let shared = Arc::<SharedCheck>::default();
        assert_eq!(shared.verdict(PATIENT, None, || Verdict::Verified), Some(Verdict::Verified));
        assert_eq!(shared.verdict(PATIENT, None, refused), Some(refused()));
        assert_eq!(shared.verdict(PATIENT, None, || Verdict::Denied), Some(Verdict::Denied));
    }

    #[test]
    fn connections_that_made_room_for_a_check_take_only_its_match_and_only_once() {
        for (verdict, expected) in [(Verdict::Verified, Verdict::Verified), (Verdict::Denied, refused())] {
            let shared = Arc::<SharedCheck>::default();
            let (finish, finished) = mpsc::sync_channel(1);
            assert_eq!(shared.verdict(HASTY, None, move || finished.recv().unwrap()), None);
            assert_eq!(shared.verdict(HASTY, None, refused), None);
            finish.send(verdict).unwrap();
            assert_eq!(shared.verdict(PATIENT, None, refused), Some(expected));
            assert_eq!(shared.verdict(PATIENT, Some(Instant::now()), refused), Some(refused()));
            assert_eq!(shared.verdict(PATIENT, None, refused), Some(refused()));
        }
    }
}
