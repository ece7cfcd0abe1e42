//! A broadcast member that starts in any phase of an ordered migration, and reads its routes late.
//!
//! It keeps no offsets, so it has to deliver the source's two records before the target's one. The migration
//! never waits for it, as if it had lost its session. The other scenarios check how the phases follow one
//! another.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use stateright::{Checker, Model, Property};

use super::{
    members::cluster_spec,
    state::{A, B, cluster, group_name, index, topic_name},
};
use crate::{
    consumer::commit_metadata::StartTag,
    metadata::{ChangeId, ConsumeFrom, Format, GroupMeta, name::ClusterName},
    migration::{
        ActiveMigration, CutoverOffsets, GroupKind, GroupRecord, GroupState, Membership, Mode, OtherFields,
        Phase, Record, Safeguard, Versioned, take_away,
    },
    routing::{
        cutover::{
            ClientProgress, ClientTarget, ConsumerCutover, CutoverEffect, CutoverStatus, DrainTimeouts,
            GroupOffsets, PartitionOffsets,
        },
        route::{GroupRoute, Source},
    },
};

const ID: &str = "m";
const SOURCE_RECORDS: i64 = 2;
const NOW: Duration = Duration::ZERO;
const TIMEOUTS: DrainTimeouts = DrainTimeouts { stalled: Duration::MAX, unreachable: Duration::MAX };

/// The phase and the group's cluster in each step.
const STEPS: [(Phase, usize); 6] = [
    (Phase::Prepare, A),
    (Phase::Fence, A),
    (Phase::Drain, A),
    (Phase::Drain, B),
    (Phase::Closing, B),
    (Phase::Idle, B),
];

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
enum Action {
    Advance,
    /// The member starts, or reads its route again.
    Read,
    /// The member reports its progress to the machine.
    Poll,
    DeliverFromSource,
    DeliverFromTarget,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, Default)]
struct State {
    step: usize,
    member: Option<Member>,
    from_source: i64,
    has_delivered_from_target: bool,
}

/// The machine, and the clients that its effects have opened.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct Member {
    machine: ConsumerCutover,
    primary: ClientTarget,
    secondary: Option<ClientTarget>,
}

struct Progress {
    cluster: ClusterName,
    from_source: i64,
}

impl ClientProgress for Progress {
    fn cluster(&self) -> &ClusterName {
        &self.cluster
    }

    fn has_started(&self, _: &StartTag) -> bool {
        true
    }

    fn has_committed(&self, offsets: &[i64]) -> bool {
        self.from_source >= offsets[0]
    }

    fn partition_count(&self) -> usize {
        1
    }
}

impl Member {
    fn start(step: usize) -> Self {
        let mut machine = ConsumerCutover::new(route(step), Membership::Broadcast, TIMEOUTS, None);
        machine.handle_connection(true);
        Self { primary: machine.primary().clone(), secondary: None, machine }
    }

    fn read(&mut self, step: usize) {
        self.machine.handle_route(route(step), Membership::Broadcast);
        self.perform_effects();
    }

    fn poll(&mut self, from_source: i64) {
        self.machine.poll(NOW, CutoverStatus::default());
        self.perform_effects();
        let progress = |client: &ClientTarget| Progress { cluster: client.cluster().clone(), from_source };
        let clients = [Some(progress(&self.primary)), self.secondary.as_ref().map(progress)];
        let clients = clients.each_ref().map(Option::as_ref);
        self.machine.handle_progress(clients);
        let offsets =
            PartitionOffsets { committed: Some(from_source), tag: None, log: Some(0..SOURCE_RECORDS) };
        for query in self.machine.queries(clients) {
            self.machine.handle_offsets(NOW, &query, Some(&[GroupOffsets::from([(0, offsets.clone())])]));
        }
        self.perform_effects();
    }

    fn perform_effects(&mut self) {
        while let Some(effect) = self.machine.next_effect() {
            match effect {
                CutoverEffect::UpdatePrimary { target, .. }
                | CutoverEffect::RestartPrimary(target)
                | CutoverEffect::SwitchPrimary { target, .. } => self.primary = target,
                CutoverEffect::Promote(target) => {
                    let promoted = self.secondary.take().unwrap_or(target);
                    self.secondary = Some(std::mem::replace(&mut self.primary, promoted));
                }
                CutoverEffect::OpenSecondary(target) | CutoverEffect::UpdateSecondary { target, .. } => {
                    self.secondary = Some(target);
                }
                CutoverEffect::CloseSecondary => self.secondary = None,
                _ => {}
            }
        }
        self.machine.handle_connection(true);
    }

