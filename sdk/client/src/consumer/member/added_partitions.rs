//! Tells the client of the partitions that `topic grow` has added. It would find them only after minutes.

use std::time::{Duration, Instant};

use tracing::debug;

use super::REQUEST_TIMEOUT;
use crate::{consumer::partition::timer::Timer, engine::ConsumerClient};

/// The delays after which a successful refresh is repeated. A broker with stale metadata may have answered the request
/// that the client compares with its subscription, or that of the group's leader.
const REFRESH_REPEATS: [Duration; 3] =
    [Duration::from_secs(1), Duration::from_secs(4), Duration::from_secs(10)];
/// The failures after which the periodic check of the assignment takes over. They take over a minute.
const MAX_REFRESH_FAILURES: u32 = 12;

#[derive(Default)]
pub(super) struct AddedPartitions(Option<Refresh>);

struct Refresh {
    partitions: usize,
    successes: usize,
    timer: Timer,
}

impl AddedPartitions {
    /// Reports that the topic has grown to `partitions`.
    pub(super) fn expect(&mut self, partitions: usize) {
        self.0 = Some(Refresh { partitions, successes: 0, timer: Timer::new(Instant::now()) });
    }

    /// Returns `true` if the client has just refreshed its metadata. That may not get the partitions assigned,
    /// because the group's leader may subscribe only to another topic.
    pub(super) fn poll(&mut self, client: &mut dyn ConsumerClient) -> bool {
        let Some(refresh) = self.0.as_mut().filter(|it| it.timer.is_due(Instant::now())) else {
            return false;
        };
        let outcome = client.partitions(REQUEST_TIMEOUT).and_then(|count| {
            if !usize::try_from(count).is_ok_and(|count| count >= refresh.partitions) {
                return Ok(false);
            }
            client.refresh_partitions(REQUEST_TIMEOUT).map(|()| true)
        });
        match (&outcome, REFRESH_REPEATS.get(refresh.successes)) {
            (Ok(true), Some(delay)) => {
                refresh.successes += 1;
                refresh.timer.reset(Instant::now() + *delay);
            }
            (Ok(true), None) => self.0 = None,
            _ => {
                debug!(?outcome, refresh.partitions, "the client does not know the added partitions yet");
                refresh.timer.fail(Instant::now());
                if refresh.timer.failures() >= MAX_REFRESH_FAILURES {
                    self.0 = None;
                }
            }
        }
        outcome.unwrap_or(false)
    }
}
