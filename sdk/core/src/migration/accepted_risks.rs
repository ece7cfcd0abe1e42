//! Stores the risks that an operator accepted at the start of a migration, for every coordinator that resumes it.

use super::{Record, Risk, Write, WriteOp};
use crate::metadata::{
    json_tree::{Value, object},
    name::TopicName,
    path,
};

const FIELD: &str = "accepted";
const NAMES: [(Risk, &str); 9] = [
    (Risk::StrandedConsumers, "strandedConsumers"),
    (Risk::StrandedProducers, "strandedProducers"),
    (Risk::DeniedClients, "deniedClients"),
    (Risk::HistoryLoss, "historyLoss"),
    (Risk::FewerReplicas, "fewerReplicas"),
    (Risk::UnderMinIsr, "underMinIsr"),
    (Risk::ShorterRetention, "shorterRetention"),
    (Risk::CleanupPolicy, "cleanupPolicy"),
    (Risk::SmallerMessageLimit, "smallerMessageLimit"),
];

impl Record {
    /// Whether this migration was started with `risk` accepted.
    pub fn accepts(&self, risk: Risk) -> bool {
        let names = self.accepted_risks().unwrap_or_default();
        names.iter().filter_map(Value::as_str).any(|name| NAMES.contains(&(risk, name)))
    }

    /// Whether this migration passed the preflight checks. Version 0.1.0 does not run them.
    pub fn had_preflight(&self) -> bool {
        self.accepted_risks().is_some()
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
    pub fn accepting(mut self, topic: &TopicName, accepts: impl Fn(Risk) -> bool) -> Self {
        let path = path::migration(topic);
        let op = self.ops.iter_mut().find(|op| op.path() == path);
        if let Some(WriteOp::Create { data, .. } | WriteOp::Set { data, .. }) = op
            && let Ok(Some(mut record)) = Record::parse(&path, data)
        {
            let risks: Vec<_> =
                NAMES.iter().filter(|(risk, _)| accepts(*risk)).map(|(_, name)| *name).collect();
            record.others.set(FIELD, Some(object!({ "id": record.id.as_str(), "risks": risks })));
            *data = record.encode();
        }
        self
    }
}
