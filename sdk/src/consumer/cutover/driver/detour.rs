//! Decides whether the target of a reverted manual switch needs a visit.

use std::{sync::Arc, time::Instant};

use tracing::{info, warn};
use zms_core::routing::route::GroupRoute;

use super::{Connected, Driver, READING_LIMIT};
use crate::consumer::cutover::{
    observer::Observer,
    switch::{DrainMonitor, Leave},
};

/// Watches the next cluster from outside the group, which saves two rebalances if it has no records to handle.
pub(super) struct DetourProbe {
    route: Arc<GroupRoute>,
    observer: Option<Observer>,
    drain: DrainMonitor,
    has_backlog: bool,
}

impl Driver {
    /// Returns whether the member must go to the next cluster. Removes a detour that is drained or unreachable.
    pub(super) fn confirm_next_cluster(&mut self, joined: &mut Connected) -> bool {
        let Some(route) = self.itinerary.next_detour().cloned() else { return true };
        joined.detour.take_if(|probe| !Arc::ptr_eq(&probe.route, &route));
        let probe = joined.detour.get_or_insert_with(|| DetourProbe {
            route: Arc::clone(&route),
            observer: None,
            drain: DrainMonitor::new(Instant::now(), self.options.departure),
            has_backlog: false,
        });
        if probe.has_backlog {
            return true;
        }
        let observer = probe
            .observer
            .take()
            .map_or_else(|| Observer::open(&*self.engine, &route, &self.options.mode), Ok);
        let reading = observer.and_then(|observer| probe.observer.insert(observer).look(None, READING_LIMIT));
        let (group, cluster) = (&route.group, &route.cluster.name);
        match probe.drain.observe(Instant::now(), reading) {
            _ if probe.drain.backlog() > Some(0) => {
                warn!(%group, %cluster, "a reverted switch left records on this cluster; draining it, possibly after newer records");
                probe.has_backlog = true;
                return true;
            }
            None => return false,
            Some(Leave::Drained) => {
                info!(%group, %cluster, "the reverted switch left no records on this cluster");
            }
            Some(leave) => self.report_abandoned_drain(&route, leave.backlog(), &leave),
        }
        joined.detour = None;
        self.itinerary.skip_next(&joined.member.route);
        false
    }
}
