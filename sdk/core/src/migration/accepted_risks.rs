//! Stores how a migration was requested, for every coordinator that resumes it: the risks that the operator
//! has accepted, the wait for plain producers, and whether another topic has taken this one along.

use std::time::Duration;

use super::{Record, Risk, Write, WriteOp};
use crate::metadata::{
    json_tree::{Value, object},
    name::TopicName,
    path,
};

const FIELD: &str = "accepted";
const TAKEN_ALONG: &str = "takenAlong";
const AWAITS_PRODUCERS: &str = "awaitsProducers";
const NAMES: [(Risk, &str); 11] = [
    (Risk::ConsumerRestarts, "consumerRestarts"),
    (Risk::StrandedConsumers, "strandedConsumers"),
    (Risk::StrandedProducers, "strandedProducers"),
    (Risk::DeniedClients, "deniedClients"),
    (Risk::HistoryLoss, "historyLoss"),
    (Risk::FewerReplicas, "fewerReplicas"),
    (Risk::UnderMinIsr, "underMinIsr"),
    (Risk::ShorterRetention, "shorterRetention"),
    (Risk::CleanupPolicy, "cleanupPolicy"),
    (Risk::SmallerMessageLimit, "smallerMessageLimit"),
    (Risk::Unchecked, "unchecked"),
];

impl Record {
    /// Whether this migration was started with `risk` accepted.
    pub fn accepts(&self, risk: Risk) -> bool {
        let names = self.accepted_risks().unwrap_or_default();
        names.iter().filter_map(Value::as_str).any(|name| NAMES.contains(&(risk, name)))
            || (risk == Risk::ConsumerRestarts && self.accepts(Risk::StrandedConsumers))
    }

    /// Whether this migration passed the preflight checks. Version 0.1.0 does not run them.
    pub fn had_preflight(&self) -> bool {
        self.accepted_risks().is_some()
    }

    /// Whether this migration was started because the topic is a retry or dead-letter topic of another one.
    pub fn was_taken_along(&self) -> bool {
        self.others.get(TAKEN_ALONG).is_some_and(|id| id.as_str() == Some(&self.id))
    }

    /// Returns how long the source must have had no write before this migration closes it.
    pub fn awaits_producers(&self) -> Option<Duration> {
        let field = self.others.get(AWAITS_PRODUCERS)?;
        let quiet_ms = field.get("quietMs")?.as_u64()?;
        (field.get("id")?.as_str()? == self.id).then_some(Duration::from_millis(quiet_ms))
    }

    fn accepted_risks(&self) -> Option<Vec<Value>> {
        let field = self.others.get(FIELD)?;
        let risks = field.get("risks")?.as_array()?;
        (field.get("id")?.as_str()? == self.id).then(|| risks.to_vec())
    }
}

impl Write {
    /// Adds the accepted risks to the record that this write stores, for [`Record::accepts`].
    #[must_use]
    pub fn accepting(self, topic: &TopicName, accepts: impl Fn(Risk) -> bool) -> Self {
        let risks: Vec<_> = NAMES.iter().filter(|(risk, _)| accepts(*risk)).map(|(_, name)| *name).collect();
        self.with_field(topic, FIELD, |id| object!({ "id": id, "risks": risks }))
    }

    /// Marks the record that this write stores, for [`Record::was_taken_along`].
    #[must_use]
    pub fn taken_along(self, topic: &TopicName) -> Self {
        self.with_field(topic, TAKEN_ALONG, |id| id.into())
    }

    /// Sets [`Record::awaits_producers`] in the record that this write stores.
    #[must_use]
    pub fn awaiting_producers(self, topic: &TopicName, period: Duration) -> Self {
        let quiet_ms = u64::try_from(period.as_millis()).unwrap_or(u64::MAX);
        self.with_field(topic, AWAITS_PRODUCERS, |id| object!({ "id": id, "quietMs": quiet_ms }))
    }

    /// The value names the migration, because an older release keeps an unknown field in the next one.
    fn with_field(mut self, topic: &TopicName, name: &str, value: impl FnOnce(&str) -> Value) -> Self {
        let path = path::migration(topic);
        let op = self.ops.iter_mut().find(|op| op.path() == path);
        if let Some(WriteOp::Create { data, .. } | WriteOp::Set { data, .. }) = op
            && let Ok(Some(mut record)) = Record::parse(&path, data)
        {
            record.others.set(name, Some(value(&record.id)));
            *data = record.encode();
        }
        self
    }
}
