//! Overwrites integer fields, such as error codes, in a Kafka broker's responses.

use std::collections::HashMap;
use std::ops::Range;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
use std::sync::{Arc, Weak};
use std::time::Duration;

use super::schema::{RESPONSES, Schema};
use super::{Direction, Protocol, Proxy, field_finder};
use crate::services::ServiceError;

const PORTS: [&str; 3] =
    ["Metadata.Brokers.Port", "FindCoordinator.Port", "FindCoordinator.Coordinators.Port"];

/// A proxy that changes the responses of a cluster with one broker and without TLS.
///
/// It puts its own port in place of the broker's. Its clients therefore stay with it, and other clients of
/// the cluster are not affected.
#[derive(Debug)]
pub struct RewritingProxy {
    proxy: Proxy,
    ports: Vec<Rewrite>,
}

impl RewritingProxy {
    /// Listens on a free loopback port in front of the broker at the loopback address `broker`. Needs a JDK.
    ///
    /// # Errors
    /// When no port is free.
    ///
    /// # Panics
    /// If `broker` is not an IP address with a port, or Kafka's schemas cannot be read.
    pub fn start(broker: &str) -> Result<Self, ServiceError> {
        Self::with_round_trip(broker, Duration::ZERO)
    }

    /// Like [`start`](Self::start), and delays the traffic.
    ///
    /// # Errors
    /// As [`start`](Self::start).
    ///
    /// # Panics
    /// As [`start`](Self::start).
    pub fn with_round_trip(broker: &str, round_trip: Duration) -> Result<Self, ServiceError> {
        let broker: std::net::SocketAddr = broker.parse().expect("a socket address");
        let proxy = Proxy::listen(broker.port(), round_trip, Protocol::RewrittenKafka)?;
        let mut this = Self { proxy, ports: Vec::new() };
        this.ports = PORTS.map(|field| this.set(field, this.proxy.port().into())).into();
        Ok(this)
    }

    /// Returns the underlying proxy, which has the address for clients.
    pub fn proxy(&self) -> &Proxy {
        &self.proxy
    }

    /// Sets `field` in all responses, and in every element of an array. The names are those of Kafka's
    /// schemas, as in `Metadata.Topics.ErrorCode`.
    ///
    /// # Panics
    /// If Kafka has no such API.
    pub fn set(&self, field: &'static str, value: i64) -> Rewrite {
        self.set_in(field, value, 0..usize::MAX)
    }

    /// Like [`set`](Self::set), for some of the responses that have the field. The next one has the number 0.
    ///
    /// # Panics
    /// If Kafka has no such API.
    pub fn set_in(&self, field: &'static str, value: i64, responses: Range<usize>) -> Rewrite {
        let mut path: Vec<_> = field.split('.').collect();
        let name = format!("{}Response", path.remove(0));
        let schema = RESPONSES.values().find(|schema| schema.name == name).expect("an API of Kafka");
        let rule = Arc::new(Rule { schema, path, value, responses, seen: AtomicUsize::new(0) });
        self.proxy.shared.lock().rules.push(Arc::downgrade(&rule));
        Rewrite(rule)
    }
}

/// A change to responses, which lasts until this is dropped.
#[derive(Debug)]
#[must_use]
pub struct Rewrite(Arc<Rule>);

impl Rewrite {
    /// Returns the number of responses that have been changed.
    pub fn count(&self) -> usize {
        self.0.seen.load(SeqCst).min(self.0.responses.end).saturating_sub(self.0.responses.start)
    }
}

#[derive(Debug)]
pub(super) struct Rule {
    schema: &'static Schema,
    path: Vec<&'static str>,
    value: i64,
    responses: Range<usize>,
    seen: AtomicUsize,
}

impl Rule {
    fn apply(&self, response: &mut [u8], version: i16) {
        let places = field_finder::find(&self.path, response, version, self.schema).unwrap_or_default();
        if !places.is_empty() && self.responses.contains(&self.seen.fetch_add(1, SeqCst)) {
            let value = self.value.to_be_bytes();
            for place in places {
                response[place.clone()].copy_from_slice(&value[value.len() - place.len()..]);
            }
        }
    }
}

/// Assembles the frames of one connection, and applies rules to its responses.
#[derive(Debug, Default)]
pub(super) struct Rewriter {
    partial_request: Vec<u8>,
    partial_response: Vec<u8>,
    /// The requests that await a response, by correlation id.
    unanswered: HashMap<[u8; 4], Request>,
}

#[derive(Debug)]
struct Request {
    api_key: i16,
    version: i16,
}

impl Rewriter {
    /// Returns the frames that `bytes` complete.
    pub(super) fn pass(&mut self, bytes: &[u8], direction: Direction, rules: &[Weak<Rule>]) -> Vec<u8> {
        let mut complete = Vec::new();
        self.partial(direction).extend_from_slice(bytes);
        while let Some(mut frame) = take_frame(self.partial(direction)) {
            match direction {
                Direction::ToServer => self.note_request(&frame[4..]),
                Direction::ToClient => self.rewrite(&mut frame[4..], rules),
            }
            complete.append(&mut frame);
        }
        complete
    }

    fn note_request(&mut self, request: &[u8]) {
        if let [api, id, ..] = request.as_chunks::<4>().0 {
            let api_key = i16::from_be_bytes([api[0], api[1]]);
            let version = i16::from_be_bytes([api[2], api[3]]);
            self.unanswered.insert(*id, Request { api_key, version });
        }
    }

    fn rewrite(&mut self, response: &mut [u8], rules: &[Weak<Rule>]) {
        let Some((id, response)) = response.split_first_chunk_mut::<4>() else { return };
        let Some(request) = self.unanswered.remove(id) else { return };
        for rule in rules.iter().filter_map(Weak::upgrade).filter(|it| it.schema.api_key == request.api_key) {
            rule.apply(response, request.version);
        }
    }

    fn partial(&mut self, direction: Direction) -> &mut Vec<u8> {
        match direction {
            Direction::ToServer => &mut self.partial_request,
            Direction::ToClient => &mut self.partial_response,
        }
    }
}

/// Removes the first frame, including its length, if it is complete.
pub(super) fn take_frame(bytes: &mut Vec<u8>) -> Option<Vec<u8>> {
    let end = 4 + u32::from_be_bytes(*bytes.first_chunk()?) as usize;
    let rest = (end <= bytes.len()).then(|| bytes.split_off(end))?;
    Some(std::mem::replace(bytes, rest))
}
