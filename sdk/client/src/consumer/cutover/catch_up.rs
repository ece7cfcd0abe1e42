//! Reads the copies that a standalone reader has missed, before its cutover machine takes over.

use std::time::Instant;

use tracing::{error, info};
use zms_core::{
    metadata::name::ClusterName,
    migration::ClusterPlacement,
    routing::cutover::{ClientTarget, DrainOutcome},
    text::escaped,
};

use super::{
    client::{ClientDriver, ClientState},
    missed_copies::{Gap, Visit, at},
};
use crate::consumer::{
    control::worker_monitor::WorkerMonitor, member::connect::Connecting,
    partition::assigned::AssignedPartitions, scheduler::Sleeper,
};

impl ClientDriver {
    /// Gives the partitions without an offset the start of the visit.
    pub(super) fn arrive(&self, visit: &Visit) {
        if let Some(offsets) = &visit.arrival {
            self.context.shared.offset_stores.of(&visit.route.cluster.name).fill(offsets);
        }
    }

    /// Reads a copy to its end, with the timeouts of a manual switch. Returns the open client if the subscription
    /// is stopped first.
    pub(super) async fn read_missed(&mut self, visit: Visit, sleeper: &Sleeper) -> Option<ClientState> {
        let cluster = visit.route.cluster.name.clone();
        info!(topic = %visit.route.topic, %cluster, "reading the records that the reader has missed on this cluster");
        self.arrive(&visit);
        self.context.shared.read_limits.lock().clone_from(&visit.limits);
        let placement =
            ClusterPlacement { cluster: cluster.clone(), handled: true, start: None, marks: None };
        let target = ClientTarget { route: visit.route, placement };
        let connecting = Connecting::new(target.clone(), visit.arrival.is_some());
        let mut state = ClientState::Connecting(Connecting { resumes: true, ..connecting });
        let (mut workers, mut unread, mut changed_at) = (WorkerMonitor::new(), None, Instant::now());
        while unread != Some(0) {
            if self.context.stop.deadline().is_some() {
                return Some(state);
            }
            state = self.poll(state, &target.route, true);
            state.track_logs();
            workers.check(&self.context, &self.options);
            let left =
                state.assigned().and_then(|assigned| unread_offsets(assigned, visit.limits.as_deref()));
            if std::mem::replace(&mut unread, left) != left || self.context.shared.pauses.is_any() {
                changed_at = Instant::now();
            }
            let timeouts = self.options.drain_timeouts;
            let (timeout, outcome) = match unread {
                Some(_) => (timeouts.stalled, DrainOutcome::Stalled),
                None => (timeouts.unreachable, DrainOutcome::Unreachable),
            };
            if changed_at.elapsed() >= timeout {
                self.report_missed(&cluster, unread, &outcome.to_string());
                break;
            }
            sleeper.sleep_until(self.next_poll(&state)).await;
        }
        self.retire(state, true);
        *self.context.shared.read_limits.lock() = None;
        None
    }

    pub(super) fn report_gap(&self, gap: &Gap) {
        self.report_missed(&gap.cluster, gap.records, gap.reason);
    }

    fn report_missed(&self, cluster: &ClusterName, records: Option<i64>, reason: &str) {
        self.count_abandoned(records);
        error!(topic = %self.context.group, %cluster, records,
            "the reader may miss records of this cluster: {}", escaped(&reason));
    }

    pub(super) fn count_abandoned(&self, records: Option<i64>) {
        let stats = &self.context.shared.stats;
        stats.forced_switches.increment();
        stats.passed_over_abandoned.add_u64(records.map_or(0, i64::unsigned_abs));
    }
}

/// Returns `None` while the position or the end of any partition is unknown.
fn unread_offsets(assigned: &AssignedPartitions, limits: Option<&[i64]>) -> Option<i64> {
    let states = assigned.states();
    let unread = states.iter().map(|(partition, state)| {
        let epoch = state.assignment.as_ref()?;
        let end = limits.map(|limits| at(limits, *partition)).into_iter().chain(epoch.known_end()).min()?;
        Some((end - epoch.progress().tracker.position()).max(0))
    });
    unread.sum::<Option<i64>>().filter(|_| !states.is_empty())
}
