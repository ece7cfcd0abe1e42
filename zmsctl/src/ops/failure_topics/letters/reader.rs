//! Reads the logs of a [`Source`] up to their recorded ends, without joining a group or committing.
//!
//! The partitions of all clusters are merged by timestamp. That keeps the letters of a key in order even if a migration
//! or new partitions have spread them over several logs.

use std::{
    collections::{BTreeMap, VecDeque},
    time::Duration,
};

use tokio::{sync::mpsc, task::JoinHandle};

use super::source::Source;
use crate::{
    error::CommandError,
    ops::backlog::failures::{
        letter::Letter,
        log_reader::{ClusterLog, LogReader},
    },
};

const READ_AHEAD: usize = 64;

/// The letters of all groups, oldest first. A letter that was copied to another cluster appears once for each.
pub(crate) struct LetterReader {
    letters: mpsc::Receiver<Letter>,
    /// Returns the number of records that are not dead letters.
    task: JoinHandle<Result<u64, CommandError>>,
}

impl LetterReader {
    /// Reading fails if a cluster delivers nothing for `timeout`.
    pub(crate) fn start(source: &Source, timeout: Duration) -> Self {
        let (sender, letters) = mpsc::channel(READ_AHEAD);
        let source = source.clone();
        Self { letters, task: tokio::task::spawn_blocking(move || merge(&source, timeout, &sender)) }
    }

    /// Returns `None` at the end or after a failure, which [`finish`](Self::finish) tells apart. Cancel safe.
    pub(crate) async fn next(&mut self) -> Option<Letter> {
        self.letters.recv().await
    }

    /// Stops reading, and returns the number of records that were not dead letters.
    pub(crate) async fn finish(self) -> Result<u64, CommandError> {
        drop(self.letters);
        self.task
            .await
            .unwrap_or_else(|error| Err(CommandError::Other(format!("the reader failed: {error}"))))
    }
}

fn merge(source: &Source, timeout: Duration, letters: &mpsc::Sender<Letter>) -> Result<u64, CommandError> {
    let logs = source.logs.iter().filter(|log| !log.is_empty());
    let mut readers = logs.map(|log| ClusterReader::open(source, log)).collect::<Result<Vec<_>, _>>()?;
    loop {
        readers.iter_mut().try_for_each(|reader| reader.fill(timeout))?;
        let partitions = readers.iter_mut().flat_map(|reader| reader.letters.values_mut());
        let oldest = partitions.filter(|it| !it.is_empty()).min_by_key(|it| it[0].failed_at_ms);
        let letter = oldest.and_then(VecDeque::pop_front);
        if letter.is_none_or(|letter| letters.blocking_send(letter).is_err()) {
            return Ok(readers.iter().map(|reader| reader.foreign).sum());
        }
    }
}

struct ClusterReader {
    log: LogReader,
    /// By partition.
    letters: BTreeMap<i32, VecDeque<Letter>>,
    /// The number of records that were not dead letters.
    foreign: u64,
}

impl ClusterReader {
    fn open(source: &Source, log: &ClusterLog) -> Result<Self, CommandError> {
        let log = LogReader::open(log.clone(), &source.group, &source.registry)?;
        Ok(Self { log, letters: BTreeMap::new(), foreign: 0 })
    }

    /// Polls until every partition has a letter or has reached its end. It polls only the partitions without
    /// a letter, so that the others hold at most the records of one poll.
    fn fill(&mut self, timeout: Duration) -> Result<(), CommandError> {
        loop {
            let mut awaited = self.log.unfinished();
            awaited.retain(|id| self.letters.get(id).is_none_or(VecDeque::is_empty));
            if awaited.is_empty() {
                return Ok(());
            }
            let cluster = self.log.remaining().cluster.name.clone();
            self.log.advance(&awaited, timeout, |record| match Letter::parse(&cluster, record) {
                Some(letter) => self.letters.entry(record.partition).or_default().push_back(letter),
                None => self.foreign += 1,
            })?;
        }
    }
}
