//! A scenario: the actors, and the faults that may occur.

use stateright::{Model, Property};

use super::{
    coordinators,
    copy::{CopyScenario, Transactions},
    deletion,
    java::SwitchBack,
    liveness::Recorder,
    members::{self, Member},
    nodes::{GROUP, TOPIC},
    producers::{self, Producer},
    refusals::{Outage, Requests},
    shared::Shared,
    state::{A, B, Broker, Budgets, GAP, State, cluster, topic_name},
    unknown_writers::{QuietClock, QuietPeriod},
};
use crate::{
    metadata::{Format, GroupMeta, TopicMeta},
    migration::{Mode, Phase, Safeguard, take_away},
};

/// A bit set of producers or consumers.
pub(super) type Set = u8;

#[derive(Clone, Debug)]
#[expect(clippy::struct_excessive_bools, reason = "each enables one feature of the scenario")]
pub(super) struct Scenario {
    pub(super) producers: usize,
    /// The producers that start late, are Java clients, or start from their snapshot.
    pub(super) late_producers: Set,
    pub(super) java_producers: Set,
    pub(super) offline_producers: Set,
    /// A Java producer that starts late reads its route before it registers.
    pub(super) java_registers_late: bool,
    /// The producers that register with an earlier protocol version. Except in a failover, they are upgraded.
    pub(super) outdated_producers: Set,
    /// The producers that report no acknowledged ranges, as with `acks=0`.
    pub(super) producers_without_ranges: Set,
    pub(super) quiet: QuietPeriod,
    /// The number of messages per producer.
    pub(super) messages: u8,
    pub(super) in_flight: usize,
    pub(super) keys: u8,
    pub(super) first_key: u8,
    pub(super) migrates_first: bool,
    /// The cluster validates the first coordinator's request for partitions, and then refuses it.
    pub(super) refuses_partitions: bool,
    pub(super) members: usize,
    pub(super) late_members: Set,
    pub(super) java_members: Set,
    pub(super) coordinators: usize,
    pub(super) partitions: [usize; 2],
    /// The number of existing records on each cluster.
    pub(super) old: [usize; 2],
    /// The group's committed offset on B from an earlier stay.
    pub(super) old_commit: Option<i64>,
    /// The source's log ends in an offset that consumers do not see.
    pub(super) gap: bool,
    pub(super) latest: bool,
    pub(super) budgets: Budgets,
    /// The phase of the first migration in the initial state.
    pub(super) begins_in: Phase,
    pub(super) mode: Mode,
    /// The fence that the clusters permit; `None` for an engine that offers no choice.
    pub(super) fence: Option<crate::migration::FenceKind>,
    pub(super) copy: CopyScenario,
    /// Cluster A is initially dead, and the operator declares that.
    pub(super) down: bool,
    /// Cluster A does not return after its last failure.
    pub(super) for_good: bool,
    /// Replaces the console's switch before the cutover.
    pub(super) switch_back: Option<SwitchBack>,
    pub(super) acks_one: bool,
    /// The leaders tell whether records await replication.
    pub(super) confirms_replication: bool,
    /// Neither the replica lag nor the linger ever passes, so only responses of the brokers end a migration.
    pub(super) ends_on_evidence: bool,
    /// A producer that has lost its session sends nothing new.
    pub(super) lost_stop: bool,
    pub(super) reads_in_halves: bool,
    /// Producers update their registrations in a separate step.
    pub(super) acknowledges_later: bool,
    /// Producers answer a readiness check only when their sends have ended.
    pub(super) withholds_answers: bool,
    pub(super) members_read_in_halves: bool,
    pub(super) rebalances: bool,
    /// Consumers commit in a separate step.
    pub(super) commits_later: bool,
    pub(super) checks_order: bool,
    pub(super) checks_twice: bool,
    pub(super) accepts_stragglers: bool,
    /// The source stays open until it has had no write for some time.
    pub(super) awaits_producers: bool,
    /// Coordinators query the brokers in a separate step.
    pub(super) looks_apart: bool,
    /// The brokers may start to refuse one of these sets of requests.
    pub(super) failing: Vec<Requests>,
    /// Those requests time out instead.
    pub(super) times_out: bool,
    /// A refused close has applied the first of two steps.
    pub(super) closes_half: bool,
    pub(super) smallest_batches: bool,
    /// The registry is `ZooKeeper` 3.4.
    pub(super) uses_placeholders: bool,
    pub(super) without: Option<Safeguard>,
    /// Only violations with this prefix count.
    pub(super) expects: Option<&'static str>,
    pub(super) recorder: Option<Recorder>,
}

