//! Checks for copies while partitions change their leaders.
//!
//! A new leader refuses a sequence number if it has taken over between two requests. librdkafka then starts a
//! new producer epoch, in which the leader stores the unconfirmed records again. The partition's log tells
//! such a copy from one that the SDK has caused, for example by sending a record through two clients.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use bytes::Buf;

use super::{Guarantee, Position, Record, Stream, Violations};
use crate::services::KafkaCluster;

/// The positions of fields in a record batch. Its length counts the bytes after that field.
const LENGTH_AT: usize = 8;
const LAST_OFFSET_DELTA_AT: usize = 23;
const PRODUCER_ID_AT: usize = 43;
const PRODUCER_EPOCH_AT: usize = 51;
const HEADER_SIZE: usize = 61;

/// No message is stored twice, except by the same librdkafka client in a later producer epoch.
#[derive(Debug)]
pub struct CopiesOnlyInNewEpochs {
    cluster: String,
    topic: String,
    log_directories: Vec<PathBuf>,
    /// The distinct positions of each message, in the order of their first calls.
    positions: BTreeMap<(Stream, u64), Vec<Position>>,
}

impl CopiesOnlyInNewEpochs {
    /// Permits such copies in `topic` on one cluster, whose files must exist until the verdict.
    pub fn on(name: &str, cluster: &KafkaCluster, topic: &str) -> Self {
        let directories = cluster.brokers().iter().map(|broker| broker.log_directory().to_owned());
        Self::in_directories(name, directories.collect(), topic)
    }

    pub(crate) fn in_directories(cluster: &str, log_directories: Vec<PathBuf>, topic: &str) -> Self {
        Self { cluster: cluster.into(), topic: topic.into(), log_directories, positions: BTreeMap::new() }
    }

    /// Returns whether the log shows that the writer of `earlier` has written `copy` in a later epoch.
    pub(crate) fn is_in_new_epoch(&self, earlier: &Position, copy: &Position) -> bool {
        let shows_it = |directory: &PathBuf| {
            let partition = directory.join(format!("{}-{}", self.topic, copy.partition));
            let writers = writer(&partition, earlier.offset).zip(writer(&partition, copy.offset));
            writers.is_some_and(|(before, after)| before.id == after.id && before.epoch < after.epoch)
        };
        earlier.partition == copy.partition
            && [earlier, copy].iter().all(|at| at.cluster == self.cluster)
            && self.log_directories.iter().any(shows_it)
    }
}

impl Guarantee for CopiesOnlyInNewEpochs {
    fn name(&self) -> &'static str {
        "G4 nothing stored twice, except in a new producer epoch"
    }

    fn started(&mut self, record: &Record) {
        let positions = self.positions.entry((record.stream.clone(), record.number)).or_default();
        if !positions.contains(&record.at) {
            positions.push(record.at.clone());
        }
    }

    fn verdict(&self) -> Result<(), String> {
        let mut violations = Violations::default();
        for ((stream, number), positions) in &self.positions {
            for pair in positions.windows(2).filter(|pair| !self.is_in_new_epoch(&pair[0], &pair[1])) {
                let copy = Record { stream: stream.clone(), number: *number, at: pair[1].clone() };
                violations.add(|| format!("{copy} is also at {:?}", pair[0]));
            }
        }
        violations.verdict()
    }
}

struct Writer {
    id: i64,
    epoch: i16,
}

/// Returns the producer of the batch that has `offset`, if this replica of the partition has it.
fn writer(partition: &Path, offset: i64) -> Option<Writer> {
    let files = fs::read_dir(partition).ok()?.filter_map(|entry| Some(entry.ok()?.path()));
    let mut segments = files.filter(|path| path.extension().is_some_and(|extension| extension == "log"));
    segments.find_map(|path| writer_in_segment(&fs::read(path).ok()?, offset))
}

fn writer_in_segment(mut batches: &[u8], offset: i64) -> Option<Writer> {
    loop {
        let header = batches.get(..HEADER_SIZE)?;
        let field = |at: usize| &header[at..];
        let first = field(0).get_i64();
        if (first..=first + i64::from(field(LAST_OFFSET_DELTA_AT).get_i32())).contains(&offset) {
            let id = field(PRODUCER_ID_AT).get_i64();
            return Some(Writer { id, epoch: field(PRODUCER_EPOCH_AT).get_i16() });
        }
        batches = batches.get(LENGTH_AT + 4 + usize::try_from(field(LENGTH_AT).get_i32()).ok()?..)?;
    }
}

/// Returns the bytes of a record batch, with only the fields that the check reads.
#[cfg(test)]
pub(crate) fn batch_of_two(first_offset: i64, producer: i64, epoch: i16) -> Vec<u8> {
    use bytes::BufMut;

    let mut batch = vec![0; 100];
    (&mut batch[..]).put_i64(first_offset);
    (&mut batch[LENGTH_AT..]).put_i32(88);
    (&mut batch[LAST_OFFSET_DELTA_AT..]).put_i32(1);
    (&mut batch[PRODUCER_ID_AT..]).put_i64(producer);
    (&mut batch[PRODUCER_EPOCH_AT..]).put_i16(epoch);
    batch
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_copy_needs_a_later_epoch_of_the_same_producer() {
        let logs = tempfile::tempdir().unwrap();
        let batches = [(0, 7, 0), (2, 7, 0), (4, 7, 1), (6, 8, 1)].map(|it| batch_of_two(it.0, it.1, it.2));
        for partition in ["orders-0", "orders-1"].map(|name| logs.path().join(name)) {
            fs::create_dir(&partition).unwrap();
            fs::write(partition.join("0.log"), batches.concat()).unwrap();
        }
        for (case, cluster, partition, offset, holds) in [
            ("a redelivery", "a", 0, 1, true),
            ("a later epoch", "a", 0, 5, true),
            ("the same epoch", "a", 0, 2, false),
            ("another producer", "a", 0, 6, false),
            ("an offset that no log has", "a", 0, 8, false),
            ("another partition", "a", 1, 5, false),
            ("another cluster", "b", 0, 5, false),
        ] {
            let mut checker = CopiesOnlyInNewEpochs::in_directories("a", vec![logs.path().into()], "orders");
            for (cluster, partition, offset) in [("a", 0, 1), (cluster, partition, offset)] {
                let stream = Stream { producer: "p".into(), key: "k".into() };
                let at = Position { cluster: cluster.into(), partition, offset };
                checker.started(&Record { stream, number: 0, at });
            }
            assert_eq!(checker.verdict().is_ok(), holds, "{case}");
        }
    }
}
