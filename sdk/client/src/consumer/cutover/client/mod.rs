//! The life cycle of one Kafka client: opening, polling, replacing and closing it.
//!
//! The driver replaces a client that has failed or needs other settings, but never chooses its cluster.

mod assignor;
mod new_member;
mod retry_topic_search;
mod settings;

use std::{
    collections::BTreeSet,
    sync::Arc,
    time::{Duration, Instant, SystemTime},
};

use tracing::{error, info, warn};
use zms_core::{
    metadata::ConsumeFrom,
    routing::{cutover::ClientTarget, route::GroupRoute},
    text::{escaped, excerpt},
};

use self::{
    assignor::{AssignorCheck, AssignorHints},
    new_member::Join,
    settings::{PendingSettings, same_settings},
};
use super::probe::OffsetsReader;
use crate::{
    consumer::{
        control::{
            context::{Phase, SubscriptionContext},
            stop::{DrainGuard, StopDeadline},
        },
        member::{
            Member, PollDirective,
            close::{ClosingClients, REJOIN_TIMEOUT, StuckCalls},
            connect::Connecting,
        },
        options::{
            Options,
            mode::{Mode, ModeOptions},
            overrides::{describe_refused, usable},
        },
        partition::{
            assigned::{AssignedPartitions, SubscriptionShared},
            offset_reset::reset_for_new_topic,
            replay::Replay,
        },
        status::{error::Fault, health::PersistentFailureKind, inspection::PauseReason},
        worker::pool::{Pool, PoolConfig},
    },
    engine::{Engine, EngineError, FailureKind, Membership},
    routing::PeerReader,
    util::background::BackgroundQuery,
};

/// The longest time between two polls while no client is open.
const CONNECTING_POLL: Duration = Duration::from_millis(50);
/// The shutdown timeout of a fenced member. Its successor owns its partitions already, so it must not wait long.
const FENCED_STOP_TIMEOUT: Duration = Duration::from_secs(5);
/// The same for a reader without a retry topic. The end of its search wakes it.
const DORMANT_POLL: Duration = Duration::from_secs(10);
/// A client that has worked for this long resets the backoff after fatal errors.
const BACKOFF_RESET: Duration = Duration::from_secs(60);

/// Drives the client of one poll loop. Its methods take a [`ClientState`] and return the next one, so that the state can move
/// to another loop when the clients swap roles.
pub(crate) struct ClientDriver {
    pub(super) context: Arc<SubscriptionContext>,
    pub(super) engine: Arc<dyn Engine>,
    pub(super) options: Options,
    pub(super) closing: ClosingClients,
    pool_config: PoolConfig,
    /// The pools of former clusters and topics whose handlers are still running.
    retired_pools: Vec<Pool>,
    /// The number of consecutive clients that have had a fatal error.
    fatal_errors: u32,
    /// Set if the last poll had to wait for a backoff, a lookup or a closing client before it could open one.
    open_due: Option<Instant>,
    pending_settings: Option<PendingSettings>,
    retry_topic_search: Option<BackgroundQuery<()>>,
    assignor_hints: Arc<AssignorHints>,
    is_secondary: bool,
    /// The brokers have refused a client with the short session of a new member.
    needs_configured_session: bool,
    /// Set if the group has several topics.
    drain_guard: Option<DrainGuard>,
}

pub(super) enum ClientState {
    Connecting(Connecting),
    Connected(Box<Connected>),
}

pub(super) struct Connected {
    member: Member,
    since: Instant,
    /// Why the client was opened without some of the group's settings.
    refused_settings: Option<String>,
    assignor: AssignorCheck,
    join: Join,
    /// The start offsets that the client was opened with, for a successor with another assignor.
    inherited_offsets: Option<Vec<i64>>,
}

impl ClientState {
    pub(super) fn target(&self) -> &ClientTarget {
        match self {
            Self::Connecting(connecting) => &connecting.target,
            Self::Connected(connected) => &connected.member.target,
        }
    }

    pub(super) fn route(&self) -> &Arc<GroupRoute> {
        &self.target().route
    }

    pub(super) fn track_logs(&mut self) {
        if let Self::Connected(connected) = self {
            connected.member.track_logs();
        }
    }

    /// Makes the client's commits say that the consumer has finished every stay before this one.
    pub(super) fn commit_in(&mut self, stay: &str) {
        if self.assigned().is_some_and(|assigned| assigned.committer.set_stay(stay)) {
            self.commit_again();
        }
    }

