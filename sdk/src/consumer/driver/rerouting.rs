//! What a change of the group's route means.

use std::{sync::Arc, time::Instant};

use tracing::info;
use zms_core::routing::route::GroupRoute;

use super::{Driver, Joined, Station};
use crate::consumer::{closing::SUCCESSION, itinerary::Relation, opening::Away};

impl Driver {
    pub(in crate::consumer) fn news(&mut self) -> Option<Arc<GroupRoute>> {
        let route = self.route.next()?;
        self.latest = Arc::clone(&route);
        Some(route)
    }

    pub(in crate::consumer) fn reroute(&mut self, station: Station, route: Arc<GroupRoute>) -> Station {
        if station.route().topic != route.topic {
            self.abandon_itinerary(&station, "the group is bound to another topic");
            self.context.books.ledgers.clear();
        }
        let route = self.defer_new_settings(&station, route);
        self.apply_route(station, route)
    }

    pub(super) fn apply_route(&mut self, station: Station, route: Arc<GroupRoute>) -> Station {
        match station {
            Station::Away(away) => Station::Away(self.redirect(away, route)),
            Station::Joined(joined) => self.reconsider(joined, route),
        }
    }

    pub(super) fn redirect(&mut self, away: Away, route: Arc<GroupRoute>) -> Away {
        match Relation::of(&away.target, &route) {
            Relation::Same | Relation::Reopen => {
                self.itinerary.return_to(&route);
                away.redirected(route)
            }
            // Messages may wait on the cluster that it was on its way to.
            Relation::Moved if away.resumes || away.moved => {
                self.itinerary.add(route);
                away
            }
            Relation::Moved => {
                self.pools.extend(away.pool.map(|pool| *pool));
                Away::towards(route, false)
            }
            Relation::Rebound => {
                self.pools.extend(away.pool.map(|pool| *pool));
                Away::towards(route, false)
            }
        }
    }

    pub(super) fn reconsider(&mut self, mut joined: Box<Joined>, route: Arc<GroupRoute>) -> Station {
        let member = &mut joined.member;
        let group = &route.group;
        match Relation::of(&member.route, &route) {
            Relation::Same => {
                if !self.itinerary.includes(&route) {
                    // The drain now ends at the offsets that the log has when the route returns.
                    joined.departure = None;
                }
                self.itinerary.return_to(&route);
                member.follow(route);
                Station::Joined(joined)
            }
            Relation::Moved => {
                info!(%group, from = %member.route.cluster.name, to = %route.cluster.name,
                      "the group moves; what is left on the old cluster is handled first");
                self.itinerary.add(route);
                Station::Joined(joined)
            }
            Relation::Reopen => {
                info!(%group, cluster = %route.cluster.name, "other settings, or another stay on the cluster; connecting anew");
                self.itinerary.return_to(&route);
                self.context.books.stats.rebuilds.increment();
                let moved = member.moved;
                self.finish(member);
                let heritage = self.heritage(member, &route);
                let pool = Some(Box::new(self.part_from(joined.member, Instant::now() + SUCCESSION)));
                Station::Away(Away { resumes: true, pool, heritage, ..Away::towards(route, moved) })
            }
            Relation::Rebound => {
                info!(%group, from = %member.route.topic, to = %route.topic, "the group is bound to another topic");
                let pool = self.leave(joined.member, Instant::now());
                self.retire(pool);
                Station::Away(Away::towards(route, false))
            }
        }
    }
}
