//! Has a handle's producers and members try their topics' standbys, and publishes the results.
//!
//! Nothing else uses a standby's DNS name, firewall rule or credentials before an outage.

use std::{
    collections::{BTreeMap, HashSet},
    sync::{Arc, Weak},
    time::Duration,
};

use futures_util::{StreamExt, future::join_all, stream};
use parking_lot::Mutex;
use tokio::{
    sync::Notify,
    task::spawn_blocking,
    time::{Instant, sleep, sleep_until},
};
use zms_core::{
    metadata::{
        ClusterSpec,
        name::{ClusterName, TopicName},
    },
    migration::failover::TrialResult,
    text::escaped,
};

use super::{entry::Entry, migration_writer::spawn_update, router::Router, watch_index::EntryId};
use crate::{
    engine::{
        Engine, FailureKind,
        trial::{TrialScope, TrialSpec, Trials, unusable},
    },
    registry::port::{ChangeListener, SessionState},
};

/// The time between two trials. Each [`TRIALS_PER_INTERVAL`] of a handle add it once more.
const INTERVAL: Duration = Duration::from_secs(60);
const TRIALS_PER_INTERVAL: usize = 100;
/// A failure is tried again sooner, because it can keep the topic from failing over.
const RETRY_INTERVAL: Duration = Duration::from_secs(5);
/// Topics that start or change within this time share a client.
const GATHER_TIME: Duration = Duration::from_millis(500);
const CONCURRENT_READS: usize = 8;

/// A producer's or member's way to open a client on another cluster.
pub(crate) struct StandbyClient {
    pub(crate) engine: Arc<dyn Engine>,
    pub(crate) spec_on: Box<SpecOn>,
}

type SpecOn = dyn Fn(Arc<ClusterSpec>) -> Result<TrialSpec, String> + Send + Sync;

/// The cluster that a topic would fail over to.
#[derive(Clone, PartialEq)]
pub(super) struct Standby {
    pub(super) name: ClusterName,
    /// The error says why this client cannot use the cluster's entry.
    pub(super) spec: Result<Arc<ClusterSpec>, String>,
    pub(super) scope: TrialScope,
}

/// Wakes the task that runs a router's trials.
#[derive(Default)]
pub(super) struct TrialSignal {
    changed: Mutex<HashSet<String>>,
    pub(super) wake: Notify,
}

impl ChangeListener for TrialSignal {
    fn changed(&self, path: &str) {
        self.changed.lock().insert(path.to_owned());
        self.wake.notify_one();
    }
}

impl TrialSignal {
    /// Starts the task, which ends with the router.
    pub(super) fn start(router: &Arc<Router>) -> Arc<Self> {
        let signal = Arc::new(Self::default());
        router.registry.listen(Arc::downgrade(&signal) as Weak<dyn ChangeListener>);
        let mut stop = router.stop.subscribe();
        let trials = keep_trying(Arc::downgrade(router), Arc::clone(&signal));
        router.runtime.spawn(async move {
            tokio::select! {
                () = trials => {}
                _ = stop.wait_for(|stop| *stop) => {}
            }
        });
        signal
    }
}

/// The standby of one entry, and the time of its next trial.
struct Schedule {
    entry: Weak<Entry>,
    topic: TopicName,
    /// The nodes that `standby` was read from. Empty if they must be read again.
    paths: Vec<String>,
    standby: Option<Standby>,
    due: Instant,
}

async fn keep_trying(router: Weak<Router>, signal: Arc<TrialSignal>) {
    let Some(mut session) = router.upgrade().map(|router| router.session.clone()) else { return };
    let mut schedules = BTreeMap::<EntryId, Schedule>::new();
    let mut connection = 0;
    loop {
        sleep(GATHER_TIME).await;
        let Ok(connected) = session.wait_for(|it| it.state == SessionState::Connected).await.map(|it| *it)
        else {
            return;
        };
        let has_lost_watches = std::mem::replace(&mut connection, connected.connection) != connection;
        let changed = std::mem::take(&mut *signal.changed.lock());
        for schedule in schedules.values_mut() {
            if has_lost_watches || schedule.paths.iter().any(|path| changed.contains(path)) {
                schedule.paths.clear();
            }
        }
        let Some(strong) = router.upgrade() else { return };
        schedules = read_standbys(&strong, schedules).await;
        drop(strong);
        run_due(&router, &mut schedules).await;

        let pending = schedules.values().filter(|it| it.standby.is_some() || it.paths.is_empty());
        let due = pending.map(|schedule| schedule.due).min();
        tokio::select! {
            () = signal.wake.notified() => {}
            _ = session.changed() => {}
            () = sleep_until(due.unwrap_or_else(Instant::now)), if due.is_some() => {}
        }
    }
}

