//! Keeps a running consumer until new settings for its cluster or group are known to work.
//!
//! A background thread probes the new settings, again and again while they fail. Everything else in a route, such as a
//! migration or a suspension, takes effect at once. Brokers check some settings only when a member joins; if they refuse
//! those, the consumer returns to the previous settings.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use crossbeam_channel::TryRecvError;
use tracing::error;
use zms_core::{
    consumer::assignor::ASSIGNOR_PROPERTY,
    routing::{cutover::same_cluster, route::GroupRoute},
};

use super::{ClientDriver, ClientState};
use crate::{
    consumer::{
        member::connect::RECONNECT_BACKOFF,
        options::{
            client_spec::consumer_spec,
            mode::Mode,
            overrides::{describe_refused, usable},
        },
        partition::assigned::AssignedPartitions,
        status::health::{Failure, PersistentFailureKind},
    },
    util::background::BackgroundQuery,
};

const PROBE_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a member waits for the others to give up the classic protocol. Each first finishes its calls,
/// which by default may take nearly as long.
const PROTOCOL_SWITCH_TIMEOUT: Duration = Duration::from_secs(300);

/// New settings that have not worked yet.
pub(super) struct PendingSettings {
    /// The latest route, with the new settings.
    route: Arc<GroupRoute>,
    stage: Stage,
    failures: u32,
    failure: Option<String>,
}

enum Stage {
    ProbeAt(Instant),
    Probing(BackgroundQuery<Result<(), String>>),
    /// The probe succeeded and the old client is closed.
    Joining {
        previous: Arc<GroupRoute>,
        since: Instant,
    },
    /// Not retried until the settings change: each attempt would rebalance the group.
    RolledBack,
}

impl PendingSettings {
    pub(super) fn failure(&self) -> Option<String> {
        self.failure.clone()
    }

    fn fail(&mut self, reason: String) {
        if self.failure.is_none() {
            let (group, cluster) = (&self.route.group, &self.route.cluster.name);
            error!(%group, %cluster, reason, "the new settings do not work; the consumer keeps the previous ones");
        }
        self.failure = Some(reason);
        self.failures = self.failures.saturating_add(1);
        self.stage = Stage::ProbeAt(Instant::now() + RECONNECT_BACKOFF.delay(self.failures, u64::MAX));
    }
}

impl ClientDriver {
    /// Returns the route to follow now: `route`, but with the current settings if its own have to be probed first.
    pub(in crate::consumer::cutover) fn defer_new_settings(
        &mut self,
        state: &ClientState,
        route: Arc<GroupRoute>,
        is_switching: bool,
    ) -> Arc<GroupRoute> {
        let current = state.route();
        let pending = self.pending_settings.take().filter(|pending| same_settings(&pending.route, &route));
        let has_had_client = !matches!(state, ClientState::Connecting(connecting) if !connecting.resumes);
        let is_leaving = is_switching && !same_cluster(&current.cluster, &route.cluster);
        if !has_had_client
            || is_leaving
            || current.topic != route.topic
            || current.cluster.name != route.cluster.name
        {
            return route;
        }
        let pending = pending.map(|pending| PendingSettings { route: Arc::clone(&route), ..pending });
        if same_settings(current, &route) {
            self.pending_settings = pending.filter(|pending| matches!(pending.stage, Stage::Joining { .. }));
            return route;
        }
        let deferred = with_settings_of(current, &route);
        self.pending_settings = pending.or(Some(PendingSettings {
            route,
            stage: Stage::ProbeAt(Instant::now()),
            failures: 0,
            failure: None,
        }));
        deferred
    }

