//! The failover controller's decisions, under every order of faults, probes, reports and writes.
//!
//! A migration is reduced to its start, its cutover and its end, because the other scenarios check those steps. The clock
//! advances by one second at a time, and a running controller probes both clusters in each second.

use std::{collections::BTreeMap, time::Duration};

use stateright::{Checker, HasDiscoveries, Model, Property};

use crate::{
    metadata::{Format, TopicMeta, name::ClusterName},
    migration::{
        FinishedMigration, Mode, Now, PastOutcome, Phase, Record, Safeguard, TopicState,
        failover::{
            ClientReport, Decision, FailoverPolicy, Probe, ProbeOutcome, ProducerReport, Readiness,
            Reporting, Sends, StandbyAccess, StandbyCheck, TopicSituation, TrialResult, Votes, WriteHealth,
            Writes, assess, mark_as_controller,
        },
        take_away,
    },
};

const A: usize = 0;
const B: usize = 1;
const DOWN_AFTER: u8 = 4;
const COOL_DOWN: u8 = 6;
/// Enough seconds for a cool-down, a detection and two migrations.
const SETTLE: u8 = 20;

/// Each fault lasts until the same action heals it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
enum Fault {
    /// One broker of `a` is stopped, and has not been replaced yet. Repeated, this is a rolling restart.
    Broker,
    /// Two brokers of `a` are stopped, and the third still responds.
    Quorum,
    /// `a` throttles the producers, which get no acknowledgement.
    Quota,
    /// `b` responds, but would not accept the topic's clients.
    UnfitStandby,
    /// The producers are of a release that does not report.
    OldProducers,
    Cluster(usize),
    /// Both clusters at once.
    Site,
    Registry,
    /// The first controller cannot reach `a`.
    ControllerCutOff,
    /// The first controller is suspended.
    ControllerSuspended,
    /// The first controller's probe of `b` takes long.
    SlowProbe,
    /// One of the three producers cannot reach `a`.
    ProducerCutOff,
    /// The first producer, or the other two, cannot reach `b`.
    NoRoute(usize),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
enum Action {
    Tick,
    Toggle(Fault),
    /// The first producer, or the other two, update their reports.
    Report(usize),
    Decide(usize),
    /// Applies the controller's last decision if the record is still as it was read.
    Write(usize),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
struct Migration {
    phase: Stage,
    to: usize,
    is_forced: bool,
    is_by_controller: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
enum Stage {
    Prepare,
    Closing,
    Ended { at: u8 },
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, Default)]
struct Controller {
    health: [WriteHealth; 2],
    /// Whether each cluster has responded to the last probe.
    responded: [bool; 2],
    /// Whether `b` was fit at the last probe, which also checks it.
    found_fit: bool,
    /// A decision, with the record version that it is based on.
    pending: Option<(Decision, u8)>,
    /// The number of consecutive probes in which each cluster was unreachable or had no quorum.
    missed: [u8; 2],
    /// Each cluster has been reachable at some time since the other became unreachable.
    outlived: [bool; 2],
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, Default)]
struct State {
    now: u8,
    faults: Vec<Fault>,
    toggles: u8,
    cluster: usize,
    migration: Option<Migration>,
    version: u8,
    /// The cluster that the producers report on, whether they can reach it, and their sends.
    reports: [Option<(usize, bool, Sends)>; 2],
    /// Whether their last trial of the standby has failed.
    failed_trials: [bool; 2],
    controllers: Vec<Controller>,
    failovers: u8,
    wrong: Option<&'static str>,
}

#[derive(Clone)]
struct Scenario {
    /// Present from the start, and never healed by an action.
    lasting: &'static [Fault],
    faults: &'static [Fault],
    toggles: u8,
    seconds: u8,
    controllers: usize,
    fails_back: bool,
    /// The migration at the start.
    migration: Option<Migration>,
    may_fail_over: bool,
    /// Only for faults that leave the first controller able to act.
    checks_promise: bool,
    without: Option<Safeguard>,
}

fn name(cluster: usize) -> ClusterName {
    ClusterName::new(["a", "b"][cluster]).unwrap()
}

fn seconds(count: u8) -> Duration {
    Duration::from_secs(count.into())
}

impl State {
    fn has(&self, fault: Fault) -> bool {
        self.faults.contains(&fault)
    }