    /// Commits every offset soon, because its metadata has changed.
    pub(super) fn commit_again(&mut self) {
        if let Self::Connected(connected) = self {
            connected.member.commit_again();
        }
    }

    pub(super) fn shared_assigned(&self) -> Option<Arc<AssignedPartitions>> {
        match self {
            Self::Connecting(_) => None,
            Self::Connected(connected) => Some(Arc::clone(&connected.member.assigned)),
        }
    }

    pub(super) fn assigned(&self) -> Option<&AssignedPartitions> {
        match self {
            Self::Connecting(_) => None,
            Self::Connected(connected) => Some(&connected.member.assigned),
        }
    }
}

impl ClientDriver {
    pub(crate) fn new(
        context: Arc<SubscriptionContext>,
        engine: Arc<dyn Engine>,
        options: Options,
        pool_config: PoolConfig,
        peers: Option<PeerReader>,
    ) -> Self {
        context.stop.add_waker(context.shared.wakeup.waker());
        Self {
            drain_guard: options.is_one_of_several.then(|| DrainGuard::new(&context.stop)),
            context,
            engine,
            options,
            closing: ClosingClients::default(),
            pool_config,
            retired_pools: Vec::new(),
            fatal_errors: 0,
            open_due: None,
            pending_settings: None,
            retry_topic_search: None,
            assignor_hints: Arc::new(AssignorHints::new(peers)),
            is_secondary: false,
            needs_configured_session: false,
        }
    }

    pub(super) fn for_secondary(&self, route: &GroupRoute) -> Self {
        let (context, engine) = (Arc::new(self.context.for_secondary(route)), Arc::clone(&self.engine));
        let driver = Self::new(context, engine, self.options.clone(), self.pool_config.clone(), None);
        Self {
            assignor_hints: Arc::clone(&self.assignor_hints),
            is_secondary: true,
            drain_guard: self.drain_guard.clone(),
            ..driver
        }
    }

    /// Creates the driver of a standalone reader of `partitions`, which shares only the handler and the
    /// limits.
    pub(super) fn for_replay(
        &self,
        route: &GroupRoute,
        shared: Arc<SubscriptionShared>,
        from: ConsumeFrom,
        partitions: BTreeSet<i32>,
    ) -> Self {
        let (partitions, consume_from, tags) = (Some(partitions), Some(from), self.options.mode.tags.clone());
        let mode = ModeOptions { standalone: true, partitions, consume_from, tags, ..ModeOptions::default() };
        let options = Options {
            mode,
            on_assignment: None,
            start_offsets: None,
            is_one_of_several: false,
            ..self.options.clone()
        };
        let context = SubscriptionContext::new(shared, Arc::clone(&self.context.sizer), route, None);
        Self::new(Arc::new(context), Arc::clone(&self.engine), options, self.pool_config.clone(), None)
    }

    /// Takes over a client from the other poll loop of a migration.
    pub(super) fn adopt(&self, state: &ClientState) {
        if let Some(assigned) = state.assigned() {
            assigned.attach(Arc::<SubscriptionContext>::downgrade(&self.context));
        }
    }

    /// Tries to open the client, or polls it once. `latest` is the latest route, which may name another cluster.
    pub(super) fn poll(
        &mut self,
        state: ClientState,
        latest: &GroupRoute,
        is_switching: bool,
    ) -> ClientState {
        self.retired_pools.retain(Pool::is_running);
        self.open_due = None;
        let state = match state {
            ClientState::Connecting(connecting) => self.try_open(connecting),
            ClientState::Connected(mut connected) => {
                let placement = &connected.member.target.placement;
                let suspended = latest.suspended.then_some(PauseReason::Suspended);
                if placement.handled {
                    connected.member.assigned.notify_assigned(self.is_secondary);
                }
                let directive = PollDirective {
                    hold: if placement.handled { suspended } else { Some(PauseReason::Ahead) },
                    urgent: is_switching || !placement.handled || placement.marks.is_some(),
                };
                let directive = connected.member.follow_barriers(latest, &self.options, directive);
                self.poll_member(connected, directive)
            }
        };
        self.publish(&state, latest);
        state
    }

    /// Returns the time until which the poll loop may sleep after a [`poll`](Self::poll).
    pub(super) fn next_poll(&self, state: &ClientState) -> Instant {
        match state {
            ClientState::Connecting(_) => self.open_due.unwrap_or_else(Instant::now),
            ClientState::Connected(connected) => connected.member.next_poll(),
        }
    }

