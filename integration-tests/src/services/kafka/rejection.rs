//! Makes a broker fail a single request.

use std::{
    io::{Read, Write},
    net::TcpStream,
    sync::atomic::{AtomicBool, Ordering},
};

use super::Broker;

const PRODUCE: i16 = 0;

impl Broker {
    /// Changes the topic's name in the next produce request for it. The broker stores nothing, and responds
    /// with an error that clients retry, as it does before it has created a partition's log.
    ///
    /// # Panics
    /// If the broker has no proxy.
    pub fn reject_next_write(&self, topic: &str) {
        self.fail_next_write(topic, |_| ());
    }

    /// Like [`reject_next_write`](Self::reject_next_write), but the broker stores the records first.
    /// A client sees the same when the leader has timed out waiting for a replica.
    ///
    /// # Panics
    /// If the broker has no proxy.
    pub fn store_and_fail_next_write(&self, topic: &str) {
        let address = self.direct_address();
        self.fail_next_write(topic, move |bytes| {
            let length = u32::from_be_bytes(*bytes.first_chunk().expect("a request begins with its length"));
            let mut direct = TcpStream::connect(&address).expect("the broker is running");
            direct.write_all(&bytes[..4 + length as usize]).expect("the broker reads the request");
            direct.read_exact(&mut [0; 4]).expect("the broker responds");
        });
    }

    fn fail_next_write(&self, topic: &str, before: impl Fn(&[u8]) + Send + Sync + 'static) {
        let name = topic.as_bytes().to_vec();
        let is_done = AtomicBool::new(false);
        self.proxy().expect("a proxied cluster").before_requests(move |bytes| {
            // The API key follows the length of the request.
            if bytes.get(4..6) == Some(&PRODUCE.to_be_bytes())
                && let Some(start) = bytes.windows(name.len()).position(|window| window == name)
                && !is_done.swap(true, Ordering::SeqCst)
            {
                before(bytes);
                bytes[start] = b'-';
            }
        });
    }
}
