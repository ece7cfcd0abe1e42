//! Reads the logs of a [`Source`] up to their recorded ends, without joining a group or committing.
//!
//! The partitions of all clusters are merged by timestamp. That keeps the letters of a key in order even if a migration
//! or new partitions have spread them over several logs.

use std::{
    collections::VecDeque,
    sync::Arc,
    time::{Duration, Instant},
};

use tokio::{sync::mpsc, task::JoinHandle};
use zms_sdk::{
    ClusterName, TopicName,
    producer::FailureKind,
    spi::{
        AssignmentListener, ConsumerClient, ConsumerControl, ConsumerSpec, Engine, EngineError, Engines,
        Membership, Start,
    },
};

use super::{
    letter::Letter,
    source::{ClusterLog, Source},
};
use crate::error::CommandError;

const READ_AHEAD: usize = 64;
const POLL_RECORDS: usize = 256;
const POLL_TIMEOUT: Duration = Duration::from_millis(100);

/// The letters of all groups, oldest first. A letter that was copied to another cluster appears once for each.
pub(super) struct LetterReader {
    letters: mpsc::Receiver<Letter>,
    /// Returns the number of records that are not dead letters.
    task: JoinHandle<Result<u64, CommandError>>,
}

impl LetterReader {
    /// Reading fails if a cluster delivers nothing for `timeout`.
    pub(super) fn start(source: &Source, timeout: Duration) -> Self {
        let (sender, letters) = mpsc::channel(READ_AHEAD);
        let source = source.clone();
        Self { letters, task: tokio::task::spawn_blocking(move || merge(&source, timeout, &sender)) }
    }

    /// Returns `None` at the end or after a failure, which [`finish`](Self::finish) tells apart. Cancel safe.
    pub(super) async fn next(&mut self) -> Option<Letter> {
        self.letters.recv().await
    }

    /// Stops reading, and returns the number of records that were not dead letters.
    pub(super) async fn finish(self) -> Result<u64, CommandError> {
        drop(self.letters);
        self.task
            .await
            .unwrap_or_else(|error| Err(CommandError::Other(format!("the reader failed: {error}"))))
    }
}

fn merge(source: &Source, timeout: Duration, letters: &mpsc::Sender<Letter>) -> Result<u64, CommandError> {
    let logs = source.logs.iter().filter(|log| log.ranges.iter().any(|range| range.low < range.high));
    let mut readers = logs.map(|log| ClusterReader::open(source, log)).collect::<Result<Vec<_>, _>>()?;
    loop {
        readers.iter_mut().try_for_each(|reader| reader.fill(timeout))?;
        let partitions = readers.iter_mut().flat_map(|reader| &mut reader.partitions);
        let oldest =
            partitions.filter(|it| !it.letters.is_empty()).min_by_key(|it| it.letters[0].failed_at_ms);
        let letter = oldest.and_then(|partition| partition.letters.pop_front());
        if letter.is_none_or(|letter| letters.blocking_send(letter).is_err()) {
            return Ok(readers.iter().map(|reader| reader.foreign).sum());
        }
    }
}

struct ClusterReader {
    cluster: ClusterName,
    topic: TopicName,
    client: Box<dyn ConsumerClient>,
    partitions: Vec<Partition>,
    /// The number of records that were not dead letters.
    foreign: u64,
}

struct Partition {
    id: i32,
    /// The offset below which everything has been read.
    position: i64,
    end: i64,
    letters: VecDeque<Letter>,
}

impl Partition {
    /// Whether its next letter, if it has one, is still unknown.
    fn is_awaited(&self) -> bool {
        self.letters.is_empty() && self.position < self.end
    }
}