    /// Applies a new route and placement on the same cluster. Replaces the client if told to, or if its settings change.
    pub(super) fn update(&mut self, state: ClientState, target: ClientTarget, rejoin: bool) -> ClientState {
        let mut connected = match state {
            ClientState::Connecting(connecting) => {
                return ClientState::Connecting(connecting.with_target(target));
            }
            ClientState::Connected(connected) => connected,
        };
        let (old, new) = (&connected.member.target.route, &target.route);
        if !rejoin && same_settings(old, new) && old.broadcast == new.broadcast {
            connected.member.follow(target);
            return ClientState::Connected(connected);
        }
        info!(group = %new.group, cluster = %new.cluster.name, "the settings or start offsets have changed; reconnecting");
        self.context.shared.stats.rebuilds.increment();
        let mut member = connected.member;
        member.finish();
        let inherited_offsets = self.inherited_offsets(&member, new);
        ClientState::Connecting(Connecting {
            target,
            inherited_offsets,
            ..self.reconnect(member, REJOIN_TIMEOUT)
        })
    }

    /// Closes the client, and starts on `target` like a new subscription.
    pub(super) fn restart(&mut self, state: ClientState, target: ClientTarget) -> ClientState {
        let (from, to) = (&state.route().topic, &target.route.topic);
        if from != to {
            info!(group = %self.context.group, %from, %to, "the group is bound to another topic");
            self.context.shared.offset_stores.clear();
        }
        self.retire(state, true);
        ClientState::Connecting(Connecting::new(target, false))
    }

    /// Closes the client, and continues on another cluster.
    pub(super) fn switch(&mut self, state: ClientState, target: ClientTarget, commit: bool) -> ClientState {
        let was_connected = state.assigned().is_some();
        self.retire(state, commit);
        if was_connected {
            self.context.enter(Phase::Opening);
        }
        ClientState::Connecting(Connecting::new(target, true))
    }

    /// Leaves the group by the deadline of the stop request. Returns the number of handlers still running.
    pub(super) fn close(mut self, state: ClientState) -> usize {
        let (stop, now) = (&self.context.stop, Instant::now());
        let end = || stop.deadline().map_or(now, |deadline| deadline.end);
        let handlers = || stop.deadline().map_or(now, |deadline| deadline.handlers);
        let mut overdue = 0;
        let pool = match state {
            ClientState::Connecting(connecting) => {
                drop(self.drain_guard);
                connecting.pool.map(|pool| *pool)
            }
            ClientState::Connected(connected) => {
                let mut member = connected.member;
                member.drain(handlers);
                member.final_commit(handlers);
                if let Some(guard) = self.drain_guard {
                    member.idle_while(guard.release());
                }
                overdue = member.assigned.overdue_at_shutdown();
                Some(self.closing.close(member, StuckCalls::Await, end()))
            }
        };
        let mut running = 0;
        for pool in pool.into_iter().chain(self.retired_pools) {
            running += pool.drain(handlers());
            pool.abort();
        }
        if !self.closing.finish(end()) {
            warn!(group = %self.context.group, "clients are still closing in the background");
        }
        // The first includes the calls that were cancelled, and the second those of earlier clients.
        overdue.max(running)
    }

    /// Answers the seeks that arrive while no client is open.
    pub(super) fn reject_seeks(&self) {
        while let Some(seek) = self.context.seeks.next() {
            seek.reject(&self.context.group);
        }
    }

    fn try_open(&mut self, mut connecting: Connecting) -> ClientState {
        self.reject_seeks();
        let now = Instant::now();
        if self.awaits_retry_topic(&connecting.target.route) {
            self.open_due = Some(now + DORMANT_POLL);
            return ClientState::Connecting(connecting);
        }
        let join = if self.needs_configured_session || self.options.mode.is_manual_assign() {
            Join::AsConfigured
        } else {
            Join::choose(&connecting.target, self.context.shared.began.elapsed())
        };
        if now < connecting.not_before
            || join == Join::Later
            || !self.closing.has_capacity()
            || !self.choose_assignor(&mut connecting)
        {
            self.open_due = Some(now + CONNECTING_POLL);
            return ClientState::Connecting(connecting);
        }
        let pool = connecting
            .pool
            .take()
            .map_or_else(|| self.context.sizer.start(&self.pool_config), |pool| Ok(*pool));
        let pool = match pool {
            Ok(pool) => pool,
            Err(error) => {
                return self.fail_open(connecting, format!("cannot start a worker thread: {error}"));
            }
        };
        let opened =
            match connecting.open(&self.engine, &self.options, &self.context, |spec| join.apply(spec)) {
                Ok(opened) => opened,
                Err(reason) => {
                    return self.fail_open(Connecting { pool: Some(Box::new(pool)), ..connecting }, reason);
                }
            };
        self.context.enter(Phase::Joining);
        ClientState::Connected(Box::new(Connected {
            refused_settings: describe_refused(&usable(&connecting.target.route, &self.options.properties).1),
            member: Member::new(connecting.target, connecting.switched, opened, pool, self.options.limits()),
            since: Instant::now(),
            join,
            assignor: AssignorCheck::new(connecting.negotiation),
            inherited_offsets: connecting.inherited_offsets,
        }))
    }

