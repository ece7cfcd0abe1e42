//! Refreshes the store in the background. Each source has its own loop, so that a timeout in one delays no other.

mod clients;
mod clusters;
mod controller;
mod details;
mod migrations;
mod storage;
mod traffic;
mod unhandled;

use std::{
    panic::AssertUnwindSafe,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use futures_util::FutureExt;
use parking_lot::Mutex;
use tokio::{
    join,
    sync::watch,
    time::{Instant, sleep, timeout},
};
use zms_sdk_client::registry::port::SharedRegistry;
use zms_sdk_operator::{admin::Admin, migration::ControllerStatus};

use super::store::{Source, Store};
use crate::{
    context::Context,
    error::CommandError,
    ops::{doctor, monitoring::traffic::StatsReader, placement},
};

/// How often a source is read, in multiples of `--every`.
#[derive(Debug, Clone, Copy)]
struct Schedule {
    intervals: usize,
    /// A larger registry takes one interval for this many topics and groups, which bounds the requests per second.
    entries_per_interval: usize,
}

impl Schedule {
    const CLUSTERS: Self = Self { intervals: 1, entries_per_interval: usize::MAX };
    const LAG: Self = Self { intervals: 1, entries_per_interval: usize::MAX };
    const DETAILS: Self = Self { intervals: 3, entries_per_interval: usize::MAX };
    const TRAFFIC: Self = Self { intervals: 1, entries_per_interval: 2500 };
    const MIGRATIONS: Self = Self { intervals: 1, entries_per_interval: 5000 };
    const CLIENTS: Self = Self { intervals: 3, entries_per_interval: 800 };
    const UNHANDLED: Self = Self { intervals: 3, entries_per_interval: 800 };
    const PLAIN_GROUPS: Self = Self { intervals: 6, entries_per_interval: 400 };
    const POOLS: Self = Self { intervals: 12, entries_per_interval: 400 };
    const FINDINGS: Self = Self { intervals: 12, entries_per_interval: 40 };

    fn period(self, every: Duration, entries: usize) -> Duration {
        let intervals = self.intervals.max(entries / self.entries_per_interval);
        every.saturating_mul(intervals.try_into().unwrap_or(u32::MAX))
    }
}

/// The loops that share a thread.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Job {
    Health,
    Traffic,
    Registrations,
    Findings,
    Details,
    Unhandled,
}

impl Job {
    pub(crate) const ALL: [Self; 6] =
        [Self::Health, Self::Traffic, Self::Registrations, Self::Findings, Self::Details, Self::Unhandled];
}

pub(crate) struct Collectors {
    context: Context,
    store: Arc<Store>,
    controller: watch::Receiver<Option<ControllerStatus>>,
    every: Duration,
    window: Option<Duration>,
    note: fn(&str),
    with_payloads: bool,
    /// `None` while the registry has no statistics topic.
    statistics: Mutex<Option<StatsReader>>,
    /// The number of topics and groups at the last sample.
    entries: AtomicUsize,
}

impl Collectors {
    pub(crate) fn new(
        context: Context,
        store: Arc<Store>,
        controller: watch::Receiver<Option<ControllerStatus>>,
        every: Duration,
        window: Option<Duration>,
        note: fn(&str),
    ) -> Self {
        let (statistics, entries) = Default::default();
        Self { context, store, controller, every, window, note, with_payloads: false, statistics, entries }
    }

    /// Sets whether the keys and payloads of dead letters, and the errors of handlers, reach the store.
    pub(crate) fn with_payloads(self, with_payloads: bool) -> Self {
        Self { with_payloads, ..self }
    }

    pub(crate) fn store(&self) -> Arc<Store> {
        Arc::clone(&self.store)
    }

