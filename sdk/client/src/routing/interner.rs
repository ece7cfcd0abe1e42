//! Shares one allocation among equal values.

use std::sync::{Arc, Weak};

use parking_lot::Mutex;

/// More than any deployment has clusters. Further values are not shared.
const MAX_VALUES: usize = 256;

/// A set of weakly held values.
#[derive(Debug)]
pub(super) struct Interner<T>(Mutex<Vec<Weak<T>>>);

impl<T> Default for Interner<T> {
    fn default() -> Self {
        Self(Mutex::default())
    }
}

impl<T: PartialEq> Interner<T> {
    /// Returns the shared value that equals `value`, adding it if there is none.
    pub(super) fn intern(&self, value: T) -> Arc<T> {
        let mut values = self.0.lock();
        if let Some(shared) = values.iter().filter_map(Weak::upgrade).find(|shared| **shared == value) {
            return shared;
        }
        let shared = Arc::new(value);
        values.retain(|value| value.strong_count() > 0);
        if values.len() < MAX_VALUES {
            values.push(Arc::downgrade(&shared));
        }
        shared
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn equal_values_are_shared_while_in_use() {
        let interner = Interner::default();
        let [a, again, b] = ["a", "a", "b"].map(|text| interner.intern(text.to_owned()));
        assert!(Arc::ptr_eq(&a, &again) && !Arc::ptr_eq(&a, &b));
        drop((a, again));
        interner.intern("c".to_owned());
        assert_eq!(interner.0.lock().len(), 2, "b and c");
    }
}
