//! Retries, in the background, the start offset lookups that failed during a rebalance.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    sync::Arc,
    time::{Duration, Instant},
};

use zms_core::consumer::start_offset::StartOffset;

use super::manual_assign::ManualAssignConsumer;
use crate::{
    consumer::{
        options::offset_store::InMemoryOffsetStore,
        partition::{assigned::AssignedPartitions, start_offset::start_offsets, timer::Timer},
    },
    engine::{ConsumerClient, ConsumerSpec, Engine, EngineError, FailureKind, trial::NoopListener},
    util::background::{BackgroundQuery, ResultSender},
};

/// Timeout of the first attempt. It grows fourfold with each attempt, up to [`MAX_TIMEOUT`]. A leaderless partition
/// delays the others by one attempt.
const FIRST_TIMEOUT: Duration = Duration::from_secs(2);
const MAX_TIMEOUT: Duration = Duration::from_secs(30);

type StartOffsets = BTreeMap<i32, StartOffset>;

/// Opens clients that only look up offsets. They have their own connections, so a request never queues behind a fetch
/// or a join, and a slow broker does not delay messages.
#[derive(Clone)]
pub(crate) struct LookupClientFactory {
    pub(crate) engine: Arc<dyn Engine>,
    /// The member's settings, without group membership.
    pub(crate) spec: ConsumerSpec,
    pub(crate) offset_store: Option<Arc<InMemoryOffsetStore>>,
}

impl LookupClientFactory {
    pub(crate) fn open(&self) -> Result<ManualAssignConsumer, EngineError> {
        let no_partitions = Some(BTreeSet::new());
        ManualAssignConsumer::open(
            &*self.engine,
            &self.spec,
            Arc::new(NoopListener),
            no_partitions,
            self.offset_store.clone(),
        )
        .map_err(|error| EngineError { kind: FailureKind::Other, reason: error.to_string() })
    }
}

/// A lookup that runs until every unresolved partition has a start offset, or until it is dropped.
pub(super) struct StartOffsetLookup {
    /// The revision of the assignment that the results are valid for.
    pub(super) revision: u64,
    pub(super) query: BackgroundQuery<StartOffsets>,
}

impl StartOffsetLookup {
    pub(super) fn start(
        assigned: &Arc<AssignedPartitions>,
        clients: &LookupClientFactory,
    ) -> io::Result<Self> {
        let (revision, unresolved) = (assigned.revision(), assigned.unresolved());
        let waker = assigned.shared.wakeup.waker();
        let (assigned, clients) = (Arc::clone(assigned), clients.clone());
        // Each result covers at least one partition, so the thread never blocks on the channel.
        let query = BackgroundQuery::spawn("zms-starts", waker, unresolved.len(), move |results| {
            look_up(&assigned, &clients, unresolved, results);
        })?;
        Ok(Self { revision, query })
    }
}

fn look_up(
    assigned: &AssignedPartitions,
    clients: &LookupClientFactory,
    mut unresolved: Vec<i32>,
    results: &ResultSender<StartOffsets>,
) {
    let (mut client, mut retry, mut timeout) = (None, Timer::new(Instant::now()), FIRST_TIMEOUT);
    while !unresolved.is_empty() {
        if client.is_none() {
            client = clients.open().map_err(|error| assigned.store_error(Some(error))).ok();
        }
        if let Some(client) = &client {
            let starts = start_offsets(assigned, client, &unresolved, timeout);
            unresolved.retain(|partition| !starts.contains_key(partition));
            if !starts.is_empty() {
                results.send(starts);
            }
            timeout = (timeout * 4).min(MAX_TIMEOUT);
        }
        retry.fail(Instant::now());
        if !results.sleep_until(retry.due()) {
            break;
        }
    }
    if let Some(client) = client {
        Box::new(client).close();
    }
}