    /// Runs until it is dropped.
    pub(crate) async fn run(&self, job: Job) {
        match job {
            Job::Health => {
                join!(self.follow_clusters(), self.follow_controller());
            }
            Job::Traffic => {
                join!(self.sample_traffic(), self.read_statistics());
            }
            Job::Registrations => {
                join!(
                    self.list_clients(),
                    self.list_migrations(),
                    self.find_blockers(),
                    self.follow_plain_groups()
                );
            }
            Job::Details => self.read_details().await,
            Job::Unhandled => self.count_unhandled().await,
            Job::Findings => {
                // In a large registry, the checks would delay the first list of topics.
                self.store.traffic.first_round().await;
                let findings =
                    async || Box::pin(doctor::merged_findings(&self.context)).await.map(Into::into);
                let pools = async || Box::pin(placement::all_rows(&self.context, |_, _| true)).await;
                join!(
                    self.repeat(&self.store.findings, Schedule::FINDINGS, findings),
                    self.repeat(&self.store.pools, Schedule::POOLS, pools),
                );
            }
        }
    }

    pub(crate) async fn close(&self, limit: Duration) {
        let _ = timeout(limit, async { join!(self.replace_statistics(None), self.context.close()) }).await;
    }

    async fn registry(&self) -> Result<SharedRegistry, CommandError> {
        let registry = self.context.registry().await?;
        self.store.session.get_or_init(|| registry.session());
        Ok(registry)
    }

    async fn admin(&self) -> Result<Admin, CommandError> {
        self.registry().await.map(Admin::new)
    }

    fn period(&self, schedule: Schedule) -> Duration {
        schedule.period(self.every, self.entries.load(Ordering::Relaxed))
    }

    /// Publishes the result of `collect` after each period. A failure or a panic leaves the last result in place.
    async fn repeat<T>(
        &self,
        source: &Source<T>,
        schedule: Schedule,
        mut collect: impl AsyncFnMut() -> Result<T, CommandError>,
    ) {
        loop {
            let started = Instant::now();
            let result = catch_panic(collect()).await;
            let (took, mut period) = (started.elapsed(), self.period(schedule));
            match result {
                Ok(data) => source.publish(data, period + took),
                Err(error) => {
                    source.fail(error.to_string());
                    // Nothing was requested, so trying again soon is cheap.
                    if !self.store.is_connected() {
                        period = self.every;
                    }
                }
            }
            sleep(period.saturating_sub(took).max(period / 2)).await;
        }
    }
}

async fn catch_panic<T>(work: impl Future<Output = Result<T, CommandError>>) -> Result<T, CommandError> {
    let failed = |_| Err(CommandError::Other("internal error; see the log of zmsctl serve".to_owned()));
    AssertUnwindSafe(work).catch_unwind().await.unwrap_or_else(failed)
}

#[cfg(test)]
mod tests {
    use zms_sdk_client::registry::MemoryRegistry;

    use super::*;
    use crate::context::Output;

    #[test]
    fn a_large_registry_is_read_less_often() {
        let all = [
            Schedule::CLUSTERS,
            Schedule::MIGRATIONS,
            Schedule::TRAFFIC,
            Schedule::CLIENTS,
            Schedule::FINDINGS,
        ];
        let seconds =
            |entries| all.map(|schedule| schedule.period(Duration::from_secs(5), entries).as_secs());
        assert_eq!(seconds(100), [5, 5, 5, 15, 60]);
        assert_eq!(seconds(10_000), [5, 10, 20, 60, 1250]);
    }

    #[tokio::test]
    async fn collection_continues_after_a_panic() {
        let context = Context::memory(&MemoryRegistry::new(), Output::Json);
        let (every, controller) = (Duration::from_millis(1), watch::channel(None).1);
        let collectors = Collectors::new(context, Arc::default(), controller, every, None, |_| ());
        let (source, mut round) = (Source::default(), 0);
        let repeat = collectors.repeat(&source, Schedule::TRAFFIC, async || {
            round += 1;
            assert!(round > 1, "the first round fails");
            Ok(true)
        });
        tokio::select! {
            () = repeat => panic!("the loop has ended"),
            () = zms_integration_tests::wait::eventually("a later round succeeds", || *source.get()) => {}
        }
    }
}