    fn is_up(&self, cluster: usize) -> bool {
        !(self.has(Fault::Cluster(cluster)) || self.has(Fault::Site))
    }

    fn writes(&self, cluster: usize) -> Writes {
        match cluster {
            A if self.has(Fault::Quorum) => Writes::Lost,
            A if self.has(Fault::Broker) => Writes::Interrupted,
            _ => Writes::Accepted,
        }
    }

    fn works(&self, cluster: usize) -> bool {
        self.is_up(cluster) && self.writes(cluster) != Writes::Lost
    }

    fn reaches(&self, controller: usize, cluster: usize) -> bool {
        self.is_up(cluster) && !(controller == 0 && cluster == A && self.has(Fault::ControllerCutOff))
    }

    fn can_use(&self, controller: usize, cluster: usize) -> bool {
        self.reaches(controller, cluster)
            && self.works(cluster)
            && !(cluster == B && self.has(Fault::UnfitStandby))
    }

    fn can_act(&self, controller: usize) -> bool {
        !(self.has(Fault::Registry) || (controller == 0 && self.has(Fault::ControllerSuspended)))
    }

    fn tick(&mut self) {
        self.now += 1;
        for index in 0..self.controllers.len() {
            if index == 0 && self.has(Fault::ControllerSuspended) {
                continue;
            }
            let responded = [A, B].map(|cluster| self.reaches(index, cluster));
            let reached = [A, B].map(|cluster| responded[cluster] && self.works(cluster));
            let writes = [A, B].map(|cluster| self.writes(cluster));
            let is_fit = !self.has(Fault::UnfitStandby);
            let is_slow = index == 0 && self.has(Fault::SlowProbe);
            let controller = &mut self.controllers[index];
            controller.found_fit = is_fit;
            for cluster in [A, B] {
                let other = 1 - cluster;
                controller.outlived[cluster] =
                    !reached[other] && (reached[cluster] || controller.outlived[cluster]);
                if cluster == B && is_slow {
                    continue;
                }
                let missed = &mut controller.missed[cluster];
                *missed = if reached[cluster] { 0 } else { (*missed + 1).min(DOWN_AFTER) };
                controller.responded[cluster] = responded[cluster];
                let outcome =
                    if responded[cluster] { ProbeOutcome::Responded } else { ProbeOutcome::TimedOut };
                let (started, ended) = (seconds(self.now - 1), seconds(self.now));
                controller.health[cluster].record(Probe { started, ended, outcome }, writes[cluster]);
            }
        }
    }

    fn report(&mut self, producers: usize) {
        let is_cut_off = producers == 0 && self.cluster == A && self.has(Fault::ProducerCutOff);
        let is_reachable = self.is_up(self.cluster) && !is_cut_off;
        let is_throttled = self.cluster == A && self.has(Fault::Quota);
        let is_acknowledged = is_reachable && self.writes(self.cluster) == Writes::Accepted && !is_throttled;
        let sends = if is_acknowledged { Sends::Acknowledged } else { Sends::Unacknowledged };
        self.failed_trials[producers] = self.cluster == A && self.has(Fault::NoRoute(producers));
        self.reports[producers] =
            (!self.has(Fault::OldProducers)).then_some((self.cluster, is_reachable, sends));
    }

    fn client_reports(&self) -> [ClientReport; 3] {
        [self.reports[0], self.reports[1], self.reports[1]].map(|report| ClientReport {
            probe: report.map(|(it, is_reachable, _)| ProducerReport { cluster: name(it), is_reachable }),
            sends: report.map(|(.., sends)| sends),
            ..ClientReport::default()
        })
    }

    fn access(&self) -> StandbyAccess {
        let standby = name(1 - self.cluster);
        let mut access = StandbyAccess::default();
        // Parsing registrations in every state would slow the other scenarios down.
        for producers in [0, 1, 1].into_iter().filter(|_| self.failed_trials != [false; 2]) {
            let result =
                if self.failed_trials[producers] { TrialResult::Unreachable } else { TrialResult::Usable };
            let report = ClientReport { standby: Some((name(B), result)), ..ClientReport::default() };
            access.add(&standby, None, "p", report.added_to(b"{}").unwrap().as_bytes());
        }
        access
    }