impl Default for Scenario {
    /// Two producers of one message each, one consumer, one coordinator and one migration.
    fn default() -> Self {
        Self {
            producers: 2,
            late_producers: 0,
            java_producers: 0,
            offline_producers: 0,
            java_registers_late: false,
            outdated_producers: 0,
            producers_without_ranges: 0,
            quiet: QuietPeriod::Zero,
            messages: 1,
            in_flight: 1,
            keys: 1,
            first_key: 0,
            migrates_first: false,
            refuses_partitions: false,
            members: 1,
            late_members: 0,
            java_members: 0,
            coordinators: 1,
            partitions: [1, 1],
            old: [0, 0],
            old_commit: None,
            gap: false,
            latest: false,
            budgets: Budgets { migrations: 1, ..Budgets::default() },
            begins_in: Phase::Idle,
            mode: Mode::Ordered,
            fence: None,
            copy: CopyScenario::Off,
            down: false,
            for_good: false,
            switch_back: None,
            acks_one: false,
            confirms_replication: false,
            ends_on_evidence: false,
            lost_stop: false,
            reads_in_halves: false,
            acknowledges_later: false,
            withholds_answers: false,
            members_read_in_halves: false,
            rebalances: false,
            commits_later: false,
            checks_order: true,
            checks_twice: true,
            accepts_stragglers: false,
            awaits_producers: false,
            looks_apart: false,
            failing: Vec::new(),
            times_out: false,
            closes_half: false,
            smallest_batches: false,
            uses_placeholders: false,
            without: None,
            expects: None,
            recorder: None,
        }
    }
}

/// One step of an actor or of the environment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Action {
    Producer(usize, producers::Event),
    Member(usize, members::Event),
    Coordinator(usize, coordinators::Event),
    Deletion(deletion::Event),
    /// A timed-out send arrives after all, or is lost.
    LateSendArrives(usize),
    LateSendIsLost(usize),
    /// A follower replicates one record.
    Replicates(usize, usize),
    /// A cluster applies a request for partitions.
    AddsPartitions(usize),
    /// The driver notifies the Java clients that have registered since the last change of their entry.
    NotifyJava,
    StraySend,
    DelayedSend,
    DelayExpires,
    RetryIsDue,
    RetryIsHandled,
    QuietPeriodPasses,
    SourceReturns,
    /// The source dies during a migration, and the operator continues without it.
    SourceDies,
    /// ZMS's console switches the topic and its group to the other cluster, without a version check.
    Console,
    /// The console points the topic at the source after the cutover, and the group at this cluster.
    SwitchBack(usize),
    /// The operator points the topic at the target again.
    RestoreTopic,
    /// The two steps of a manual switch.
    SwitchTopic,
    SwitchGroup,
    Rewrite,
    RequestsFail(Requests),
}

