//! Interferes with the transactions of a broker's clients.

use super::{Broker, wire::request};

const ADD_PARTITIONS_TO_TXN: i16 = 24;
const WRITE_TXN_MARKERS: i16 = 27;

impl Broker {
    /// Calls `action` before a client adds partitions to its transaction, and so before it writes to them.
    ///
    /// # Panics
    /// If the broker has no proxy.
    pub fn before_transactional_writes(&self, action: impl Fn() + Send + Sync + 'static) {
        self.proxy().expect("a proxied cluster").before_requests(move |bytes| {
            // The request is small, and the connection to the coordinator is otherwise idle.
            let length = u32::try_from(bytes.len().saturating_sub(4)).unwrap_or(0);
            if bytes.starts_with(&[&length.to_be_bytes()[..], &ADD_PARTITIONS_TO_TXN.to_be_bytes()].concat())
            {
                action();
            }
        });
    }

    /// Returns a function that appends a control batch of an unknown producer to partition 0 of `topic`.
    ///
    /// # Panics
    /// If the name has more than 126 bytes. The function panics if the broker does not respond.
    pub fn marker_writer(&self, topic: &str) -> impl Fn() + Send + Sync + use<> {
        // A compact length is one more than the count.
        const ONE: &[u8] = &[2];
        const NO_TAGS: &[u8] = &[0];
        const ABORT: &[u8] = &[0];
        let length = i8::try_from(topic.len() + 1).expect("a short name").to_be_bytes();
        let partition = 0_i32.to_be_bytes();
        let topics = [ONE, &length, topic.as_bytes(), ONE, &partition, NO_TAGS].concat();
        let producer_and_epoch = [&i64::from(i32::MAX).to_be_bytes()[..], &0_i16.to_be_bytes()].concat();
        let coordinator_epoch = 0_i32.to_be_bytes();
        let body = [NO_TAGS, ONE, &producer_and_epoch, ABORT, &topics, &coordinator_epoch, NO_TAGS, NO_TAGS]
            .concat();
        let address = self.direct_address();
        move || drop(request(&address, WRITE_TXN_MARKERS, 1, &body).expect("the broker responds"))
    }
}
