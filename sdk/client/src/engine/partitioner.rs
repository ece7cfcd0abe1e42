//! An application's function that chooses the partition of a keyed record.

use std::{
    fmt,
    panic::{AssertUnwindSafe, catch_unwind},
    sync::Arc,
};

use zms_core::text::plural;

use super::failure::{EngineError, FailureKind};
use crate::util::panic::panic_message;

type Function = dyn Fn(&[u8], i32) -> i32 + Send + Sync;

/// The function passed to [`ProducerOptions::partitioner`](crate::producer::ProducerOptions::partitioner). Only clones of one
/// another are equal.
#[derive(Clone)]
pub struct Partitioner(Arc<AssertUnwindSafe<Box<Function>>>);

impl Partitioner {
    pub(crate) fn new(function: impl Fn(&[u8], i32) -> i32 + Send + Sync + 'static) -> Self {
        Self(Arc::new(AssertUnwindSafe(Box::new(function))))
    }

    /// Returns the partition of `key` in a topic with this many partitions.
    ///
    /// # Errors
    /// [`FailureKind::Rejected`] if the function panics or chooses a partition that does not exist.
    pub fn partition(&self, key: &[u8], partitions: i32) -> Result<i32, EngineError> {
        let reason = match catch_unwind(AssertUnwindSafe(|| (self.0.0)(key, partitions))) {
            Ok(partition) if (0..partitions).contains(&partition) => return Ok(partition),
            Ok(partition) => {
                format!(
                    "the partitioner chose partition {partition}, but the topic has {}",
                    plural(partitions, "partition")
                )
            }
            Err(panic) => format!("the partitioner panicked: {}", panic_message(panic)),
        };
        Err(EngineError { kind: FailureKind::Rejected, reason })
    }
}

impl PartialEq for Partitioner {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}

impl Eq for Partitioner {}

impl fmt::Debug for Partitioner {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Partitioner")
    }
}
