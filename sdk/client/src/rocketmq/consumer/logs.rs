//! Identifies the log of each queue, and notices when a queue has begun another.
//!
//! Brokers give a log no id, and a recreated topic reuses its offsets. The topic's [`LogTable`] therefore
//! remembers each log's id with a [`Landmark`]. A consumer compares that with the queue before it starts a
//! partition, and its fetcher does so again whenever the queue may have changed unseen.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    sync::Arc,
    time::Duration,
};

use futures_util::future::join_all;
use parking_lot::Mutex;
use tracing::{debug, warn};
use zms_core::{
    consumer::{
        commit_metadata::{HistoryWords, StoredProgress},
        log_table::{CopyName, Landmark, LogTable},
    },
    text::escaped,
};

use super::{lease::Lease, retry_queue, shared::Shared};
use crate::{
    engine::{CommittedOffset, EngineError, ListedLog, LogIds, LogRange, LogState},
    rocketmq::{
        broker::{Broker, Pull},
        log_store::{Synced, now_ms, queue_name, queue_names, within},
    },
};

#[derive(Default)]
pub(super) struct Logs {
    /// The table as this client last knew it. Locked while it is read or written.
    table: tokio::sync::Mutex<LogTable>,
    reading: Mutex<Reading>,
}

/// By partition.
#[derive(Default)]
struct Reading {
    /// `None` for a log that has had no record yet.
    landmarks: HashMap<i32, Option<Landmark>>,
    /// The fetchers' results that have not been saved to the table yet.
    unsaved: BTreeMap<i32, Option<Landmark>>,
    /// The queues of recreated logs, for which the table must learn of the group's first commit.
    restarting: BTreeMap<i32, String>,
    replaced: BTreeSet<i32>,
    starts: BTreeMap<i32, LogStart>,
}

/// Where the group first began one log, which commits on Kafka have in their metadata.
struct LogStart {
    queue: String,
    log_id: String,
    /// `None` unless the table has it.
    began: Option<i64>,
}

/// The result of checking one queue on its broker.
struct Finding {
    log: LogRange,
    is_replaced: bool,
    /// The oldest record, unless the table's landmark still applies.
    oldest: Option<Landmark>,
}

impl Shared {
    /// Lists the topic's logs, and checks those of `partitions`, each with its lease if it has one.
    pub(super) async fn identify_logs(
        &self,
        copy: CopyName,
        partitions: Vec<(i32, Option<Arc<Lease>>)>,
        patience: Duration,
    ) -> Result<LogIds, EngineError> {
        let mut route = self.route().await?;
        if partitions.iter().any(|(partition, _)| self.queue(&route, *partition).is_none()) {
            route = self.refresh_route().await?;
        }
        let mut queues = queue_names(&route);
        for (partition, _) in &partitions {
            let retries = retry_queue::queue(&route, *partition);
            queues.extend(retries.map(|queue| (*partition, queue_name(&queue, true))));
        }
        let mut table = self.logs.table.lock().await;
        let synced = self.cluster.sync_logs(&self.topic, &mut table).await;
        if table.is_empty() {
            synced.name_servers?;
            if !synced.has_read_registry {
                return Ok(LogIds::Unknown);
            }
        }
        let stored = table.clone();
        table.name(now_ms(), copy, &queues);

        let examine = async |(partition, lease): &(i32, Option<Arc<Lease>>)| {
            let landmark = table.log(queues.get(partition)?)?.landmark;
            let finding = within(patience, self.examine(*partition, lease.as_deref(), landmark)).await;
            Some((*partition, finding.map_err(|error| self.report(error)).ok()?))
        };
        let found: BTreeMap<_, _> =
            join_all(partitions.iter().map(examine)).await.into_iter().flatten().collect();
        let mut replaced = queues.clone();
        replaced.retain(|partition, _| found.get(partition).is_some_and(|finding| finding.is_replaced));
        table.replace(now_ms(), copy, &replaced);
        for (partition, finding) in &found {
            if let Some(log) = table.log_mut(&queues[partition]) {
                log.landmark = log.landmark.or(finding.oldest);
            }
        }
        if *table != stored {
            self.save_logs(&mut table).await;
        }
        Ok(LogIds::Listed(self.start_reading(&table, queues, &found)))
    }