    /// Advances the check of new settings without blocking. Returns the route to follow when they have passed the probe, or
    /// have to be rolled back.
    pub(in crate::consumer::cutover) fn poll_settings(
        &mut self,
        state: &ClientState,
    ) -> Option<Arc<GroupRoute>> {
        let mut pending = self.pending_settings.take()?;
        let is_joined = state.assigned().is_some_and(AssignedPartitions::is_joined);
        let failure = self.context.health_monitor.present().failure;
        let mut next = None;
        match std::mem::replace(&mut pending.stage, Stage::RolledBack) {
            Stage::ProbeAt(due) if Instant::now() >= due => match self.probe(state.route(), &pending.route) {
                Ok(probe) => pending.stage = Stage::Probing(probe),
                Err(reason) => pending.fail(reason),
            },
            Stage::Probing(probe) => match probe.try_recv() {
                Err(TryRecvError::Empty) => pending.stage = Stage::Probing(probe),
                Ok(Ok(())) if failure.is_some() || !can_roll_back(state.route(), &pending.route) => {
                    return Some(pending.route);
                }
                Ok(Ok(())) => {
                    (pending.stage, pending.failure) =
                        (Stage::Joining { previous: Arc::clone(state.route()), since: Instant::now() }, None);
                    next = Some(Arc::clone(&pending.route));
                }
                result => {
                    self.context.shared.stats.open_failures.increment();
                    pending.fail(
                        result.ok().and_then(Result::err).unwrap_or_else(|| "the probe panicked".to_owned()),
                    );
                }
            },
            Stage::Joining { .. } if is_joined => return None,
            Stage::Joining { previous, since } => match failure.filter(|it| is_final(it, since.elapsed())) {
                Some(failure) => {
                    pending.fail(failure.reason);
                    pending.stage = Stage::RolledBack;
                    next = Some(with_settings_of(&previous, &pending.route));
                }
                None => pending.stage = Stage::Joining { previous, since },
            },
            // The previous settings have stopped working too, for example because their password was revoked.
            Stage::RolledBack
                if is_joined && failure.is_some_and(|it| it.kind == PersistentFailureKind::Denied) =>
            {
                pending.stage = Stage::ProbeAt(Instant::now());
            }
            unchanged => pending.stage = unchanged,
        }
        self.pending_settings = Some(pending);
        next
    }

    fn probe(
        &self,
        current: &GroupRoute,
        route: &GroupRoute,
    ) -> Result<BackgroundQuery<Result<(), String>>, String> {
        // The previous value of a mistyped setting is better than its default. A new address or password cannot wait.
        let own = &self.options.properties;
        let (known, mut refused) = (usable(current, own).1, usable(route, own).1);
        refused.retain(|setting| !known.contains(setting));
        if let Some(reason) =
            describe_refused(&refused).filter(|_| current.cluster.same_client(&route.cluster))
        {
            return Err(reason);
        }
        let spec = consumer_spec(route, &self.options, &Mode::of(&self.options.mode, route)?)?;
        let engine = Arc::clone(&self.engine);
        BackgroundQuery::once("zms-probe", self.context.shared.wakeup.waker(), move || {
            engine.probe_consumer(&spec, PROBE_TIMEOUT).map_err(|error| error.reason)
        })
        .map_err(|error| format!("cannot start a thread to probe the settings: {error}"))
    }
}

pub(super) fn same_settings(one: &GroupRoute, other: &GroupRoute) -> bool {
    one.cluster.same_client(&other.cluster) && one.consumer == other.consumer
}

fn with_settings_of(source: &GroupRoute, route: &GroupRoute) -> Arc<GroupRoute> {
    Arc::new(GroupRoute {
        cluster: Arc::clone(&source.cluster),
        consumer: source.consumer.clone(),
        ..route.clone()
    })
}

/// Returns whether a failure of a member that has been joining for `waited` condemns its new settings.
fn is_final(failure: &Failure, waited: Duration) -> bool {
    // The coordinator refuses `group.protocol=consumer` like this while the group has classic members. If this
    // member returned to the classic protocol, it would keep the others from switching in turn.
    let awaits_others = failure.reason.contains("GroupIdNotFound") && waited < PROTOCOL_SWITCH_TIMEOUT;
    failure.kind != PersistentFailureKind::Ended && !awaits_others
}

/// The coordinator refuses a new assignor until the last member with the old one has left, so a rollback would keep the
/// group from ever changing it.
fn can_roll_back(previous: &GroupRoute, next: &GroupRoute) -> bool {
    same_cluster(&previous.cluster, &next.cluster)
        && previous.consumer.get(ASSIGNOR_PROPERTY) == next.consumer.get(ASSIGNOR_PROPERTY)
}

#[cfg(test)]
mod tests {
    use zms_core::metadata::{ClusterSpec, name::ClusterName};

    use super::*;
    use crate::consumer::options::mode::tests::route;

    #[test]
    fn another_address_name_id_or_override_needs_a_new_client() {
        let with_cluster = |change: fn(&mut ClusterSpec)| {
            let mut changed = route();
            change(Arc::make_mut(&mut changed.cluster));
            same_settings(&route(), &changed)
        };
        assert!(with_cluster(|cluster| cluster.changed.0 += 1));
        assert!(!with_cluster(|cluster| cluster.bootstrap = "h:2".to_owned()));
        assert!(!with_cluster(|cluster| cluster.name = ClusterName::new("renamed").unwrap()));
        assert!(!with_cluster(|cluster| cluster.kafka_id = Some("id-1".to_owned())));
        let consumer = [("sessionTimeout".to_owned(), "10s".to_owned())].into();
        assert!(!same_settings(&route(), &GroupRoute { consumer, ..route() }));
    }
}
