//! A copier between opening and its first error.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant, SystemTime},
};

use rdkafka::util::millis_to_epoch;
use zms_core::migration::{CopyError, CopyOffsets};

use super::{
    Endpoint, POLL,
    partition::PartitionProgress,
    reader::{FIRST_RECORDS, LogReader},
    writer::{Codec, LogWriter},
};
use crate::kafka::ffi::{Fetched, drop_in_background};

/// How long the source may return nothing although it has records to copy.
const STALL_TIMEOUT: Duration = Duration::from_secs(30);

pub(super) struct CopySession {
    pub(super) writer: LogWriter,
    reader: LogReader,
    /// The time spent waiting for the source since it last returned something.
    stalled_for: Duration,
    target: Endpoint,
    /// Opened for the first transaction that does not directly follow the previous one.
    gap_reader: Option<LogReader>,
    migration: String,
    partitions: Vec<PartitionProgress>,
    /// The source's `delete.retention.ms`, if it is compacted.
    tombstone_retention_ms: Option<u64>,
    was_overtaken: bool,
}

impl CopySession {
    pub(super) fn open(
        source: &Endpoint,
        target: &Endpoint,
        migration: &str,
        codec: Codec,
    ) -> Result<Self, CopyError> {
        let (source_settings, target_settings) = (source.settings()?, target.settings()?);
        if target_settings.get("message.timestamp.type").is_some_and(|kind| kind == "LogAppendTime") {
            let reason =
                "the target would replace all timestamps; set its message.timestamp.type to CreateTime";
            return Err(CopyError::Refused(reason.to_owned()));
        }
        let number = |settings: &BTreeMap<String, String>, name: &str| settings.get(name)?.parse().ok();
        let is_compacted =
            source_settings.get("cleanup.policy").is_some_and(|policy| policy.contains("compact"));
        let reader = LogReader::open(source, &[])?;
        let target_reader = LogReader::open(target, &[])?;
        let writer = LogWriter::open(target, codec, number(&target_settings, "max.message.bytes"))?;
        let mut partitions = load_checkpoint(target, &target_reader, migration)?;
        drop_in_background(target_reader);
        let mut was_overtaken = false;
        for (progress, log) in partitions.iter_mut().zip(source.ends()?) {
            was_overtaken |= progress.resume(log, is_compacted)? > 0;
        }
        reader.assign(&(0..).zip(partitions.iter().map(|progress| progress.source)).collect())?;
        let tombstone_retention_ms = number(&source_settings, "delete.retention.ms").filter(|_| is_compacted);
        Ok(Self {
            writer,
            reader,
            stalled_for: Duration::ZERO,
            target: target.clone(),
            gap_reader: None,
            migration: migration.to_owned(),
            partitions,
            tombstone_retention_ms,
            was_overtaken,
        })
    }