    async fn examine(
        &self,
        partition: i32,
        lease: Option<&Lease>,
        landmark: Option<Landmark>,
    ) -> Result<Finding, EngineError> {
        let (queue, broker) = self.locate(partition, lease).await?;
        let pull = self.pull(&queue);
        let log = broker.consumed_range(pull).await?;
        let is_replaced = match landmark {
            Some(landmark) => self.has_replaced(&broker, pull, landmark, log).await?,
            None => false,
        };
        // Each group has a retry topic of its own, and they share the table's entry.
        let needs_landmark = (is_replaced || landmark.is_none()) && queue.topic == self.topic;
        let oldest =
            if needs_landmark && log.low < log.high { broker.landmark(pull, log.low).await? } else { None };
        Ok(Finding { log, is_replaced, oldest })
    }

    async fn has_replaced(
        &self,
        broker: &Broker,
        pull: Pull<'_>,
        landmark: Landmark,
        log: LogRange,
    ) -> Result<bool, EngineError> {
        if log.low > landmark.offset {
            return Ok(false);
        }
        let route = self.route().await?;
        let master = route.listed.get(&broker.name).and_then(|listed| listed.replicas.master());
        broker.has_replaced(pull, landmark, master == Some(&broker.connection.address)).await
    }

    fn start_reading(
        &self,
        table: &LogTable,
        queues: BTreeMap<i32, String>,
        found: &BTreeMap<i32, Finding>,
    ) -> BTreeMap<i32, ListedLog> {
        let (mut reading, mut listed) = (self.logs.reading.lock(), BTreeMap::new());
        for (partition, queue) in queues {
            let Some(log) = table.log(&queue) else { continue };
            let state = match found.get(&partition) {
                None => LogState::Unchecked,
                Some(_) if log.restarted.is_none() => LogState::Current,
                // Other clients do not enter their groups. Once the log is older than its retention, their
                // commits are far more likely than one that is left from the earlier log.
                Some(finding) => LogState::Recreated {
                    outdates_commit: log.may_outdate(&self.group) && finding.log.low == 0,
                },
            };
            if state != LogState::Unchecked {
                reading.landmarks.insert(partition, log.landmark);
                let (log_id, began) = (log.id.clone(), log.began.get(&self.group).copied());
                reading.starts.insert(partition, LogStart { queue: queue.clone(), log_id, began });
            }
            if state == (LogState::Recreated { outdates_commit: true }) {
                reading.restarting.insert(partition, queue);
            }
            listed.insert(partition, ListedLog { id: log.id.clone(), state });
        }
        listed
    }

    /// Returns whether a partition's queue, which has the offsets `log`, is still the log that this client
    /// has been reading. Otherwise the next poll reports the partition.
    pub(super) async fn confirm_log(
        self: &Arc<Self>,
        partition: i32,
        broker: &Broker,
        pull: Pull<'_>,
        log: LogRange,
    ) -> Result<bool, EngineError> {
        let known = self.logs.reading.lock().landmarks.get(&partition).copied();
        if let Some(Some(landmark)) = known {
            let is_replaced = self.has_replaced(broker, pull, landmark, log).await?;
            if is_replaced {
                self.forget_logs(&[partition]);
                self.logs.reading.lock().replaced.insert(partition);
            }
            return Ok(!is_replaced);
        }
        let oldest = if log.low < log.high { broker.landmark(pull, log.low).await? } else { None };
        // Nothing is known of a partition that another client has looked up.
        if known != Some(oldest) {
            let mut reading = self.logs.reading.lock();
            reading.landmarks.insert(partition, oldest);
            reading.unsaved.insert(partition, oldest);
            // The records must not wait for the name servers or the registry.
            tokio::spawn(Arc::clone(self).save_landmarks());
        }
        Ok(true)
    }

    async fn save_landmarks(self: Arc<Self>) {
        let mut table = self.logs.table.lock().await;
        if self.logs.reading.lock().unsaved.is_empty() {
            return;
        }
        let Ok(route) = self.route().await else { return };
        self.save_logs(&mut table).await;
        let stored = table.clone();
        {
            let mut reading = self.logs.reading.lock();
            for (partition, oldest) in std::mem::take(&mut reading.unsaved) {
                let Some(queue) = route.queue(partition).map(|queue| queue_name(queue, false)) else {
                    continue;
                };
                let Some(log) = table.log_mut(&queue) else { continue };
                log.landmark = log.landmark.or(oldest);
                if log.may_outdate(&self.group) {
                    reading.restarting.insert(partition, queue);
                }
            }
        }
        if *table != stored {
            self.save_logs(&mut table).await;
        }
    }

