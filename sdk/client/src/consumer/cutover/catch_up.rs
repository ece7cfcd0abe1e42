//! Reads the former stays of the topic that a consumer has not finished, while its cutover machine rests.
//!
//! The consumer acknowledges no migration meanwhile, so the next one waits for it. A failover does not.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use tracing::{error, info};
use zms_core::{
    metadata::name::ClusterName,
    routing::{
        cutover::{
            ClientTarget, DrainMonitor, DrainObstacle, DrainOutcome, is_given_up, is_migrating, route_on,
        },
        history::{Arrival, Cursor, End, Gap, Loss, Next, Stay, Visit},
        route::GroupRoute,
    },
    zmsctl,
};

use super::{
    CutoverDriver,
    client::{ClientDriver, ClientState},
    locate::{history_of, history_up_to},
    probe::GroupOffsetsProbe,
};
use crate::consumer::{
    control::{context::Phase, worker_monitor::WorkerMonitor},
    member::connect::Connecting,
    partition::{assigned::AssignedPartitions, later_stay::LaterStay},
    scheduler::Sleeper,
    status::health::Cause,
};

/// How long the consumer waits for a usable entry of a former cluster before it looks again.
const ENTRY_POLL: Duration = Duration::from_secs(1);

/// The end of a consumer's way through the former stays. It has no visit if the topic has lost its history.
#[derive(Default)]
pub(super) struct Arrived {
    visit: Option<Visit>,
    /// See [`Cursor::deferred`].
    deferred: Option<String>,
}

/// Watches how far the reader, or its whole group, has got in one stay.
struct Progress {
    stay: String,
    route: Arc<GroupRoute>,
    limit: Option<Vec<i64>>,
    monitor: DrainMonitor,
    probe: GroupOffsetsProbe,
    /// Whether the readings began after the consumer had committed the offsets that its service has stored.
    has_own_commits: bool,
}

impl CutoverDriver {
    /// Returns the cursor of a standalone reader whose topic has migrated. Nothing waits for such a reader,
    /// so it may need any time for the source. The machine follows a failover or a manual switch itself.
    pub(super) fn falls_behind(&self, route: &GroupRoute) -> Option<Cursor> {
        let is_standalone = self.client.options.mode.standalone && !self.machine.is_switching();
        let (history, current) = history_of(route).filter(|_| is_standalone)?;
        let own = history.index_of(&self.stay);
        let (source, later) = history.stays.get(own..=current)?.split_first()?;
        let is_for_machine = match later {
            [] => true,
            [next] => source.end == End::Failover || next.arrival == Arrival::Switch,
            _ => false,
        };
        (!is_for_machine && source.cluster == *self.machine.primary().cluster())
            .then(|| Cursor::resuming(self.machine.failover_source().unwrap_or(&self.stay)))
    }

    /// Reads each stay from `cursor` on, and starts a new machine on the route's cluster. Returns early if
    /// the subscription is stopped.
    pub(super) async fn catch_up(
        &mut self,
        cursor: Cursor,
        client: ClientState,
        sleeper: &Sleeper,
    ) -> ClientState {
        match self.read_stays(cursor, client, None, sleeper).await {
            (client, Some(Arrived { visit, deferred })) => {
                self.start_machine(client, visit, deferred.as_deref())
            }
            (client, None) => client,
        }
    }

