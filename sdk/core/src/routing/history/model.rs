//! One reader of each kind starts, stops and is reset at any moment of a topic's changes of cluster.
//!
//! A change is one step here, and the other models check what happens inside it. A migration waits for a
//! group as its coordinator does, and for no other reader.

use std::collections::BTreeMap;

use stateright::{Checker, HasDiscoveries, Model, Property};

use super::{
    tests::{Change, Topic, name},
    *,
};
use crate::{
    metadata::{ConsumeFrom, name::ClusterName},
    migration::{
        GroupKind, GroupPosition, GroupRecord, GroupState, OtherFields, Safeguard, Versioned, take_away,
    },
};

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
enum Action {
    Send,
    Change(Change, ClusterName),
    Retire(ClusterName),
    /// The reader starts, or makes its next step.
    Step,
    Stop,
    /// The group is reset to the time of this record, or its database is restored from then.
    Rewind(i64),
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct State {
    topic: Topic,
    /// The reader's offset on each cluster, and the stay that its commit names.
    commits: BTreeMap<ClusterName, (i64, Option<String>)>,
    /// The start offsets that a running instance has committed on the target of a migration.
    prepared: BTreeMap<ClusterName, i64>,
    /// `None` while the reader is stopped.
    cursor: Option<Cursor>,
    /// The reader has had the records before this one.
    next: i64,
    /// It may have those again, because it has lost a source and reads the copy.
    may_repeat: bool,
    has_retired: bool,
    /// A coordinator has made the commit on the topic's cluster, for a group that had none on the source.
    has_only_start_offsets: bool,
    rewinds: u8,
    fault: Option<&'static str>,
}

#[derive(Clone, Copy)]
struct Scenario {
    store: OffsetStore,
    /// Whether commits have metadata, as on Kafka.
    has_metadata: bool,
    changes: usize,
    switches: bool,
    retires: bool,
    without: Option<Safeguard>,
}

const RECORDS: i64 = 2;

impl State {
    fn offset(&self, cluster: &ClusterName) -> Option<i64> {
        self.commits.get(cluster).map(|(offset, _)| *offset)
    }

    fn facts(&self, store: OffsetStore) -> BTreeMap<ClusterName, LogFacts> {
        let facts = |cluster: &ClusterName| LogFacts {
            offsets: self.offset(cluster).map(|offset| (0, offset)).into_iter().collect(),
            logs: (store != OffsetStore::Memory && self.topic.logs.contains_key(cluster))
                .then(|| std::iter::once(0..self.topic.end(cluster)).collect()),
            reached: self.commits.get(cluster).and_then(|(_, stay)| stay.clone()).into_iter().collect(),
            is_stored: store == OffsetStore::Service && self.commits.contains_key(cluster),
            is_prepared: self.offset(cluster).is_some_and(|at| self.prepared.get(cluster) == Some(&at)),
        };
        "abc".chars().map(name).map(|cluster| (cluster.clone(), facts(&cluster))).collect()
    }

    /// A topic that has never changed its cluster has no stays, and its reader needs none.
    fn history(&self) -> TopicHistory {
        let mut topic = self.topic.clone();
        if topic.changes == 0 {
            topic.change(Change::Migration, &name('b'));
        }
        topic.history()
    }

    /// Returns whether the reader follows its route, and has had every record there.
    fn is_idle(&self) -> bool {
        let history = self.history();
        self.cursor.as_ref().is_some_and(|cursor| cursor.index(&history) == self.topic.changes)
            && self.offset(&self.topic.home) == Some(self.topic.end(&self.topic.home))
    }

    fn deliver(&mut self, record: i64) {
        let is_retained = |record| self.topic.logs.values().flatten().any(|it| *it == record);
        if (self.next..record).any(is_retained) {
            self.fault = Some("a retained record was skipped");
        } else if record < self.next && !self.may_repeat {
            self.fault = Some("a record was repeated");
        }
        self.next = self.next.max(record + 1);
    }
}

impl Scenario {
    fn is_group(self) -> bool {
        matches!(self.store, OffsetStore::Group | OffsetStore::Service)
    }

