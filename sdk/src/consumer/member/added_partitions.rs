//! Gets the partitions that were added to a topic assigned.
//!
//! A client would find them only after minutes. In a group on several topics they might never be assigned: the group's
//! leader may subscribe only to another topic, and the coordinator starts no rebalance for another member that joins again
//! with the same subscription.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    task::Waker,
    time::{Duration, Instant},
};

use tracing::{debug, info, warn};

use super::{REQUEST_TIMEOUT, start_offset_lookup::LookupClientFactory};
use crate::{
    consumer::{
        options::client_spec::property,
        partition::timer::{Timer, jittered},
    },
    engine::{
        AssignmentListener, ConsumerClient, ConsumerControl, ConsumerSpec, EngineError, Membership, Start,
    },
    util::background::{BackgroundQuery, ResultSender},
};

/// The delays after which a successful refresh is repeated. A broker with stale metadata may have answered the request
/// that the client compares with its subscription, or that of the group's leader.
const REFRESH_REPEATS: [Duration; 3] =
    [Duration::from_secs(1), Duration::from_secs(4), Duration::from_secs(10)];
/// The refreshes after which the group has had the time to assign the partitions.
const REFRESHES_BEFORE_REBALANCE: usize = 2;
/// The failures after which the client's periodic refresh takes over. They take over a minute.
const MAX_REFRESH_FAILURES: u32 = 12;
/// The most time between two requests for the partition count, in a group on several topics.
const MAX_COUNT_INTERVAL: Duration = Duration::from_secs(30);
const JOIN_POLL: Duration = Duration::from_millis(100);

pub(super) struct AddedPartitions {
    /// The client is a group member for one of several topics.
    pub(super) is_one_of_several: bool,
    /// The highest partition count seen so far.
    count: Option<usize>,
    count_due: Instant,
    refresh: Option<Refresh>,
    temporary_member: Option<BackgroundQuery<()>>,
}

struct Refresh {
    partitions: usize,
    successes: usize,
    timer: Timer,
}

impl AddedPartitions {
    pub(super) fn new(now: Instant) -> Self {
        Self { is_one_of_several: false, count: None, count_due: now, refresh: None, temporary_member: None }
    }

    /// Reports that the topic has grown to `partitions`.
    pub(super) fn expect(&mut self, partitions: usize) {
        self.count = Some(partitions);
        self.refresh = Some(Refresh { partitions, successes: 0, timer: Timer::new(Instant::now()) });
    }

    pub(super) fn poll(&mut self, client: &mut dyn ConsumerClient, clients: &LookupClientFactory) {
        if self.is_one_of_several && Instant::now() >= self.count_due {
            self.read_count(client, &clients.spec);
        }
        let Some(refresh) = self.refresh.as_mut().filter(|it| it.timer.is_due(Instant::now())) else {
            return;
        };
        let outcome = client.partitions(REQUEST_TIMEOUT).and_then(|count| {
            if !usize::try_from(count).is_ok_and(|count| count >= refresh.partitions) {
                return Ok(false);
            }
            // An owner commits its start offset at once.
            if self.is_one_of_several
                && refresh.successes >= REFRESHES_BEFORE_REBALANCE
                && client.committed(&[count - 1], REQUEST_TIMEOUT)?.is_empty()
            {
                self.temporary_member = start_rebalance(clients);
            }
            client.refresh_partitions(REQUEST_TIMEOUT).map(|()| true)
        });
        match (outcome, REFRESH_REPEATS.get(refresh.successes)) {
            (Ok(true), Some(delay)) => {
                refresh.successes += 1;
                refresh.timer.reset(Instant::now() + *delay);
            }
            (Ok(true), None) => self.refresh = None,
            (outcome, _) => {
                debug!(?outcome, refresh.partitions, "the client does not know the added partitions yet");
                refresh.timer.fail(Instant::now());
                if refresh.timer.failures() >= MAX_REFRESH_FAILURES {
                    // The next count starts over, if the partitions do exist.
                    (self.refresh, self.count) = (None, Some(0));
                }
            }
        }
    }

    /// Notices an increase that another tool has made.
    fn read_count(&mut self, client: &dyn ConsumerClient, spec: &ConsumerSpec) {
        let configured = property(spec, "topic.metadata.refresh.interval.ms").and_then(|it| it.parse().ok());
        let interval = configured.filter(|ms| *ms > 0).map_or(MAX_COUNT_INTERVAL, Duration::from_millis);
        let count = client.partitions(REQUEST_TIMEOUT).map(|count| usize::try_from(count).unwrap_or(0));
        match (count, self.count) {
            (Ok(count), Some(known)) if count > known => self.expect(count),
            (Ok(count), None) => self.count = Some(count),
            (Ok(_), Some(_)) => {}
            // The partitions may be added before the first answer.
            (Err(_), _) => self.count = self.count.or(Some(0)),
        }
        self.count_due = Instant::now() + jittered(interval.min(MAX_COUNT_INTERVAL));
    }
}

/// Starts a rebalance by joining the group with another client. Restarting the member's own would not do: that of a static
/// member causes none.
fn start_rebalance(clients: &LookupClientFactory) -> Option<BackgroundQuery<()>> {
    let mut clients = clients.clone();
    clients.spec.membership = Membership::Group;
    clients.spec.properties.retain(|(name, _)| name != "group.instance.id");
    let (group, topic) = (clients.spec.group.clone(), clients.spec.topic.clone());
    info!(%group, %topic, "the added partitions have no owner; starting a rebalance");
    BackgroundQuery::spawn("zms-rebalance", Waker::noop().clone(), 0, move |query| {
        if let Err(error) = join_and_leave(&clients, query) {
            warn!(%group, %topic, error, "cannot start a rebalance; the added partitions wait for the next one");
        }
    })
    .inspect_err(|error| warn!(%error, "cannot start a thread for a rebalance"))
    .ok()
}

fn join_and_leave(clients: &LookupClientFactory, query: &ResultSender<()>) -> Result<(), String> {
    let listener = Arc::new(JoinListener::default());
    let mut client =
        clients.engine.open_consumer(&clients.spec, listener.clone()).map_err(|error| error.to_string())?;
    let mut failure: Option<EngineError> = None;
    while !listener.has_joined.load(Relaxed) && failure.is_none() && query.sleep_until(Instant::now()) {
        failure = client.poll(JOIN_POLL, 1, &mut Vec::new()).err().filter(|error| error.kind.is_lasting());
    }
    client.close();
    failure.map_or(Ok(()), |error| Err(error.to_string()))
}

/// Leaves its partitions paused, so the temporary member neither fetches nor commits.
#[derive(Default)]
struct JoinListener {
    has_joined: AtomicBool,
}

impl AssignmentListener for JoinListener {
    fn assigned(&self, _: &dyn ConsumerControl, _: &[i32]) -> Vec<(i32, Start)> {
        self.has_joined.store(true, Relaxed);
        Vec::new()
    }

    fn revoked(&self, _: &dyn ConsumerControl, _: &[i32], _: bool) {}
}
