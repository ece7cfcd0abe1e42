//! What was read of the statistics topics, and whether that is all there is.

use std::{
    collections::BTreeMap,
    sync::{Mutex, MutexGuard, PoisonError},
};

use tokio::{sync::Notify, time::Instant};
use zms_core::stats::statistics::CLIENT_HEADER;
use zms_sdk::Delivery;

use super::{Board, Kind, aggregator::GONE};

/// Takes reports in.
#[derive(Default)]
pub(super) struct Intake {
    board: Mutex<Board>,
    starts: Mutex<BTreeMap<Kind, Start>>,
    caught_up: Notify,
}

/// How far one topic is read.
#[derive(Debug, Default)]
pub(super) struct Start {
    /// Last offsets of what was there at the start and is not read yet; `None`: the cluster did not tell.
    owed: Option<BTreeMap<i32, i64>>,
    /// Since when it is read without trouble.
    well_since: Option<Instant>,
}

impl Start {
    pub(super) fn new(owed: Option<BTreeMap<i32, i64>>) -> Self {
        Self { owed, well_since: None }
    }

    /// Whether all clients were heard: those from before the start, or each of them anew.
    fn is_over(&mut self, now: Instant) -> bool {
        let since = *self.well_since.get_or_insert(now);
        if now.saturating_duration_since(since) >= GONE {
            self.owed = Some(BTreeMap::new());
        }
        self.owed.as_ref().is_some_and(BTreeMap::is_empty)
    }

    fn is_waited_for(&self) -> bool {
        self.owed.as_ref().is_some_and(|owed| !owed.is_empty())
    }

    fn read(&mut self, partition: i32, offset: i64) {
        if let Some(owed) = &mut self.owed
            && owed.get(&partition).is_some_and(|last| offset >= *last)
        {
            owed.remove(&partition);
        }
    }
}

impl Intake {
    pub(super) fn begin(&self, kind: Kind, start: Start) {
        self.starts().insert(kind, start);
    }

    pub(super) fn take(&self, kind: Kind, delivery: &Delivery) {
        let mark = delivery.headers().last(CLIENT_HEADER).and_then(|header| header.value);
        let report = (delivery.payload().unwrap_or_default(), mark.unwrap_or_default());
        self.board().take(Instant::now(), kind, report);
        let mut starts = self.starts();
        if let Some(start) = starts.get_mut(&kind).filter(|start| start.is_waited_for()) {
            start.read(delivery.partition(), delivery.offset());
            if !start.is_waited_for() {
                self.caught_up.notify_one();
            }
        }
    }

    /// Waits until everything is read that was there at the start, as far as that is known.
    pub(super) async fn caught_up(&self) {
        while self.starts().values().any(Start::is_waited_for) {
            self.caught_up.notified().await;
        }
    }

    /// The topic is read now. Whether the board shows all who report there.
    pub(super) fn is_complete(&self, now: Instant, kind: Kind) -> bool {
        self.starts().get_mut(&kind).is_some_and(|start| start.is_over(now))
    }

    /// The topic cannot be read now.
    pub(super) fn interrupt(&self, now: Instant, kind: Kind) {
        self.board().excuse(now, kind);
        if let Some(start) = self.starts().get_mut(&kind) {
            start.well_since = None;
        }
    }

    pub(super) fn board(&self) -> MutexGuard<'_, Board> {
        self.board.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn starts(&self) -> MutexGuard<'_, BTreeMap<Kind, Start>> {
        self.starts.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_start_is_over_when_all_is_read_that_was_there() {
        let now = Instant::now();
        let mut start = Start::new(Some([(0, 7), (1, 3)].into()));
        start.read(0, 7);
        start.read(1, 2);
        assert!(!start.is_over(now) && start.is_waited_for());
        start.read(1, 3);
        assert!(start.is_over(now));
    }

    #[test]
    fn without_an_answer_everybody_has_to_be_heard_anew() {
        let (intake, start) = (Intake::default(), Instant::now());
        intake.begin(Kind::Group, Start::new(None));
        assert!(!intake.is_complete(start, Kind::Group));
        intake.interrupt(start + GONE / 2, Kind::Group);
        assert!(!intake.is_complete(start + GONE, Kind::Group), "it was interrupted");
        assert!(intake.is_complete(start + GONE * 2, Kind::Group));
        intake.interrupt(start + GONE * 3, Kind::Group);
        assert!(intake.is_complete(start + GONE * 3, Kind::Group), "who was there is excused");
    }
}
