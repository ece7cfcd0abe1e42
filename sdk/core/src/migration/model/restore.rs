//! A registry that is backed up at any moment and restored later, with two producers and a repair.
//!
//! Migrations are single steps here; the other scenarios check their phases. A producer may miss any of
//! them, as one does that is stopped and later starts with its snapshot. The restored registry's transaction
//! ids have overtaken the old ones, and an operator may edit the entry before a producer reads it.

use std::collections::BTreeMap;

use stateright::{Checker, Model, Property};

use crate::{
    metadata::{ChangeId, name::ClusterName},
    migration::{
        FinishedMigration, PastOutcome, Record, Safeguard,
        restore::{
            Claim, CopyEvidence, CopyState, Evidence, NodeVersion, RouteView, is_older, locate, may_follow,
            rebuild,
        },
        take_away,
    },
};

const CLUSTERS: [&str; 3] = ["a", "b", "c"];
const MIGRATIONS_BEFORE: u8 = 2;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
enum Action {
    Migrate(usize),
    Retire(usize),
    Backup,
    Restore,
    /// Rewrites the entry without changing its cluster.
    Edit,
    Read(usize),
    Repair,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct Registry {
    cluster: usize,
    entry: NodeVersion,
    record: Record,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct Producer {
    known: Registry,
    is_keeping: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
enum Stage {
    Running,
    Restored,
    Edited,
    Repaired,
    MigratedAgain,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct State {
    registry: Registry,
    backup: Option<Registry>,
    stage: Stage,
    /// The copy that accepts writes.
    home: usize,
    is_fenced: [bool; 3],
    producers: [Producer; 2],
    migrations: u8,
    /// Serves as the transaction id and as the time.
    clock: u8,
    has_returned: bool,
}

fn name(cluster: usize) -> ClusterName {
    ClusterName::new(CLUSTERS[cluster]).unwrap()
}

impl State {
    fn write_entry(&mut self, cluster: usize) {
        self.clock += 1;
        self.registry.cluster = cluster;
        self.registry.entry =
            NodeVersion { changed: ChangeId(self.clock.into()), version: self.registry.entry.version + 1 };
    }

    fn migrate(&mut self, to: usize) {
        self.write_entry(to);
        let (record, now) = (&mut self.registry.record, u64::from(self.clock));
        (record.id, record.started_at_ms) = (format!("m{now}"), now);
        (record.from, record.to) = (Some(name(self.home)), Some(name(to)));
        record.topic.past.push(FinishedMigration {
            id: record.id.clone(),
            outcome: PastOutcome::Moved,
            ended_at_ms: now,
        });
        record.topic.previous_limits.insert(name(self.home), None);
        record.forget_fence(&name(to));
        (self.is_fenced[self.home], self.is_fenced[to], self.home) = (true, false, to);
        self.migrations += 1;
        if self.stage == Stage::Repaired {
            self.stage = Stage::MigratedAgain;
        }
    }

    fn read(&mut self, index: usize) {
        let (Producer { known, is_keeping }, found) = (&mut self.producers[index], &self.registry);
        let (ours, theirs) = (name(known.cluster), name(found.cluster));
        // A record is never deleted, and each migration writes it.
        let has_lost_migrations = found.record.topic.past.len() < known.record.topic.past.len();
        let has_gone_back = *is_keeping
            || is_older(known.entry, found.entry, false)
            || (has_lost_migrations && !crate::migration::without(Safeguard::ComparedVersions));
        let follows = may_follow(
            RouteView { cluster: &ours, record: &known.record },
            known.record.last_event_ms(),
            RouteView { cluster: &theirs, record: &found.record },
            true,
        );
        *is_keeping = has_gone_back && !follows;
        if !*is_keeping {
            // A producer that has missed a migration cannot know that the backup lacks it.
            self.has_returned |=
                found.cluster != known.cluster && found.record.last_event_ms() < known.record.last_event_ms();
            *known = found.clone();
        }
    }

    fn evidence(&self) -> Evidence {
        let copy = |cluster: usize| {
            let state = match cluster {
                _ if cluster == self.home => CopyState::Open,
                _ if self.is_fenced[cluster] => CopyState::Fenced,
                _ => CopyState::Missing,
            };
            (name(cluster), CopyEvidence { state, is_ours: true, ..CopyEvidence::default() })
        };
        let claim = |Producer { known, .. }: &Producer| Claim {
            cluster: name(known.cluster),
            is_producer: true,
            record: known.record.clone(),
            offsets: None,
            history: None,
        };
        Evidence {
            entry: Some(name(self.registry.cluster)),
            record: self.registry.record.clone(),
            claims: self.producers.iter().filter(|it| it.is_keeping).map(claim).collect(),
            copies: (0..CLUSTERS.len()).map(copy).collect::<BTreeMap<_, _>>(),
            ..Evidence::default()
        }
    }

    fn repair(&mut self) -> Option<()> {
        let evidence = self.evidence();
        let home = locate(&evidence).ok()?;
        self.write_entry(CLUSTERS.iter().position(|it| *it == home.as_str())?);
        self.registry.record = rebuild(&evidence, &home, "repair", self.clock.into()).record;
        self.stage = Stage::Repaired;
        Some(())
    }

    fn is_repaired(&self) -> bool {
        matches!(self.stage, Stage::Repaired | Stage::MigratedAgain)
    }
}

struct Scenario(Option<Safeguard>);

impl Model for Scenario {
    type State = State;
    type Action = Action;

    fn init_states(&self) -> Vec<State> {
        let entry = NodeVersion { changed: ChangeId(0), version: 0 };
        let registry = Registry { cluster: 0, entry, record: Record::default() };
        let producer = Producer { known: registry.clone(), is_keeping: false };
        vec![State {
            registry,
            backup: None,
            stage: Stage::Running,
            home: 0,
            is_fenced: [false; 3],
            producers: [producer.clone(), producer],
            migrations: 0,
            clock: 0,
            has_returned: false,
        }]
    }

    fn actions(&self, state: &State, actions: &mut Vec<Action>) {
        let is_running = state.stage == Stage::Running;
        let may_migrate =
            (is_running && state.migrations < MIGRATIONS_BEFORE) || state.stage == Stage::Repaired;
        for cluster in 0..CLUSTERS.len() {
            actions.extend((may_migrate && cluster != state.home).then_some(Action::Migrate(cluster)));
            actions.extend((is_running && state.is_fenced[cluster]).then_some(Action::Retire(cluster)));
        }
        actions.extend((is_running && state.backup.is_none()).then_some(Action::Backup));
        actions.extend((is_running && state.backup.is_some()).then_some(Action::Restore));
        actions.extend((state.stage == Stage::Restored).then_some(Action::Edit));
        actions.extend(matches!(state.stage, Stage::Restored | Stage::Edited).then_some(Action::Repair));
        actions.extend([Action::Read(0), Action::Read(1)]);
    }

    fn next_state(&self, last: &State, action: Action) -> Option<State> {
        take_away(self.0);
        let mut state = last.clone();
        match action {
            Action::Migrate(to) => state.migrate(to),
            Action::Retire(cluster) => state.is_fenced[cluster] = false,
            Action::Backup => state.backup = Some(state.registry.clone()),
            Action::Restore => (state.registry, state.stage) = (state.backup.take()?, Stage::Restored),
            Action::Edit => {
                state.write_entry(state.registry.cluster);
                state.stage = Stage::Edited;
            }
            Action::Read(producer) => state.read(producer),
            Action::Repair => state.repair()?,
        }
        Some(state)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always("no producer returns to a former copy", |_, state: &State| !state.has_returned),
            Property::always("a repair finds the topic", |scenario: &Self, state: &State| {
                take_away(scenario.0);
                state.stage == Stage::Running || locate(&state.evidence()) == Ok(name(state.home))
            }),
            Property::always("a repair records every fence", |_, state: &State| {
                let is_recorded =
                    |it: usize| state.registry.record.has_fenced(&name(it)) == state.is_fenced[it];
                !state.is_repaired() || (0..CLUSTERS.len()).all(is_recorded)
            }),
            Property::always("every producer follows after a repair", |scenario: &Self, state: &State| {
                take_away(scenario.0);
                let mut state = state.clone();
                (0..2).for_each(|producer| state.read(producer));
                let follows = |it: &Producer| !it.is_keeping && it.known.cluster == state.home;
                !state.is_repaired() || state.producers.iter().all(follows)
            }),
            Property::sometimes("a producer keeps its route", |_, state: &State| {
                state.producers[0].is_keeping
            }),
        ]
    }
}

#[test]
fn producers_keep_their_routes_after_a_restore_and_follow_its_repair() {
    Scenario(None).checker().spawn_bfs().join().assert_properties();
    for (safeguard, property) in [
        (Safeguard::KeptRoute, "no producer returns to a former copy"),
        (Safeguard::ComparedVersions, "no producer returns to a former copy"),
        (Safeguard::CheckedClaims, "a repair finds the topic"),
        (Safeguard::RepairTime, "every producer follows after a repair"),
    ] {
        let unguarded = Scenario(Some(safeguard)).checker().spawn_bfs().join();
        assert!(unguarded.discovery(property).is_some(), "{safeguard:?}");
    }
}