impl ClusterReader {
    fn open(source: &Source, log: &ClusterLog) -> Result<Self, CommandError> {
        let ranges = (0..).zip(&log.ranges).filter(|(_, range)| range.low < range.high);
        let partitions: Vec<_> = ranges
            .map(|(id, range)| Partition {
                id,
                position: range.low,
                end: range.high,
                letters: VecDeque::new(),
            })
            .collect();
        let spec = ConsumerSpec {
            cluster: Arc::clone(&log.cluster),
            client_id: "zmsctl".to_owned(),
            // A client needs a group id, even if it neither joins nor commits.
            group: source.group.clone(),
            topic: source.topic.clone(),
            membership: Membership::Alone,
            properties: Vec::new(),
        };
        let starts = StartOffsets(partitions.iter().map(|it| (it.id, Start::At(it.position))).collect());
        let client = Engines::default().using(&source.registry).open_consumer(&spec, Arc::new(starts));
        let client = client.map_err(|error| CommandError::Refused(error.to_string()))?;
        let ids: Vec<i32> = partitions.iter().map(|it| it.id).collect();
        let mut reader =
            Self { cluster: log.cluster.name.clone(), topic: spec.topic, client, partitions, foreign: 0 };
        reader.client.assign(&ids).map_err(|error| reader.failed(error))?;
        Ok(reader)
    }

    /// Polls until every partition has a letter or has reached its end.
    fn fill(&mut self, timeout: Duration) -> Result<(), CommandError> {
        let (mut deadline, mut last_error) = (Instant::now() + timeout, None);
        while let Some(awaited) = self.partitions.iter().find(|it| it.is_awaited()) {
            if Instant::now() >= deadline {
                let Partition { id, position, end, .. } = awaited;
                let reason = format!("partition {id} was not read from offset {position} to {end} in time");
                return Err(
                    self.failed(last_error.unwrap_or(EngineError { kind: FailureKind::Unreachable, reason }))
                );
            }
            let before = self.progress();
            // The client retries by itself, and also reports errors that do not affect fetching.
            last_error = self.poll().err().or(last_error);
            if self.progress() > before {
                deadline = Instant::now() + timeout;
            }
        }
        Ok(())
    }

    fn progress(&self) -> i128 {
        self.partitions.iter().map(|it| i128::from(it.position)).sum()
    }

    /// Polls only the awaited partitions, so that the others hold at most the records of one poll.
    fn poll(&mut self) -> Result<(), EngineError> {
        let ids =
            |awaited| self.partitions.iter().filter(move |it| it.is_awaited() == awaited).map(|it| it.id);
        self.client.pause(&ids(false).collect::<Vec<_>>());
        self.client.resume(&ids(true).collect::<Vec<_>>());
        let mut batches = Vec::new();
        let polled = self.client.poll(POLL_TIMEOUT, POLL_RECORDS, &mut batches);
        for batch in &batches {
            let Some(partition) = self.partitions.iter_mut().find(|it| it.id == batch.partition()) else {
                continue;
            };
            for record in batch.iter() {
                if (partition.position..partition.end).contains(&record.offset) {
                    match Letter::parse(&self.cluster, &record) {
                        Some(letter) => partition.letters.push_back(letter),
                        None => self.foreign += 1,
                    }
                }
                partition.position = partition.position.max(record.offset + 1);
            }
        }
        // Transaction markers and deleted records advance the position without a record.
        for partition in self.partitions.iter_mut().filter(|it| it.is_awaited() && polled.is_ok()) {
            partition.position =
                partition.position.max(self.client.fetch_position(partition.id).unwrap_or(0));
        }
        polled
    }

    fn failed(&self, error: EngineError) -> CommandError {
        let what = format!("cannot read topic {}", self.topic);
        CommandError::Cluster { cluster: self.cluster.clone(), what, error }
    }
}

struct StartOffsets(Vec<(i32, Start)>);

impl AssignmentListener for StartOffsets {
    fn assigned(&self, _: &dyn ConsumerControl, _: &[i32]) -> Vec<(i32, Start)> {
        self.0.clone()
    }

    fn revoked(&self, _: &dyn ConsumerControl, _: &[i32], _: bool) {}
}