    /// Reads each stay from `cursor` up to the one with the id `until`, or else up to the route's.
    pub(super) async fn read_stays(
        &mut self,
        mut cursor: Cursor,
        mut client: ClientState,
        until: Option<&str>,
        sleeper: &Sleeper,
    ) -> (ClientState, Option<Arrived>) {
        let (topic, mut workers) = (self.latest_route.topic.clone(), WorkerMonitor::new());
        let mut progress = None::<Progress>;
        while self.client.context.stop.deadline().is_none() {
            let route = self.skip_to_latest_route();
            let Some((history, current)) = history_up_to(&route).filter(|_| route.topic == topic) else {
                return (client, Some(Arrived::default()));
            };
            let current = until.map_or(current, |until| history.index_of(until));
            let visit = match cursor.next(&history, current) {
                Next::Read(visit) => visit,
                Next::Report(gap) => {
                    self.client.report_gap(&gap);
                    continue;
                }
                Next::Follow(visit) => {
                    let deferred = cursor.deferred().map(str::to_owned);
                    return (client, Some(Arrived { visit: Some(visit), deferred }));
                }
            };
            let outcome = if is_given_up(&route) {
                Some(DrainOutcome::Lost(Loss::GivenUp))
            } else {
                let later = history.stays.get(cursor.index(&history) + 1..=current).unwrap_or_default();
                let outcome;
                (client, outcome) = self.read_stay(client, &visit, later, &route, &mut progress);
                outcome
            };
            // A lag of 0 would end the visit, although producers may still send there.
            let lag = progress.as_ref().filter(|it| it.stay == visit.stay.id).map(|it| it.monitor.lag());
            if let Some(lag) = lag {
                cursor.set_unread(lag.filter(|lag| *lag > 0 || outcome.is_some()));
            }
            match outcome {
                Some(DrainOutcome::Lost(loss)) if lag.flatten() != Some(0) => {
                    cursor.give_up(&history, loss).inspect(|gap| self.client.report_gap(gap));
                }
                Some(_) => cursor.finish(&history),
                None => {
                    self.replays.poll(&self.client, &mut client);
                    workers.check(&self.client.context, &self.client.options);
                    let is_open = progress.as_ref().is_some_and(|it| it.stay == visit.stay.id);
                    let idle = Instant::now() + ENTRY_POLL;
                    sleeper.sleep_until(if is_open { self.client.next_poll(&client) } else { idle }).await;
                }
            }
        }
        (client, None)
    }

    /// Polls the client on the cluster of a stay once. Returns the outcome if the visit is over.
    fn read_stay(
        &mut self,
        mut client: ClientState,
        visit: &Visit,
        later: &[Stay],
        latest: &Arc<GroupRoute>,
        progress: &mut Option<Progress>,
    ) -> (ClientState, Option<DrainOutcome>) {
        let (stay, now) = (&visit.stay, self.started.elapsed());
        let Some(route) = route_on(latest, &stay.cluster) else {
            self.client.wait_for(&stay.cluster, "its entry is not usable");
            let client = self.client.leave(client, ClientTarget::active(Arc::clone(latest)));
            self.client.publish(&client, latest);
            *progress = None;
            return (client, None);
        };
        progress.take_if(|it| it.stay != stay.id || it.route != route || it.limit != stay.limit);
        if progress.is_none() {
            self.client.note_later_stays(later, latest);
            client = self.client.enter_stay(client, ClientTarget::active(Arc::clone(&route)), Some(visit));
        }
        let progress = progress.get_or_insert_with(|| self.watch(stay, route));
        client = self.client.poll(client, latest, true);
        client.commit_in(&stay.id);
        if !progress.has_own_commits && client.assigned().is_some_and(has_committed_stored_offsets) {
            *progress = Progress { has_own_commits: true, ..self.watch(stay, Arc::clone(&progress.route)) };
        }
        let Progress { monitor, probe, has_own_commits, .. } = progress;
        if latest.suspended || self.client.context.shared.pauses.is_any() {
            monitor.excuse(now);
        }
        let outcome = probe.poll(&client).and_then(|reading| {
            let outcome = monitor.observe(now, reading.as_ref().ok().and_then(|offsets| offsets.first()));
            outcome
                .or_else(|| monitor.caught_up(now, Duration::ZERO).filter(|_| self.has_ended(stay, latest)))
        });
        let outcome = outcome.filter(|it| *has_own_commits || matches!(it, DrainOutcome::Lost(_)));
        match monitor.obstacle(now).filter(|_| outcome.is_none()) {
            None | Some(DrainObstacle::Stalled) if stay.is_sealed && monitor.lag() > Some(0) => {
                let reopen = zmsctl!("topic reopen {} --cluster {}", latest.topic, stay.cluster);
                self.client.wait_for(&stay.cluster, &format!("its seal rejects reads until `{reopen}`"));
            }
            Some(obstacle) => self.client.wait_for(&stay.cluster, &obstacle.to_string()),
            None => self.client.set_obstacle(None),
        }
        (client, outcome)
    }

    /// Returns whether the records that a stay has now are all that the consumer must read here. A member
    /// gets the late records of a running migration from its secondary, but a standalone reader has none.
    fn has_ended(&self, stay: &Stay, route: &GroupRoute) -> bool {
        stay.limit.is_some()
            || match stay.end {
                End::Final(_) => true,
                End::Cutover(_) => !(self.client.options.mode.standalone && is_migrating(route)),
                End::Open | End::Failover => false,
            }
    }

