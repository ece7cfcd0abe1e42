//! Finds the stay of the topic that a starting consumer is in.

use std::{
    collections::BTreeMap,
    sync::Arc,
    time::{Duration, Instant, SystemTime},
};

use zms_core::{
    metadata::{ClusterSpec, name::ClusterName},
    routing::{
        cutover::route_on,
        history::{Cursor, LogFacts, MustRead, OffsetStore, Reader, TopicHistory},
        route::GroupRoute,
    },
};

use super::{
    CutoverDriver,
    position_lookup::{LookupFailure, PositionLookup},
};
use crate::{
    consumer::{
        control::context::Phase,
        options::mode::{ManualAssign, Mode},
        scheduler::Sleeper,
        status::health::{Cause, PersistentFailureKind},
    },
    util::clock::unix_ms,
};

/// The longest time between two signs of life while the consumer waits for a lookup.
const LOOKUP_POLL: Duration = Duration::from_secs(1);

/// A lookup in progress, with the settings that it uses.
struct Pending {
    cluster: Arc<ClusterSpec>,
    lookup: PositionLookup,
    since: Instant,
}

/// Returns the stays of the route's topic, and the index of the one that the route leads to. `None` if the
/// topic has never changed its cluster, or if the route leads elsewhere, as in a gray release.
pub(super) fn history_of(route: &GroupRoute) -> Option<(TopicHistory, usize)> {
    let history = TopicHistory::new(route.moving.as_ref()?, unix_ms());
    let current = history.latest_on(&route.cluster.name)?;
    Some((history, current))
}

/// Like [`history_of`], for a consumer that is known to be in the history, and must get to its route's
/// cluster.
pub(super) fn history_up_to(route: &GroupRoute) -> Option<(TopicHistory, usize)> {
    let mut history = TopicHistory::new(route.moving.as_ref()?, unix_ms());
    // The route of a standalone reader is the topic's, whereas a group's may lag behind that.
    if route.moving.as_ref()?.node.is_none() || history.latest_on(&route.cluster.name).is_none() {
        history.end_on(&route.cluster.name);
    }
    let current = history.latest_on(&route.cluster.name)?;
    Some((history, current))
}

/// Returns whether partitions were added to the topic on the route's cluster.
pub(super) fn has_barrier(route: &GroupRoute) -> bool {
    route.moving.as_ref().is_some_and(|it| !it.record.value.barriers_on(&route.cluster.name).is_empty())
}

impl CutoverDriver {
    /// Returns `None` if the topic has no history for this consumer, or if the subscription is stopped first.
    pub(super) async fn locate(&mut self, sleeper: &Sleeper) -> Option<Cursor> {
        let (mut facts, mut pending) = (BTreeMap::new(), None::<Pending>);
        let mut topic = self.latest_route.topic.clone();
        while self.client.context.stop.deadline().is_none() {
            let route = self.skip_to_latest_route();
            if std::mem::replace(&mut topic, route.topic.clone()) != route.topic {
                (facts, pending) = (BTreeMap::new(), None);
            }
            let options = &self.client.options;
            let mode = Mode::of(&options.mode, &route).ok()?;
            let (store, partitions) = match &mode {
                Mode::Member if options.start_offsets.is_some() => (OffsetStore::Service, None),
                Mode::Member => (OffsetStore::Group, None),
                Mode::ManualAssign(ManualAssign { positions, partitions }) => (
                    if positions.is_some() { OffsetStore::Instance } else { OffsetStore::Memory },
                    partitions.as_ref(),
                ),
            };
            let consume_from = options.mode.consume_from.unwrap_or(route.consume_from);
            let reader = Reader { partitions, ..Reader::new(store, consume_from, route.moving.as_ref()?) };
            let own = &route.cluster.name;
            // The lookup also lowers the commits that a barrier is checked against.
            let cluster = if store == OffsetStore::Service && has_barrier(&route) && !facts.contains_key(own)
            {
                own.clone()
            } else {
                let has_offsets = !options.mode.start_at.is_empty();
                let (history, current) =
                    if has_offsets { history_up_to(&route) } else { history_of(&route) }?;
                match history.locate(current, &reader, &facts) {
                    Ok(cursor) => return Some(cursor),
                    Err(MustRead(cluster)) => cluster,
                }
            };
            let found = if store == OffsetStore::Memory {
                let offsets = options.mode.start_at.get(cluster.as_str()).cloned().unwrap_or_default();
                Some(LogFacts { offsets, ..LogFacts::default() })
            } else {
                self.poll_lookup(&mut pending, &route, &cluster)
            };
            if let Some(found) = found {
                facts.insert(cluster, found);
            } else {
                self.client.reject_seeks();
                self.client.context.view().last_poll = (Instant::now(), SystemTime::now());
                sleeper.sleep_until(Instant::now() + LOOKUP_POLL).await;
            }
        }
        None
    }

    /// Starts or checks the lookup on `cluster`, and reports its failures.
    fn poll_lookup(
        &self,
        pending: &mut Option<Pending>,
        route: &Arc<GroupRoute>,
        cluster: &ClusterName,
    ) -> Option<LogFacts> {
        let is_current = *cluster == route.cluster.name;
        let Some(route) = is_current.then(|| Arc::clone(route)).or_else(|| route_on(route, cluster)) else {
            self.client.wait_for(cluster, "its entry is not usable");
            return None;
        };
        pending.take_if(|pending| pending.cluster != route.cluster);
        let result = match pending {
            Some(pending) => pending.lookup.try_recv().ok()?,
            None => match self.client.look_up_position(Arc::clone(&route)) {
                Ok(lookup) => {
                    *pending =
                        Some(Pending { cluster: Arc::clone(&route.cluster), lookup, since: Instant::now() });
                    return None;
                }
                Err(reason) => Err(LookupFailure::Refused(reason)),
            },
        };
        let (context, now) = (&self.client.context, Instant::now());
        match result {
            Ok(facts) => {
                *pending = None;
                self.client.set_obstacle(None);
                context.health_monitor.watch(cluster, None, now);
                context.view().failure = None;
                context.enter(Phase::Opening);
                return Some(facts);
            }
            Err(LookupFailure::Callback { partitions, reason }) => {
                let reason = format!("the callback for start offsets: {reason}");
                self.client.set_obstacle(Some(Cause::AssignmentCallback { partitions, reason }));
            }
            Err(LookupFailure::Refused(reason)) if is_current => {
                context.health_monitor.fail(PersistentFailureKind::Refused, cluster, &reason, now);
                context.view().failure = Some(reason.clone());
                context.enter(Phase::Refused(reason));
            }
            Err(LookupFailure::Broker(error)) if is_current => {
                let since = pending.as_ref().map_or(now, |pending| pending.since);
                context.health_monitor.watch(cluster, Some((&error, since)), now);
                context.view().failure = Some(error.to_string());
            }
            Err(LookupFailure::Refused(reason)) => self.client.wait_for(cluster, &reason),
            Err(LookupFailure::Broker(error)) => self.client.wait_for(cluster, &error.reason),
        }
        None
    }
}
