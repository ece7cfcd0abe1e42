//! The text that names one partition of one copy of a topic.
//!
//! Services keep it in their databases, so a later release must derive the same text from the same facts.

use std::{collections::BTreeMap, sync::Arc};

use zms_core::{
    consumer::{commit_metadata::TopicId, log_table::CopyName},
    metadata::name::{ClusterName, TopicName},
    routing::route::GroupRoute,
};

use crate::engine::{ListedLog, LogState};

/// One copy of a topic, on one cluster.
#[derive(Debug, Clone)]
pub(crate) enum TopicCopy {
    /// Kafka gives each topic a random id when it creates it.
    Identified(TopicId),
    /// For brokers without topic ids: the copy's name, and the log ids that the engine has listed.
    Named(CopyName, Arc<BTreeMap<i32, String>>),
}

impl TopicCopy {
    /// `retirements` counts the earlier copies of the topic that were deleted on that cluster.
    pub(crate) fn named(cluster: &ClusterName, topic: &TopicName, retirements: i64) -> Self {
        Self::Named(CopyName::new(cluster, topic, retirements), Arc::default())
    }

    pub(crate) fn of_route(route: &GroupRoute) -> Self {
        let cluster = &route.cluster.name;
        let retirements = route.moving.as_ref().map_or(0, |it| it.record.value.retirements(cluster));
        Self::named(cluster, &route.topic, retirements)
    }

    /// Takes over the ids that the engine lists. An unchecked one does not replace an earlier one, because
    /// its partition may still be delivering records of that log.
    pub(crate) fn adopt(&mut self, logs: &BTreeMap<i32, ListedLog>) {
        let Self::Named(_, ids) = self else { return };
        let ids = Arc::make_mut(ids);
        for (partition, log) in logs {
            if log.state != LogState::Unchecked || !ids.contains_key(partition) {
                ids.insert(*partition, log.id.clone());
            }
        }
    }

    pub(crate) fn log_id(&self, partition: i32) -> String {
        match self {
            Self::Identified(id) => format!("{id}-{partition}"),
            Self::Named(name, ids) => ids.get(&partition).cloned().unwrap_or_else(|| name.log_id(partition)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_texts_that_services_have_stored_stay_the_same() {
        let identified = TopicCopy::Identified(TopicId::new(0xabc).unwrap());
        assert_eq!(identified.log_id(7), "00000000000000000000000000000abc-7");
        let named =
            |retirements| TopicCopy::named(&"a".parse().unwrap(), &"orders".parse().unwrap(), retirements);
        assert_eq!(named(0).log_id(0), "40859695ed81c6d5f585754db8fc7fdf-0");
        assert_eq!(named(1).log_id(12), "40859695ec81c6d5f585754db8fc7ea4-12");
    }
}