    fn watch(&self, stay: &Stay, route: Arc<GroupRoute>) -> Progress {
        let timeouts = self.client.options.drain_timeouts;
        let monitor = DrainMonitor::new(self.started.elapsed(), &route.cluster, 0, timeouts);
        let connections = vec![(Arc::clone(&route.cluster), None)];
        let probe = GroupOffsetsProbe::new(&self.client, &route, monitor.query.clone(), connections);
        let limit = stay.limit.clone();
        let (probe, has_own_commits) =
            (probe.up_to(limit.clone()), self.client.options.start_offsets.is_none());
        Progress { stay: stay.id.clone(), route, probe, limit, monitor, has_own_commits }
    }
}

/// Until then, the commits may be those of a database that has since been restored.
fn has_committed_stored_offsets(assigned: &AssignedPartitions) -> bool {
    assigned.has_asked_callbacks() && assigned.committer.is_up_to_date(&assigned.epochs())
}

impl ClientDriver {
    /// Puts the client on the cluster of `target`, where it reads as `visit` says.
    pub(super) fn enter_stay(
        &mut self,
        client: ClientState,
        target: ClientTarget,
        visit: Option<&Visit>,
    ) -> ClientState {
        let (from, to) = (Arc::clone(client.route()), &target.route);
        let is_there = from.cluster.name == to.cluster.name && from.topic == to.topic;
        let client = if is_there && client.assigned().is_some() {
            let rejoin = client.target().must_rejoin_for(&target);
            self.update(client, target, rejoin)
        } else {
            if let Some(Stay { cluster, .. }) =
                visit.map(|it| &it.stay).filter(|_| client.assigned().is_some())
            {
                info!(group = %from.group, from = %from.cluster.name, to = %cluster,
                    "leaving a former cluster of the topic for the next one");
                self.context.shared.stats.switches.increment();
            }
            self.leave(client, target)
        };
        *self.context.shared.visit.lock() = visit.cloned();
        if let Some(assigned) = client.assigned() {
            *assigned.read_limits.lock() = visit.and_then(|visit| visit.stay.limit.clone());
        }
        client
    }

    /// Tells the seeks which stays follow the one that the consumer reads.
    fn note_later_stays(&self, stays: &[Stay], route: &GroupRoute) {
        let later = stays.iter().map(|stay| {
            let unusable = || format!("the entry of cluster {} is not usable", stay.cluster);
            let clients = if stay.cluster == route.cluster.name {
                self.lookup_clients(route)
            } else {
                route_on(route, &stay.cluster).ok_or_else(unusable).and_then(|it| self.lookup_clients(&it))
            };
            LaterStay {
                stay: stay.clone(),
                engine: Arc::clone(&self.engine),
                spec: clients.map(|it| it.spec),
            }
        });
        *self.context.shared.later_stays.lock() = later.collect();
    }

    /// Closes any open client, and prepares one on `target` that has no start offsets but those of its visit.
    fn leave(&mut self, client: ClientState, target: ClientTarget) -> ClientState {
        if client.route().topic != target.route.topic {
            return self.restart(client, target);
        }
        if client.assigned().is_some() {
            self.context.enter(Phase::Opening);
        }
        // A final commit would wait for a cluster that does not respond.
        let has_obstacle = self.context.view().obstacle.is_some();
        self.retire(client, !has_obstacle);
        ClientState::Connecting(Connecting { resumes: true, ..Connecting::new(target, false) })
    }

    /// Reports that the consumer does not get on with a former cluster.
    pub(super) fn wait_for(&self, cluster: &ClusterName, reason: &str) {
        let reason = format!("the topic's older records on this cluster come first, and {reason}");
        self.set_obstacle(Some(Cause::Move { cluster: cluster.clone(), reason }));
    }

    pub(super) fn set_obstacle(&self, obstacle: Option<Cause>) {
        let before = std::mem::replace(&mut self.context.view().obstacle, obstacle.clone());
        if let Some(cause) = obstacle.filter(|_| before.is_none()) {
            error!(group = %self.context.group, ?cause, "the consumer is waiting");
        }
    }

    fn report_gap(&self, Gap { cluster, records, loss }: &Gap) {
        self.count_abandoned(*records);
        error!(group = %self.context.group, %cluster, records,
            "the reader may miss records of this cluster: {loss}");
    }

    pub(super) fn count_abandoned(&self, records: Option<i64>) {
        let stats = &self.context.shared.stats;
        stats.forced_switches.increment();
        stats.passed_over_abandoned.add_u64(records.map_or(0, i64::unsigned_abs));
    }
}
