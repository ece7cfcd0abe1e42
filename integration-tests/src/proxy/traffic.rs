//! Counts of the bytes and requests that have passed a proxy.

use std::collections::BTreeMap;
use std::iter::Sum;

/// The kind of a Kafka request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ApiKey(pub i16);

impl ApiKey {
    /// Appends records.
    pub const PRODUCE: Self = Self(0);
    /// Reads records.
    pub const FETCH: Self = Self(1);
}

/// Requests, and the bytes in each direction, including the protocol's framing.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    /// Kafka requests. Those of other protocols and of TLS connections are not counted.
    pub requests: u64,
    /// Bytes from clients.
    pub request_bytes: u64,
    /// Bytes from the server.
    pub response_bytes: u64,
}

impl Counts {
    fn combine(self, other: Self, operation: fn(u64, u64) -> u64) -> Self {
        Self {
            requests: operation(self.requests, other.requests),
            request_bytes: operation(self.request_bytes, other.request_bytes),
            response_bytes: operation(self.response_bytes, other.response_bytes),
        }
    }
}

/// A snapshot of a proxy's counts. Bytes count when the proxy reads them, before it delays or discards them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Traffic {
    /// `None` stands for the bytes that belong to no known Kafka request.
    counts: BTreeMap<Option<ApiKey>, Counts>,
}

impl Traffic {
    /// Returns the counts of all traffic, whatever its protocol.
    pub fn total(&self) -> Counts {
        self.counts.values().fold(Counts::default(), |sum, counts| sum.combine(*counts, u64::saturating_add))
    }

    /// Returns the counts of one kind of Kafka request.
    pub fn of(&self, key: ApiKey) -> Counts {
        self.counts.get(&Some(key)).copied().unwrap_or_default()
    }

    /// Returns the traffic after an earlier snapshot.
    #[must_use]
    pub fn since(self, earlier: &Self) -> Self {
        self.combine(earlier, u64::saturating_sub)
    }

    pub(super) fn entry(&mut self, key: Option<ApiKey>) -> &mut Counts {
        self.counts.entry(key).or_default()
    }

    fn combine(mut self, other: &Self, operation: fn(u64, u64) -> u64) -> Self {
        for (key, counts) in &other.counts {
            let own = self.entry(*key);
            *own = own.combine(*counts, operation);
        }
        self
    }
}

impl Sum for Traffic {
    fn sum<I: Iterator<Item = Self>>(parts: I) -> Self {
        parts.fold(Self::default(), |sum, part| sum.combine(&part, u64::saturating_add))
    }
}
