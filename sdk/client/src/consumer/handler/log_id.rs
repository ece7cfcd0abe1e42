//! The text that names one partition of one copy of a topic.
//!
//! Services keep it in their databases, so a later release must derive the same text from the same facts.

use zms_core::{
    consumer::commit_metadata::TopicId,
    metadata::name::{ClusterName, TopicName},
    routing::route::GroupRoute,
};

/// The parameters of the 128-bit FNV-1a hash.
const FNV_BASIS: u128 = 0x6c62_272e_07bb_0142_62b8_2175_6295_c58d;
const FNV_PRIME: u128 = (1 << 88) + 0x13b;

/// One copy of a topic, on one cluster.
#[derive(Debug, Clone, Copy)]
pub(crate) enum TopicCopy {
    /// Kafka gives each topic a random id when it creates it.
    Identified(TopicId),
    /// The hash of what the registry knows, for brokers without topic ids.
    Named(u128),
}

impl TopicCopy {
    /// `retirements` counts the earlier copies of the topic that were deleted on that cluster.
    pub(crate) fn named(cluster: &ClusterName, topic: &TopicName, retirements: i64) -> Self {
        let text = format!("{cluster}/{topic}/{retirements}");
        Self::Named(
            text.bytes().fold(FNV_BASIS, |hash, byte| (hash ^ u128::from(byte)).wrapping_mul(FNV_PRIME)),
        )
    }

    pub(crate) fn of_route(route: &GroupRoute) -> Self {
        let cluster = &route.cluster.name;
        let retirements = route.moving.as_ref().map_or(0, |it| it.record.value.retirements(cluster));
        Self::named(cluster, &route.topic, retirements)
    }

    pub(crate) fn log_id(self, partition: i32) -> String {
        match self {
            Self::Identified(id) => format!("{id}-{partition}"),
            Self::Named(hash) => format!("{hash:032x}-{partition}"),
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
