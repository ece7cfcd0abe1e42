//! The subscription's poll loop: runs the cutover machine and performs its effects.

use std::{
    sync::Arc,
    thread,
    time::{Duration, Instant},
};

use crossbeam_channel::{Receiver, bounded};
use tokio::{runtime::Handle, sync::watch};
use tracing::{error, info, warn};
use zms_core::{
    consumer::commit_metadata::StartTag,
    metadata::name::ClusterName,
    migration::{Membership, Phase as MigrationPhase, Write, Written, registration::RegistrationData},
    routing::{
        cutover::{
            AbandonCause, ClientProgress, ClientTarget, ConsumerCutover, CutoverEffect, CutoverStatus,
            DrainOutcome, is_migrating,
        },
        history::Visit,
        route::GroupRoute,
    },
    text::escaped,
    zmsctl,
};

use super::{
    client::{ClientDriver, ClientState},
    drain_lag::DrainLagMonitor,
    early_connections::EarlyConnections,
    locate::history_of,
    log_end_wait::LogEndWait,
    probe::GroupOffsetsProbe,
    replay::Replays,
    route_feed::RouteFeed,
    secondary::{Exit, SecondaryConsumer},
};
use crate::{
    consumer::{
        control::{
            context::{Phase, SubscriptionContext},
            migration_status::{Awaited, MigrationStatus},
            stop::StopDeadline,
            worker_monitor::WorkerMonitor,
        },
        member::connect::Connecting,
        options::mode::Mode,
        partition::assigned::AssignedPartitions,
        scheduler::Sleeper,
        status::{
            error::Fault,
            inspection::{MigrationView, MigrationWait},
        },
    },
    routing::MigrationWriter,
};

/// How long the primary goes without a poll while the secondary hands its client over.
const HANDOVER_WAIT: Duration = Duration::from_millis(20);
/// How long a shutdown waits for the backlog of a manual switch that has just begun.
const BACKLOG_WAIT: Duration = Duration::from_millis(500);
/// The delay after a failed write.
const WRITE_BACKOFF: Duration = Duration::from_millis(250);

/// A subscription's write access to the registry.
pub(crate) struct RegistrationHandle {
    pub(crate) writer: Arc<dyn MigrationWriter>,
    /// The runtime that awaits writes.
    pub(crate) runtime: Handle,
    /// Whether the registration declares a broadcast consumer, whatever the group's entry says.
    pub(crate) broadcast: bool,
}

/// Runs a [`ConsumerCutover`] and the primary client.
pub(crate) struct CutoverDriver {
    pub(super) machine: ConsumerCutover,
    /// The origin of the machine's clock.
    pub(super) started: Instant,
    pub(super) client: ClientDriver,
    /// The id of the last stay of the topic that the machine has settled in.
    pub(super) stay: String,
    /// The route from which that was derived.
    noted: Option<Arc<GroupRoute>>,
    routes: RouteFeed,
    pub(super) replays: Replays,
    /// The latest route as the registry has it. The machine's route keeps old settings until the primary has probed the new ones.
    pub(super) latest_route: Arc<GroupRoute>,
    secondary: Option<SecondaryConsumer>,
    /// Secondaries that are leaving their cluster.
    closing: Vec<SecondaryConsumer>,
    probes: Vec<GroupOffsetsProbe>,
    early_connections: EarlyConnections,
    drain_lag: DrainLagMonitor,
    pub(super) log_end_wait: Option<LogEndWait>,
    /// `None` if the routes do not come from a registry.
    registration: Option<RegistrationHandle>,
    /// Signals the end of the write in flight.
    write: Option<Receiver<()>>,
}

impl CutoverDriver {
    pub(crate) fn new(
        client: ClientDriver,
        mut routes: watch::Receiver<Arc<GroupRoute>>,
        registration: Option<RegistrationHandle>,
    ) -> Self {
        let route = Arc::clone(&routes.borrow_and_update());
        let membership = membership(&client, &route);
        let driver = Self {
            latest_route: Arc::clone(&route),
            machine: ConsumerCutover::new(route, membership, client.options.drain_timeouts, None),
            stay: String::new(),
            noted: None,
            started: Instant::now(),
            replays: Replays::new(routes.clone()),
            routes: RouteFeed::new(routes, client.context.shared.wakeup.waker()),
            client,
            secondary: None,
            closing: Vec::new(),
            probes: Vec::new(),
            early_connections: EarlyConnections::default(),
            drain_lag: DrainLagMonitor::default(),
            log_end_wait: None,
            registration,
            write: None,
        };
        driver.publish_status();
        driver
    }

