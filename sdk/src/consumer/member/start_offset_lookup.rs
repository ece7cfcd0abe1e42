//! Finding out where partitions start that were given while the cluster did not tell.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    sync::Arc,
    thread::{self, JoinHandle},
    time::{Duration, Instant},
};

use crossbeam_channel::{Receiver, RecvTimeoutError, Sender, bounded};
use zms_core::consumer::start_offset::StartOffset;

use super::manual_assign::ManualAssignConsumer;
use crate::{
    consumer::{
        options::offset_store::InMemoryOffsetStore,
        partition::{assigned::AssignedPartitions, timer::Timer},
    },
    engine::{
        AssignmentListener, ConsumerClient, ConsumerControl, ConsumerSpec, Engine, EngineError, FailureKind,
        Start,
    },
};

/// The first round of questions; each one after it has four times the time, up to the longest. A partition without a leader
/// keeps the others waiting for one round.
const FIRST_ROUND: Duration = Duration::from_secs(2);
const LONGEST_ROUND: Duration = Duration::from_secs(30);

/// Opens clients that only ask. On connections of their own a question waits behind no fetch and no join, and a broker
/// that takes seconds keeps no messages waiting.
#[derive(Clone)]
pub(crate) struct LookupClientFactory {
    pub(crate) engine: Arc<dyn Engine>,
    /// As the member's, but of no member.
    pub(crate) spec: ConsumerSpec,
    pub(crate) offset_store: Option<Arc<InMemoryOffsetStore>>,
}

impl LookupClientFactory {
    fn open(&self) -> Result<ManualAssignConsumer, EngineError> {
        let nothing = (Some(BTreeSet::new()), self.offset_store.clone());
        ManualAssignConsumer::open(&*self.engine, &self.spec, Arc::new(Nobody), nothing)
            .map_err(|error| EngineError { kind: FailureKind::Other, reason: error.to_string() })
    }
}

/// Is given no partitions.
struct Nobody;

impl AssignmentListener for Nobody {
    fn assigned(&self, _: &dyn ConsumerControl, _: &[i32]) -> Vec<(i32, Start)> {
        Vec::new()
    }

    fn revoked(&self, _: &dyn ConsumerControl, _: &[i32], _: bool) {}
}

/// A thread that asks until all is found, or until this is dropped.
pub(crate) struct StartOffsetLookup {
    /// Of the holdings, when it began: what is found later counts for these alone.
    pub(crate) revision: u64,
    found: Receiver<BTreeMap<i32, StartOffset>>,
    thread: JoinHandle<()>,
    _wanted: Sender<()>,
}

impl StartOffsetLookup {
    pub(crate) fn begin(
        assigned: &Arc<AssignedPartitions>,
        lookup_clients: &LookupClientFactory,
    ) -> io::Result<Self> {
        let open = assigned.unresolved();
        // Each answer has one partition at least.
        let (found, receiver) = bounded(open.len());
        let (wanted, unwanted) = bounded(0);
        let asking = Asking { assigned: Arc::clone(assigned), open, found, unwanted };
        let lookup_clients = lookup_clients.clone();
        let thread = thread::Builder::new()
            .name("zms-starts".to_owned())
            .spawn(move || asking.run(&lookup_clients))?;
        Ok(Self { revision: assigned.revision(), found: receiver, thread, _wanted: wanted })
    }

    /// Whether nothing more will be found.
    pub(crate) fn has_ended(&self) -> bool {
        self.thread.is_finished()
    }

    /// What was found since the last call.
    pub(crate) fn found(&self) -> impl Iterator<Item = BTreeMap<i32, StartOffset>> {
        self.found.try_iter()
    }
}

struct Asking {
    assigned: Arc<AssignedPartitions>,
    open: Vec<i32>,
    found: Sender<BTreeMap<i32, StartOffset>>,
    /// Closed when nobody waits for an answer any more.
    unwanted: Receiver<()>,
}

impl Asking {
    fn run(mut self, lookup_clients: &LookupClientFactory) {
        let (mut client, mut pace, mut limit) = (None, Timer::new(Instant::now()), FIRST_ROUND);
        while !self.open.is_empty() {
            if client.is_none() {
                let opened = lookup_clients.open();
                client = opened.map_err(|error| self.assigned.store_error(Some(error))).ok();
            }
            if let Some(client) = &client {
                self.ask(client, limit);
                limit = (limit * 4).min(LONGEST_ROUND);
            }
            pace.fail(Instant::now());
            if self.unwanted.recv_deadline(pace.due()) != Err(RecvTimeoutError::Timeout) {
                break;
            }
        }
        if let Some(client) = client {
            Box::new(client).close();
        }
    }

    fn ask(&mut self, client: &ManualAssignConsumer, limit: Duration) {
        let begins = self.assigned.start_offsets(client, &self.open, limit);
        self.open.retain(|partition| !begins.contains_key(partition));
        if !begins.is_empty() {
            // Fails when nobody waits for it any more, which ends the search.
            let _ = self.found.send(begins);
        }
    }
}
