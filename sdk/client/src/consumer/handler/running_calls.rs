//! Remembers the calls into the application that may outlive the log which they were told of.
//!
//! A thread cannot be interrupted. A handler or a callback may therefore go on after its topic has migrated or was
//! created again, and then seek to an offset of the earlier log.

use std::sync::{Arc, Weak};

use parking_lot::Mutex;

/// A callback's call, or the handlers of one assignment.
pub(crate) trait Call: Send + Sync {
    /// Returns `true` if it is running for `partition` of another log than `log_id`.
    fn is_of_other_log(&self, partition: i32, log_id: &str) -> bool;
}

/// The calls of one topic of a subscription.
#[derive(Default)]
pub(crate) struct RunningCalls(Mutex<Vec<Weak<dyn Call>>>);

impl RunningCalls {
    /// Remembers `call` until its last reference is dropped.
    pub(crate) fn add(&self, call: &Arc<impl Call + 'static>) {
        let mut calls = self.0.lock();
        calls.retain(|call| call.strong_count() > 0);
        calls.push(Arc::<_>::downgrade(call) as Weak<dyn Call>);
    }

    pub(crate) fn any_of_other_log(&self, partition: i32, log_id: &str) -> bool {
        let calls: Vec<_> = self.0.lock().iter().filter_map(Weak::upgrade).collect();
        calls.iter().any(|call| call.is_of_other_log(partition, log_id))
    }
}
