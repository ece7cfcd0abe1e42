//! Reads the facts about a cluster that decide a new consumer's fetch settings.

use std::time::Duration;

use zms_core::consumer::assignor::MIGRATION_CLIENT_ID;

use crate::{
    engine::{ConsumerSpec, admin_spec::admin_spec},
    kafka::{
        admin::{KafkaAdmin, identity::IdentityCheck},
        ffi::{deadline, remaining},
        tiered,
        tokens::TokenCache,
    },
};

/// The timeout for a cluster that may be down, which must not delay the consumer for long.
const SHORT_TIMEOUT: Duration = Duration::from_secs(1);
/// The timeout for a cluster that has just responded.
const TIMEOUT: Duration = Duration::from_secs(5);
/// The size of a cluster that does not respond. Too high a guess only makes fetches smaller.
const ASSUMED_BROKERS: usize = 8;

pub(super) struct ClusterFacts {
    /// Whether the consumer needs [`tiered::FETCH_WAIT_MS`].
    pub(super) needs_longer_wait: bool,
    /// The number of brokers from which the consumer can fetch at once.
    pub(super) brokers: usize,
}

impl ClusterFacts {
    /// Blocks.
    pub(super) fn read(spec: &ConsumerSpec, identity: Option<&IdentityCheck>, tokens: &TokenCache) -> Self {
        if spec.client_id == MIGRATION_CLIENT_ID {
            return Self { needs_longer_wait: false, brokers: ASSUMED_BROKERS };
        }
        if let Some(check) = identity {
            return Self::ask(spec, check.admin(), TIMEOUT);
        }
        let admin = KafkaAdmin::open(&admin_spec(&spec.cluster, &spec.properties), tokens);
        Self::ask(spec, admin.as_ref().ok(), SHORT_TIMEOUT)
    }

    fn ask(spec: &ConsumerSpec, admin: Option<&KafkaAdmin>, timeout: Duration) -> Self {
        let deadline = deadline(timeout);
        let brokers = admin.and_then(|admin| admin.fetch_sources(&spec.topic, timeout));
        let has_own_wait = spec.properties.iter().any(|(name, _)| name == tiered::FETCH_WAIT);
        let may_be_tiered = |admin| tiered::needs_longer_wait(admin, &spec.topic, remaining(deadline));
        Self {
            needs_longer_wait: !has_own_wait && admin.is_none_or(may_be_tiered),
            brokers: brokers.unwrap_or(ASSUMED_BROKERS),
        }
    }
}