    fn handles(&self, at: usize) -> bool {
        let mut clients = self.secondary.iter().chain([&self.primary]);
        clients.any(|client| index(client.cluster()) == at && client.placement.handled)
    }
}

fn route(step: usize) -> Arc<GroupRoute> {
    let (phase, on) = STEPS[step].clone();
    let drain_to =
        if matches!(phase, Phase::Prepare | Phase::Fence) { Vec::new() } else { vec![SOURCE_RECORDS] };
    let record = Record {
        id: ID.to_owned(),
        mode: Mode::Ordered,
        from: Some(cluster(A)),
        to: Some(cluster(B)),
        tail: (phase == Phase::Closing).then(|| cluster(A)),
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
    let entry = GroupMeta::new("/zms/consumergroup/g", Format::Json, topic_name(), cluster(on));
    let migration = ActiveMigration {
        marks: Some(CutoverOffsets { id: ID.to_owned(), drain_to, ..CutoverOffsets::default() }),
        part: Some(Versioned::new(part, 0)),
        node: Some(Versioned::new(entry, 0)),
        specs: [A, B].map(cluster_spec).into(),
        ..ActiveMigration::new(Versioned::new(record, 0))
    };
    Arc::new(GroupRoute {
        group: group_name(),
        topic: topic_name(),
        cluster: cluster_spec(on),
        consume_from: ConsumeFrom::Earliest,
        broadcast: true,
        suspended: false,
        consumer: BTreeMap::new(),
        moving: Some(Arc::new(migration)),
        session: Some(1),
        changed: ChangeId::default(),
        source: Source::Registry,
    })
}

struct Scenario(Option<Safeguard>);

impl Model for Scenario {
    type State = State;
    type Action = Action;

    fn init_states(&self) -> Vec<State> {
        vec![State::default()]
    }

    fn actions(&self, state: &State, actions: &mut Vec<Action>) {
        let is_running = state.step + 1 < STEPS.len();
        let handles = |at| state.member.as_ref().is_some_and(|member| member.handles(at));
        let possible = [
            (Action::Advance, is_running),
            (Action::Read, is_running || state.member.is_some()),
            (Action::Poll, true),
            (Action::DeliverFromSource, handles(A) && state.from_source < SOURCE_RECORDS),
            (Action::DeliverFromTarget, handles(B)),
        ];
        actions
            .extend(possible.into_iter().filter_map(|(action, is_possible)| is_possible.then_some(action)));
    }

    fn next_state(&self, last: &State, action: Action) -> Option<State> {
        take_away(self.0);
        let mut state = last.clone();
        match (action, &mut state.member) {
            (Action::Advance, _) => state.step += 1,
            (Action::Read, None) => state.member = Some(Member::start(state.step)),
            (Action::Read, Some(member)) => member.read(state.step),
            (Action::Poll, member) => member.as_mut()?.poll(state.from_source),
            (Action::DeliverFromSource, _) => state.from_source += 1,
            (Action::DeliverFromTarget, _) => state.has_delivered_from_target = true,
        }
        Some(state)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always("order", |_, state: &State| {
                !state.has_delivered_from_target || state.from_source == SOURCE_RECORDS
            }),
            Property::always("the member can reach the target", |_, state: &State| {
                state.member.clone().is_none_or(|mut member| {
                    member.read(STEPS.len() - 1);
                    (0..3).for_each(|_| member.poll(SOURCE_RECORDS));
                    member.handles(B) && !member.handles(A)
                })
            }),
            Property::sometimes("the target is read", |_, state: &State| state.has_delivered_from_target),
        ]
    }
}

#[test]
fn a_broadcast_member_keeps_the_order_whenever_it_starts() {
    Scenario(None).checker().spawn_bfs().join().assert_properties();
    for safeguard in [Safeguard::OwnBroadcastDrain, Safeguard::DrainAfterEnd] {
        let unguarded = Scenario(Some(safeguard)).checker().spawn_bfs().join();
        assert!(unguarded.discovery("order").is_some(), "{safeguard:?}");
    }
}
