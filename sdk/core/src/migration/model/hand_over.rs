//! A plain consumer with `auto.offset.reset=latest`, while its topic migrates, fails over and comes back.
//!
//! The driver may run at any time or never, except before a planned cutover. The other scenarios check how
//! the phases follow one another.

use std::collections::BTreeSet;

use stateright::{Checker, HasDiscoveries, Model, Property};

use super::state::{A, B, cluster, index};
use crate::{
    consumer::commit_metadata::StartTag,
    migration::{
        Commit, PartitionEnds,
        hand_over::{Arrival, Backlog, Copies, CopyState, PlainGroup, Progress, Route},
    },
};

const MIGRATIONS: u8 = 2;
const OFFSET_RETENTION: u64 = 1;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
enum Action {
    Send,
    /// A producer that has missed the cutover writes before the fence.
    SendLate,
    Begin,
    Abort,
    CutOver,
    CutOverWithCopy,
    FailOver,
    Recover,
    End,
    Retire,
    Drive,
    /// A command reports the group's state, and stores it only if it has become worse.
    Report,
    /// The group's offsets on a cluster expire, and no command may see that they are gone.
    Expire(usize),
    /// The group's offsets are deleted before their time, and a command sees that.
    Delete(usize),
    Start(usize),
    Consume,
    Stop,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
#[expect(clippy::struct_excessive_bools, reason = "they are independent facts")]
struct State {
    route: Route,
    group: PlainGroup,
    logs: [Vec<u8>; 2],
    commits: [Option<Commit>; 2],
    down: Option<usize>,
    /// The cluster in the consumer's settings.
    pointed_to: usize,
    /// The consumer has changed its commit since its settings were changed, so the brokers show that it has
    /// run.
    has_committed: bool,
    /// The offset of the running consumer.
    offset: Option<usize>,
    sent: u8,
    migrations: u8,
    handled: BTreeSet<u8>,
    has_repeated: bool,
    now: u64,
    has_lost_offsets: bool,
    /// A command has reported that the group has gone back to a former cluster, where it still is.
    was_seen_back: bool,
}

#[derive(Clone, Copy)]
#[expect(clippy::struct_excessive_bools, reason = "they vary independently")]
struct Scenario {
    /// The owner restarts the consumer only where its progress says.
    is_patient: bool,
    keeps_tags: bool,
    /// Without this, the driver only notes that it has committed the start offsets.
    commits_starts: bool,
    loses_offsets: bool,
    messages: u8,
    client: Client,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Client {
    Member,
    /// Assigns its partitions, and commits the metadata that it has found.
    KeepsMetadata,
    /// A member that starts at the earliest offset, and never commits.
    Loader,
    /// A member that has joined after the first record and has no commit yet, as an operator has declared.
    Idle,
}

const PATIENT: Scenario = Scenario {
    is_patient: true,
    keeps_tags: true,
    commits_starts: true,
    loses_offsets: false,
    messages: 2,
    client: Client::Member,
};
const HASTY: Scenario = Scenario { is_patient: false, ..PATIENT };

impl Scenario {
    fn check(self) -> impl Checker<Self> {
        self.checker().finish_when(HasDiscoveries::AnyFailures).spawn_bfs().join()
    }

    fn read(self, state: &State) -> (PlainGroup, Copies) {
        let mut group = state.group.clone();
        group.follow(&state.route);
        let copy = |at: usize| CopyState {
            commits: vec![state.commits[at].clone()],
            logs: vec![PartitionEnds { start: 0, high: state.end(at), stable: state.end(at) }],
            has_members: state.pointed_to == at && self.is_member(state),
            read_at_ms: state.now,
            offset_retention_ms: Some(OFFSET_RETENTION),
            keeps_tags: self.keeps_tags,
            ..CopyState::default()
        };
        let read = |at| (cluster(at), if state.down == Some(at) { Err(String::new()) } else { Ok(copy(at)) });
        let copies = group.clusters_to_read().iter().map(index).map(read).collect();
        group.observe(&copies);
        group.conclude(&state.route, &copies, &BTreeSet::new());
        (group, copies)
    }

    fn is_member(self, state: &State) -> bool {
        state.offset.is_some() && self.client != Client::KeepsMetadata
    }

    fn report(self, state: &mut State) {
        let mut before = state.group.clone();
        before.follow(&state.route);
        let (group, _) = self.read(state);
        state.was_seen_back |=
            group.has_returned() && self.is_member(state) && state.pointed_to != index(&state.route.home);
        if group.is_worse_than(&before) {
            state.group = group;
        }
    }