    /// Runs until the subscription is stopped, then leaves the group. Returns the number of handlers still running.
    pub(crate) async fn run(mut self, sleeper: Sleeper) -> usize {
        let first = ClientState::Connecting(Connecting::new(self.machine.primary().clone(), false));
        let mut primary = self.start(first, &sleeper).await;
        let mut workers = WorkerMonitor::new();
        while self.client.context.stop.deadline().is_none() {
            self.reap_secondaries();
            if let Some(route) = self.routes.next() {
                primary = self.follow(primary, route, &sleeper).await;
                continue;
            }
            self.machine.poll(self.started.elapsed(), self.status());
            primary = self.perform_effects(primary);

            primary = self.client.poll(primary, self.machine.route(), self.machine.is_switching());
            primary = self.perform_effects(primary);
            if let Some(route) = self.client.poll_settings(&primary) {
                self.apply_route(route);
                primary = self.perform_effects(primary);
            }
            self.report_progress(&primary);
            primary = self.perform_effects(primary);
            self.replays.poll(&self.client, &mut primary);
            self.note_stay(&mut primary);
            self.await_log_ends(&mut primary);
            workers.check(&self.client.context, &self.client.options);
            let due = self.client.next_poll(&primary);
            sleeper.sleep_until(due).await;
        }
        // A stopped partition no longer advances over transaction markers.
        primary.track_logs();
        let end = self.backlog_deadline();
        while Instant::now() < end && self.read_backlog(&primary) {
            sleeper.sleep_until(end).await;
        }
        self.shut_down(primary)
    }

    /// Reads what the consumer has missed of its topic, and starts the machine.
    async fn start(&mut self, primary: ClientState, sleeper: &Sleeper) -> ClientState {
        match self.locate(sleeper).await {
            Some(cursor) => self.catch_up(cursor, primary, sleeper).await,
            None => self.start_machine(primary, None, None),
        }
    }

    async fn follow(
        &mut self,
        primary: ClientState,
        route: Arc<GroupRoute>,
        sleeper: &Sleeper,
    ) -> ClientState {
        let is_other_topic = route.topic != self.latest_route.topic;
        self.latest_route = Arc::clone(&route);
        if let Some(cursor) = self.falls_behind(&route) {
            self.close_secondary();
            return self.catch_up(cursor, primary, sleeper).await;
        }
        self.receive_route(&primary, route);
        let primary = self.perform_effects(primary);
        if is_other_topic && primary.assigned().is_none() {
            self.start(primary, sleeper).await
        } else {
            primary
        }
    }

    /// Replaces the machine by one on the latest route, whose stay the consumer begins as `visit` says.
    pub(super) fn start_machine(
        &mut self,
        primary: ClientState,
        mut visit: Option<Visit>,
        failover_source: Option<&str>,
    ) -> ClientState {
        let route = Arc::clone(&self.latest_route);
        let (membership, timeouts) = (membership(&self.client, &route), self.client.options.drain_timeouts);
        self.machine = ConsumerCutover::new(route, membership, timeouts, failover_source);
        (self.stay, self.noted) = (visit.as_ref().map_or_default(|visit| visit.stay.id.clone()), None);
        // A group's route can lead to a former stay, which the group then reads like any log.
        if let Some(visit) = &mut visit {
            visit.stay.limit = None;
        }
        let primary = self.client.enter_stay(primary, self.machine.primary().clone(), visit.as_ref());
        self.client.set_obstacle(None);
        self.publish_status();
        primary
    }

    /// Returns the latest route. A consumer that has no machine yet needs none of the earlier ones.
    pub(super) fn skip_to_latest_route(&mut self) -> Arc<GroupRoute> {
        if let Some(route) = std::iter::from_fn(|| self.routes.next()).last() {
            self.latest_route = route;
        }
        Arc::clone(&self.latest_route)
    }