    fn step(self, state: &mut State) {
        let (history, current) = (state.history(), state.topic.changes);
        let Some(mut cursor) = state.cursor.take() else {
            let reader = Reader::new(self.store, ConsumeFrom::Earliest, &state.topic.migration);
            state.cursor = history.locate(current, &reader, &state.facts(self.store)).ok();
            return;
        };
        let step = cursor.next(&history, current);
        if let Next::Read(Visit { stay, start, skips_copy, .. })
        | Next::Follow(Visit { stay, start, skips_copy, .. }) = &step
        {
            let start = start.as_ref().map_or(0, |start| offset_of(start, 0));
            let mut offset =
                state.offset(&stay.cluster).unwrap_or(start).max(if *skips_copy { start } else { 0 });
            let limit = stay.limit.as_ref().map_or(i64::MAX, |limit| offset_of(limit, 0));
            if offset < limit.min(state.topic.end(&stay.cluster)) {
                state.deliver(state.topic.logs[&stay.cluster][usize::try_from(offset).unwrap()]);
                offset += 1;
            } else if matches!(step, Next::Read(_)) {
                cursor.finish(&history);
            }
            let word = (self.has_metadata && self.store != OffsetStore::Memory).then(|| stay.id.clone());
            state.has_only_start_offsets &= stay.cluster != state.topic.home;
            state.commits.insert(stay.cluster.clone(), (offset, word.filter(|id| !id.is_empty())));
        }
        state.cursor = Some(cursor);
    }

    /// A running member acknowledges a migration once it follows its route, and a stopped group must have
    /// committed the end of the source.
    fn lets_migrate(self, state: &State) -> bool {
        let home = &state.topic.home;
        let has_consumed = state.offset(home).unwrap_or(0) >= state.topic.end(home);
        !self.is_group() || if state.cursor.is_some() { state.is_idle() } else { has_consumed }
    }

    /// The checks of a migration block a copy of an interrupted log. An operator who accepts that risk keeps
    /// the order for as long as the source is not retired.
    fn lets_copy(self, state: &State) -> bool {
        !self.retires || state.topic.history().interruptions().is_empty()
    }

    fn change(self, state: &mut State, change: Change, to: &ClusterName) {
        let from_at = vec![state.offset(&state.topic.home).filter(|_| !state.has_only_start_offsets)];
        let is_return = state.topic.logs.contains_key(to);
        // An instance commits its start on the source before it takes part in a migration.
        let is_at_home = |cursor: &Cursor| cursor.index(&state.history()) == state.topic.changes;
        let follows =
            state.cursor.as_ref().is_some_and(is_at_home) && state.offset(&state.topic.home).is_some();
        let id = state.topic.change(change, to);
        // The guard of a retirement protects the source of an instance that has stopped since.
        if self.store == OffsetStore::Instance && change == Change::Copy && follows && !self.retires {
            state.prepared.insert(to.clone(), state.topic.end(to));
            state.commits.insert(to.clone(), (state.topic.end(to), None));
        }
        if !self.is_group() || change == Change::Switch {
            return;
        }
        state.has_only_start_offsets = from_at == [None];
        let mut switches = state.topic.migration.history.iter().flat_map(|history| &history.switches);
        let wants_former_stay =
            (state.has_only_start_offsets && is_return) || switches.any(|it| it.from == *to);
        let start = state.offset(to).unwrap_or(if wants_former_stay { 0 } else { state.topic.end(to) });
        state.commits.insert(to.clone(), (start, None));
        state.cursor = state.cursor.as_ref().map(|_| Cursor::resuming(&id));
        let (kind, others) = (GroupKind::Sdk, OtherFields::default());
        let record =
            GroupRecord { id, kind, start_at: vec![start], from_at, state: GroupState::Moved, others };
        state.topic.migration.part = Some(Versioned::new(record, 0));
    }

    fn rewind(self, state: &mut State, time: i64) {
        let history = state.history();
        let first_from =
            |log: &[i64]| i64::try_from(log.iter().take_while(|it| **it < time).count()).unwrap();
        state.rewinds += 1;
        state.has_only_start_offsets &= self.store == OffsetStore::Service;
        state.next = time;
        if self.store == OffsetStore::Service {
            // A log without a row starts where the service began it, which is behind a copy.
            for stay in history.stays[..=state.topic.changes].iter().filter(|stay| !stay.is_return) {
                let read_source = |stay: &Stay| state.commits.contains_key(&stay.cluster);
                let previous = history.index_of(&stay.id).checked_sub(1).map(|it| &history.stays[it]);
                let began = if previous.is_some_and(read_source) { offset_of(&stay.start, 0) } else { 0 };
                let restored = first_from(&state.topic.logs[&stay.cluster]).max(began);
                state
                    .commits
                    .entry(stay.cluster.clone())
                    .and_modify(|(offset, _)| *offset = restored.min(*offset));
            }
            return;
        }
        let facts = |(cluster, log): (&ClusterName, &Vec<i64>)| {
            let logs = std::iter::once(0..state.topic.end(cluster)).collect();
            (cluster.clone(), ResetFacts { logs, offsets: vec![first_from(log)] })
        };
        let reset = history.reset(state.topic.changes, time, &state.topic.logs.iter().map(facts).collect());
        let HistoryReset { stay, offsets } = reset.unwrap();
        state.commits.extend(offsets.into_iter().map(|(cluster, offsets)| (cluster, (offsets[0], None))));
        let set_in = history.stays[state.topic.changes].id.clone();
        state.topic.migration.position = Some(GroupPosition { stay, set_in, given_up_at: None });
    }
}

impl Model for Scenario {
    type State = State;
    type Action = Action;

