//! The set of listeners for watch events.

use std::sync::{Arc, Weak};

use parking_lot::Mutex;

use super::port::ChangeListener;

/// Weakly held listeners. Dropped ones are pruned when another is added.
#[derive(Default)]
pub(super) struct Listeners(Mutex<Vec<Weak<dyn ChangeListener>>>);

impl Listeners {
    pub(super) fn add(&self, listener: Weak<dyn ChangeListener>) {
        let mut listeners = self.0.lock();
        listeners.retain(|listener| listener.strong_count() > 0);
        listeners.push(listener);
    }

    /// Returns the live listeners, so that they can be called without holding a lock.
    pub(super) fn live(&self) -> Vec<Arc<dyn ChangeListener>> {
        let listeners = self.0.lock();
        listeners.iter().filter_map(Weak::upgrade).collect()
    }
}