    /// Returns the offset from which the consumer would continue on a cluster.
    fn resumes_at(self, state: &State, at: usize) -> usize {
        let committed = state.commits[at].as_ref().map(|it| usize::try_from(it.offset).unwrap());
        let reset = if self.client == Client::Loader { 0 } else { state.logs[at].len() };
        state.offset.filter(|_| state.pointed_to == at).or(committed).unwrap_or(reset)
    }

    fn would_read_all_on(self, state: &State, at: usize) -> bool {
        let rest = &state.logs[at][self.resumes_at(state, at)..];
        (0..state.sent).all(|it| state.handled.contains(&it) || rest.contains(&it))
    }

    /// The offsets of a group that has moved are Kafka's matter alone.
    fn lose_offsets(self, state: &mut State, at: usize) -> Option<()> {
        let is_running = state.pointed_to == at && state.offset.is_some();
        let is_possible = self.loses_offsets && !state.has_lost_offsets && !is_running;
        let mut stored = state.group.clone();
        stored.follow(&state.route);
        let has_moved = stored.is_settled() || self.read(state).0.is_settled();
        (is_possible && state.down != Some(at) && !has_moved).then_some(())?;
        state.has_lost_offsets = true;
        state.has_committed &= state.pointed_to != at;
        state.commits[at].take().map(drop)
    }

    fn consume(self, state: &mut State) -> Option<()> {
        let offset = state.offset.as_mut()?;
        if let Some(message) = state.logs[state.pointed_to].get(*offset) {
            state.has_repeated |= !state.handled.insert(*message);
            state.has_committed = self.client != Client::Loader;
            *offset += 1;
        }
        let commit = &mut state.commits[state.pointed_to];
        let tag =
            commit.as_ref().filter(|_| self.client == Client::KeepsMetadata).and_then(|it| it.tag.clone());
        if self.client != Client::Loader {
            *commit = Some(Commit { offset: (*offset).try_into().ok()?, tag });
        }
        Some(())
    }

    fn progress(self, state: &State) -> Progress {
        let (group, copies) = self.read(state);
        group.progress(&state.route, &copies)
    }

    fn drive(self, state: &mut State) {
        let (mut group, copies) = self.read(state);
        for (position, copy) in group.starts_mut(&copies) {
            let Some(&offset) = position.due_commits(copy, 0).get(&0) else { continue };
            assert!(!copy.has_members, "the offsets of a running group were changed");
            if self.commits_starts {
                let tag = self.keeps_tags.then(StartTag::of_plain_group);
                state.commits[index(&position.cluster)] = Some(Commit { offset, tag });
            }
            position.committed(state.now);
        }
        state.group = group;
    }

    /// Follows the advice of each status, and returns whether the group then has moved and read everything.
    fn can_finish(self, state: &State) -> bool {
        let mut state = state.clone();
        let step =
            |state: &mut State, action| *state = self.next_state(state, action).unwrap_or(state.clone());
        for action in [Action::Recover, Action::Abort, Action::End].repeat(2) {
            step(&mut state, action);
            step(&mut state, Action::Drive);
            let at = match self.progress(&state) {
                Progress::Ready(to) | Progress::Missed(to, _) => index(&to),
                _ => state.pointed_to,
            };
            step(&mut state, Action::Stop);
            step(&mut state, Action::Start(at));
            (0..self.messages).for_each(|_| step(&mut state, Action::Consume));
        }
        // A reader without members shows that it has moved only with its next record.
        let has_followed = match self.progress(&state) {
            Progress::Ready(to) => self.client == Client::KeepsMetadata && index(&to) == state.pointed_to,
            progress => progress == Progress::Moved,
        };
        has_followed && state.handled.len() == usize::from(state.sent)
    }
}

impl State {
    fn end(&self, at: usize) -> i64 {
        self.logs[at].len().try_into().unwrap()
    }

    fn arrival(&mut self, has_history_copy: bool) -> Arrival {
        let to = 1 - index(&self.route.home);
        self.migrations += 1;
        Arrival {
            id: self.migrations.to_string(),
            from: self.route.home.clone(),
            to: cluster(to),
            start: vec![self.end(to)],
            has_history_copy,
            copied_to: Vec::from_iter(has_history_copy.then(|| self.end(1 - to))),
            since_ms: self.now,
        }
    }