    fn record(&self) -> Option<Record> {
        let migration = self.migration?;
        let (phase, ended_at) = match migration.phase {
            Stage::Prepare => (Phase::Prepare, None),
            Stage::Closing => (Phase::Closing, None),
            Stage::Ended { at } => (Phase::Idle, Some(u64::from(at) * 1000)),
        };
        let past =
            |ended_at_ms| FinishedMigration { id: "m".to_owned(), outcome: PastOutcome::Moved, ended_at_ms };
        Some(Record {
            phase,
            mode: if migration.is_forced { Mode::Forced } else { Mode::Ordered },
            from: Some(name(1 - migration.to)),
            to: Some(name(migration.to)),
            coordinator: if migration.is_by_controller { mark_as_controller("one") } else { String::new() },
            topic: TopicState { past: ended_at.map(past).into_iter().collect(), ..TopicState::default() },
            ..Record::default()
        })
    }

    fn assess(&self, scenario: &Scenario, index: usize) -> Decision {
        let mut entry = TopicMeta::new("/zms/topic/t", Format::Json, name(self.cluster));
        entry.standby = Some(name(B));
        let controller = &self.controllers[index];
        let clusters: BTreeMap<_, _> = [A, B]
            .map(|it| (name(it), controller.health[it].health(seconds(self.now), seconds(DOWN_AFTER))))
            .into();
        let record = self.record();
        let mut situation = TopicSituation {
            now: Now { monotonic: seconds(self.now), unix_ms: u64::from(self.now) * 1000 },
            policy: FailoverPolicy {
                down_after: seconds(DOWN_AFTER),
                cool_down: seconds(COOL_DOWN),
                failback_after: scenario.fails_back.then_some(seconds(2)),
            },
            rest: seconds(1),
            clusters: &clusters,
            record: record.as_ref(),
            entry: &entry,
            votes: None,
        };
        let reports = self.client_reports();
        let problem = (self.cluster == A && !controller.found_fit).then(String::new);
        let readiness = Readiness {
            source_responds: controller.responded[self.cluster],
            standby: Some(StandbyCheck { began: seconds(self.now), valid_for: seconds(1), problem }),
            dead_letters: None,
            producers: Some(Reporting::count(&entry.cluster, &reports)),
            access: self.access(),
            has_leader: true,
        };
        if assess(&situation, &readiness) == Decision::CountVotes {
            situation.votes = Some(Votes::on_outage(&entry.cluster, readiness.source_responds, &reports));
        }
        assess(&situation, &readiness)
    }

    fn decide(&mut self, scenario: &Scenario, index: usize) {
        let decision = self.assess(scenario, index);
        let controller = &self.controllers[index];
        let leaves_dead_cluster = matches!(decision, Decision::FailOver(_) | Decision::Force);
        let starts = matches!(decision, Decision::FailOver(_) | Decision::FailBack(_));
        let is_early = matches!(
            self.migration,
            Some(Migration { phase: Stage::Ended { at }, is_by_controller: true, .. }) if self.now < at + COOL_DOWN
        );
        let checks = [
            (leaves_dead_cluster && !scenario.may_fail_over, "a harmless fault causes a failover"),
            (leaves_dead_cluster && controller.missed[self.cluster] < 3, "too few probes have failed"),
            (leaves_dead_cluster && !controller.outlived[1 - self.cluster], "the standby is dead"),
            (
                leaves_dead_cluster && self.cluster == A && self.failed_trials[1],
                "most producers cannot follow",
            ),
            (
                decision == Decision::Protected && self.failed_trials != [false; 2],
                "a failed trial is ignored",
            ),
            (starts && is_early, "a migration starts in the cool-down"),
            (matches!(decision, Decision::FailBack(_)) && !scenario.fails_back, "failback is not manual"),
            (decision == Decision::CountVotes, "the votes are counted twice"),
        ];
        self.wrong = self.wrong.or(checks.into_iter().find_map(|(fails, text)| fails.then_some(text)));
        let acts = starts || matches!(decision, Decision::Force | Decision::Resume | Decision::Abort);
        self.controllers[index].pending = acts.then_some((decision, self.version));
    }

