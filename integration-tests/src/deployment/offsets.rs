//! Reads a group's committed offsets with plain librdkafka clients, independently of the SDK.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use rdkafka::ClientConfig;
use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::error::KafkaResult;
use rdkafka::topic_partition_list::{Offset, TopicPartitionList};

use zms_core::consumer::commit_metadata::CommitMetadata;

use crate::wait::await_some;

const POLL_INTERVAL: Duration = Duration::from_millis(100);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);

/// Identifies one group's committed offsets on one cluster.
#[derive(Clone)]
pub(crate) struct OffsetQuery {
    pub(super) cluster: String,
    pub(super) bootstrap: String,
    pub(super) group: String,
    pub(super) topic: String,
    pub(super) partitions: i32,
}

/// A group's commit for one partition.
#[derive(Clone, Debug)]
pub struct PartitionCommit {
    /// The partition.
    pub partition: i32,
    /// The committed offset.
    pub offset: i64,
    /// The higher offsets that the commit metadata lists as done.
    pub done: Vec<i64>,
}

fn done_offsets(offset: i64, text: &str) -> Vec<i64> {
    let metadata = CommitMetadata::decode(offset, text).unwrap_or_default();
    metadata.done.ranges().iter().cloned().flatten().collect()
}

impl OffsetQuery {
    /// Creates a client that fetches offsets without joining the group.
    fn client(&self) -> BaseConsumer {
        let mut config = ClientConfig::new();
        config.set("bootstrap.servers", &self.bootstrap).set("group.id", &self.group).set("log_level", "0");
        config.create().expect("the settings are valid")
    }

    fn read(&self, client: &BaseConsumer) -> KafkaResult<Vec<PartitionCommit>> {
        let mut partitions = TopicPartitionList::new();
        partitions.add_partition_range(&self.topic, 0, self.partitions - 1);
        let found = client.committed_offsets(partitions, REQUEST_TIMEOUT)?;
        let offset = |element: &rdkafka::topic_partition_list::TopicPartitionListElem<'_>| {
            matches!(element.offset(), Offset::Offset(_)).then(|| element.offset().to_raw()).flatten().map(
                |offset| PartitionCommit {
                    partition: element.partition(),
                    offset,
                    done: done_offsets(offset, element.metadata()),
                },
            )
        };
        Ok(found.elements().iter().filter_map(offset).collect())
    }

    /// Returns the committed offsets, retrying until the cluster responds.
    pub(super) fn committed(&self) -> Vec<PartitionCommit> {
        let client = self.client();
        let what = format!("cluster {} returns the committed offsets", self.cluster);
        await_some(&what, || self.read(&client).inspect_err(|error| println!("{what}: {error}")).ok())
    }
}

/// A thread that polls committed offsets until it is dropped.
#[derive(Debug)]
pub(crate) struct OffsetWatcher {
    stop: Arc<AtomicBool>,
    thread: Option<JoinHandle<()>>,
}

impl OffsetWatcher {
    /// Calls `on_commit` with the cluster and each committed offset, on every poll.
    pub(crate) fn start(
        queries: Vec<OffsetQuery>,
        on_commit: impl Fn(&str, &PartitionCommit) + Send + 'static,
    ) -> Self {
        Self::with_interval(POLL_INTERVAL, queries, on_commit)
    }

    /// Like [`start`](Self::start), with another interval between the polls.
    pub(crate) fn with_interval(
        interval: Duration,
        queries: Vec<OffsetQuery>,
        on_commit: impl Fn(&str, &PartitionCommit) + Send + 'static,
    ) -> Self {
        let stop = Arc::new(AtomicBool::new(false));
        let stopped = Arc::clone(&stop);
        let thread = thread::spawn(move || {
            let clients: Vec<_> = queries.iter().map(|query| (query.client(), query)).collect();
            while !stopped.load(Ordering::Relaxed) {
                for (client, query) in &clients {
                    // A cluster that is down is retried on the next poll.
                    for found in query.read(client).unwrap_or_default() {
                        on_commit(&query.cluster, &found);
                    }
                }
                thread::sleep(interval);
            }
        });
        Self { stop, thread: Some(thread) }
    }
}

impl Drop for OffsetWatcher {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
        if let Some(thread) = self.thread.take() {
            let _ = thread.join();
        }
    }
}
