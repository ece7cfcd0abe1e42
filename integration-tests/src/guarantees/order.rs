//! Checks the order of handler calls.

use std::collections::BTreeMap;

use zms_core::verify::Order;

use super::{Guarantee, Record, Violations};

/// The calls of one lane are sequential and in order.
#[derive(Debug)]
pub(super) struct LaneOrder {
    name: &'static str,
    /// Returns a message's lane and its sequence number in that lane.
    lane_of: fn(&Record) -> Option<(String, u64)>,
    lanes: BTreeMap<String, Order>,
    violations: Violations,
}

impl LaneOrder {
    /// Lanes are partitions, numbered by offset.
    pub(super) fn partitions() -> Self {
        Self::new("G3 order of partitions", |record| {
            Some((format!("{}/{}", record.at.cluster, record.at.partition), record.offset()?))
        })
    }

    /// Lanes are one producer's keys, numbered by the producer across partitions and clusters.
    pub(super) fn keys() -> Self {
        Self::new("G3 order of keys", |record| {
            Some((format!("key `{}` from `{}`", record.stream.key, record.stream.producer), record.number))
        })
    }

    fn new(name: &'static str, lane_of: fn(&Record) -> Option<(String, u64)>) -> Self {
        Self { name, lane_of, lanes: BTreeMap::new(), violations: Violations::default() }
    }
}

impl Guarantee for LaneOrder {
    fn name(&self) -> &'static str {
        self.name
    }

    fn started(&mut self, record: &Record) {
        let Some((lane, number)) = (self.lane_of)(record) else { return };
        if let Err(violation) = self.lanes.entry(lane.clone()).or_default().start(number) {
            self.violations.add(|| format!("{lane}: {violation} ({record})"));
        }
    }

    fn ended(&mut self, record: &Record, done: bool) {
        let Some((lane, number)) = (self.lane_of)(record) else { return };
        self.lanes.entry(lane).or_default().end(number, done);
    }

    fn verdict(&self) -> Result<(), String> {
        self.violations.verdict()
    }
}
