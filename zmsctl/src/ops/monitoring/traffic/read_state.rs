//! Tracks whether the statistics topics have been read far enough to cover every client.

use std::collections::BTreeMap;

use parking_lot::Mutex;
use tokio::{sync::Notify, time::Instant};
use zms_core::stats::statistics::CLIENT_HEADER;
use zms_sdk_client::Delivery;

use super::{StatsAggregator, aggregator::CLIENT_TIMEOUT};
use crate::ops::backlog::target::Kind;

/// The state that the statistics subscriptions share with the command.
#[derive(Default)]
pub(super) struct ReadState {
    pub(super) aggregator: Mutex<StatsAggregator>,
    catch_ups: Mutex<BTreeMap<Kind, CatchUp>>,
    caught_up: Notify,
}

/// The initial catch-up on one statistics topic.
#[derive(Debug, Default)]
pub(super) struct CatchUp {
    /// For each partition that is still catching up, its last offset at startup. `None` if the lookup failed.
    remaining: Option<BTreeMap<i32, i64>>,
    /// The start of the current period without read errors.
    healthy_since: Option<Instant>,
}

impl CatchUp {
    pub(super) fn new(remaining: Option<BTreeMap<i32, i64>>) -> Self {
        Self { remaining, healthy_since: None }
    }

    /// Whether the backlog has been read, or every live client has had time to report again.
    fn is_complete(&mut self, now: Instant) -> bool {
        let since = *self.healthy_since.get_or_insert(now);
        if now.saturating_duration_since(since) >= CLIENT_TIMEOUT {
            self.remaining = Some(BTreeMap::new());
        }
        self.remaining.as_ref().is_some_and(BTreeMap::is_empty)
    }

    fn is_pending(&self) -> bool {
        self.remaining.as_ref().is_some_and(|remaining| !remaining.is_empty())
    }

    fn read(&mut self, partition: i32, offset: i64) {
        if let Some(remaining) = &mut self.remaining
            && remaining.get(&partition).is_some_and(|last| offset >= *last)
        {
            remaining.remove(&partition);
        }
    }
}

impl ReadState {
    pub(super) fn begin(&self, kind: Kind, catch_up: CatchUp) {
        self.catch_ups.lock().insert(kind, catch_up);
    }

    pub(super) fn record(&self, kind: Kind, delivery: &Delivery) {
        let client_header = delivery.headers().last(CLIENT_HEADER).and_then(|header| header.value);
        let payload = delivery.payload().unwrap_or_default();
        self.aggregator.lock().record(Instant::now(), kind, payload, client_header.unwrap_or_default());
        let mut catch_ups = self.catch_ups.lock();
        if let Some(catch_up) = catch_ups.get_mut(&kind).filter(|catch_up| catch_up.is_pending()) {
            catch_up.read(delivery.partition(), delivery.offset());
            if !catch_up.is_pending() {
                self.caught_up.notify_one();
            }
        }
    }

    /// Waits until every backlog whose end is known has been read.
    pub(super) async fn caught_up(&self) {
        while self.catch_ups.lock().values().any(CatchUp::is_pending) {
            self.caught_up.notified().await;
        }
    }

    /// Records that the topic is readable, and returns whether the aggregate covers all reporting clients.
    pub(super) fn is_complete(&self, now: Instant, kind: Kind) -> bool {
        self.catch_ups.lock().get_mut(&kind).is_some_and(|catch_up| catch_up.is_complete(now))
    }

    /// Records that the topic is unreadable.
    pub(super) fn interrupt(&self, now: Instant, kind: Kind) {
        self.aggregator.lock().keep_alive(now, kind);
        if let Some(catch_up) = self.catch_ups.lock().get_mut(&kind) {
            catch_up.healthy_since = None;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn catch_up_completes_at_the_initial_end_offsets() {
        let now = Instant::now();
        let mut catch_up = CatchUp::new(Some([(0, 7), (1, 3)].into()));
        catch_up.read(0, 7);
        catch_up.read(1, 2);
        assert!(!catch_up.is_complete(now) && catch_up.is_pending());
        catch_up.read(1, 3);
        assert!(catch_up.is_complete(now));
    }

    #[test]
    fn without_end_offsets_catch_up_waits_for_the_client_timeout() {
        let (state, start) = (ReadState::default(), Instant::now());
        state.begin(Kind::Group, CatchUp::new(None));
        assert!(!state.is_complete(start, Kind::Group));
        state.interrupt(start + CLIENT_TIMEOUT / 2, Kind::Group);
        assert!(!state.is_complete(start + CLIENT_TIMEOUT, Kind::Group), "it was interrupted");
        assert!(state.is_complete(start + CLIENT_TIMEOUT * 2, Kind::Group));
        state.interrupt(start + CLIENT_TIMEOUT * 3, Kind::Group);
        assert!(
            state.is_complete(start + CLIENT_TIMEOUT * 3, Kind::Group),
            "a later outage does not restart the catch-up"
        );
    }
}