/// Returns a schedule for each entry that takes part, and reads the standbys that may have changed.
async fn read_standbys(
    router: &Arc<Router>,
    mut known: BTreeMap<EntryId, Schedule>,
) -> BTreeMap<EntryId, Schedule> {
    let mut reads = Vec::new();
    for entry in router.entries().into_iter().filter(|entry| entry.standby_client.get().is_some()) {
        let Some(topic) = entry.status().borrow().route.as_ref().map(|it| it.topic().clone()) else {
            continue;
        };
        let schedule = known.remove(&entry.id).filter(|schedule| schedule.topic == topic);
        let mut schedule = schedule.unwrap_or_else(|| Schedule {
            entry: Arc::downgrade(&entry),
            topic,
            paths: Vec::new(),
            standby: None,
            due: Instant::now(),
        });
        reads.push(async move {
            if schedule.paths.is_empty() {
                Box::pin(schedule.read(router, &entry)).await;
            }
            (entry.id, schedule)
        });
    }
    stream::iter(reads).buffer_unordered(CONCURRENT_READS).collect().await
}

impl Schedule {
    async fn read(&mut self, router: &Arc<Router>, entry: &Arc<Entry>) {
        let read = router.read_standby(&self.topic).await;
        let read = read.inspect_err(
            |error| tracing::debug!(topic = %self.topic, error = %escaped(&error), "cannot read the standby"),
        );
        let (standby, paths) = read.unwrap_or_default();
        if standby.is_none() || standby != self.standby {
            publish(router, entry, None);
            self.due = Instant::now() + if standby.is_none() { RETRY_INTERVAL } else { Duration::ZERO };
        }
        self.standby = standby;
        self.paths = paths;
    }
}

/// Runs the trials that are due, on one blocking thread for each cluster.
async fn run_due(router: &Weak<Router>, schedules: &mut BTreeMap<EntryId, Schedule>) {
    let count = schedules.values().filter(|schedule| schedule.standby.is_some()).count();
    let interval = INTERVAL * u32::try_from(1 + count / TRIALS_PER_INTERVAL).unwrap_or(1);
    let mut clusters = BTreeMap::<ClusterName, Vec<_>>::new();
    for (id, schedule) in schedules.iter_mut().filter(|(_, schedule)| schedule.due <= Instant::now()) {
        let Some(standby) = schedule.standby.clone() else { continue };
        // This stays in force if the engine panics.
        schedule.due = Instant::now() + interval;
        let due = clusters.entry(standby.name.clone()).or_default();
        due.push((*id, Weak::clone(&schedule.entry), schedule.topic.clone(), standby));
    }
    let mut threads = Vec::new();
    for due in clusters.into_values() {
        let router = Weak::clone(router);
        threads.push(spawn_blocking(move || {
            let mut trials = Trials::default();
            let results =
                due.iter().map(|(id, entry, topic, it)| (*id, run(&router, entry, topic, it, &mut trials)));
            results.collect::<Vec<_>>()
        }));
    }
    let results = join_all(threads).await;
    // The clients of a fleet hear of a new standby together, and drift apart from then on.
    let next = Instant::now() + interval.mul_f64(1.0 - fastrand::f64() / 4.0);
    let retry = Instant::now() + RETRY_INTERVAL;
    for (id, result) in results.into_iter().flatten().flatten() {
        let due = if result == Some(TrialResult::Usable) { next } else { retry };
        schedules.entry(id).and_modify(|schedule| schedule.due = due);
    }
}

/// Blocking: runs one trial and publishes its result. Returns `None` if the client has ended.
fn run(
    router: &Weak<Router>,
    entry: &Weak<Entry>,
    topic: &TopicName,
    standby: &Standby,
    trials: &mut Trials,
) -> Option<TrialResult> {
    let live = || entry.upgrade().filter(|entry| !entry.is_retired());
    let client = Arc::clone(live()?.standby_client.get()?);
    let spec = standby.spec.clone().and_then(&client.spec_on).map_err(unusable);
    let error = spec.and_then(|spec| trials.run(&*client.engine, spec, topic, standby.scope)).err();
    let result = match error.as_ref().map(|error| error.kind) {
        None => TrialResult::Usable,
        Some(FailureKind::Unreachable) => TrialResult::Unreachable,
        Some(FailureKind::Denied) => TrialResult::Denied,
        Some(_) => TrialResult::Failed,
    };
    let entry = live()?;
    if publish(&router.upgrade()?, &entry, Some((standby.name.clone(), result)))
        && let Some(error) = error
    {
        tracing::warn!(
            entry = %entry.target, cluster = %standby.name, error = %escaped(&error),
            "cannot use the topic's standby, so this client could not follow a failover"
        );
    }
    Some(result)
}

/// Returns whether the result has changed.
fn publish(router: &Arc<Router>, entry: &Arc<Entry>, result: Option<(ClusterName, TrialResult)>) -> bool {
    let mut report = entry.report.lock();
    let has_changed = report.as_ref().and_then(|report| report.standby.as_ref()) != result.as_ref();
    if has_changed {
        report.get_or_insert_default().standby = result;
        spawn_update(Arc::clone(router), Arc::clone(entry));
    }
    has_changed
}
