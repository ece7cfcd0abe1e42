//! The copy's progress in one partition, and its checkpoint.

use zms_core::migration::{CopyError, PartitionEnds};

const FORMAT: &str = "zms-copy1";

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct PartitionProgress {
    /// The next source offset to copy.
    pub(super) source: i64,
    /// The target has no foreign record below this offset.
    pub(super) target: i64,
    /// Records in the open transaction.
    pub(super) uncommitted: i64,
    /// Every tombstone that a copied record still needs is kept for `delete.retention.ms` from this time, in Unix
    /// milliseconds. `None` until a record has been copied.
    current_at: Option<u64>,
    /// A log end offset of the source and the time it was read. Reaching the offset advances `current_at`.
    milestone: Option<(i64, u64)>,
    /// The reader passed offsets without records after a record had been copied.
    has_gap: bool,
}

impl PartitionProgress {
    pub(super) fn new(source: i64, target: i64) -> Self {
        Self { source, target, uncommitted: 0, current_at: None, milestone: None, has_gap: false }
    }

    /// Parses a committed offset with its metadata. Returns `None` unless it is a checkpoint of `migration`.
    pub(super) fn decode(migration: &str, source: i64, metadata: &str) -> Option<Self> {
        let [FORMAT, id, target, current_at] = metadata.split(' ').collect::<Vec<_>>()[..] else {
            return None;
        };
        let current_at = Some(current_at.parse().ok()?).filter(|time| *time > 0);
        (id == migration).then_some(Self { current_at, ..Self::new(source, target.parse().ok()?) })
    }

    pub(super) fn metadata(&self, migration: &str) -> String {
        format!("{FORMAT} {migration} {} {}", self.target + self.uncommitted, self.current_at.unwrap_or(0))
    }

    /// Moves the source offset into the source's log. Returns the number of offsets that the copy will lack.
    pub(super) fn resume(&mut self, log: PartitionEnds, is_compacted: bool) -> Result<i64, CopyError> {
        if self.source > log.high {
            return Err(CopyError::Invalid(
                "the source was truncated or recreated during the copy".to_owned(),
            ));
        }
        let deleted = if self.current_at.is_some() { (log.start - self.source).max(0) } else { 0 };
        if deleted > 0 && is_compacted {
            let reason =
                "the source deleted records before they were copied, so copied values may be outdated";
            return Err(CopyError::Invalid(reason.to_owned()));
        }
        self.source = self.source.max(log.start);
        Ok(deleted)
    }

    pub(super) fn begin(&mut self, log_end: i64, now_ms: u64) {
        self.milestone.get_or_insert((log_end, now_ms));
    }

    pub(super) fn add_record(&mut self, offset: i64) {
        self.skip_to(offset);
        self.source = offset + 1;
        self.uncommitted += 1;
        self.current_at = self.current_at.or(self.milestone.map(|(_, time)| time));
    }

    pub(super) fn skip_to(&mut self, offset: i64) {
        self.has_gap |= offset > self.source && self.current_at.is_some();
        self.source = self.source.max(offset);
    }

    /// Fails if compaction may have removed the tombstone of a copied record. A topic that is not compacted has no
    /// `tombstone_retention_ms`.
    pub(super) fn end(&mut self, tombstone_retention_ms: Option<u64>, now_ms: u64) -> Result<(), CopyError> {
        let behind = self.current_at.map_or(0, |time| now_ms.saturating_sub(time));
        if std::mem::take(&mut self.has_gap)
            && let Some(retention) = tombstone_retention_ms.filter(|retention| behind > *retention)
        {
            return Err(CopyError::Invalid(format!(
                "the copy was {behind} ms behind, so compaction may have removed tombstones before they were copied; \
                 raise the source's delete.retention.ms, which is {retention}"
            )));
        }
        if let Some((_, time)) = self.milestone.take_if(|(offset, _)| self.source >= *offset) {
            self.current_at = self.current_at.map(|_| time);
        }
        Ok(())
    }

    /// The commit appends a marker to each partition that received records.
    pub(super) fn committed(&mut self) {
        self.target += self.uncommitted + i64::from(self.uncommitted > 0);
        self.uncommitted = 0;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn copy(progress: &mut PartitionProgress, offset: i64, log_end: i64, now_ms: u64) -> bool {
        progress.begin(log_end, now_ms);
        progress.add_record(offset);
        progress.end(Some(100), now_ms).is_ok()
    }

    #[test]
    fn a_gap_is_an_error_only_after_lagging_for_longer_than_tombstones_are_kept() {
        let mut progress = PartitionProgress::new(0, 0);
        assert!(copy(&mut progress, 3, 50, 1000) && copy(&mut progress, 9, 50, 1100));
        let mut resumed = PartitionProgress::decode("m1", 10, &progress.metadata("m1")).unwrap();
        assert!(copy(&mut resumed, 10, 50, 5000));
        assert!(!copy(&mut resumed, 12, 50, 5000));

        let mut current = PartitionProgress::new(0, 0);
        assert!((1..10_u8).all(|step| {
            let offset = 2 * i64::from(step);
            copy(&mut current, offset, offset + 1, 90 * u64::from(step))
        }));
    }

    #[test]
    fn retention_invalidates_only_the_started_copy_of_a_compacted_topic() {
        let log = PartitionEnds { start: 7, high: 9, stable: 9 };
        let mut progress = PartitionProgress::new(0, 0);
        assert_eq!(progress.clone().resume(log, true), Ok(0));
        copy(&mut progress, 0, 9, 1000);
        assert!(progress.clone().resume(log, true).is_err());
        assert_eq!((progress.resume(log, false), progress.source), (Ok(6), 7));
        assert!(progress.resume(PartitionEnds::default(), false).is_err());
    }

    #[test]
    fn the_checkpoint_of_another_migration_is_ignored() {
        assert_eq!(PartitionProgress::decode("m2", 5, &PartitionProgress::new(5, 6).metadata("m1")), None);
    }
}
