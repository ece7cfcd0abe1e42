//! Tries a migration's reads on a topic and a group that every broker has.

use futures_util::future::try_join_all;
use zms_core::migration::PendingDeliveries;

use super::{RocketMqAdmin, pending::add_pending};
use crate::{
    engine::{EngineError, FailureKind},
    rocketmq::{broker::Broker, name_server::UNIVERSAL_TOPIC, names::READER_GROUP},
};

impl RocketMqAdmin {
    pub(super) async fn try_offsets(&self) -> Result<(), EngineError> {
        let read = async |broker: &Broker| {
            broker.await_dispatch().await?;
            let group = broker.group(READER_GROUP);
            unless_denied(broker.log_range(UNIVERSAL_TOPIC, 0).await)?;
            unless_denied(group.committed(UNIVERSAL_TOPIC, &[0]).await)?;
            unless_denied(group.connections().await)
        };
        try_join_all(self.cluster.all_brokers().await?.iter().map(read)).await.map(drop)
    }

    pub(super) async fn try_deliveries(&self) -> Result<(), EngineError> {
        let read = async |broker: &Broker| {
            add_pending(&mut PendingDeliveries::default(), &self.timers, broker, UNIVERSAL_TOPIC, &[]).await
        };
        try_join_all(self.cluster.all_brokers().await?.iter().map(read)).await.map(drop)
    }
}

/// An access key may have rights only on its own topics and groups.
fn unless_denied<T>(result: Result<T, EngineError>) -> Result<(), EngineError> {
    match result {
        Err(error) if error.kind != FailureKind::Denied => Err(error),
        _ => Ok(()),
    }
}