impl Action {
    /// Returns `true` for faults and optional operator actions, on which liveness must not depend.
    pub(super) fn is_fault(&self) -> bool {
        use producers::Event::{Freezes, Leaves, LimitIsOver, LosesSession, TimesOut};
        match self {
            Self::Producer(_, event) => {
                matches!(event, Freezes | Leaves | LimitIsOver | LosesSession | TimesOut(..))
            }
            Self::Member(_, event) => {
                use members::Event::{Crashes, LimitIsOver, LosesSession, Stops};
                matches!(event, Crashes | LimitIsOver | LosesSession | Stops)
            }
            Self::Coordinator(_, event) => {
                use coordinators::Event::{Begins, BeginsToAbort, BeginsToGrow, Dies, GrantsRights};
                matches!(event, Begins | BeginsToAbort | BeginsToGrow | Dies | GrantsRights)
            }
            Self::Deletion(event) => matches!(event, deletion::Event::Checks | deletion::Event::Dies),
            Self::LateSendArrives(_)
            | Self::StraySend
            | Self::DelayedSend
            | Self::RetryIsDue
            | Self::SourceDies
            | Self::Console
            | Self::SwitchBack(_)
            | Self::SwitchTopic
            | Self::Rewrite
            | Self::RequestsFail(_) => true,
            Self::LateSendIsLost(_)
            | Self::Replicates(..)
            | Self::AddsPartitions(_)
            | Self::NotifyJava
            | Self::DelayExpires
            | Self::RetryIsHandled
            | Self::QuietPeriodPasses
            | Self::SourceReturns
            | Self::RestoreTopic
            | Self::SwitchGroup => false,
        }
    }
}

pub(super) fn is_in(set: Set, who: usize) -> bool {
    set >> who & 1 == 1
}

impl Scenario {
    pub(super) fn has_java(&self) -> bool {
        self.java_producers | self.java_members != 0
    }

    /// `added` is the number of added partitions that the producer knows.
    pub(super) fn partition(&self, message: u8, at: usize, added: usize) -> usize {
        usize::from(self.key(message)) % (self.partitions[at] + added)
    }

    fn key(&self, message: u8) -> u8 {
        self.first_key + (message % self.messages) % self.keys
    }

    fn all_messages(&self) -> u8 {
        u8::try_from(self.producers).unwrap() * self.messages
    }

    /// Returns the messages that must stay in order with this one.
    pub(super) fn same_key(&self, message: u8) -> u8 {
        let is_same = |other: &u8| {
            let same_sender = other / self.messages == message / self.messages;
            self.key(*other) == self.key(message) && (self.mode != Mode::Fast || same_sender)
        };
        (0..self.all_messages()).filter(is_same).map(|other| 1 << other).sum()
    }

    pub(super) fn append(&self, state: &mut State, message: u8, at: usize, added: usize) -> usize {
        let partition = self.partition(message, at, added);
        let broker = &mut state.brokers[at];
        broker.logs[partition].push(message);
        if !self.acks_one {
            broker.high[partition] = broker.logs[partition].len();
        }
        broker.logs[partition].len() - 1
    }

    fn initial_state(&self) -> State {
        let brokers = [A, B].map(|at| Shared::new(Broker::with(self.partitions[at], self.old[at])));
        let topic = TopicMeta::new("/", Format::Json, cluster(A)).encode();
        let mut group = GroupMeta::new("/", Format::Json, topic_name(), cluster(A));
        if self.latest {
            group.consume_from = crate::metadata::ConsumeFrom::Latest;
        }
        let mut state = State {
            nodes: [const { None }; 6],
            brokers,
            producers: (0..self.producers)
                .map(|who| Shared::new(Producer::new(is_in(self.java_producers, who))))
                .collect(),
            members: (0..self.members)
                .map(|who| Shared::new(Member::new(is_in(self.java_members, who))))
                .collect(),
            coordinators: vec![Shared::new(coordinators::CoordinatorActor::default()); self.coordinators],
            deleter: None,
            acked: 0,
            handled: 0,
            unknown: 0,
            before: [0; 8],
            late_sends: Vec::new(),
            transactions: Shared::new(Transactions::default()),
            budgets: self.budgets.clone(),
            next_id: 1,
            down: false,
            dirty: false,
            lenient: self.accepts_stragglers,
            outage: Outage::default(),
            clock: QuietClock::default(),
            wrong: Vec::new(),
        };
        state.put(TOPIC, &topic, 0);
        state.put(GROUP, &group.encode(), 0);
        for partition in 0..self.partitions[A] {
            state.brokers[A].commits[partition] =
                Some((i64::try_from(state.brokers[A].high[partition]).unwrap(), None));
        }
        if self.gap {
            state.brokers[A].logs[0].push(GAP);
            state.brokers[A].high[0] += 1;
        }
        state.brokers[B].commits[0] = self.old_commit.map(|offset| (offset, None));
        for who in (0..self.producers).filter(|who| is_in(self.java_producers & self.late_producers, *who)) {
            state.producers[who].registers_late = self.java_registers_late;
        }
        for who in (0..self.producers).filter(|who| is_in(self.outdated_producers, *who)) {
            state.producers[who].is_outdated = true;
        }
        self.start_clients(&mut state);
        let mut state = self.advance_to_first_phase(state);
        if self.down {
            state.source_dies();
        }
        state
    }

