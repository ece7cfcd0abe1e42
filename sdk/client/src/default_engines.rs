//! The built-in engines. They are listed here because the `engine` module must not import an adapter.

use std::sync::Arc;

use zms_core::metadata::BrokerKind;

use crate::{
    engine::{Engine, Engines, migration::MigrationEngine},
    kafka::KafkaEngine,
};

impl Default for Engines {
    fn default() -> Self {
        let engines = add(Self::empty(), BrokerKind::Kafka, KafkaEngine::new());
        #[cfg(feature = "rocketmq")]
        let engines = add(engines, BrokerKind::RocketMq, crate::rocketmq::RocketMqEngine::new());
        engines
    }
}

fn add(engines: Engines, kind: BrokerKind, engine: impl Engine + MigrationEngine) -> Engines {
    let engine = Arc::new(engine);
    engines.with(kind.clone(), Arc::clone(&engine) as _).with_migration(kind, engine)
}
