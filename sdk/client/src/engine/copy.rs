//! The port for copying a topic's records to another cluster.

use std::time::Duration;

pub use zms_core::migration::{CopyError, CopyOffsets};

/// Copies the committed records of one topic in transactions. All calls block, and so may dropping the copier.
///
/// After an error, the next call is [`open`](Self::open) or [`fence`](Self::fence).
pub trait HistoryCopier: Send {
    /// Verifies that the source can be read and that the target offers transactions. Writes no record.
    ///
    /// # Errors
    /// [`CopyError::Refused`] if a broker refuses; any other error leaves the question open.
    fn check(&mut self) -> Result<(), CopyError>;

    /// Prevents all earlier copiers of the topic from writing, and aborts their transaction. Contacts only the target.
    ///
    /// # Errors
    /// [`CopyError`] if the target did not confirm it.
    fn fence(&mut self) -> Result<(), CopyError>;

    /// Fences earlier copiers and loads the last checkpoint of the migration with this id.
    ///
    /// # Errors
    /// [`CopyError::Invalid`] if the target has records that the checkpoint does not cover.
    fn open(&mut self, migration: &str) -> Result<CopyOffsets, CopyError>;

    /// Begins a transaction and writes records until every partition has reached its source offset in `until`, or a limit is
    /// exceeded. Returns the bytes of keys, values and headers once the target has acknowledged them.
    ///
    /// # Errors
    /// [`CopyError`]; none of the records will be committed.
    fn write(&mut self, until: &[i64], max_bytes: u64, max_time: Duration) -> Result<u64, CopyError>;

    /// Commits the written records together with a checkpoint.
    ///
    /// # Errors
    /// [`CopyError`] if the commit failed or its outcome is unknown.
    fn commit(&mut self) -> Result<CopyOffsets, CopyError>;

    /// Describes how the records copied since [`open`](Self::open) differ from the source's, with one fixed text per cause.
    fn deviations(&self) -> Vec<&'static str>;
}