    fn start_clients(&self, state: &mut State) {
        for who in (0..self.producers).filter(|who| !is_in(self.late_producers, *who)) {
            self.producer_step(state, who, &producers::Event::Registers);
            self.producer_step(state, who, &producers::Event::Reads);
            if is_in(self.offline_producers, who) {
                state.budgets.losses += 1;
                self.producer_step(state, who, &producers::Event::LosesSession);
            }
        }
        for who in (0..self.members).filter(|who| !is_in(self.late_members, *who)) {
            self.member_step(state, who, &members::Event::Registers);
            self.member_step(state, who, &members::Event::Reads);
        }
    }

    /// Advances to `begins_in` with the first coordinator alone, without faults or sends.
    fn advance_to_first_phase(&self, mut state: State) -> State {
        if self.begins_in != Phase::Idle {
            self.coordinator_step(&mut state, 0, &coordinators::Event::Begins);
        }
        while self.begins_in != Phase::Idle && !state.is_in(&self.begins_in) {
            let mut actions = Vec::new();
            self.actions(&state, &mut actions);
            let leads = |action: &Action| match action {
                Action::Producer(_, event) => *event != producers::Event::Sends && !action.is_fault(),
                Action::Member(..) => !action.is_fault(),
                Action::Coordinator(who, _) => *who == 0 && !action.is_fault(),
                _ => false,
            };
            let mut steps = actions.into_iter().filter(leads);
            state = steps.find_map(|action| self.next_state(&state, action)).expect("the phase is reachable");
        }
        state
    }

    fn enter(&self) {
        take_away(self.without);
    }
}

impl Model for Scenario {
    type State = State;
    type Action = Action;

    fn init_states(&self) -> Vec<State> {
        self.enter();
        vec![self.initial_state()]
    }

    fn actions(&self, state: &State, actions: &mut Vec<Action>) {
        self.enter();
        if let Some(recorder) = &self.recorder {
            recorder.at(self, state);
        }
        if !state.wrong.is_empty() {
            return;
        }
        let (mut of_producers, mut of_members, mut of_coordinators) = (Vec::new(), Vec::new(), Vec::new());
        self.producers_may(state, &mut of_producers);
        self.members_may(state, &mut of_members);
        self.coordinator_actions(state, &mut of_coordinators);
        actions.extend(of_producers.into_iter().map(|(who, event)| Action::Producer(who, event)));
        actions.extend(of_members.into_iter().map(|(who, event)| Action::Member(who, event)));
        actions.extend(of_coordinators.into_iter().map(|(who, event)| Action::Coordinator(who, event)));
        actions.extend(state.deletion_events().into_iter().map(Action::Deletion));
        actions.extend(state.unregistered_sends());
        actions.extend(state.notice_for_java().map(|_| Action::NotifyJava));
        for (send, (_, at)) in state.late_sends.iter().enumerate() {
            actions.push(Action::LateSendIsLost(send));
            let is_dead = state.down && *at == A;
            if !state.brokers[*at].closed && !is_dead {
                actions.push(Action::LateSendArrives(send));
            }
        }
        for (at, broker) in state.brokers.iter().enumerate() {
            let behind = (0..broker.logs.len())
                .filter(|partition| broker.high[*partition] < broker.logs[*partition].len());
            actions.extend(behind.map(|partition| Action::Replicates(at, partition)));
            actions.extend(broker.requested.map(|_| Action::AddsPartitions(at)));
        }
        self.outages_may(state, actions);
        actions.extend(state.clock.is_awaited.then_some(Action::QuietPeriodPasses));
        if state.down && (!self.for_good || state.budgets.deaths > 0) {
            actions.push(Action::SourceReturns);
        }
        if state.budgets.deaths > 0 && state.running().is_some() {
            actions.push(Action::SourceDies);
        }
        if state.budgets.rewrites > 0 {
            actions.push(Action::Rewrite);
        }
        actions.extend(self.manual_switch_action(state));
        if let Some(switch) = &self.switch_back {
            actions.extend(switch.action(state));
        } else if state.budgets.foreign > 0 && state.is_unmoved() {
            actions.push(Action::Console);
        }
    }

