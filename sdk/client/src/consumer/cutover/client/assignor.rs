//! Runs the assignor [`Negotiation`] for a client, and explains a rejection that it cannot resolve.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use parking_lot::Mutex;
use tracing::{debug, error, info};
use zms_core::{
    consumer::assignor::{ASSIGNOR_PROPERTY, Assignor, GroupFacts, Negotiation},
    routing::route::GroupRoute,
    zmsctl,
};

use super::{ClientDriver, Connected};
use crate::{
    consumer::{
        control::context::Phase,
        member::{
            close::REJOIN_TIMEOUT,
            connect::Connecting,
            group_lookup::{GroupLookup, GroupQuery},
        },
        options::{
            client_spec::{consumer_spec, is_static_member, negotiates, property},
            mode::Mode,
        },
    },
    engine::{ConsumerSpec, EngineError, FailureKind, Membership},
    routing::PeerReader,
};

const CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// State that a subscription's clients on all clusters share.
pub(super) struct AssignorHints {
    peers: Option<Arc<PeerReader>>,
    /// The assignor of the last client that joined.
    previous: Mutex<Option<Assignor>>,
}

impl AssignorHints {
    pub(super) fn new(peers: Option<PeerReader>) -> Self {
        Self { peers: peers.map(Arc::new), previous: Mutex::default() }
    }
}

/// The periodic check of one client's membership.
pub(super) struct AssignorCheck {
    /// `None` if the assignor is configured or the client needs none.
    negotiation: Option<Box<Negotiation>>,
    state: JoinState,
    lookup: Option<GroupLookup>,
    due: Instant,
    failure: Option<(EngineError, Instant)>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum JoinState {
    Joining,
    Rejected,
    Joined,
}

impl AssignorCheck {
    pub(super) fn new(negotiation: Option<Box<Negotiation>>) -> Self {
        Self { negotiation, state: JoinState::Joining, lookup: None, due: Instant::now(), failure: None }
    }

    /// The rejection that needs an operator, and when it was reported.
    pub(super) fn failure(&self) -> Option<(&EngineError, Instant)> {
        self.failure.as_ref().map(|(error, since)| (error, *since))
    }

    fn assignor(&self) -> Option<Assignor> {
        self.negotiation.as_deref().map(Negotiation::assignor)
    }

    fn has_failed(&self) -> bool {
        self.negotiation.as_deref().is_some_and(Negotiation::has_failed)
    }
}

impl ClientDriver {
    /// Chooses the assignor of the next client, unless it is configured. Returns `false` while the lookup is running.
    pub(super) fn choose_assignor(&self, connecting: &mut Connecting) -> bool {
        let Some(spec) = self.member_spec(&connecting.target.route).filter(negotiates) else {
            (connecting.negotiation, connecting.lookup) = (None, None);
            return true;
        };
        if connecting.negotiation.is_some() {
            return true;
        }
        let lookup =
            connecting.lookup.get_or_insert_with(|| self.look_up(&connecting.target.route, spec, None));
        let Some(facts) = lookup.poll() else { return false };
        let negotiation = Negotiation::new(&facts);
        debug!(group = %self.context.group, assignor = negotiation.assignor().name(), ?facts, "chose an assignor");
        (connecting.negotiation, connecting.lookup) = (Some(Box::new(negotiation)), None);
        true
    }

    /// Advances the check without blocking. Returns `true` if the client must rejoin with another assignor.
    pub(super) fn check_assignor(&self, connected: &mut Connected) -> bool {
        self.track_join_state(connected);
        let (check, route) = (&mut connected.assignor, &connected.member.target.route);
        let Some(facts) = self.poll_lookup(check, route) else { return false };
        let before = check.assignor();
        let has_failed = match (&mut check.negotiation, check.state) {
            (Some(negotiation), JoinState::Joined) => {
                negotiation.handle_joined(&facts);
                false
            }
            (Some(negotiation), _) => {
                negotiation.handle_rejected(&facts);
                negotiation.has_failed()
            }
            (None, _) => !facts.is_empty(),
        };
        if has_failed {
            self.report_rejection(check, route, &facts);
        }
        check.assignor() != before
    }

    /// Replaces the client with one that offers the newly chosen assignor.
    pub(super) fn rejoin(&mut self, connected: Connected) -> Connecting {
        let Connected { mut member, assignor: check, inherited_offsets, .. } = connected;
        info!(group = %self.context.group, cluster = %member.target.cluster(),
              assignor = check.assignor().map(Assignor::name),
              "rejoining with the settings that the group needs");
        let mut not_before = Instant::now();
        if check.has_failed() {
            not_before += CHECK_INTERVAL;
        } else {
            self.context.enter(Phase::Opening);
        }
        member.finish();
        let close_timeout = if check.state == JoinState::Joined { REJOIN_TIMEOUT } else { Duration::ZERO };
        let negotiation = check.negotiation;
        Connecting { inherited_offsets, negotiation, not_before, ..self.reconnect(member, close_timeout) }
    }

