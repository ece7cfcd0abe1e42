//! The state of one assigned partition, whichever client fetches it.

use super::{fetch_error::FetchError, fetched_records::FetchedRecords, leader_epoch::Continuity};
use crate::kafka::ffi::MessageRef;

#[derive(Default)]
pub(super) struct Partition {
    pub(super) records: FetchedRecords,
    /// Whether polls leave the partition out. It is still fetched as far as the budget allows.
    pub(super) is_paused: bool,
    pub(super) progress: Progress,
    pub(super) continuity: Continuity,
    /// Whether this client has looked up the committed offset, which has the epoch of the start.
    pub(super) has_read_commit: bool,
    /// An error that no poll has returned yet.
    error: Option<FetchError>,
    /// The watermarks of the backlog reader's last fetch, until the member has received later records.
    pub(super) reader_log: Option<(i64, i64)>,
    /// The end offset that the leader has last listed, until the member has received later records.
    pub(super) listed_end: Option<i64>,
    /// Whether the next records come from a client that would not have noticed a recreated topic.
    pub(super) needs_topic_id: bool,
}

#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub(super) enum Progress {
    #[default]
    Fetching,
    /// The last message was an error, so librdkafka's position may be past records that it has not delivered.
    Failed,
    /// No client fetches the partition. It has no start offset, or librdkafka would skip its next batch.
    Stopped,
}

impl Partition {
    pub(super) fn restart(&mut self, next: Option<i64>) {
        self.records.restart(next);
        self.continuity = Continuity::Unchecked;
        self.progress = Progress::Fetching;
        self.error = None;
    }

    /// Returns the offset from which another client can continue, if one may.
    pub(super) fn resumable_at(&self) -> Option<i64> {
        self.records.next_offset().filter(|_| self.progress != Progress::Stopped)
    }

    /// Returns whether the member's records from `first` on may be kept. If not, the position must be
    /// validated.
    pub(super) fn admit(&mut self, first: MessageRef<'_>, has_topic_ids: bool) -> bool {
        let position = self.records.position().filter(|it| it.epoch.is_some());
        let is_doubted = match (self.continuity, position) {
            (Continuity::Doubted, _) => true,
            // Without topic ids, an earlier offset is the only sign of a recreated topic. A validation would
            // take that for a truncation, and skip the new log.
            (Continuity::Unchecked, Some(position)) if has_topic_ids || first.offset() >= position.offset => {
                !position.is_continued_by(first)
            }
            _ => false,
        };
        self.continuity = if is_doubted { Continuity::Doubted } else { Continuity::Proven };
        !is_doubted
    }

    pub(super) fn fail(&mut self, mut error: FetchError) {
        self.progress = Progress::Failed;
        if error.skips_batch() {
            self.progress = Progress::Stopped;
            // Reading may have started inside the batch.
            match self.records.next_offset() {
                Some(next) => error.offset = next,
                None => self.records.restart(Some(error.offset)),
            }
        }
        self.error = Some(error);
    }

    /// Ends a stop once all records before it have been polled. Returns whether it did.
    pub(super) fn retry(&mut self) -> bool {
        let is_due = self.progress == Progress::Stopped && self.records.is_empty();
        if is_due {
            self.progress = Progress::Failed;
        }
        is_due
    }

    /// Drops the records beyond `keep` bytes, and any error that followed them. Returns the bytes freed.
    ///
    /// The records for the next poll stay, or one that exceeds the budget would be fetched for ever.
    pub(super) fn discard(&mut self, keep: usize) -> usize {
        self.progress = Progress::Fetching;
        self.error = None;
        self.records.truncate(if self.is_paused { keep } else { keep.max(self.records.first_chunk_size()) })
    }

    /// Returns the error that is due. That of an undecodable batch follows the records before the batch.
    pub(super) fn take_error(&mut self) -> Option<FetchError> {
        self.error.take_if(|error| !error.is_undecodable() || self.records.is_empty())
    }
}