    fn next_state(&self, state: &State, action: Action) -> Option<State> {
        self.enter();
        let mut next = state.clone();
        match &action {
            Action::Producer(who, event) => {
                if !self.producer_step(&mut next, *who, event) {
                    return None;
                }
            }
            Action::Member(who, event) => self.member_step(&mut next, *who, event),
            Action::Coordinator(who, event) => self.coordinator_step(&mut next, *who, event),
            Action::Deletion(event) => next.deletion_step(*event),
            Action::LateSendIsLost(send) => {
                next.late_sends.remove(*send);
            }
            Action::LateSendArrives(send) => {
                let (message, at) = next.late_sends.remove(*send);
                self.append(&mut next, message, at, 0);
            }
            Action::Replicates(at, partition) => next.brokers[*at].high[*partition] += 1,
            Action::AddsPartitions(at) => next.brokers[*at].add_partitions(),
            Action::NotifyJava => drop(next.commit(&state.notice_for_java()?)),
            Action::StraySend => self.send_stray(&mut next),
            Action::DelayedSend => next.send_delayed(),
            Action::DelayExpires => self.deliver_delayed(&mut next),
            Action::RetryIsDue => next.add_retry(),
            Action::RetryIsHandled => next.brokers[A].has_retry = false,
            Action::QuietPeriodPasses => next.clock.advance(),
            Action::SourceReturns => next.down = false,
            Action::SourceDies => {
                next.budgets.deaths -= 1;
                next.source_dies();
            }
            Action::Console => next.console(),
            Action::SwitchBack(group_on) => {
                next.budgets.foreign -= 1;
                next.save_entries(A, *group_on);
            }
            Action::RestoreTopic => next.save_entries(B, state.group_on()),
            Action::SwitchTopic => {
                next.budgets.switches -= 1;
                next.save_entries(1 - state.topic_on(), state.group_on());
            }
            Action::SwitchGroup => next.save_entries(state.topic_on(), state.topic_on()),
            Action::Rewrite => {
                next.budgets.rewrites -= 1;
                next.save_entries(state.topic_on(), state.group_on());
            }
            Action::RequestsFail(requests) => next.outage.begin(*requests),
        }
        self.forget_commit_tags(&mut next);
        next.check_state();
        next.check_late_java();
        self.after_outage_step(&mut next);
        if let Some(expected) = self.expects {
            next.wrong.retain(|wrong| wrong.starts_with(expected));
        }
        if let Some(recorder) = &self.recorder {
            recorder.note(self, &action, &next);
        }
        (next != *state).then_some(next)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always("the invariants hold", |_, state: &State| state.wrong.is_empty()),
            Property::sometimes("the topic migrates", |scenario: &Self, state: &State| {
                let has_migrated = state.next_id > 1 && state.topic_on() == B;
                let has_changed = match scenario.budgets {
                    Budgets { grows: 0, .. } => has_migrated,
                    Budgets { migrations: 0, .. } => state.has_grown(),
                    _ => state.has_grown() && has_migrated,
                };
                scenario.is_good(state) && has_changed
            }),
        ]
    }
}

impl Scenario {
    /// Returns `true` if the scenario may end in this state.
    pub(super) fn is_good(&self, state: &State) -> bool {
        let has_ended = state.is_at_rest(self.messages)
            || state.has_ended_without_backlog()
            || (self.for_good && state.goes_on_without_the_source(self.messages));
        has_ended && self.are_switches_complete(state)
    }
}