    /// Notes the stay that the machine has settled in, for the commits, or else what its drain waits for.
    fn note_stay(&mut self, primary: &mut ClientState) {
        match self.machine.obstacle(self.started.elapsed()) {
            Some((cluster, obstacle)) => self.client.wait_for(cluster, &obstacle.to_string()),
            None => self.client.set_obstacle(self.replays.obstacle()),
        }
        let route = self.machine.route();
        if self.machine.is_switching() || primary.route().cluster.name != route.cluster.name {
            return;
        }
        if self.noted.as_ref().is_none_or(|noted| !Arc::ptr_eq(noted, route)) {
            self.noted = Some(Arc::clone(route));
            self.stay =
                history_of(route).map_or_default(|(history, current)| history.stays[current].id.clone());
        }
        // The source of a running migration may still have records for the consumer.
        if !is_migrating(route) && self.secondary.is_none() {
            primary.commit_in(&self.stay);
        }
    }

    /// Leaves most of the shutdown's time to the handlers.
    fn backlog_deadline(&self) -> Instant {
        let now = Instant::now();
        let left = self.client.context.stop.deadline().map(|it| it.handlers.saturating_duration_since(now));
        now + BACKLOG_WAIT.min(left.unwrap_or_default() / 4)
    }

    /// Takes the first readings of a manual switch, so that a shutdown can report what it leaves behind. Returns `true` while
    /// one is missing.
    fn read_backlog(&mut self, primary: &ClientState) -> bool {
        for probe in self.probes.iter_mut().filter(|probe| probe.awaits_first_lag()) {
            primary.assigned().inspect(|assigned| assigned.stop_all());
            if let Some(offsets) = probe.poll(primary) {
                self.machine.handle_offsets(self.started.elapsed(), &probe.query, offsets.as_deref().ok());
            }
        }
        self.probes.iter().any(GroupOffsetsProbe::awaits_first_lag)
    }

    fn receive_route(&mut self, primary: &ClientState, route: Arc<GroupRoute>) {
        let route = self.client.defer_new_settings(primary, route, self.machine.is_switching());
        self.apply_route(route);
    }

    fn apply_route(&mut self, route: Arc<GroupRoute>) {
        let membership = membership(&self.client, &route);
        self.machine.handle_route(route, membership);
        self.publish_status();
    }

    fn status(&self) -> CutoverStatus {
        let context = &self.client.context;
        let outage = is_migrating(self.machine.route()).then(|| context.registry_away()).flatten();
        CutoverStatus {
            is_paused: self.machine.is_switching() && context.shared.pauses.current().is_requested(),
            registry_outage: outage.unwrap_or_default(),
        }
    }

    fn reap_secondaries(&mut self) {
        self.closing.retain(|secondary| secondary.wait(Duration::ZERO).is_none());
        if let Some(failed) = self.secondary.take_if(|secondary| secondary.has_panicked()) {
            error!(group = %failed.context.group, cluster = %failed.cluster, "the secondary consumer panicked; opening another one");
            self.machine.handle_secondary_failure(self.started.elapsed());
            self.publish_status();
        }
    }

    pub(super) fn secondary_partitions(&self) -> Option<Arc<AssignedPartitions>> {
        self.secondary.as_ref()?.context.view().assigned.clone()
    }

    /// Returns `true` if a migration must not cut over yet. Its coordinator judges the source by the group's commits,
    /// but the application may still supply a lower start offset.
    fn may_return_below_commits(&self, primary: &ClientState) -> bool {
        let is_before_cutover =
            || matches!(running_migration(self.machine.route()), Some((_, Awaited::Start(_))));
        self.client.options.start_offsets.is_some()
            && is_before_cutover()
            && !primary.assigned().is_some_and(AssignedPartitions::has_asked_callbacks)
    }