    fn write(&mut self, index: usize) {
        let Some((decision, _)) = self.controllers[index].pending.take().filter(|it| it.1 == self.version)
        else {
            return;
        };
        let (other, ended) = (1 - self.cluster, Stage::Ended { at: self.now });
        let start =
            |is_forced| Migration { phase: Stage::Prepare, to: other, is_forced, is_by_controller: true };
        let next = match (&decision, self.migration) {
            (Decision::FailOver(to) | Decision::FailBack(to), last) => {
                let is_idle = last.is_none_or(|last| matches!(last.phase, Stage::Ended { .. }));
                if !is_idle || *to != name(other) {
                    self.wrong = Some("an impossible migration starts");
                }
                let is_forced = matches!(decision, Decision::FailOver(_));
                (self.can_use(index, other) && (is_forced || self.can_use(index, self.cluster)))
                    .then(|| start(is_forced))
            }
            (Decision::Abort, Some(running)) => Some(Migration { phase: ended, ..running }),
            (Decision::Force, Some(running)) => self.can_use(index, running.to).then_some(Migration {
                phase: Stage::Closing,
                is_forced: true,
                ..running
            }),
            (_, Some(running)) => {
                let [source, target] = [1 - running.to, running.to].map(|it| self.can_use(index, it));
                match running.phase {
                    Stage::Prepare if target && (source || running.is_forced) => Some(Stage::Closing),
                    Stage::Closing if source && target => Some(ended),
                    _ => None,
                }
                .map(|phase| Migration { phase, ..running })
            }
            (_, None) => None,
        };
        let Some(next) = next else { return };
        if next.phase == Stage::Closing {
            self.cluster = next.to;
            self.failovers = self.failovers.max(next.is_forced.into());
        }
        (self.migration, self.version) = (Some(next), self.version + 1);
    }

    /// Lets everything run without further faults.
    fn settle(&mut self, scenario: &Scenario) {
        for _ in 0..SETTLE {
            self.tick();
            (0..2).for_each(|producers| self.report(producers));
            self.decide(scenario, 0);
            self.write(0);
        }
    }

    /// With only a cluster left dead, the topic ends on a live one. With both back, its migration ends.
    fn recovers(&self, scenario: &Scenario) -> bool {
        let mut state = self.clone();
        state.faults.retain(|fault| matches!(fault, Fault::Cluster(_) | Fault::Site | Fault::Quorum));
        state.controllers.truncate(1);
        state.settle(scenario);
        // A topic cannot leave a cluster while it is still draining the previous one.
        let is_draining = state.migration.is_some_and(|it| it.phase == Stage::Closing);
        let could_leave = !state.works(state.cluster) && state.works(1 - state.cluster) && !is_draining;
        state.faults.clear();
        state.settle(scenario);
        let is_stuck = state.migration.is_some_and(|it| {
            !matches!(it.phase, Stage::Ended { .. }) && (it.is_by_controller || it.is_forced)
        });
        let stays_away = scenario.fails_back && state.cluster != A;
        !(could_leave || is_stuck || stays_away)
    }

    /// A topic that is protected once the controller has seen the present faults leaves `a` when that stops
    /// accepting writes.
    fn keeps_promise(&self, scenario: &Scenario) -> bool {
        let mut state = self.clone();
        state.tick();
        (0..2).for_each(|producers| state.report(producers));
        let fails_over = |fault| {
            let mut state = state.clone();
            state.faults.push(fault);
            state.settle(scenario);
            state.cluster == B
        };
        state.cluster == B
            || state.assess(scenario, 0) != Decision::Protected
            || [Fault::Cluster(A), Fault::Quorum].into_iter().all(fails_over)
    }
}

impl Model for Scenario {
    type State = State;
    type Action = Action;

    fn init_states(&self) -> Vec<State> {
        let is_cut_over = |it: &Migration| it.phase != Stage::Prepare;
        let cluster = self.migration.map_or(A, |it| if is_cut_over(&it) { it.to } else { 1 - it.to });
        vec![State {
            faults: self.lasting.to_vec(),
            cluster,
            migration: self.migration,
            reports: [Some((cluster, true, Sends::Acknowledged)); 2],
            controllers: vec![Controller::default(); self.controllers],
            ..State::default()
        }]
    }

