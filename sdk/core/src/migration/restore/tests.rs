use std::collections::BTreeMap;

use super::*;
use crate::{
    metadata::name::{ClusterName, GroupName, TopicName},
    migration::{FinishedMigration, GroupState, Mode, PastOutcome, Phase, Record, TopicState},
};

const NOW: u64 = 9_000;

fn name(cluster: &str) -> ClusterName {
    ClusterName::new(cluster).unwrap()
}

fn billing() -> GroupName {
    GroupName::new("billing").unwrap()
}

fn migration(phase: Phase) -> Record {
    let past = FinishedMigration { id: "m".to_owned(), outcome: PastOutcome::Moved, ended_at_ms: 2_000 };
    Record {
        id: "m".to_owned(),
        from: Some(name("a")),
        to: Some(name("b")),
        tail: (phase == Phase::Closing).then(|| name("a")),
        started_at_ms: 1_000,
        topic: TopicState {
            past: Vec::from_iter((phase == Phase::Idle).then_some(past)),
            ..TopicState::default()
        },
        phase,
        ..Record::default()
    }
}

/// The registry has the topic and its group on `a`. Each copy has ten records, which the group has read.
fn evidence(a: CopyState, b: CopyState) -> Evidence {
    let exists = |state| matches!(state, CopyState::Open | CopyState::Fenced);
    let copy = |state| CopyEvidence {
        state,
        logs: Vec::from_iter(exists(state).then_some(0..10)),
        is_ours: exists(state),
        ..CopyEvidence::default()
    };
    let copies = BTreeMap::from([(name("a"), copy(a)), (name("b"), copy(b))]);
    let offsets = copies.iter().filter(|(_, it)| it.is_ours).map(|(at, _)| (at.clone(), [(0, 10)].into()));
    let group =
        GroupEvidence { cluster: Some(name("a")), offsets: offsets.collect(), ..GroupEvidence::default() };
    Evidence { entry: Some(name("a")), copies, groups: [(billing(), group)].into(), ..Evidence::default() }
}

fn claim(cluster: &str, record: Record) -> Claim {
    Claim { cluster: name(cluster), is_producer: true, record, offsets: None, history: None }
}

fn repair(evidence: &Evidence) -> Repair {
    rebuild(evidence, &locate(evidence).unwrap(), "r", NOW)
}

fn follows(known: (&str, &Record), offered: (&str, &Record)) -> bool {
    let (ours, theirs) = (name(known.0), name(offered.0));
    let known = RouteView { cluster: &ours, record: known.1 };
    may_follow(known, known.record.last_event_ms(), RouteView { cluster: &theirs, record: offered.1 }, true)
}

#[test]
fn a_client_follows_an_earlier_phase_only_if_that_undoes_no_cutover() {
    let [none, prepare, drain, ended] =
        [Record::default(), migration(Phase::Prepare), migration(Phase::Drain), migration(Phase::Idle)];
    assert!(follows(("a", &prepare), ("a", &none)));
    assert!(follows(("b", &ended), ("b", &none)));
    assert!(!follows(("a", &drain), ("a", &prepare)), "a group that has yet to switch");
    assert!(!follows(("b", &ended), ("b", &drain)), "a migration that has ended");
    assert!(follows(("a", &drain), ("b", &ended)));
}

#[test]
fn conflicting_or_missing_evidence_names_no_cluster() {
    use CopyState::{Fenced, Missing, Open, Unread};
    assert_eq!(locate(&evidence(Fenced, Unread)), Err(Doubt::Unread(name("b"))));
    assert_eq!(locate(&evidence(Fenced, Fenced)), Err(Doubt::AllFenced));
    assert_eq!(locate(&evidence(Missing, Missing)), Err(Doubt::Nowhere));

    let mut namesake = evidence(Missing, Open);
    namesake.copies.get_mut(&name("b")).unwrap().is_ours = false;
    assert_eq!(locate(&namesake), Err(Doubt::Unproven(vec![name("b")])));

    let both = Err(Doubt::Several(vec![name("a"), name("b")]));
    let mut unfenced = evidence(Open, Open);
    assert_eq!(locate(&unfenced), Ok(name("a")));
    unfenced.copies.get_mut(&name("b")).unwrap().has_later_record = true;
    assert_eq!(locate(&unfenced), both);
    unfenced.claims = vec![claim("a", Record::default()), claim("b", Record::default())];
    assert_eq!(locate(&unfenced), both);
    unfenced.claims.push(claim("b", migration(Phase::Idle)));
    assert_eq!(locate(&unfenced), Ok(name("b")));
    unfenced.claims = vec![claim("c", migration(Phase::Idle))];
    assert_eq!(locate(&unfenced), Err(Doubt::UnknownCluster(name("c"))));
}

#[test]
fn a_finished_migration_is_recorded_from_the_brokers_alone() {
    let Repair { record, history, groups, .. } = repair(&evidence(CopyState::Fenced, CopyState::Open));
    assert!(!record.is_running() && record.has_fenced(&name("a")));
    assert_eq!(history.left(&name("a")).unwrap().final_to, [10]);
    assert_eq!(groups[&billing()], name("b"));

    let record = repair(&evidence(CopyState::Missing, CopyState::Open)).record;
    assert!(record.has_retired(&name("a")));
}