    /// Tells the machine what the clients, the write and the probes have achieved, and runs the probes that it asks for.
    fn report_progress(&mut self, primary: &ClientState) {
        if self.write.take_if(|write| write.try_recv().is_ok()).is_some() {
            self.machine.handle_write_finished();
        }
        let secondary = self.secondary_partitions();
        let clients = [primary.assigned(), secondary.as_deref()];
        if !self.may_return_below_commits(primary) {
            self.machine.handle_progress(clients);
        }
        self.drain_lag.poll(&self.client, self.machine.route(), clients);

        self.early_connections.poll(&self.client, self.machine.route());
        let queries = self.machine.queries(clients);
        // A write may fail, and its query then resumes. Keeping the probe keeps its connections.
        self.probes.retain(|probe| queries.contains(&probe.query) || self.write.is_some());
        for query in &queries {
            if !self.probes.iter().any(|probe| probe.query == *query)
                && let Some(connections) = self.early_connections.to(&query.clusters)
            {
                self.probes.push(GroupOffsetsProbe::new(
                    &self.client,
                    primary.route(),
                    query.clone(),
                    connections,
                ));
            }
        }
        for probe in self.probes.iter_mut().filter(|probe| queries.contains(&probe.query)) {
            if let Some(offsets) = probe.poll(primary) {
                self.machine.handle_offsets(self.started.elapsed(), &probe.query, offsets.as_deref().ok());
            }
        }
    }

    fn perform_effects(&mut self, mut primary: ClientState) -> ClientState {
        while let Some(effect) = self.machine.next_effect() {
            // An effect may leave work for the next poll, which must not wait for a timer.
            self.client.context.shared.wakeup.notify();
            if matches!(
                effect,
                CutoverEffect::RestartPrimary(_)
                    | CutoverEffect::SwitchPrimary { .. }
                    | CutoverEffect::Promote(_)
            ) {
                *self.client.context.shared.visit.lock() = None;
                self.client.context.shared.sought_offsets.lock().clear();
            }
            let group = &self.client.context.group;
            match effect {
                CutoverEffect::UpdatePrimary { target, rejoin } => {
                    primary = self.client.update(primary, target, rejoin);
                }
                CutoverEffect::RestartPrimary(target) => primary = self.client.restart(primary, target),
                CutoverEffect::SwitchPrimary { target, outcome, lag, returns } => {
                    self.report_switch(primary.route(), target.cluster(), outcome, lag, returns);
                    primary = self.client.switch(primary, target, !matches!(outcome, DrainOutcome::Lost(_)));
                }
                CutoverEffect::Promote(target) => primary = self.promote(primary, target),
                CutoverEffect::OpenSecondary(target) => {
                    let target = self.with_latest_settings(target);
                    let switched = !target.starts_as_new_group();
                    self.start_secondary(ClientState::Connecting(Connecting::new(target, switched)));
                }
                CutoverEffect::UpdateSecondary { target, rejoin } => {
                    // The update that precedes a promotion already resumes the secondary.
                    if target.cluster() == self.machine.primary().cluster() {
                        primary.assigned().inspect(|assigned| assigned.notify_demoted());
                        self.secondary_partitions().inspect(|assigned| assigned.notify_promoted());
                    }
                    if let Some(secondary) = &self.secondary {
                        secondary.update(self.with_latest_settings(target), rejoin);
                    }
                }
                CutoverEffect::CloseSecondary => self.close_secondary(),
                CutoverEffect::Acknowledge { session, data } => {
                    if let Some(RegistrationHandle { writer, broadcast, .. }) = &self.registration {
                        writer.acknowledge(session, RegistrationData { broadcast: *broadcast, ..data });
                    }
                }
                CutoverEffect::Write(write) => self.start_write(write),
                CutoverEffect::ReportSwitchPending(to) => {
                    info!(%group, from = %primary.route().cluster.name, %to, "the route names another cluster; draining the current one first");
                }
                CutoverEffect::ReportDetour { cluster, has_records: true } => {
                    warn!(%group, %cluster, "a reverted switch left records on this cluster; draining it, possibly after newer records");
                }
                CutoverEffect::ReportDetour { cluster, has_records: false } => {
                    info!(%group, %cluster, "the reverted switch left no records on this cluster");
                }
                CutoverEffect::ReportAbandoned { cluster, lag, cause } => {
                    self.report_abandoned(&cluster, lag, cause);
                }
            }
        }
        self.machine.handle_connection(primary.assigned().is_some());
        primary
    }