    fn cut_over(&mut self, arrival: Arrival) {
        self.route.closing = Some(std::mem::replace(&mut self.route.home, arrival.to.clone()));
        self.route.is_leaving = false;
        self.route.arrivals.push(arrival);
        self.was_seen_back = false;
    }
}

impl Model for Scenario {
    type State = State;
    type Action = Action;

    fn init_states(&self) -> Vec<State> {
        let route = Route::at(cluster(A));
        let mut state = State {
            group: PlainGroup::found("g".to_owned(), &route.home, &route),
            route,
            logs: Default::default(),
            commits: [
                matches!(self.client, Client::Member | Client::KeepsMetadata)
                    .then_some(Commit { offset: 0, tag: None }),
                None,
            ],
            down: None,
            pointed_to: A,
            has_committed: false,
            offset: None,
            sent: 0,
            migrations: 0,
            handled: BTreeSet::new(),
            has_repeated: false,
            now: 1,
            has_lost_offsets: false,
            was_seen_back: false,
        };
        state.group.never_commits = state.commits[A].is_none();
        if self.client == Client::Idle {
            (state.logs[A], state.handled, state.sent, state.offset) = (vec![0], [0].into(), 1, Some(1));
            let (mut group, copies) = self.read(&state);
            group.declare(false, &copies);
            state.group = group;
        }
        self.drive(&mut state);
        vec![state]
    }

    fn actions(&self, _: &State, actions: &mut Vec<Action>) {
        actions.extend([Action::Send, Action::SendLate, Action::Begin, Action::Abort, Action::CutOver]);
        actions.extend([
            Action::CutOverWithCopy,
            Action::FailOver,
            Action::Recover,
            Action::End,
            Action::Retire,
        ]);
        actions.extend([Action::Drive, Action::Start(A), Action::Start(B), Action::Consume, Action::Stop]);
        actions.extend([
            Action::Report,
            Action::Expire(A),
            Action::Expire(B),
            Action::Delete(A),
            Action::Delete(B),
        ]);
    }

