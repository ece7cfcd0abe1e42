//! What a change of the group's route means.

use std::{sync::Arc, time::Instant};

use tracing::info;
use zms_core::routing::route::GroupRoute;

use super::{ClientState, Connected, Driver};
use crate::consumer::{
    cutover::itinerary::RouteChange,
    member::{close::REJOIN_TIMEOUT, connect::Connecting},
};

impl Driver {
    pub(crate) fn news(&mut self) -> Option<Arc<GroupRoute>> {
        let route = self.route.next()?;
        self.latest = Arc::clone(&route);
        Some(route)
    }

    pub(crate) fn reroute(&mut self, station: ClientState, route: Arc<GroupRoute>) -> ClientState {
        if station.route().topic != route.topic {
            self.abandon_itinerary(&station, "the group is bound to another topic");
            self.context.shared.offset_stores.clear();
        }
        let route = self.defer_new_settings(&station, route);
        self.apply_route(station, route)
    }

    pub(super) fn apply_route(&mut self, station: ClientState, route: Arc<GroupRoute>) -> ClientState {
        match station {
            ClientState::Connecting(away) => ClientState::Connecting(self.redirect(away, route)),
            ClientState::Connected(joined) => self.reconsider(joined, route),
        }
    }

    pub(super) fn redirect(&mut self, away: Connecting, route: Arc<GroupRoute>) -> Connecting {
        match RouteChange::of(&away.target, &route) {
            RouteChange::Same | RouteChange::Reopen => {
                self.itinerary.return_to(&route);
                away.redirected(route)
            }
            // Messages may wait on the cluster that it was on its way to.
            RouteChange::Moved if away.resumes || away.moved => {
                self.itinerary.add(route);
                away
            }
            RouteChange::Moved => {
                self.pools.extend(away.pool.map(|pool| *pool));
                Connecting::towards(route, false)
            }
            RouteChange::Rebound => {
                self.pools.extend(away.pool.map(|pool| *pool));
                Connecting::towards(route, false)
            }
        }
    }

    pub(super) fn reconsider(&mut self, mut joined: Box<Connected>, route: Arc<GroupRoute>) -> ClientState {
        let member = &mut joined.member;
        let group = &route.group;
        match RouteChange::of(&member.route, &route) {
            RouteChange::Same => {
                if !self.itinerary.includes(&route) {
                    // The drain now ends at the offsets that the log has when the route returns.
                    joined.departure = None;
                }
                self.itinerary.return_to(&route);
                member.follow(route);
                ClientState::Connected(joined)
            }
            RouteChange::Moved => {
                info!(%group, from = %member.route.cluster.name, to = %route.cluster.name,
                      "the group moves; what is left on the old cluster is handled first");
                self.itinerary.add(route);
                ClientState::Connected(joined)
            }
            RouteChange::Reopen => {
                info!(%group, cluster = %route.cluster.name, "other settings, or another stay on the cluster; connecting anew");
                self.itinerary.return_to(&route);
                self.context.shared.stats.rebuilds.increment();
                let moved = member.moved;
                self.finish(member);
                let inherited_offsets = self.inherited_offsets(member, &route);
                let pool = Some(Box::new(self.part_from(joined.member, Instant::now() + REJOIN_TIMEOUT)));
                ClientState::Connecting(Connecting {
                    resumes: true,
                    pool,
                    inherited_offsets,
                    ..Connecting::towards(route, moved)
                })
            }
            RouteChange::Rebound => {
                info!(%group, from = %member.route.topic, to = %route.topic, "the group is bound to another topic");
                let pool = self.leave(joined.member, Instant::now());
                self.retire(pool);
                ClientState::Connecting(Connecting::towards(route, false))
            }
        }
    }
}
