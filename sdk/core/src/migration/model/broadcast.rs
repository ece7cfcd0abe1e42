//! A broadcast member that starts in any phase of an ordered migration, and reads its views late.
//!
//! It keeps no offsets, so it has to deliver the source's two records before the target's one. The other
//! scenarios check how the phases follow one another.

use std::sync::Arc;

use stateright::{Checker, Model, Property};

use crate::{
    metadata::{
        Format, GroupMeta,
        name::{ClusterName, GroupName, TopicName},
    },
    migration::{
        AckPhase, ConsumerParticipant, CutoverOffsets, GroupKind, GroupRecord, GroupState, GroupView,
        Membership, Mode, OtherFields, Phase, Record, Safeguard, Versioned, take_away,
    },
};

const ID: &str = "m";
const SOURCE_RECORDS: i64 = 2;

/// Each step has its phase, the group's cluster, and what a registered member must acknowledge to end it.
const STEPS: [(Phase, &str, Option<AckPhase>); 5] = [
    (Phase::Prepare, "a", None),
    (Phase::Settle, "a", None),
    (Phase::Drain, "a", Some(AckPhase::Drain)),
    (Phase::Drain, "b", None),
    (Phase::Closing, "b", None),
];

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
enum Action {
    Advance,
    /// The member starts, or reads its view again.
    Read,
    DeliverFromSource,
    DeliverFromTarget,
    ReportDrained,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, Default)]
struct State {
    step: usize,
    member: Option<ConsumerParticipant>,
    from_source: i64,
    has_delivered_from_target: bool,
}

struct Scenario(Option<Safeguard>);

fn cluster(name: &str) -> ClusterName {
    ClusterName::new(name).unwrap()
}

fn view(step: usize) -> GroupView {
    let (phase, on, _) = STEPS[step].clone();
    let drain_to =
        if matches!(phase, Phase::Drain | Phase::Closing) { vec![SOURCE_RECORDS] } else { Vec::new() };
    let record = Record {
        id: ID.to_owned(),
        mode: Mode::Ordered,
        from: Some(cluster("a")),
        to: Some(cluster("b")),
        tail: (phase == Phase::Closing).then(|| cluster("a")),
        phase,
        ..Record::default()
    };
    let part = GroupRecord {
        id: ID.to_owned(),
        start_at: vec![0],
        kind: GroupKind::Sdk,
        from_at: Vec::new(),
        state: GroupState::Draining,
        others: OtherFields::default(),
    };
    let entry =
        GroupMeta::new("/zms/consumergroup/g", Format::Json, TopicName::new("t").unwrap(), cluster(on));
    GroupView {
        session: Some(1),
        record: Some(Arc::new(Versioned::new(record, 0))),
        marks: Some(Arc::new(CutoverOffsets { id: ID.to_owned(), drain_to, ..CutoverOffsets::default() })),
        part: Some(Arc::new(Versioned::new(part, 0))),
        node: Arc::new(Versioned::new(entry, 0)),
        cluster: cluster(on),
    }
}

impl State {
    fn handles(&self, name: &str) -> bool {
        self.member.as_ref().and_then(|it| it.standing().on(&cluster(name))).is_some_and(|it| it.handled)
    }
}

impl Model for Scenario {
    type State = State;
    type Action = Action;

    fn init_states(&self) -> Vec<State> {
        vec![State::default()]
    }

    fn actions(&self, state: &State, actions: &mut Vec<Action>) {
        let awaited = state.member.as_ref().zip(STEPS[state.step].2);
        let has_acknowledged =
            awaited.is_none_or(|(it, phase)| it.acknowledged().is_some_and(|ack| ack.phase == phase));
        let possible = [
            (Action::Advance, state.step + 1 < STEPS.len() && has_acknowledged),
            (Action::Read, true),
            (Action::DeliverFromSource, state.handles("a") && state.from_source < SOURCE_RECORDS),
            (Action::DeliverFromTarget, state.handles("b")),
            (Action::ReportDrained, state.from_source == SOURCE_RECORDS),
        ];
        actions
            .extend(possible.into_iter().filter_map(|(action, is_possible)| is_possible.then_some(action)));
    }

    fn next_state(&self, last: &State, action: Action) -> Option<State> {
        take_away(self.0);
        let mut state = last.clone();
        let start = || ConsumerParticipant::new(GroupName::new("g").unwrap(), Membership::Broadcast);
        match action {
            Action::Advance => state.step += 1,
            Action::Read => drop(state.member.get_or_insert_with(start).adopt(view(state.step))),
            Action::DeliverFromSource => state.from_source += 1,
            Action::DeliverFromTarget => state.has_delivered_from_target = true,
            Action::ReportDrained => drop(state.member.as_mut()?.drained(ID)),
        }
        Some(state)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always("order", |_, state: &State| {
                !state.has_delivered_from_target || state.from_source == SOURCE_RECORDS
            }),
            Property::sometimes("the target is read", |_, state: &State| state.has_delivered_from_target),
        ]
    }
}

#[test]
fn a_broadcast_member_keeps_the_order_whenever_it_starts() {
    Scenario(None).checker().spawn_bfs().join().assert_properties();
    let unguarded = Scenario(Some(Safeguard::OwnBroadcastDrain)).checker().spawn_bfs().join();
    assert!(unguarded.discovery("order").is_some());
}