    /// Swaps the two clients. The primary keeps polling until the secondary's poll loop has handed its client over.
    fn promote(&mut self, mut primary: ClientState, target: ClientTarget) -> ClientState {
        primary.assigned().inspect(|assigned| assigned.notify_demoted());
        let mut promoted = ClientState::Connecting(Connecting::new(target, true));
        if let Some(secondary) = self.secondary.take() {
            secondary.recall();
            loop {
                match secondary.wait(HANDOVER_WAIT) {
                    Some(Exit::Recalled(state, closing)) => {
                        self.client.closing.take_over(closing);
                        self.client.adopt(&state);
                        promoted = *state;
                    }
                    Some(Exit::Closed(_)) => {}
                    None if self.client.context.stop.deadline().is_some() => self.closing.push(secondary),
                    None => {
                        primary = self.client.poll(primary, self.machine.route(), true);
                        continue;
                    }
                }
                break;
            }
        }
        let (from, to) = (&primary.route().cluster.name, &promoted.route().cluster.name);
        // A broadcast member may instead return to a source that it has not finished.
        if *to == self.machine.route().cluster.name {
            info!(group = %self.client.context.group, %from, %to, "the group has switched to the new cluster");
            self.client.context.shared.stats.switches.increment();
        }
        self.start_secondary(primary);
        promoted.assigned().inspect(|assigned| assigned.notify_promoted());
        // The promoted client may still be waiting for new settings to be probed.
        self.receive_route(&promoted, Arc::clone(self.machine.route()));
        promoted
    }

    fn start_secondary(&mut self, state: ClientState) {
        let cluster = state.route().cluster.name.clone();
        let target = self.with_latest_settings(state.target().clone());
        match SecondaryConsumer::start(&self.client, state, target) {
            Ok(secondary) => self.secondary = Some(secondary),
            Err(error) => {
                error!(%cluster, error = %escaped(&error),
                    "cannot start a thread for the secondary consumer; retrying");
                self.machine.handle_secondary_failure(self.started.elapsed());
            }
        }
        self.publish_status();
    }

    /// The secondary probes the group's settings on its own cluster, so it must not wait for the primary's probe.
    fn with_latest_settings(&self, target: ClientTarget) -> ClientTarget {
        let (consumer, suspended) = (self.latest_route.consumer.clone(), self.latest_route.suspended);
        ClientTarget {
            route: Arc::new(GroupRoute { consumer, suspended, ..(*target.route).clone() }),
            ..target
        }
    }

    fn close_secondary(&mut self) {
        let Some(secondary) = self.secondary.take() else { return };
        info!(group = %secondary.context.group, cluster = %secondary.cluster, "the migration no longer needs this cluster; leaving it");
        secondary.context.stop.request(StopDeadline::after(self.client.options.stop_timeout()));
        self.closing.push(secondary);
        self.publish_status();
    }

    fn start_write(&mut self, write: Write) {
        let Some(registration) = &self.registration else { return };
        let (finished, receiver) = bounded(1);
        let (writer, wakeup) =
            (Arc::clone(&registration.writer), Arc::clone(&self.client.context.shared.wakeup));
        registration.runtime.spawn(async move {
            if writer.commit(write).await != Written::Done {
                tokio::time::sleep(WRITE_BACKOFF).await;
            }
            writer.refresh().await;
            // The subscription may have ended.
            let _ = finished.send(());
            wakeup.notify();
        });
        self.write = Some(receiver);
    }

    fn report_switch(
        &self,
        route: &GroupRoute,
        to: &ClusterName,
        outcome: DrainOutcome,
        lag: Option<i64>,
        returns: bool,
    ) {
        self.client.context.shared.stats.switches.increment();
        let (group, from) = (&route.group, &route.cluster.name);
        if outcome == DrainOutcome::Drained || (matches!(outcome, DrainOutcome::Lost(_)) && lag == Some(0)) {
            info!(%group, %from, %to, "the old cluster is drained; switching to the new one");
        } else if returns {
            info!(%group, %from, %to, "leaving the cluster to drain another; the consumer returns afterwards");
        } else {
            self.client.count_abandoned(lag);
            error!(%group, %from, %to, records = lag, "switching to the new cluster although the old one is not drained: {outcome}");
        }
    }

