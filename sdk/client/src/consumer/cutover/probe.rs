//! Reads a group's offsets on a background thread.

use std::{
    collections::BTreeSet,
    io,
    sync::Arc,
    task::Waker,
    time::{Duration, Instant},
};

use crossbeam_channel::TryRecvError;
use tracing::{debug, warn};
use zms_core::{
    consumer::commit_metadata::CommitMetadata,
    metadata::ClusterSpec,
    routing::{
        cutover::{DrainCondition, GroupOffsets, OffsetsQuery, PartitionOffsets, same_cluster},
        route::GroupRoute,
    },
    text::escaped,
};

use super::client::{ClientDriver, ClientState};
use crate::{
    consumer::{options::mode::Mode, partition::assigned::AssignedPartitions},
    engine::{ClusterAdmin, Engine, EngineError, admin_spec::admin_spec},
    util::background::BackgroundQuery,
};

const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);
/// The time between two readings of the log end offsets, which is how long they must be stable.
const LOG_END_INTERVAL: Duration = Duration::from_millis(500);
/// The time between two readings of the committed offsets. The member that commits last needs only one.
const COMMITTED_INTERVAL: Duration = Duration::from_millis(10);
/// The least time between a failure and the next reading.
const RETRY_BACKOFF: Duration = Duration::from_millis(250);

/// The offsets on each cluster of a query, or the reason why they cannot be read.
type Reading = Result<Vec<GroupOffsets>, String>;

/// Clusters, each with its admin client if one is open.
pub(super) type Connections = Vec<(Arc<ClusterSpec>, Option<Arc<dyn ClusterAdmin>>)>;

/// A reading in progress. It returns the connections that it has used.
pub(super) type PendingReading = BackgroundQuery<(Reading, Connections)>;

/// Answers one [`OffsetsQuery`] repeatedly, until it is dropped.
///
/// It uses its own connections. On those of a member, a request waits behind a fetch or, during a rebalance, behind the
/// `JoinGroup` request that the broker holds open, and that wait would look like an unreachable cluster.
pub(super) struct GroupOffsetsProbe {
    pub(super) query: OffsetsQuery,
    reader: OffsetsReader,
    connections: Connections,
    pending: Option<PendingReading>,
    due: Instant,
    has_reading: bool,
}

impl GroupOffsetsProbe {
    /// `connections` has one entry for each cluster of the query.
    pub(super) fn new(
        client: &ClientDriver,
        route: &Arc<GroupRoute>,
        query: OffsetsQuery,
        connections: Connections,
    ) -> Self {
        let reads_logs = matches!(query.condition, DrainCondition::StableLogEnd { .. });
        let reader = OffsetsReader { reads_logs, ..OffsetsReader::new(client, route) };
        Self { query, reader, connections, pending: None, due: Instant::now(), has_reading: false }
    }

    /// Returns the next reading without blocking. The one after it begins only when this one has been taken.
    pub(super) fn poll(&mut self, primary: &ClientState) -> Option<Reading> {
        let mut reading = match self.pending.as_ref().map(BackgroundQuery::try_recv) {
            Some(Ok((reading, connections))) => {
                self.connections = connections;
                reading
            }
            Some(Err(TryRecvError::Empty)) => return None,
            Some(Err(TryRecvError::Disconnected)) => Err("the request panicked".to_owned()),
            None if Instant::now() < self.due => return None,
            // A thread that cannot be started counts as a failed reading, so that the drain can time out.
            None => Err(self.start().err()?.to_string()),
        };
        let interval = match &reading {
            _ if self.reader.reads_logs => LOG_END_INTERVAL,
            Ok(_) => COMMITTED_INTERVAL,
            Err(_) => RETRY_BACKOFF,
        };
        (self.pending, self.due, self.has_reading) = (None, Instant::now() + interval, true);
        for (offsets, cluster) in reading.iter_mut().flatten().zip(&self.query.clusters) {
            let assigned = primary.assigned().filter(|_| same_cluster(cluster, &primary.route().cluster));
            self.reader.add_own_offsets(offsets, assigned);
        }
        Some(reading)
    }

    /// Whether this is the probe of a manual switch, and has not returned a reading yet.
    pub(super) fn awaits_first_lag(&self) -> bool {
        self.reader.reads_logs && !self.has_reading
    }

    fn start(&mut self) -> io::Result<()> {
        self.pending = Some(self.reader.start(self.connections.clone())?);
        Ok(())
    }
}

