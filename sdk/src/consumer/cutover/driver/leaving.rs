//! Leaving a cluster.

use std::{
    fmt,
    sync::Arc,
    time::{Duration, Instant},
};

use tracing::{error, info, warn};
use zms_core::routing::route::GroupRoute;

use super::{ClientState, Connected, Driver, READING_INTERVAL, READING_LIMIT};
use crate::{
    consumer::{
        control::context::Phase,
        cutover::{
            itinerary::is_migrating,
            observer::Observer,
            switch::{DrainMonitor, Leave, Reading},
        },
        member::{Member, close::REJOIN_TIMEOUT, connect::Connecting},
        options::mode::Mode,
        worker::pool::Pool,
    },
    engine::Membership,
};

/// How long a consumer on a detour waits for the log to stop growing after it has handled the initial backlog.
const DETOUR_GRACE: Duration = Duration::from_secs(5);

impl Driver {
    pub(super) fn may_leave(&mut self, joined: &mut Connected) -> Option<Leave> {
        // A migration that began after the route returned needs the member here. The detour waits for its end.
        let returns = self.itinerary.includes(&joined.member.route);
        let is_home = joined.member.route.cluster.name == self.latest.cluster.name;
        if self.itinerary.is_empty() || (returns && is_home && is_migrating(&self.latest)) {
            (joined.departure, joined.observer, joined.detour) = (None, None, None);
        }
        let departure = joined.departure.as_mut()?;
        let now = Instant::now();
        if self.latest.suspended || self.context.shared.pauses.now().is_any() {
            departure.hold(now);
        }
        if now < joined.next_reading {
            return None;
        }
        let reading = match joined.observer.take() {
            Some(observer) => Ok(observer),
            None => Observer::open(&*self.engine, &joined.member.route, &self.options.mode),
        };
        let assigned = &joined.member.assigned;
        let reading =
            reading.and_then(|observer| joined.observer.insert(observer).look(Some(assigned), READING_LIMIT));
        let now = Instant::now();
        let grace = if returns {
            Some(Duration::ZERO)
        } else {
            self.itinerary.is_on_detour().then_some(DETOUR_GRACE)
        };
        let leave = departure.observe(now, reading).or_else(|| departure.caught_up(now, grace?));
        let is_confirmed = self.confirm_next_cluster(joined);
        joined.next_reading = Instant::now() + READING_INTERVAL;
        leave.filter(|_| is_confirmed)
    }

    pub(super) fn depart(&mut self, joined: Connected, leave: Leave) -> ClientState {
        let Some(next) = self.itinerary.next() else { return ClientState::Connected(Box::new(joined)) };
        self.count_switch(&joined.member.route, &next, leave);
        let mut member = joined.member;
        self.drain(&mut member);
        if !matches!(leave, Leave::Unreachable { .. }) {
            self.final_commit(&mut member);
        }
        let pool = self.part_from(member, Instant::now());
        self.retire(pool);
        self.context.enter(Phase::Opening);
        ClientState::Connecting(Connecting::towards(next, true))
    }

    pub(super) fn count_switch(&self, from: &GroupRoute, to: &GroupRoute, leave: Leave) {
        let stats = &self.context.shared.stats;
        stats.switches.increment();
        let returns = self.itinerary.includes(from);
        let (group, from, to) = (&from.group, &from.cluster.name, &to.cluster.name);
        if leave == Leave::Drained {
            info!(%group, %from, %to, "moving to the new cluster: {leave}");
        } else if returns {
            info!(%group, %from, %to, "leaving the cluster to drain another; the consumer returns afterwards");
        } else {
            self.count_abandoned_drain(leave.backlog());
            error!(%group, %from, %to, "moving to the new cluster although the old one is not finished: {leave}");
        }
    }

    /// Gives up the pending visits, and reports each cluster that stays undrained. A restarted consumer reads only the
    /// cluster that the route names.
    pub(super) fn abandon_itinerary(&mut self, station: &ClientState, cause: &str) {
        for route in self.itinerary.abandon(station.route()) {
            let departure = match station {
                ClientState::Connected(joined) if Arc::ptr_eq(&route, station.route()) => {
                    joined.departure.as_ref()
                }
                _ => None,
            };
            let backlog = departure.and_then(DrainMonitor::backlog);
            if backlog != Some(0) {
                self.report_abandoned_drain(&route, backlog, &cause);
            }
        }
    }