    fn init_states(&self) -> Vec<State> {
        let (topic, commits) = (Topic::new(), BTreeMap::new());
        vec![State {
            topic,
            commits,
            prepared: BTreeMap::new(),
            cursor: None,
            next: 0,
            may_repeat: false,
            has_retired: false,
            has_only_start_offsets: false,
            rewinds: 0,
            fault: None,
        }]
    }

    fn actions(&self, state: &State, actions: &mut Vec<Action>) {
        let topic = &state.topic;
        actions.push(Action::Step);
        actions.extend(state.cursor.is_some().then_some(Action::Stop));
        actions.extend((topic.sent < RECORDS).then_some(Action::Send));
        if state.cursor.is_none() && self.is_group() && state.rewinds == 0 && !self.retires {
            actions.extend((0..state.next).map(Action::Rewind));
        }
        for to in "abc".chars().map(name).filter(|cluster| *cluster != topic.home) {
            let (is_former, may_migrate) = (topic.logs.contains_key(&to), self.lets_migrate(state));
            let possible = [
                (Change::Migration, may_migrate),
                (Change::Copy, may_migrate && !is_former && self.lets_copy(state)),
                (Change::Switch, self.switches),
            ];
            // The offsets of a reader cannot tell a copy from the retired one before it.
            let is_open = topic.changes < self.changes && !topic.migration.record.value.has_retired(&to);
            let changes = possible.into_iter().filter(|(_, is_possible)| *is_possible && is_open);
            actions.extend(changes.map(|(change, _)| Action::Change(change, to.clone())));
            actions.extend((self.retires && is_former && !state.has_retired).then_some(Action::Retire(to)));
        }
    }

    fn next_state(&self, last: &State, action: Action) -> Option<State> {
        take_away(self.without);
        let mut state = last.clone();
        match action {
            Action::Send => state.topic.send(),
            Action::Change(change, to) => self.change(&mut state, change, &to),
            Action::Retire(cluster) => {
                state.topic.retire(&cluster);
                state.commits.retain(|on, _| *on != cluster || self.store == OffsetStore::Memory);
                (state.has_retired, state.may_repeat) = (true, true);
            }
            Action::Step => self.step(&mut state),
            Action::Stop => state.cursor = None,
            Action::Rewind(time) => self.rewind(&mut state, time),
        }
        Some(state)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always("each record once and in order", |_, state: &State| state.fault.is_none()),
            Property::always("an idle reader has had every retained record", |_, state: &State| {
                !state.is_idle() || state.topic.logs.values().flatten().all(|record| *record < state.next)
            }),
            Property::sometimes("the reader catches up", |scenario: &Self, state: &State| {
                state.topic.changes == scenario.changes && state.next == RECORDS && state.is_idle()
            }),
        ]
    }
}

fn scenario(store: OffsetStore) -> Scenario {
    Scenario { store, has_metadata: true, changes: 2, switches: false, retires: false, without: None }
}

fn check(scenario: Scenario) -> impl Checker<Scenario> {
    scenario.checker().finish_when(HasDiscoveries::AnyFailures).spawn_bfs().join()
}

fn holds(scenario: Scenario) {
    check(scenario).assert_properties();
}

fn holds_for_every_reader(changes: usize) {
    for store in [OffsetStore::Group, OffsetStore::Service, OffsetStore::Instance, OffsetStore::Memory] {
        let scenario = Scenario { changes, ..scenario(store) };
        holds(Scenario { switches: true, ..scenario });
        holds(Scenario { switches: true, has_metadata: false, ..scenario });
        holds(Scenario { retires: true, ..scenario });
    }
}

#[test]
fn every_reader_gets_each_record_once_and_in_order() {
    holds_for_every_reader(2);
}

#[test]
#[cfg_attr(not(models), ignore = "slow: ./dev test models")]
fn that_holds_through_three_changes_of_cluster() {
    holds_for_every_reader(3);
}

#[test]
fn each_rule_is_needed() {
    for (safeguard, scenario) in [
        (Safeguard::CopyOnce, scenario(OffsetStore::Instance)),
        (Safeguard::CopyAfterLoss, Scenario { retires: true, ..scenario(OffsetStore::Memory) }),
        (Safeguard::ResetPosition, scenario(OffsetStore::Group)),
    ] {
        let checker = check(Scenario { without: Some(safeguard), ..scenario });
        let properties = ["each record once and in order", "an idle reader has had every retained record"];
        assert!(properties.iter().any(|it| checker.discovery(it).is_some()), "{safeguard:?}");
    }
}
