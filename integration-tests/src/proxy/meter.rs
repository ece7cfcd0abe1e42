//! Attributes the bytes of one connection to Kafka's API keys.

use std::collections::VecDeque;

use super::{ApiKey, Direction, Traffic};

/// Requests with `acks=0` get no response, so the oldest are forgotten beyond this number.
const MAX_UNANSWERED: usize = 1 << 16;
/// The first byte of a TLS connection. A Kafka request that began with it would have over 350 MiB.
const TLS_HANDSHAKE: u8 = 0x16;

/// Counts one connection's traffic, however reads divide its frames.
#[derive(Debug, Default)]
pub(super) struct Meter {
    is_kafka: bool,
    request: Frame,
    response: Frame,
    /// The correlation ids and keys of the requests that await a response, oldest first.
    unanswered: VecDeque<([u8; 4], ApiKey)>,
}

/// The frame that is passing in one direction.
#[derive(Debug, Default)]
struct Frame {
    /// The start of a frame, until its correlation id has arrived.
    header: Vec<u8>,
    key: Option<ApiKey>,
    /// The bytes after the header that have yet to pass.
    remaining: usize,
}

impl Meter {
    pub(super) fn new(is_kafka: bool) -> Self {
        Self { is_kafka, ..Self::default() }
    }

    pub(super) fn count(&mut self, mut bytes: &[u8], direction: Direction, traffic: &mut Traffic) {
        while self.is_kafka && !bytes.is_empty() {
            let frame = self.frame(direction);
            let length = frame.remaining.min(bytes.len());
            if length > 0 {
                frame.remaining -= length;
                add(length, frame.key, direction, traffic);
                bytes = &bytes[length..];
            } else if frame.header.is_empty() && bytes[0] == TLS_HANDSHAKE {
                self.is_kafka = false;
            } else {
                frame.header.push(bytes[0]);
                self.parse_header(direction, traffic);
                bytes = &bytes[1..];
            }
        }
        add(bytes.len(), None, direction, traffic);
    }

    /// Counts the header if it is complete. A request has its key and version between the length and the
    /// correlation id.
    fn parse_header(&mut self, direction: Direction, traffic: &mut Traffic) {
        let (length, key) = match (direction, self.frame(direction).header.as_chunks::<4>().0) {
            (Direction::ToServer, &[length, [high, low, ..], id]) => {
                let key = ApiKey(i16::from_be_bytes([high, low]));
                if self.unanswered.len() == MAX_UNANSWERED {
                    self.unanswered.pop_front();
                }
                self.unanswered.push_back((id, key));
                traffic.entry(Some(key)).requests += 1;
                (length, Some(key))
            }
            (Direction::ToClient, &[length, id]) => (length, self.answer(id)),
            _ => return,
        };
        let frame = self.frame(direction);
        add(frame.header.len(), key, direction, traffic);
        frame.key = key;
        frame.remaining =
            (length.len() + u32::from_be_bytes(length) as usize).saturating_sub(frame.header.len());
        frame.header.clear();
    }

    /// A broker responds in order, so the requests before this one will get no response.
    fn answer(&mut self, id: [u8; 4]) -> Option<ApiKey> {
        let position = self.unanswered.iter().position(|(waiting, _)| *waiting == id)?;
        self.unanswered.drain(..=position).next_back().map(|(_, key)| key)
    }

    fn frame(&mut self, direction: Direction) -> &mut Frame {
        match direction {
            Direction::ToServer => &mut self.request,
            Direction::ToClient => &mut self.response,
        }
    }
}

fn add(bytes: usize, key: Option<ApiKey>, direction: Direction, traffic: &mut Traffic) {
    let counts = traffic.entry(key);
    match direction {
        Direction::ToServer => counts.request_bytes += bytes as u64,
        Direction::ToClient => counts.response_bytes += bytes as u64,
    }
}