    fn next_state(&self, last: &State, action: Action) -> Option<State> {
        let mut state = last.clone();
        let home = index(&state.route.home);
        let other = 1 - home;
        let is_idle = !state.route.is_leaving && state.route.closing.is_none();
        let may_fail = is_idle && state.migrations < MIGRATIONS;
        let may_begin = || {
            let (group, copies) = self.read(last);
            may_fail && group.stranded_by(&cluster(other), &copies).is_none()
        };
        let is_up = |at| last.down != Some(at);
        match action {
            Action::Send | Action::SendLate if state.sent < self.messages => {
                let at = if action == Action::Send { home } else { index(state.route.closing.as_ref()?) };
                state.logs[at].push(state.sent);
                state.sent += 1;
            }
            Action::Begin if may_begin() => {
                state.route.pending = Some(state.arrival(false));
                state.route.is_leaving = true;
                self.drive(&mut state);
            }
            Action::Abort => state.route.is_leaving = state.route.pending.take().map(|_| false)?,
            Action::CutOver => {
                let arrival = state.route.pending.take()?;
                state.cut_over(arrival);
            }
            // A consumer that stays on the target reads the copied records.
            Action::CutOverWithCopy
                if may_begin() && state.logs[other].is_empty() && state.pointed_to == home =>
            {
                self.drive(&mut state);
                state.logs[other] = state.logs[home].clone();
                let arrival = state.arrival(true);
                state.cut_over(arrival);
            }
            Action::FailOver if may_fail => {
                state.down = Some(home);
                let arrival = state.arrival(false);
                state.cut_over(arrival);
            }
            Action::Recover => state.down.take().map(drop)?,
            Action::End if is_up(other) => state.route.closing.take().map(drop)?,
            Action::Retire if is_idle && state.pointed_to == home => {
                self.drive(&mut state);
                state.group.on(&cluster(other)).filter(|it| it.backlog == Backlog::Read)?;
                state.group.forget_copy(&cluster(other));
                state.logs[other].clear();
                state.commits[other] = None;
            }
            Action::Drive => self.drive(&mut state),
            Action::Report => self.report(&mut state),
            Action::Expire(at) => {
                self.lose_offsets(&mut state, at)?;
                state.now += OFFSET_RETENTION + 1;
            }
            Action::Delete(at) => {
                self.lose_offsets(&mut state, at)?;
                self.report(&mut state);
            }
            Action::Start(at) if state.offset.is_none() && is_up(at) => {
                let is_advised = matches!(self.progress(last), Progress::Ready(to) | Progress::Missed(to, _) if index(&to) == at);
                let can_resume = self.client != Client::Idle || state.commits[at].is_some();
                ((at == state.pointed_to && can_resume) || is_advised || !self.is_patient).then_some(())?;
                state.offset = Some(self.resumes_at(&state, at));
                state.was_seen_back &= state.pointed_to == at;
                state.has_committed &= state.pointed_to == at;
                state.pointed_to = at;
            }
            Action::Consume if is_up(state.pointed_to) => self.consume(&mut state)?,
            // Without a commit, any restart skips records, whether or not the topic migrates.
            Action::Stop if self.client == Client::Idle && state.commits[state.pointed_to].is_none() => {
                matches!(self.progress(last), Progress::Ready(_)).then_some(())?;
                state.offset.take()?;
            }
            Action::Stop => state.offset.take().map(drop)?,
            _ => return None,
        }
        Some(state)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always("ready and moved are true", |scenario: &Self, state: &State| {
                let home = index(&state.route.home);
                ![Progress::Moved, Progress::Ready(cluster(home))].contains(&scenario.progress(state))
                    || scenario.would_read_all_on(state, home)
            }),
            Property::always(
                "a moved group has not run elsewhere since",
                |scenario: &Self, state: &State| {
                    let (group, copies) = scenario.read(state);
                    let at = cluster(state.pointed_to);
                    // A commit among copied records may be an old one.
                    let has_left_commit = state.has_committed && group.has_used(&at);
                    let is_visible = state.was_seen_back
                        || (matches!(copies.get(&at), Some(Ok(_)))
                            && (has_left_commit || scenario.is_member(state)));
                    !is_visible
                        || at == state.route.home
                        || group.progress(&state.route, &copies) != Progress::Moved
                },
            ),
            Property::always(
                "a loader finds no offset that hides a record",
                |scenario: &Self, state: &State| {
                    scenario.client != Client::Loader
                        || state.commits.iter().flatten().all(|it| it.offset == 0)
                },
            ),
            Property::always("no unread record is deleted", |_, state: &State| {
                (0..state.sent).all(|it| state.handled.contains(&it) || state.logs.concat().contains(&it))
            }),
            Property::always("a patient owner gets each record once", |scenario: &Self, state: &State| {
                !scenario.is_patient || (!state.has_repeated && scenario.can_finish(state))
            }),
            Property::sometimes("the group follows there and back", |scenario: &Self, state: &State| {
                state.route.arrivals.len() == 2
                    && state.logs.iter().all(|log| !log.is_empty())
                    && scenario.progress(state) == Progress::Moved
            }),
        ]
    }
}

#[test]
#[cfg_attr(not(models), ignore = "slow: ./dev test models")]
fn a_plain_group_that_restarts_when_it_is_ready_gets_each_record_once() {
    for keeps_tags in [true, false] {
        Scenario { keeps_tags, ..PATIENT }.check().assert_properties();
    }
}

#[test]
#[cfg_attr(not(models), ignore = "slow: ./dev test models")]
fn the_status_of_a_plain_group_is_true_whenever_it_restarts() {
    for keeps_tags in [true, false] {
        Scenario { keeps_tags, ..HASTY }.check().assert_properties();
    }
}

#[test]
#[cfg_attr(not(models), ignore = "slow: ./dev test models")]
fn the_status_of_a_plain_group_is_true_when_its_offsets_vanish() {
    // The clock multiplies the states, and one message shows a skipped record.
    Scenario { loses_offsets: true, messages: 1, ..HASTY }.check().assert_properties();
}

#[test]
#[cfg_attr(not(models), ignore = "slow: ./dev test models")]
fn a_reader_that_keeps_the_tag_is_not_rewound() {
    Scenario { client: Client::KeepsMetadata, ..PATIENT }.check().assert_properties();
}

#[test]
#[cfg_attr(not(models), ignore = "slow: ./dev test models")]
fn a_reader_that_never_commits_can_read_every_log_from_its_start() {
    Scenario { client: Client::Loader, ..HASTY }.check().assert_properties();
}

#[test]
#[cfg_attr(not(models), ignore = "slow: ./dev test models")]
fn an_idle_group_without_commits_gets_each_new_record_once() {
    Scenario { client: Client::Idle, ..PATIENT }.check().assert_properties();
}

#[test]
#[cfg_attr(not(models), ignore = "slow: ./dev test models")]
fn a_plain_group_needs_its_start_offsets() {
    let scenario = Scenario { commits_starts: false, ..HASTY };
    assert!(scenario.check().discovery("ready and moved are true").is_some());
}
