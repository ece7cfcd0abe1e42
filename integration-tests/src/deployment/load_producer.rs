//! Tasks that send a [`Load`] at its pace until they are stopped.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tokio::task::JoinHandle;
use tokio::time::MissedTickBehavior;
use zms_sdk::{Producer, Zms};

use super::load::Lane;
use super::{Load, SendStats};
use crate::wait::eventually;

const TICK: Duration = Duration::from_millis(20);
const SENDS_PER_TICK: usize = 2;
/// The backlog above which a steady producer slows down, so that a busy machine does not build one that
/// outlasts the test.
const MAX_BACKLOG: u64 = 1_000;
const SLOW_TICK: Duration = Duration::from_millis(200);

/// When a producer sends, and with which method.
#[derive(Clone, Copy, Debug)]
pub enum Pace {
    /// About 100 messages a second with `send_with`, or 10 a second while a group lags. It does not wait for
    /// a result before the next send.
    Steady,
    /// So many messages a second with `try_send`, whatever the results and the lag are.
    PerSecond(u32),
    /// A task for each lane awaits one `send` after another.
    Sequential {
        /// The time between a result and the next send.
        pause: Duration,
    },
    /// A task for each lane starts several sends with `try_send`, and then awaits their results.
    Pipelined {
        /// The number of sends that start together.
        in_flight: usize,
        /// The time between the last result and the next sends.
        pause: Duration,
    },
}

/// A running [`Load`]. It stops sending when it is dropped.
#[derive(Debug)]
pub struct LoadProducer {
    load: Load,
    stop: Arc<AtomicBool>,
    tasks: Vec<JoinHandle<()>>,
}

impl LoadProducer {
    pub(super) async fn start(load: &Load, handles: &[&Zms]) -> Self {
        let mut producers = Vec::new();
        for topic in &*load.topics {
            let mut of_topic = Vec::new();
            for zms in handles {
                of_topic.push(zms.producer(topic.as_str()).await.expect("the topic is known"));
            }
            producers.push(of_topic);
        }
        let stop = Arc::<AtomicBool>::default();
        let work = SendLoop { load: load.clone(), producers: producers.into(), stop: Arc::clone(&stop) };
        let lanes = load.lanes().into_iter();
        let tasks = match load.pace {
            Pace::Steady => vec![tokio::spawn(work.steady())],
            Pace::PerSecond(rate) => vec![tokio::spawn(work.per_second(rate))],
            Pace::Sequential { pause } => {
                lanes.map(|lane| tokio::spawn(work.clone().sequential(lane, pause))).collect()
            }
            Pace::Pipelined { in_flight, pause } => {
                lanes.map(|lane| tokio::spawn(work.clone().pipelined(lane, in_flight, pause))).collect()
            }
        };
        Self { load: load.clone(), stop, tasks }
    }

    /// Returns the results so far.
    pub fn sent(&self) -> SendStats {
        self.load.sent()
    }

    /// Waits until `count` more messages of every lane are acknowledged.
    ///
    /// # Panics
    /// If that does not happen in time.
    pub async fn until_progress(&self, count: u64) {
        let before = self.load.acknowledged();
        eventually(&format!("each lane of {} has {count} more receipts", self.load.name), || {
            self.load.acknowledged().iter().zip(&before).all(|(now, before)| *now >= before + count)
        })
        .await;
    }

    /// Stops sending and waits for the result of every send.
    ///
    /// # Panics
    /// If a result does not arrive in time.
    pub async fn finish(mut self) -> SendStats {
        self.stop.store(true, Ordering::Relaxed);
        for task in self.tasks.drain(..) {
            task.await.expect("sending does not panic");
        }
        eventually(&format!("each message of {} has its result", self.load.name), || {
            let sent = self.sent();
            sent.completed() == sent.started
        })
        .await;
        self.sent()
    }

    /// Like [`finish`](Self::finish), and asserts that every message was acknowledged.
    ///
    /// # Panics
    /// If a send failed, or a result does not arrive in time.
    pub async fn finish_without_failures(self) -> SendStats {
        let sent = self.finish().await;
        assert!(
            sent.failed.is_empty(),
            "{} sends failed, the first with: {}",
            sent.failed.len(),
            sent.failed[0]
        );
        sent
    }
}

impl Drop for LoadProducer {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
    }
}

#[derive(Clone)]
struct SendLoop {
    load: Load,
    /// The producers of each topic, one for each handle.
    producers: Arc<[Vec<Producer>]>,
    stop: Arc<AtomicBool>,
}

impl SendLoop {
    async fn steady(self) {
        let mut ticks = tokio::time::interval(TICK);
        // Missed ticks are not made up.
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        for (index, (lane, turn)) in self.round_robin().enumerate() {
            if index % SENDS_PER_TICK == 0 {
                ticks.tick().await;
                if self.load.backlog() > MAX_BACKLOG {
                    tokio::time::sleep(SLOW_TICK).await;
                }
            }
            if self.is_stopped() {
                return;
            }
            let (message, report) = self.load.next(lane);
            self.producer(lane, turn).send_with(message, report).await;
        }
    }

    async fn per_second(self, rate: u32) {
        let mut ticks = tokio::time::interval(Duration::from_secs(1) / rate);
        for (lane, turn) in self.round_robin().take_while(|_| !self.is_stopped()) {
            ticks.tick().await;
            tokio::spawn(self.try_send(lane, turn));
        }
    }

    async fn sequential(self, lane: Lane, pause: Duration) {
        for turn in (0..usize::MAX).take_while(|_| !self.is_stopped()) {
            let (message, report) = self.load.next(lane);
            report(self.producer(lane, turn).send(message).await);
            rest(pause).await;
        }
    }

    async fn pipelined(self, lane: Lane, in_flight: usize, pause: Duration) {
        for turn in (0..usize::MAX).take_while(|_| !self.is_stopped()) {
            let results: Vec<_> = (0..in_flight).map(|_| self.try_send(lane, turn)).collect();
            for result in results {
                result.await;
            }
            rest(pause).await;
        }
    }

    /// Starts a send at once, and returns a future that reports its result.
    fn try_send(&self, lane: Lane, turn: usize) -> impl Future<Output = ()> + use<> {
        let (message, report) = self.load.next(lane);
        let accepted = self.producer(lane, turn).try_send(message);
        async move {
            match accepted {
                Ok(sending) => report(sending.await),
                Err(error) => report(Err(error)),
            }
        }
    }

    /// Returns the lanes again and again, each with the number of the round.
    fn round_robin(&self) -> impl Iterator<Item = (Lane, usize)> + use<> {
        let lanes = self.load.lanes();
        (0..usize::MAX).flat_map(move |turn| lanes.clone().into_iter().map(move |lane| (lane, turn)))
    }

    fn producer(&self, lane: Lane, turn: usize) -> &Producer {
        let producers = &self.producers[lane.topic];
        &producers[(usize::from(lane.index) + turn) % producers.len()]
    }

    fn is_stopped(&self) -> bool {
        self.stop.load(Ordering::Relaxed)
    }
}

/// Yields even without a pause, so that sends that fail at once do not occupy the runtime.
async fn rest(pause: Duration) {
    if pause.is_zero() { tokio::task::yield_now().await } else { tokio::time::sleep(pause).await }
}
