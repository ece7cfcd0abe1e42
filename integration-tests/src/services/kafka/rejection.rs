//! Makes a broker reject a single request.

use std::sync::atomic::{AtomicBool, Ordering};

use super::Broker;

const PRODUCE: i16 = 0;

impl Broker {
    /// Changes the topic's name in the next produce request for it. The broker stores nothing, and responds
    /// with an error that clients retry, as it does before it has created a partition's log.
    ///
    /// # Panics
    /// If the broker has no proxy.
    pub fn reject_next_write(&self, topic: &str) {
        let name = topic.as_bytes().to_vec();
        let is_done = AtomicBool::new(false);
        self.proxy().expect("a proxied cluster").before_requests(move |bytes| {
            // The API key follows the length of the request.
            if bytes.get(4..6) == Some(&PRODUCE.to_be_bytes())
                && let Some(start) = bytes.windows(name.len()).position(|window| window == name)
                && !is_done.swap(true, Ordering::SeqCst)
            {
                bytes[start] = b'-';
            }
        });
    }
}