    fn actions(&self, state: &State, actions: &mut Vec<Action>) {
        actions.extend((state.now < self.seconds).then_some(Action::Tick));
        if state.toggles < self.toggles {
            actions.extend(self.faults.iter().copied().map(Action::Toggle));
        }
        if !state.has(Fault::Registry) {
            actions.extend([Action::Report(0), Action::Report(1)]);
        }
        // Two controllers may both believe that they lead.
        for index in (0..self.controllers).filter(|index| state.can_act(*index)) {
            actions.extend([Action::Decide(index), Action::Write(index)]);
        }
    }

    fn next_state(&self, last: &State, action: Action) -> Option<State> {
        take_away(self.without);
        let mut state = last.clone();
        match action {
            Action::Tick => state.tick(),
            Action::Toggle(fault) => {
                let all = self.lasting.iter().chain(self.faults).copied();
                state.faults = all.filter(|it| last.has(*it) != (*it == fault)).collect();
                state.toggles += 1;
            }
            Action::Report(producers) => state.report(producers),
            Action::Decide(index) => state.decide(self, index),
            Action::Write(index) => state.write(index),
        }
        (state != *last).then_some(state)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always("safety", |_, state: &State| state.wrong.is_none()),
            // Any state can reach the last second by ticks alone.
            Property::always("recovery", |scenario: &Self, state: &State| {
                state.now < scenario.seconds || scenario.without.is_some() || state.recovers(scenario)
            }),
            Property::always("protection", |scenario: &Self, state: &State| {
                !scenario.checks_promise || state.keeps_promise(scenario)
            }),
            Property::sometimes("a failover", |_, state: &State| state.failovers > 0),
        ]
    }
}

const BASE: Scenario = Scenario {
    lasting: &[],
    faults: &[],
    toggles: 3,
    seconds: 6,
    controllers: 1,
    fails_back: false,
    migration: None,
    may_fail_over: true,
    checks_promise: false,
    without: None,
};

const HARMLESS: Scenario = Scenario {
    faults: &[
        Fault::Broker,
        Fault::Registry,
        Fault::ControllerCutOff,
        Fault::ProducerCutOff,
        Fault::Cluster(B),
    ],
    toggles: 4,
    may_fail_over: false,
    ..BASE
};
const SLOW_SOURCE: Scenario =
    Scenario { faults: &[Fault::Broker, Fault::Quota, Fault::ProducerCutOff], toggles: 3, ..HARMLESS };
const UNREADY: Scenario = Scenario {
    faults: &[Fault::UnfitStandby, Fault::OldProducers, Fault::Cluster(B)],
    seconds: 3,
    checks_promise: true,
    ..SLOW_SOURCE
};
const NO_ROUTE: Scenario =
    Scenario { faults: &[Fault::NoRoute(0), Fault::NoRoute(1), Fault::Cluster(A)], seconds: 5, ..BASE };
const SITE_FAILURE: Scenario =
    Scenario { faults: &[Fault::Site, Fault::SlowProbe], may_fail_over: false, ..BASE };
const SUSPENSION: Scenario = Scenario { faults: &[Fault::Cluster(A), Fault::ControllerSuspended], ..BASE };
const AFTER_FAILOVER: Scenario = Scenario {
    faults: &[Fault::Cluster(A), Fault::Cluster(B)],
    toggles: 2,
    seconds: 8,
    migration: Some(Migration { phase: Stage::Closing, to: B, is_forced: true, is_by_controller: true }),
    ..BASE
};

/// Returns the first violation with its trace.
fn check(scenario: Scenario) -> Option<String> {
    let checker = scenario.checker().finish_when(HasDiscoveries::AnyFailures).spawn_bfs().join();
    println!("{} states, depth {}", checker.unique_state_count(), checker.max_depth());
    if let Some(path) = checker.discovery("protection") {
        return Some(format!("a protected topic does not fail over after {:?}", path.into_actions()));
    }
    let Some(path) = checker.discovery("safety").or_else(|| checker.discovery("recovery")) else {
        assert_eq!(checker.discovery("a failover").is_some(), checker.model().may_fail_over);
        return None;
    };
    let wrong = path.last_state().wrong.unwrap_or("the topic does not recover");
    Some(format!("{wrong} after {:?}", path.into_actions()))
}

