//! Makes a broker fail a single request.

use std::{
    io::{Read, Write},
    iter,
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
        self.fail_next_write(topic, move |request| {
            let mut direct = TcpStream::connect(&address).expect("the broker is running");
            direct.write_all(request).expect("the broker reads the request");
            direct.read_exact(&mut [0; 4]).expect("the broker responds");
        });
    }

    fn fail_next_write(&self, topic: &str, before: impl Fn(&[u8]) + Send + Sync + 'static) {
        let name = topic.as_bytes().to_vec();
        let is_done = AtomicBool::new(false);
        self.proxy().expect("a proxied cluster").before_requests(move |bytes| {
            for request in requests(bytes) {
                // The API key follows the length of the request.
                if request.get(4..6) == Some(&PRODUCE.to_be_bytes())
                    && let Some(start) = request.windows(name.len()).position(|window| window == name)
                    && !is_done.swap(true, Ordering::SeqCst)
                {
                    before(request);
                    request[start] = b'-';
                }
            }
        });
    }
}

/// Splits the bytes of one read, which has several requests if the client has sent them in quick succession.
pub(super) fn requests(mut bytes: &mut [u8]) -> impl Iterator<Item = &mut [u8]> {
    iter::from_fn(move || {
        let length = 4 + u32::from_be_bytes(*bytes.first_chunk()?) as usize;
        bytes.split_off_mut(..length.min(bytes.len()))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_read_is_split_into_its_requests() {
        let mut bytes = *b"\0\0\0\x01a\0\0\0\x02bc\0\0\0\x09d";
        let bodies: Vec<_> = requests(&mut bytes).map(|request| &request[4..]).collect();
        assert_eq!(bodies, [&b"a"[..], b"bc", b"d"]);
    }
}