    pub(super) fn deviations(&self) -> Vec<&'static str> {
        let deleted = "the source deleted records before they were copied, so the target's history has a gap";
        let timestamp =
            "records with timestamp 0 were copied with timestamp 1, because librdkafka cannot write 0";
        let deviations = [(self.was_overtaken, deleted), (self.writer.has_changed_timestamp, timestamp)];
        deviations.into_iter().filter_map(|(applies, text)| applies.then_some(text)).collect()
    }

    pub(super) fn offsets(&self) -> CopyOffsets {
        let (source, target) =
            self.partitions.iter().map(|progress| (progress.source, progress.target)).unzip();
        CopyOffsets::new(source, target)
    }

    pub(super) fn write(
        &mut self,
        until: &[i64],
        max_bytes: u64,
        max_time: Duration,
    ) -> Result<u64, CopyError> {
        let deadline = Instant::now() + max_time;
        self.writer.begin()?;
        for (progress, end) in self.partitions.iter_mut().zip(until) {
            progress.begin(*end, now_ms());
        }
        let (mut bytes, mut finished) = (0, 0);
        while let Some((progress, end)) = self.partitions.get(finished).zip(until.get(finished)) {
            if progress.source >= *end {
                finished += 1;
            } else if bytes < max_bytes && Instant::now() < deadline {
                bytes += self.copy_next()? as u64;
            } else {
                break;
            }
        }
        for progress in &mut self.partitions {
            progress.end(self.tombstone_retention_ms, now_ms())?;
        }
        self.flush()?;
        Ok(bytes)
    }

    pub(super) fn has_stalled(&self) -> bool {
        self.stalled_for >= STALL_TIMEOUT
    }

    /// Waits for the acknowledgements, and verifies that no other client has written to the target.
    fn flush(&mut self) -> Result<(), CopyError> {
        let gaps = self.writer.flush(&self.partitions)?;
        if gaps.is_empty() {
            return Ok(());
        }
        for (partition, progress) in (0..).zip(&mut self.partitions) {
            progress.target = gaps.get(&partition).map_or(progress.target, |gap| gap.end);
        }
        match &mut self.gap_reader {
            Some(reader) => reader.check_gaps(gaps),
            none => none.insert(LogReader::open(&self.target, FIRST_RECORDS)?).check_gaps(gaps),
        }
    }

    pub(super) fn commit(&mut self) -> Result<CopyOffsets, CopyError> {
        self.writer.commit(&self.migration, &self.partitions)?;
        self.partitions.iter_mut().for_each(PartitionProgress::committed);
        Ok(self.offsets())
    }

    /// Returns the size of the record, or 0 if none arrived.
    fn copy_next(&mut self) -> Result<usize, CopyError> {
        let index = |partition| usize::try_from(partition).expect("an assigned partition");
        let copied = self.reader.poll(POLL, |fetched| match fetched {
            Fetched::Record(record) => {
                self.partitions[index(record.partition())].add_record(record.offset());
                self.writer.write(record)
            }
            Fetched::End { partition, offset } => {
                self.partitions[index(partition)].skip_to(offset);
                Ok(0)
            }
        })?;
        self.stalled_for = if copied.is_some() { Duration::ZERO } else { self.stalled_for + POLL };
        if self.has_stalled() {
            let reason =
                format!("the source has returned none of its remaining records for {STALL_TIMEOUT:?}");
            return Err(CopyError::Interrupted(reason));
        }
        copied.unwrap_or(Ok(0))
    }
}

/// Loads the checkpoint, and verifies that only markers and aborted records follow it on the target.
fn load_checkpoint(
    target: &Endpoint,
    reader: &LogReader,
    migration: &str,
) -> Result<Vec<PartitionProgress>, CopyError> {
    let logs = target.ends()?;
    let (mut partitions, mut unverified) = (Vec::new(), BTreeMap::new());
    for (commit, log) in reader.committed(logs.len())?.iter().zip(logs) {
        let partition = commit.partition;
        let mut progress = PartitionProgress::decode(migration, commit.offset, &commit.metadata)
            .unwrap_or_else(|| PartitionProgress::new(0, 0));
        if log.stable < log.high {
            return Err(CopyError::Interrupted(format!(
                "partition {partition} of the target has an open transaction"
            )));
        }
        if progress.target > log.high {
            return Err(CopyError::Invalid(format!(
                "partition {partition} of the target has lost copied records"
            )));
        }
        let first = std::mem::replace(&mut progress.target, log.high).max(log.start);
        if first < log.high {
            unverified.insert(partition, first);
        }
        partitions.push(progress);
    }
    match reader.find_record(unverified)? {
        None => Ok(partitions),
        Some((partition, offset)) => Err(CopyError::Invalid(format!(
            "the target has a record that is not part of the copy (partition {partition}, offset {offset})"
        ))),
    }
}

fn now_ms() -> u64 {
    millis_to_epoch(SystemTime::now()).cast_unsigned()
}