#[test]
fn a_group_with_unread_records_finishes_the_source_first() {
    for (source, claims) in
        [(CopyState::Fenced, vec![]), (CopyState::Open, vec![claim("b", migration(Phase::Drain))])]
    {
        let mut evidence = Evidence { claims, ..evidence(source, CopyState::Open) };
        evidence.groups.get_mut(&billing()).unwrap().offsets = [(name("a"), [(0, 4)].into())].into();
        let Repair { record, offsets, groups, parts, .. } = repair(&evidence);
        assert_eq!((record.phase, offsets.unwrap().drain_to), (Phase::Drain, vec![10]));
        let part = &parts[&billing()];
        assert_eq!(
            (&groups[&billing()], part.state, &part.start_at),
            (&name("a"), GroupState::Draining, &vec![0])
        );
    }
}

#[test]
fn a_failover_keeps_waiting_for_its_dead_source() {
    let failover = Record { mode: Mode::Forced, ..migration(Phase::Closing) };
    let evidence =
        Evidence { claims: vec![claim("b", failover)], ..evidence(CopyState::Unread, CopyState::Open) };
    let Repair { record, groups, .. } = repair(&evidence);
    assert_eq!((record.failed_over_to(), &groups[&billing()]), (Some(&name("b")), &name("b")));
}

#[test]
fn a_migration_before_its_cutover_stays_resumable_or_is_aborted() {
    let open = || evidence(CopyState::Open, CopyState::Open);
    let in_backup = Evidence { record: migration(Phase::Prepare), ..open() };
    assert_eq!(repair(&in_backup).record.phase, Phase::Prepare);
    let lost = Evidence { entry: None, claims: vec![claim("a", migration(Phase::Fence))], ..open() };
    assert!(repair(&lost).record.was_aborted("m"));
}

#[test]
fn a_kept_route_omits_clusters_and_oversized_nodes() {
    let (entry, history) = (&b"clusterName=b"[..], vec![b' '; 100_000]);
    let nodes = [
        ("/zms/topic/t", entry),
        ("/zms/cluster/b", &b"sasl.password=secret"[..]),
        ("/zms/migration/t/history", &history),
    ];
    let kept = KeptRoute::new((TopicName::new("t").unwrap(), None), name("b"), "why".to_owned(), nodes);
    let text = kept.to_value().to_string();
    assert!(!text.contains("secret") && text.len() < 1_000, "{text}");
    assert_eq!(KeptRoute::read(&kept.to_value()).unwrap().topic_entry().unwrap().cluster, name("b"));
}

#[test]
fn later_records_on_a_copy_without_offsets_are_a_doubt_unless_another_team_reads_them() {
    let mut evidence = evidence(CopyState::Open, CopyState::Open);
    let copy = evidence.copies.get_mut(&name("b")).unwrap();
    (copy.is_ours, copy.has_later_record) = (false, true);
    assert_eq!(locate(&evidence), Err(Doubt::Several(vec![name("a"), name("b")])));
    evidence.copies.get_mut(&name("b")).unwrap().has_other_readers = true;
    assert_eq!(locate(&evidence), Ok(name("a")));
}

#[test]
fn an_old_snapshot_does_not_outvote_the_clients_that_follow_the_registry() {
    let mut evidence = Evidence { has_followers: true, ..evidence(CopyState::Open, CopyState::Open) };
    evidence.claims = vec![claim("b", Record::default())];
    assert_eq!(locate(&evidence), Err(Doubt::Several(vec![name("a"), name("b")])));
    evidence.claims = vec![claim("b", migration(Phase::Idle))];
    assert_eq!(locate(&evidence), Ok(name("b")));
}

#[test]
fn a_lost_migration_back_to_the_listed_cluster_is_finished() {
    let mut evidence = evidence(CopyState::Open, CopyState::Open);
    assert!(!repair(&evidence).record.is_running());
    evidence.groups.get_mut(&billing()).unwrap().offsets.insert(name("b"), [(0, 4)].into());
    let Repair { record, groups, .. } = repair(&evidence);
    assert_eq!((record.phase, record.from, &groups[&billing()]), (Phase::Drain, Some(name("b")), &name("b")));
}

#[test]
fn a_group_that_only_the_brokers_know_is_added_only_for_its_backlog() {
    for (offset, is_added) in [(4, true), (10, false)] {
        let mut evidence = evidence(CopyState::Open, CopyState::Open);
        evidence.claims = vec![claim("b", migration(Phase::Drain))];
        let offsets = [(name("a"), [(0, offset)].into())].into();
        evidence.groups =
            [(billing(), GroupEvidence { is_unregistered: true, offsets, ..Default::default() })].into();
        assert_eq!(repair(&evidence).groups.get(&billing()), is_added.then(|| name("a")).as_ref());
    }
}

#[test]
fn another_teams_copy_is_neither_drained_nor_recorded() {
    for state in [CopyState::Open, CopyState::Fenced] {
        let mut evidence = evidence(CopyState::Open, state);
        evidence.copies.get_mut(&name("b")).unwrap().is_ours = false;
        let offsets = [(name("b"), [(0, 4)].into())].into();
        evidence.groups =
            [(billing(), GroupEvidence { is_unregistered: true, offsets, ..Default::default() })].into();
        let Repair { record, groups, .. } = repair(&evidence);
        assert!(record.id.is_empty() && !record.has_fenced(&name("b")) && groups.is_empty(), "{record:?}");
    }
}