    fn track_join_state(&self, Connected { member, assignor: check, .. }: &mut Connected) {
        let state = match (member.is_rejected(), member.assigned.is_joined()) {
            (true, _) => JoinState::Rejected,
            (false, true) => JoinState::Joined,
            (false, false) => JoinState::Joining,
        };
        if state == check.state {
            return;
        }
        *check = AssignorCheck { state, ..AssignorCheck::new(check.negotiation.take()) };
        if state == JoinState::Joined {
            let configured =
                || Assignor::parse(property(&self.member_spec(&member.target.route)?, ASSIGNOR_PROPERTY)?);
            *self.assignor_hints.previous.lock() = check.assignor().or_else(configured);
        }
    }

    fn poll_lookup(&self, check: &mut AssignorCheck, route: &GroupRoute) -> Option<GroupFacts> {
        if check.lookup.is_none() {
            let joined_with = match check.state {
                JoinState::Joining => return None,
                JoinState::Rejected => None,
                JoinState::Joined => Some(check.assignor()?),
            };
            if Instant::now() < check.due {
                return None;
            }
            check.due = Instant::now() + CHECK_INTERVAL;
            let spec = self.member_spec(route)?;
            // A static member cannot switch: it stays in the group, with its assignor, after its client has closed.
            if joined_with.is_some() && is_static_member(&spec) {
                return Some(GroupFacts::default());
            }
            check.lookup = Some(self.look_up(route, spec, joined_with));
        }
        let facts = check.lookup.as_mut()?.poll()?;
        (check.lookup, check.due) = (None, Instant::now() + CHECK_INTERVAL);
        Some(facts)
    }

    fn look_up(&self, route: &GroupRoute, spec: ConsumerSpec, joined_with: Option<Assignor>) -> GroupLookup {
        let migration = route.moving.as_ref().filter(|migration| migration.record.value.is_running());
        let other =
            migration.and_then(|migration| migration.specs.iter().find(|it| it.name != route.cluster.name));
        let previous = *self.assignor_hints.previous.lock();
        let (engine, peers) = (Arc::clone(&self.engine), self.assignor_hints.peers.clone());
        let waker = self.context.shared.wakeup.waker();
        GroupQuery { engine, spec, peers, previous, other_cluster: other.cloned(), joined_with, waker }
            .start()
    }

    fn member_spec(&self, route: &GroupRoute) -> Option<ConsumerSpec> {
        let spec = consumer_spec(route, &self.options, &Mode::of(&self.options.mode, route).ok()?).ok()?;
        (spec.membership == Membership::Group).then_some(spec)
    }

    fn report_rejection(&self, check: &mut AssignorCheck, route: &GroupRoute, facts: &GroupFacts) {
        let (group, cluster, now) = (&route.group, &route.cluster.name, Instant::now());
        let reason =
            format!("{}: {}", EngineError::ASSIGNOR_MISMATCH, self.remedy(route, facts.live_assignor()));
        if self.context.health_monitor.present().failure.is_none() {
            error!(%group, %cluster, reason, "cannot join the group; still trying");
        }
        check.failure = Some((EngineError { kind: FailureKind::Unsuited, reason: reason.clone() }, now));
        self.context.health_monitor.watch(cluster, check.failure(), now);
        self.context.view().failure = Some(reason.clone());
        self.context.enter(Phase::Refused(reason));
    }

    fn remedy(&self, route: &GroupRoute, live: Option<&str>) -> String {
        let spec = self.member_spec(route);
        let theirs = format!("the group's members use {}", live.unwrap_or("another assignor"));
        let configured = spec.as_ref().and_then(|spec| property(spec, ASSIGNOR_PROPERTY));
        let is_supported = live.is_none_or(|name| Assignor::parse(name).is_some());
        let Some(ours) = configured.filter(|_| is_supported) else {
            let ours = configured.unwrap_or("range");
            return format!(
                "{theirs}, which this client does not support; add {ours} to their {ASSIGNOR_PROPERTY}"
            );
        };
        if self.options.properties.iter().any(|(name, _)| name == ASSIGNOR_PROPERTY) {
            return format!(
                "{theirs}, but this service sets {ours}; remove `assignment` or {ASSIGNOR_PROPERTY} from its code \
                 and configuration"
            );
        }
        format!(
            "{theirs}, but the registry sets {ours}; run `{}`",
            zmsctl!("group set {} --unset-consumer {}", route.group, ASSIGNOR_PROPERTY)
        )
    }
}