#[test]
#[cfg_attr(not(models), ignore = "slow: ./dev test models")]
fn harmless_faults_cause_no_failover() {
    assert_eq!(check(HARMLESS), None);
    assert_eq!(check(SLOW_SOURCE), None);
}

#[test]
#[cfg_attr(not(models), ignore = "slow: ./dev test models")]
fn a_topic_fails_over_only_if_most_producers_can_follow() {
    assert_eq!(check(NO_ROUTE), None);
    assert_eq!(check(Scenario { lasting: &[Fault::NoRoute(0)], faults: &[Fault::Cluster(A)], ..BASE }), None);
}

#[test]
#[cfg_attr(not(models), ignore = "slow: ./dev test models")]
fn a_protected_topic_fails_over() {
    assert_eq!(check(UNREADY), None);
}

#[test]
#[cfg_attr(not(models), ignore = "slow: ./dev test models")]
fn a_topic_leaves_a_cluster_without_a_quorum() {
    let faults = &[Fault::Quorum, Fault::Broker, Fault::Cluster(B), Fault::Registry];
    assert_eq!(check(Scenario { faults, toggles: 2, ..BASE }), None);
}

#[test]
#[cfg_attr(not(models), ignore = "slow: ./dev test models")]
fn a_dead_standby_causes_no_failover() {
    assert_eq!(check(SITE_FAILURE), None);
    let faults = &[Fault::Cluster(A), Fault::Registry, Fault::SlowProbe];
    assert_eq!(check(Scenario { lasting: &[Fault::Cluster(B)], faults, ..SITE_FAILURE }), None);
}

#[test]
#[cfg_attr(not(models), ignore = "slow: ./dev test models")]
fn a_topic_leaves_a_dead_cluster_in_spite_of_other_faults() {
    let faults = &[Fault::Cluster(A), Fault::Cluster(B), Fault::Registry, Fault::ControllerCutOff];
    assert_eq!(check(Scenario { faults, toggles: 2, ..BASE }), None);
    assert_eq!(check(SUSPENSION), None);
}

#[test]
#[cfg_attr(not(models), ignore = "slow: ./dev test models")]
fn two_leaders_start_one_migration() {
    let faults = &[Fault::Cluster(A), Fault::ControllerSuspended];
    assert_eq!(check(Scenario { faults, toggles: 2, seconds: 5, controllers: 2, ..BASE }), None);
}

#[test]
#[cfg_attr(not(models), ignore = "slow: ./dev test models")]
fn a_topic_fails_back_or_over_again_after_the_cool_down() {
    assert_eq!(check(AFTER_FAILOVER), None);
    assert_eq!(check(Scenario { fails_back: true, ..AFTER_FAILOVER }), None);
}

#[test]
#[cfg_attr(not(models), ignore = "slow: ./dev test models")]
fn a_migration_whose_source_dies_becomes_forced() {
    for (to, is_by_controller) in [(B, false), (A, true)] {
        let migration = Some(Migration { phase: Stage::Prepare, to, is_forced: false, is_by_controller });
        assert_eq!(check(Scenario { migration, seconds: 6, ..AFTER_FAILOVER }), None);
    }
}

#[test]
#[cfg_attr(not(models), ignore = "slow: ./dev test models")]
fn each_safeguard_is_necessary() {
    for (safeguard, scenario, expected) in [
        (Safeguard::ProducersAgree, HARMLESS, "a harmless fault causes a failover"),
        (Safeguard::FreshStandbyProbe, SITE_FAILURE, "a harmless fault causes a failover"),
        (Safeguard::ObservedOutage, SUSPENSION, "too few probes have failed"),
        (Safeguard::LostWrites, SLOW_SOURCE, "a harmless fault causes a failover"),
        (Safeguard::Readiness, UNREADY, "a protected topic does not fail over"),
        (Safeguard::StandbyTrials, NO_ROUTE, "most producers cannot follow"),
        (Safeguard::CoolDown, AFTER_FAILOVER, "a migration starts in the cool-down"),
    ] {
        let found = check(Scenario { without: Some(safeguard), ..scenario });
        assert!(found.as_ref().is_some_and(|found| found.starts_with(expected)), "{safeguard:?}: {found:?}");
    }
}