    /// Notes that the group's commits on these partitions are for their current logs.
    pub(super) async fn note_commits(&self, partitions: &[i32]) {
        let is_committed = |partition: &i32, _: &mut String| partitions.contains(partition);
        let mut restarted: BTreeMap<_, _> =
            self.logs.reading.lock().restarting.extract_if(.., is_committed).collect();
        if restarted.is_empty() {
            return;
        }
        let mut table = self.logs.table.lock().await;
        for queue in restarted.values() {
            if let Some(groups) = table.log_mut(queue).and_then(|log| log.restarted.as_mut()) {
                groups.insert(self.group.clone());
            }
        }
        if !self.save_logs(&mut table).await {
            // Without the note, the next owner would read the log from its start again.
            self.logs.reading.lock().restarting.append(&mut restarted);
        }
    }

    /// Enters in the table where a service with stored offsets first began the logs of these commits.
    pub(super) async fn note_starts(&self, commits: &[CommittedOffset]) {
        let unnoted = |commit: &CommittedOffset| {
            let reading = self.logs.reading.lock();
            let start = reading.starts.get(&commit.partition).filter(|start| start.began.is_none())?;
            let StoredProgress { began, handled } =
                HistoryWords::decode(&commit.metadata, Some(&start.log_id)).stored?;
            (handled > began).then(|| (commit.partition, start.queue.clone(), began))
        };
        let starts: Vec<_> = commits.iter().filter_map(unnoted).collect();
        if starts.is_empty() {
            return;
        }
        let mut table = self.logs.table.lock().await;
        for (_, queue, began) in &starts {
            if let Some(log) = table.log_mut(queue) {
                log.began.entry(self.group.clone()).or_insert(*began);
            }
        }
        let synced = self.cluster.sync_logs(&self.topic, &mut table).await;
        if let Some(error) = synced.registry.err().filter(|_| !synced.was_on_name_servers) {
            warn!(cluster = %self.cluster.name, topic = %self.topic_name, error = %escaped(&error),
                "cannot store where the service began its logs; the next commit tries again");
            return;
        }
        let mut reading = self.logs.reading.lock();
        for (partition, _, began) in starts {
            reading.starts.entry(partition).and_modify(|start| start.began = Some(began));
        }
    }

    /// Adds to a commit's metadata where the group first began its log, if the table says so.
    pub(super) fn add_start(&self, commit: &mut CommittedOffset) {
        let reading = self.logs.reading.lock();
        if let Some(LogStart { log_id, began: Some(began), .. }) = reading.starts.get(&commit.partition) {
            let stored = Some(StoredProgress { began: commit.offset.min(*began), handled: commit.offset });
            HistoryWords { stored, ..HistoryWords::default() }.append_to(&mut commit.metadata, log_id);
        }
    }

    /// Returns whether any store has the table.
    async fn save_logs(&self, table: &mut LogTable) -> bool {
        let Synced { registry, name_servers, .. } = self.cluster.sync_logs(&self.topic, table).await;
        let (cluster, topic) = (&self.cluster.name, &self.topic_name);
        match (registry, name_servers) {
            (Ok(()), Ok(())) => {}
            (Err(error), Ok(())) | (Ok(()), Err(error)) => {
                debug!(%cluster, %topic, error = %escaped(&error), "only one store has the topic's log ids");
            }
            (Err(_), Err(error)) => {
                warn!(%cluster, %topic, error = %escaped(&error), "cannot store the topic's log ids");
                return false;
            }
        }
        true
    }

    /// Forgets which logs these partitions have had.
    pub(super) fn forget_logs(&self, partitions: &[i32]) {
        let mut reading = self.logs.reading.lock();
        for partition in partitions {
            reading.landmarks.remove(partition);
            reading.unsaved.remove(partition);
            reading.restarting.remove(partition);
            reading.replaced.remove(partition);
            reading.starts.remove(partition);
        }
    }

    pub(super) fn take_replaced_logs(&self) -> Vec<i32> {
        std::mem::take(&mut self.logs.reading.lock().replaced).into_iter().collect()
    }
}
