//! Reads a group's offsets on a background thread.

use std::{
    collections::BTreeSet,
    io,
    ops::Range,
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
        history::offset_of,
        route::GroupRoute,
    },
    text::escaped,
};

use super::client::{ClientDriver, ClientState};
use crate::{
    consumer::{options::mode::Mode, partition::assigned::AssignedPartitions},
    engine::{ClusterAdmin, Engine, EngineError, LogRange, admin_spec::admin_spec},
    util::background::BackgroundQuery,
};

const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);
/// The time between two readings of the log end offsets, which is how long they must be stable.
const LOG_END_INTERVAL: Duration = Duration::from_millis(500);
/// The time between two readings of the committed offsets. The member that commits last needs only one.
const COMMITTED_INTERVAL: Duration = Duration::from_millis(10);
/// The least time between a failure and the next reading.
const RETRY_BACKOFF: Duration = Duration::from_millis(250);

/// How long the offsets must be unchanged before the logs are checked for gaps, and the time until the next
/// check.
const GAP_CHECK_DELAY: Duration = Duration::from_secs(1);
const GAP_CHECK_INTERVAL: Duration = Duration::from_secs(10);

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
    /// The last offsets, and when to check whether any record follows them.
    stalled: Option<(GroupOffsets, Instant)>,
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
        Self {
            query,
            reader,
            connections,
            pending: None,
            due: Instant::now(),
            has_reading: false,
            stalled: None,
        }
    }

    /// Reports no log end beyond `limit`.
    pub(super) fn up_to(self, limit: Option<Vec<i64>>) -> Self {
        Self { reader: OffsetsReader { limit, ..self.reader }, ..self }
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
        if let (true, Ok([offsets])) = (self.reader.reads_logs, reading.as_deref()) {
            self.stalled.take_if(|(known, _)| known != offsets);
            self.stalled.get_or_insert_with(|| (offsets.clone(), Instant::now() + GAP_CHECK_DELAY));
        }
        Some(reading)
    }

    /// Whether this is the probe of a manual switch, and has not returned a reading yet.
    pub(super) fn awaits_first_lag(&self) -> bool {
        self.reader.reads_logs && !self.has_reading
    }

    fn start(&mut self) -> io::Result<()> {
        let mut reader = self.reader.clone();
        if let Some((offsets, due)) = self.stalled.as_mut().filter(|(_, due)| Instant::now() >= *due) {
            (reader.stalled, *due) = (offsets.clone(), Instant::now() + GAP_CHECK_INTERVAL);
        }
        self.pending = Some(reader.start(self.connections.clone())?);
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
    /// The offsets beyond which the consumer does not read.
    limit: Option<Vec<i64>>,
    /// The offsets at which the consumer has stood still.
    stalled: GroupOffsets,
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
        Self {
            engine,
            route,
            properties,
            waker,
            reads_logs: true,
            is_manual_assign,
            partitions,
            limit: None,
            stalled: GroupOffsets::new(),
        }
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
            offsets.extend((0..count).map(|partition| (partition, PartitionOffsets::default())));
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
                let log = self.wanted(partition, log);
                offsets.entry(partition).and_modify(|partition| partition.log = Some(log));
            }
            self.pass_gaps(admin, &mut offsets);
        }
        Ok(offsets)
    }

    /// Returns the part of a log that the consumer reads.
    fn wanted(&self, partition: i32, log: LogRange) -> Range<i64> {
        let end = match (&self.partitions, &self.limit) {
            (Some(partitions), _) if !partitions.contains(&partition) => 0,
            (_, Some(limit)) => offset_of(limit, partition).min(log.high),
            _ => log.high,
        };
        log.low.min(end)..end
    }

    /// Compaction and transactions leave offsets without a record, which no commit may ever pass. If only
    /// such offsets remain, each partition counts as committed up to its end.
    fn pass_gaps(&self, admin: &dyn ClusterAdmin, offsets: &mut GroupOffsets) {
        let is_gap = |(&partition, stalled): (&i32, &PartitionOffsets)| {
            let log = offsets.get(&partition)?.log.clone()?;
            let rest = stalled.next_offset()?.max(log.start)..log.end;
            let has_records =
                || admin.has_messages(&self.route.topic, (partition, rest.clone()), REQUEST_TIMEOUT);
            Some(rest.is_empty() || !has_records().ok()?)
        };
        if self.stalled.len() == offsets.len() && self.stalled.iter().all(|it| is_gap(it) == Some(true)) {
            for partition in offsets.values_mut() {
                partition.committed = partition.committed.max(partition.log.as_ref().map(|log| log.end));
            }
        }
    }

    fn add_own_offsets(&self, offsets: &mut GroupOffsets, assigned: Option<&AssignedPartitions>) {
        let Some(assigned) = assigned.filter(|_| self.is_manual_assign) else { return };
        for (partition, offset) in assigned.positions() {
            offsets
                .entry(partition)
                .and_modify(|partition| partition.committed = partition.committed.max(Some(offset)));
        }
    }
}