    pub(super) fn report_abandoned_drain(
        &self,
        route: &GroupRoute,
        records: Option<i64>,
        cause: &dyn fmt::Display,
    ) {
        self.count_abandoned_drain(records);
        let (group, cluster) = (&route.group, &route.cluster.name);
        warn!(%group, %cluster, topic = %route.topic, records,
              "the cluster was not drained: {cause}; check `zmsctl group lag {group} --cluster {cluster}`");
    }

    fn count_abandoned_drain(&self, records: Option<i64>) {
        let stats = &self.context.shared.stats;
        stats.forced_switches.increment();
        stats.passed_over_abandoned.add_u64(records.map_or(0, i64::unsigned_abs));
    }

    /// Replaces the client of a recreated topic. librdkafka would ignore the new leaders if their epochs are lower
    /// than those of the deleted topic.
    pub(super) fn reopen_on_new_topic(&mut self, mut member: Member) -> ClientState {
        self.drain(&mut member);
        member.assigned.reset_for_new_topic(member.control());
        self.context.shared.stats.rebuilds.increment();
        self.context.enter(Phase::Opening);
        let away = Connecting::towards(Arc::clone(&member.route), member.moved);
        let pool = Some(Box::new(self.part_from(member, Instant::now() + REJOIN_TIMEOUT)));
        ClientState::Connecting(Connecting { resumes: true, pool, ..away })
    }

    /// Ends a membership in good order; waits for the client's end at most until `patience` ends.
    pub(super) fn leave(&mut self, mut member: Member, patience: Instant) -> Pool {
        self.finish(&mut member);
        self.part_from(member, patience)
    }

    /// Ends what runs, and commits it.
    pub(super) fn finish(&self, member: &mut Member) {
        self.drain(member);
        self.final_commit(member);
    }

    /// Closes the client of a member that has finished.
    pub(super) fn part_from(&mut self, member: Member, patience: Instant) -> Pool {
        let (client, pool) = member.into_parts();
        self.closers.close(client, patience);
        pool
    }

    /// Where the group was on this cluster, for a member that is to share its messages in another way: then positions are
    /// kept under another name, where there may be none. `None` when nothing changes in that.
    pub(super) fn inherited_offsets(&self, member: &Member, next: &GroupRoute) -> Option<Vec<i64>> {
        let options = &self.options.mode;
        let membership = |route: &GroupRoute| Mode::of(options, route).map(|mode| mode.membership());
        let next_is = membership(next);
        if membership(&member.route) == next_is {
            return None;
        }
        let group = &next.group;
        if next_is == Ok(Membership::Alone) {
            warn!(%group, "the registry has made it a broadcast group: every message is handled here from now on");
        } else {
            warn!(%group, "the registry has made it a group that shares its messages: what was handled since it last did may be handled again");
        }
        let observer = Observer::open(&*self.engine, &member.route, options);
        let reading = observer.and_then(|observer| observer.look(Some(&member.assigned), READING_LIMIT));
        let reading = reading.unwrap_or_else(|error| {
            warn!(%group, %error, "where the group was is not known; what has no position begins at the oldest message");
            Reading::default()
        });
        let unknown = -1;
        let position = |partition| reading.positions.get(&partition).copied().unwrap_or(unknown);
        Some((0..reading.partitions).map(position).collect())
    }

    pub(super) fn drain(&self, member: &mut Member) {
        let left = member.drain(self.drained_by());
        if left > 0 {
            self.context.shared.stats.drain_timeouts.increment();
            warn!(group = %member.route.group, cluster = %member.route.cluster.name, handlers = left,
                  "leaving the cluster while handlers still run; their messages are not committed");
        }
    }

    fn final_commit(&self, member: &mut Member) {
        member.final_commit(self.drained_by());
    }

    /// When a member that leaves, but not for good, waits no longer for what is under way.
    fn drained_by(&self) -> impl Fn() -> Instant {
        let stop = &self.context.stop;
        let limit = Instant::now() + self.options.drain_limit;
        move || stop.deadline().map_or(limit, |deadline| limit.min(deadline.handlers))
    }
}