/// The requests that read a group's offsets on one cluster.
#[derive(Clone)]
pub(super) struct OffsetsReader {
    engine: Arc<dyn Engine>,
    route: Arc<GroupRoute>,
    /// The subscription's own client properties.
    properties: Vec<(String, String)>,
    /// Called when a background reading has ended.
    waker: Waker,
    reads_logs: bool,
    /// Whether the consumer keeps its own offsets, so that the group's do not apply.
    is_manual_assign: bool,
    /// The only partitions that the consumer reads.
    partitions: Option<BTreeSet<i32>>,
}

impl OffsetsReader {
    pub(super) fn new(client: &ClientDriver, route: &Arc<GroupRoute>) -> Self {
        let (is_manual_assign, partitions) = match Mode::of(&client.options.mode, route) {
            Ok(Mode::ManualAssign(manual)) => (true, manual.partitions),
            _ => (false, None),
        };
        let (engine, route) = (Arc::clone(&client.engine), Arc::clone(route));
        let properties = client.options.properties.clone();
        let waker = client.context.shared.wakeup.waker();
        Self { engine, route, properties, waker, reads_logs: true, is_manual_assign, partitions }
    }

    /// Omits the log ranges from the readings.
    pub(super) fn without_logs(self) -> Self {
        Self { reads_logs: false, ..self }
    }

    /// Starts one reading of all clusters on a background thread.
    pub(super) fn start(&self, mut connections: Connections) -> io::Result<PendingReading> {
        let reader = self.clone();
        let read = move || {
            let reading: Reading =
                connections.iter_mut().map(|(cluster, admin)| reader.read(cluster, admin)).collect();
            (reading, connections)
        };
        BackgroundQuery::once("zms-offsets", self.waker.clone(), read).inspect_err(|error| {
            warn!(group = %self.route.group, error = %escaped(&error),
                "cannot start a thread to read the group's offsets");
        })
    }

    /// Reads the offsets on the cluster of a client that has stopped consuming. Blocks.
    pub(super) fn read_final(&self, assigned: &AssignedPartitions) -> Result<GroupOffsets, String> {
        let mut offsets = self.read(&self.route.cluster, &mut None)?;
        self.add_own_offsets(&mut offsets, Some(assigned));
        Ok(offsets)
    }

    fn read(
        &self,
        cluster: &ClusterSpec,
        admin: &mut Option<Arc<dyn ClusterAdmin>>,
    ) -> Result<GroupOffsets, String> {
        let open = || {
            self.engine.open_admin(&admin_spec(cluster, &self.properties)).map_err(|error| error.to_string())
        };
        let offsets = admin
            .take()
            .map_or_else(open, Ok)
            .and_then(|it| self.request(&**admin.insert(it)).map_err(|e| e.to_string()));
        offsets.inspect_err(|error| debug!(group = %self.route.group, cluster = %cluster.name, error, "cannot read the group's offsets"))
    }

    fn request(&self, admin: &dyn ClusterAdmin) -> Result<GroupOffsets, EngineError> {
        let GroupRoute { group, topic, .. } = &*self.route;
        let mut offsets = GroupOffsets::new();
        if self.reads_logs {
            let count = admin.topic(topic, REQUEST_TIMEOUT)?.map_or(0, |info| info.partitions);
            if count == 0 {
                return Ok(offsets);
            }
            let partitions = self.partitions.clone().unwrap_or_else(|| (0..count).collect());
            offsets.extend(partitions.into_iter().map(|partition| (partition, PartitionOffsets::default())));
        }
        if !self.is_manual_assign {
            for commit in admin.committed(group, topic, REQUEST_TIMEOUT)? {
                if !self.reads_logs {
                    offsets.insert(commit.partition, PartitionOffsets::default());
                }
                let Some(partition) = offsets.get_mut(&commit.partition) else { continue };
                partition.committed = Some(commit.offset);
                partition.tag =
                    CommitMetadata::decode(commit.offset, &commit.metadata).and_then(|it| it.start);
            }
        }
        if self.reads_logs {
            // A partition without a leader leaves the log ends unknown, but the cluster has responded.
            for (partition, log) in (0..).zip(admin.log_ranges(topic, REQUEST_TIMEOUT).unwrap_or_default()) {
                offsets.entry(partition).and_modify(|partition| partition.log = Some(log.low..log.high));
            }
        }
        Ok(offsets)
    }

    fn add_own_offsets(&self, offsets: &mut GroupOffsets, assigned: Option<&AssignedPartitions>) {
        let Some(assigned) = assigned.filter(|_| self.is_manual_assign) else { return };
        for (partition, offset) in assigned.positions() {
            offsets.entry(partition).and_modify(|partition| partition.committed = Some(offset));
        }
    }
}