    fn fail_open(&self, mut connecting: Connecting, reason: String) -> ClientState {
        let cluster = connecting.target.cluster();
        if connecting.failures == 0 {
            error!(group = %self.context.group, %cluster, reason, "cannot open a consumer; retrying with backoff");
        }
        self.context.shared.stats.open_failures.increment();
        self.context.health_monitor.fail(PersistentFailureKind::Refused, cluster, &reason, Instant::now());
        self.context.view().failure = Some(reason.clone());
        self.context.enter(Phase::Refused(reason));
        connecting.back_off();
        ClientState::Connecting(connecting)
    }

    fn poll_member(&mut self, mut connected: Box<Connected>, directive: PollDirective) -> ClientState {
        // The route of a client that has a limit leads to a later stay than the one that it reads.
        let may_replay = !self.is_secondary && connected.member.assigned.read_limits.lock().is_none();
        while let Some(seek) = self.context.seeks.next() {
            let replay = Replay::of_seek(&connected.member.target.route, seek.partition, seek.to);
            if !connected.member.seek(seek, replay.filter(|_| may_replay), directive) {
                // Callers that repeat seeks which time out must not keep the member from polling.
                self.context.shared.wakeup.notify();
                break;
            }
        }
        ClientState::Connecting(match connected.member.poll_once(directive) {
            Err(error) if error.kind == FailureKind::Fenced => self.stop_fenced(connected.member, error),
            Err(error) => self.replace_failed(*connected, &error),
            Ok(()) if connected.member.assigned.is_topic_recreated() => {
                self.reopen_on_new_topic(connected.member)
            }
            Ok(()) => {
                let is_refused = connected.join == Join::WithShortSession
                    && !connected.member.is_rejected()
                    && connected
                        .member
                        .failure()
                        .is_some_and(|(error, _)| error.kind == FailureKind::Unsuited);
                self.needs_configured_session |= is_refused;
                if is_refused || self.check_assignor(&mut connected) {
                    return ClientState::Connecting(self.rejoin(*connected));
                }
                if connected.member.assigned.has_assignment() && !connected.member.is_rejected() {
                    // Set before the phase, so that a caller who waits for the phase finds the subscription healthy.
                    self.context.view().mark_joined();
                    self.context.enter(Phase::Running);
                }
                return ClientState::Connected(connected);
            }
        })
    }

    /// A failed client cannot commit, so its successor starts at the last committed offsets.
    fn replace_failed(&mut self, connected: Connected, error: &EngineError) -> Connecting {
        let cluster = connected.member.target.cluster();
        error!(group = %self.context.group, %cluster, error = %escaped(&error),
            "the consumer has had a fatal error; opening another one");
        self.context.shared.stats.rebuilds.increment();
        self.context.health_monitor.fail(
            PersistentFailureKind::Fatal,
            cluster,
            &error.reason,
            Instant::now(),
        );
        self.context.view().failure = Some(error.to_string());
        self.context.enter(Phase::Opening);
        let failures = if connected.since.elapsed() > BACKOFF_RESET { 0 } else { self.fatal_errors };
        let mut connecting = Connecting { failures, ..self.reconnect(connected.member, REJOIN_TIMEOUT) };
        connecting.back_off();
        self.fatal_errors = connecting.failures;
        connecting
    }