    fn report_abandoned(&self, cluster: &ClusterName, lag: Option<i64>, cause: AbandonCause) {
        let route = self.machine.route();
        let group = &route.group;
        let is_recorded = history_of(route).is_some_and(|(history, _)| history.latest_on(cluster).is_some());
        if cause == AbandonCause::Shutdown && is_recorded {
            return info!(%group, %cluster, records = lag, "the next start finishes this cluster first");
        }
        self.client.count_abandoned(lag);
        warn!(
            %group,
            %cluster,
            topic = %route.topic,
            records = lag,
            "the cluster was not drained: {cause}; check `{}`",
            zmsctl!("group lag {} --cluster {}", group, cluster)
        );
    }

    /// Publishes the migration's state for `inspect()` and `health()`.
    fn publish_status(&self) {
        let secondary = self.secondary.as_ref().map(|secondary| Arc::clone(&secondary.context));
        let migration = running_migration(self.machine.route());
        self.client.context.view().migration = MigrationStatus { migration, secondary };
    }

    fn shut_down(mut self, primary: ClientState) -> usize {
        self.machine.handle_shutdown();
        let primary = self.perform_effects(primary);
        (self.probes, self.early_connections) = Default::default();
        let deadline =
            self.client.context.stop.deadline().unwrap_or_else(|| StopDeadline::after(Duration::ZERO));
        self.closing.extend(self.secondary);
        // The clients close in parallel, so each has the whole timeout.
        for secondary in &self.closing {
            secondary.context.stop.request(deadline);
        }
        let replaying = self.replays.stop(&self.client, deadline);
        let running = self.client.close(primary) + replaying();
        running + self.closing.into_iter().map(|secondary| secondary.join(deadline.end)).sum::<usize>()
    }
}

impl ClientProgress for AssignedPartitions {
    fn cluster(&self) -> &ClusterName {
        &self.origin.cluster
    }

    fn has_started(&self, tag: &StartTag) -> bool {
        self.has_started(tag)
    }

    fn has_committed(&self, offsets: &[i64]) -> bool {
        self.has_committed(offsets)
    }

    fn partition_count(&self) -> usize {
        self.states().len()
    }
}

fn membership(client: &ClientDriver, route: &GroupRoute) -> Membership {
    match Mode::of(&client.options.mode, route) {
        Ok(Mode::ManualAssign(_)) => Membership::Broadcast,
        _ => Membership::Shared,
    }
}

fn running_migration(route: &GroupRoute) -> Option<(MigrationView, Awaited)> {
    let migration = route.moving.as_ref().filter(|_| is_migrating(route))?;
    let record = &migration.record.value;
    let awaited = match (&record.phase, migration.draining()) {
        _ if record.mode.is_grow() => Awaited::Nothing,
        (MigrationPhase::Prepare | MigrationPhase::Fence, _) => Awaited::Start(record.tag()),
        (_, Some((cluster, offsets))) => Awaited::Offsets(cluster.clone(), offsets.to_vec()),
        _ => Awaited::Nothing,
    };
    let view = MigrationView {
        id: record.id.clone(),
        phase: record.phase.to_string(),
        from: record.from.clone()?,
        to: record.to.clone()?,
        waits_for: MigrationWait::Nothing,
        beside: None,
    };
    Some((view, awaited))
}

/// Marks the subscription as closed when the poll loop ends, even by a panic, so that waiters wake up.
pub(crate) struct CloseGuard {
    pub(crate) context: Arc<SubscriptionContext>,
    /// The number of handlers still running.
    pub(crate) running: usize,
    /// The shutdown timeout of the subscription's other topics, if this one ends by itself.
    pub(crate) stop_timeout: Duration,
}

impl Drop for CloseGuard {
    fn drop(&mut self) {
        if thread::panicking() {
            error!(group = %self.context.group, "the poll loop panicked; the subscription has ended");
            self.context.fail(Fault::Panicked { group: self.context.group.clone() });
        }
        // The subscription's other topics end with this one.
        if self.context.stop.deadline().is_none() {
            self.context.stop.request(StopDeadline::after(self.stop_timeout));
        }
        self.context.seeks.close();
        self.context.health_monitor.end();
        self.context.enter(Phase::Closed(self.running));
    }
}
