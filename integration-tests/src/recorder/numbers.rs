//! Checks for tests that choose each message themselves, and send a decimal number as its payload.

use std::collections::BTreeMap;

use zms_sdk::Delivery;

use super::Recorder;

/// Returns the number in a message's payload.
///
/// # Panics
/// If the payload is not a decimal number.
pub fn number_of(delivery: &Delivery) -> usize {
    let text = String::from_utf8_lossy(delivery.payload().unwrap_or_default());
    text.parse().unwrap_or_else(|_| panic!("`{text}` is not a number"))
}

impl Recorder {
    /// Returns the [number](number_of) of every call.
    pub fn numbers(&self) -> Vec<usize> {
        self.select(|it| Some(number_of(it)))
    }

    /// Returns the numbers of the calls for a partition, on any cluster.
    pub fn numbers_in(&self, partition: i32) -> Vec<usize> {
        self.select(|it| (it.partition() == partition).then(|| number_of(it)))
    }

    /// Returns the numbers of the calls by key. Messages without a key are listed under the empty key.
    pub fn numbers_by_key(&self) -> BTreeMap<Vec<u8>, Vec<usize>> {
        let mut numbers = BTreeMap::<_, Vec<usize>>::new();
        for it in self.deliveries() {
            numbers.entry(it.key().unwrap_or_default().to_vec()).or_default().push(number_of(&it));
        }
        numbers
    }

    /// Asserts that exactly the ascending numbers in `expected` were handled, in any order.
    ///
    /// # Panics
    /// If a number is missing, unexpected or repeated.
    #[track_caller]
    pub fn assert_once(&self, expected: impl IntoIterator<Item = usize>) {
        let mut numbers = self.numbers();
        numbers.sort_unstable();
        assert_eq!(numbers, Vec::from_iter(expected));
    }

    /// Asserts that the numbers of each key increase.
    ///
    /// # Panics
    /// If they do not.
    #[track_caller]
    pub fn assert_ordered(&self) {
        for numbers in self.numbers_by_key().values() {
            for pair in numbers.windows(2) {
                assert!(pair[0] < pair[1], "{} follows {}", pair[1], pair[0]);
            }
        }
    }
}
