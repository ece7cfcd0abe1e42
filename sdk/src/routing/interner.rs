//! Values that many have alike, kept once.

use std::sync::{Arc, Mutex, PoisonError, Weak};

/// More values than there are clusters: beyond it they are kept one by one.
const MOST: usize = 256;

/// The values in use, each for all that say the same.
#[derive(Debug)]
pub(super) struct Interner<T>(
    // Short: values are compared.
    Mutex<Vec<Weak<T>>>,
);

impl<T> Default for Interner<T> {
    fn default() -> Self {
        Self(Mutex::default())
    }
}

impl<T: PartialEq> Interner<T> {
    /// The one that says the same as `value`; itself, if it is the first.
    pub(super) fn one(&self, value: T) -> Arc<T> {
        let mut known = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(one) = known.iter().filter_map(Weak::upgrade).find(|one| **one == value) {
            return one;
        }
        let one = Arc::new(value);
        known.retain(|known| known.strong_count() > 0);
        if known.len() < MOST {
            known.push(Arc::downgrade(&one));
        }
        one
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn equal_values_are_one_as_long_as_somebody_has_it() {
        let common = Interner::default();
        let [a, again, b] = ["a", "a", "b"].map(|text| common.one(text.to_owned()));
        assert!(Arc::ptr_eq(&a, &again) && !Arc::ptr_eq(&a, &b));
        drop((a, again));
        common.one("c".to_owned());
        assert_eq!(common.0.lock().unwrap().len(), 2, "b and c");
    }
}
