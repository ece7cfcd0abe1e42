//! Keeps consumers that restart again and again from blocking their group on a migration's target.
//!
//! Kafka prolongs the first rebalance of an empty group for as long as members keep arriving. A process that
//! ends meanwhile cannot leave, and the group then waits for its session, once or twice.

use std::time::Duration;

use zms_core::{migration::Phase, routing::cutover::ClientTarget};

use crate::{
    consumer::options::client_spec::{is_static_member, property},
    engine::{ConsumerSpec, Membership},
    util::clock::unix_ms,
};

/// A subscription counts as new for this long.
const NEW_FOR: Duration = Duration::from_secs(30);
/// The time from a migration's start in which the running members form the group. Kafka waits up to twice its
/// `group.initial.rebalance.delay.ms` for members that arrive together.
const FORMING_TIME: Duration = Duration::from_secs(10);
/// Kafka's default before version 3.0.
const SESSION_TIMEOUT_MS: &str = "10000";

/// How a subscription joins a cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Join {
    AsConfigured,
    Later,
    WithShortSession,
}

impl Join {
    /// `age` is that of the subscription.
    pub(super) fn choose(target: &ClientTarget, age: Duration) -> Self {
        let record = target.route.moving.as_ref().map(|moving| &moving.record.value);
        let is_new_on_target = !target.placement.handled && age < NEW_FOR;
        let Some(record) = record.filter(|record| is_new_on_target && record.phase == Phase::Prepare) else {
            return Self::AsConfigured;
        };
        // The start is by the coordinator's clock, so the subscription's own age bounds the wait.
        let since_start = Duration::from_millis(unix_ms().saturating_sub(record.started_at_ms));
        if (age..FORMING_TIME).contains(&since_start) { Self::Later } else { Self::WithShortSession }
    }

    /// Leaves the settings of a member alone if the application or the brokers determine its session.
    pub(super) fn apply(self, spec: &mut ConsumerSpec) {
        let names = ["session.timeout.ms", "heartbeat.interval.ms", "group.protocol"];
        let is_configured = is_static_member(spec) || names.iter().any(|name| property(spec, name).is_some());
        if self == Self::WithShortSession && spec.membership == Membership::Group && !is_configured {
            spec.properties.push((names[0].to_owned(), SESSION_TIMEOUT_MS.to_owned()));
        }
    }
}