    /// Another member has taken this one's instance id. Rejoining would fence that member in turn, so the subscription ends.
    fn stop_fenced(&mut self, member: Member, error: EngineError) -> Connecting {
        let group = &self.context.group;
        let instance = self.options.mode.instance.clone().unwrap_or_default();
        let fault = Fault::Fenced { group: group.clone(), instance, reason: error.reason };
        error!(%group, cluster = %member.target.cluster(), "{}; the subscription ends", excerpt(&fault));
        self.context.fail(fault);
        self.context.stop.request(StopDeadline::after(FENCED_STOP_TIMEOUT));
        self.reconnect(member, Duration::ZERO)
    }

    /// Replaces the client of a recreated topic. librdkafka would ignore the new leaders if their epochs are lower
    /// than those of the deleted topic.
    fn reopen_on_new_topic(&mut self, mut member: Member) -> Connecting {
        member.drain(member.assigned.drain_deadline());
        reset_for_new_topic(&member.assigned, member.control());
        self.context.shared.stats.rebuilds.increment();
        self.context.enter(Phase::Opening);
        self.reconnect(member, REJOIN_TIMEOUT)
    }

    /// Closes a member's client, waiting for up to `timeout`, and keeps its workers for a successor on the same cluster.
    fn reconnect(&mut self, member: Member, timeout: Duration) -> Connecting {
        let connecting = Connecting::new(member.target.clone(), member.switched);
        let pool = self.closing.close(member, StuckCalls::Release, Instant::now() + timeout);
        Connecting { resumes: true, pool: Some(Box::new(pool)), ..connecting }
    }

    /// Closes the client in the background. Its workers get no more records, and are awaited at shutdown.
    pub(super) fn retire(&mut self, state: ClientState, commit: bool) {
        let connecting = match state {
            ClientState::Connecting(connecting) => connecting,
            ClientState::Connected(mut connected) => {
                if commit {
                    connected.member.finish();
                } else {
                    connected.member.drain(connected.member.assigned.drain_deadline());
                }
                self.reconnect(connected.member, Duration::ZERO)
            }
        };
        self.retired_pools.extend(connecting.pool.map(|pool| *pool));
    }

    /// Returns the member's offsets if `next` turns broadcast on or off. Its successor stores offsets under another name,
    /// which may have none yet. An unknown offset is -1.
    fn inherited_offsets(&self, member: &Member, next: &GroupRoute) -> Option<Vec<i64>> {
        let membership =
            |route: &GroupRoute| Mode::of(&self.options.mode, route).map(|mode| mode.membership());
        let (group, route) = (&next.group, &member.target.route);
        if membership(route) == membership(next) {
            return None;
        }
        if membership(next) == Ok(Membership::Alone) {
            warn!(%group, "the group is now a broadcast group; this consumer handles every record from now on");
        } else {
            warn!(%group, "the group is no longer a broadcast group; records that were handled while it was may be handled again");
        }
        let offsets = OffsetsReader::new(self, route).read_final(&member.assigned).inspect_err(|error| {
            warn!(%group, error, "cannot read the group's offsets; partitions without one start at the earliest record");
        });
        Some(
            offsets
                .unwrap_or_default()
                .values()
                .map(|partition| partition.next_offset().unwrap_or(-1))
                .collect(),
        )
    }

    /// Publishes the client's state for `inspect()` and `health()`.
    pub(super) fn publish(&self, state: &ClientState, latest: &GroupRoute) {
        let route = state.route();
        let connected = match state {
            ClientState::Connecting(_) => None,
            ClientState::Connected(connected) => Some(connected),
        };
        let failure = connected.and_then(|it| it.assignor.failure().or_else(|| it.member.failure()));
        let is_joined = state.assigned().is_some_and(AssignedPartitions::is_joined);
        // The failure of the previous client is reported until this one has joined.
        if failure.is_some() || is_joined {
            self.context.health_monitor.watch(&route.cluster.name, failure, Instant::now());
        }
        let mut view = self.context.view();
        view.last_poll = (Instant::now(), SystemTime::now());
        view.route = latest.cluster.name.clone();
        view.cluster = route.cluster.name.clone();
        view.topic = route.topic.clone();
        view.assigned = connected.map(|connected| Arc::clone(&connected.member.assigned));
        if let Some(connected) = connected {
            let rejected = self.pending_settings.as_ref().and_then(PendingSettings::failure);
            view.unused_settings = rejected.or_else(|| connected.refused_settings.clone());
            view.failure = failure.map(|(error, _)| error.to_string());
        }
        if state.assigned().is_some_and(AssignedPartitions::has_assignment) {
            view.mark_joined();
        } else {
            view.unassigned_since.get_or_insert_with(SystemTime::now);
        }
    }
}
