//! Runs a producer, a consumer and a coordinator on parsed znodes. They must not panic or overflow, and every znode that
//! they write must be readable.
//!
//! The input has one line each for the coordinator's task, the record, the cutover offsets, the group record, the history,
//! a producer's registration and a consumer's registration.
#![no_main]

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use libfuzzer_sys::{fuzz_mutator, fuzz_target};
use zms_core::{
    consumer::commit_metadata::StartTag,
    metadata::{
        GroupMeta, MetaError, TopicMeta,
        name::{ClusterName, GroupName, TopicName},
        path,
    },
    migration::{
        AckedRanges, Blocker, BrokerAction, BrokerQuery, BrokerResponse, Commit, ConsumerBarriers,
        ConsumerParticipant, Coordinator, CoordinatorConfig, CopyOffsets, CopyOrder, CopyOutcome,
        CutoverOffsets, GroupMembers, GroupRecord, GroupView, GrowRequest, History, MemberEffect, Membership,
        MigrationRequest, Mode, NodeState, Now, ObservedState, PartitionEnds, PartitionResponse, Phase,
        ProducerEffect, ProducerParticipant, Record, Round, SafetyOverrides, Step, Task, TopicAccess,
        TopicFacts, TopicView, Versioned, Write, WriteOp, WriteState, Written,
        registration::{RegistrationData, parse_acked_ranges},
    },
};

const PARTITIONS: usize = 3;
/// The log end offset and the committed offset of every partition.
const LOG_END: i64 = 10;
const STEPS: u64 = 6;
/// Longer than each of the coordinator's waiting times but the cooldown.
const STEP_MS: u64 = 40_000;
const START_MS: u64 = 1_800_000_000_000;

fuzz_mutator!(|data: &mut [u8], size: usize, max: usize, seed: u32| {
    zms_fuzz::mutate(data, size, max, seed)
});

fuzz_target!(|data: &[u8]| {
    let lines: Vec<&[u8]> = data.split(|byte| *byte == b'\n').collect();
    if let Some((mut deployment, coordinator)) = Deployment::parse(&lines) {
        deployment.run_producer();
        deployment.run_consumer();
        deployment.run_coordinator(coordinator);
    }
});

/// One topic with one group, in the registry and on the brokers.
#[derive(Clone)]
struct Deployment {
    topic: TopicName,
    group: GroupName,
    state: ObservedState,
    acked_ranges: AckedRanges,
    closed: BTreeSet<ClusterName>,
}

impl Deployment {
    fn parse(lines: &[&[u8]]) -> Option<(Self, Coordinator)> {
        let [task, record, offsets, group_record, history, producer, consumer, ..] = *lines else {
            return None;
        };
        let (topic, group) = (TopicName::new("orders").ok()?, GroupName::new("billing").ok()?);
        let coordinator = coordinator(&topic, task)?;
        let record = Record::parse("", record).ok()??;
        let mut state = ObservedState {
            marks: node(CutoverOffsets::parse("", offsets), 0).ok()?,
            parts: [(group.clone(), node(GroupRecord::parse("", group_record), 0).ok()?)].into(),
            history: node(History::parse("", history), 0).ok()?,
            producers: [("producer".to_owned(), Some(RegistrationData::parse(producer)?))].into(),
            members: [(group.clone(), [("consumer".to_owned(), RegistrationData::parse(consumer))].into())]
                .into(),
            ..ObservedState::default()
        };
        // The entries agree with the record, or the coordinator would stop at the conflict.
        let entry = |cluster: Option<&ClusterName>| {
            let cluster = cluster.map_or("a", ClusterName::as_str);
            serde_json::json!({ "schema": 1, "topic": topic.as_str(), "cluster": cluster }).to_string()
        };
        let cluster = if record.phase.is_before_the_flip() { &record.from } else { &record.to };
        let meta = TopicMeta::parse("", entry(cluster.as_ref()).as_bytes()).ok()??;
        state.topic = Some(Versioned::new(meta, record.topic_version.min(1000)));
        let cluster =
            if matches!(record.phase, Phase::Settle | Phase::Drain) { &record.from } else { cluster };
        let meta = GroupMeta::parse("", entry(cluster.as_ref()).as_bytes()).ok()??;
        state.groups.insert(group.clone(), Versioned::new(meta, 0));
        state.record = NodeState::There(Versioned::new(record, 0));
        let acked_ranges = parse_acked_ranges(producer);
        Some((Self { topic, group, state, acked_ranges, closed: BTreeSet::new() }, coordinator))
    }

    fn run_producer(&self) {
        let record = self.state.current().expect("a record");
        let cluster = self.state.topic.as_ref().expect("an entry").value.cluster.clone();
        let mut producer = ProducerParticipant::new(self.topic.clone(), Duration::from_secs(30));
        producer.adopt(TopicView { session: Some(1), record: Some(Arc::new(record.clone())), cluster });
        let round = Round::of(&record.value);
        producer.warmed(&round.id);
        producer.quiet(&round, &[LOG_END]);
        producer.left(&round, &[LOG_END]);
        let data = producer.data(1);
        assert_eq!(RegistrationData::parse(data.to_json().as_bytes()), Some(data));
        for effect in producer.hold_limit_over(&round) {
            if let ProducerEffect::Write(write) = effect {
                self.clone().apply(&write);
            }
        }
    }

    fn run_consumer(&self) {
        let (state, entry) = (&self.state, &self.state.groups[&self.group]);
        let mut consumer = ConsumerParticipant::new(self.group.clone(), Membership::Shared);
        consumer.adopt(GroupView {
            session: Some(1),
            record: state.current().cloned().map(Arc::new),
            marks: state.marks.content().map(|offsets| Arc::new(offsets.value.clone())),
            part: state.parts[&self.group].content().cloned().map(Arc::new),
            node: Arc::new(entry.clone()),
            cluster: entry.value.cluster.clone(),
        });
        assert!(consumer.standing().guests.len() <= 2, "a consumer is on at most two clusters");
        let committed = [Some(LOG_END); PARTITIONS];
        let effects = consumer.watch().map(|watch| consumer.committed(&watch, &committed, &committed));
        for effect in effects.into_iter().flatten() {
            if let MemberEffect::Write(write) = effect {
                self.clone().apply(&write);
            }
        }
        let mut barriers = ConsumerBarriers::default();
        barriers.adopt(state.migration(), &entry.value.cluster);
        for barrier in barriers.pending() {
            let remainder = barrier.remainder(0, None, Some(&(0..LOG_END)));
            assert!(remainder.is_none_or(|range| 0 <= range.start && range.end <= LOG_END));
        }
    }

    fn run_coordinator(&mut self, mut coordinator: Coordinator) {
        for elapsed_ms in (0..STEPS).map(|step| step * STEP_MS) {
            let now = Now { monotonic: Duration::from_millis(elapsed_ms), unix_ms: START_MS + elapsed_ms };
            coordinator.found_acked_ranges([("producer".to_owned(), self.acked_ranges.clone())].into());
            match self.next_step(&mut coordinator, now) {
                Step::Commit(write) => {
                    self.apply(&write);
                    coordinator.wrote(Written::Done);
                }
                Step::Broker { action, .. } => {
                    match &action {
                        BrokerAction::Close { cluster } => drop(self.closed.insert(cluster.clone())),
                        BrokerAction::Open { cluster, .. } => drop(self.closed.remove(cluster)),
                        _ => {}
                    }
                    coordinator.acted(&action, Ok(()));
                }
                Step::Wait(blockers) => check_blockers(&blockers),
                Step::Refused(blockers) => return check_blockers(&blockers),
                Step::Done(_) | Step::Look(_) => return,
            }
            if let Some(request) = coordinator.take_partition_request() {
                coordinator.partitions_answered(&request, PartitionResponse::Accepted);
            }
            if let Some(order) = coordinator.take_copy_order() {
                let offsets = CopyOffsets::new(vec![LOG_END; PARTITIONS], vec![LOG_END; PARTITIONS]);
                coordinator.copy_ended(match order {
                    CopyOrder::Open => CopyOutcome::Opened(offsets),
                    CopyOrder::Fence => CopyOutcome::Fenced,
                    _ => CopyOutcome::Copied(offsets, Duration::ZERO),
                });
            }
        }
    }

    /// Answers the coordinator's queries until it decides on another step.
    fn next_step(&mut self, coordinator: &mut Coordinator, now: Now) -> Step {
        self.state.facts.clear();
        loop {
            let queries = match coordinator.step(now, &self.state) {
                Step::Look(queries) => queries,
                step => return step,
            };
            let known = self.state.facts.len();
            for query in queries {
                let response = self.answer(&query);
                self.state.facts.insert(query, response);
            }
            assert!(self.state.facts.len() > known, "the coordinator repeats its queries");
        }
    }

    fn answer(&self, query: &BrokerQuery) -> BrokerResponse {
        match query {
            BrokerQuery::Identity { cluster } => BrokerResponse::Identity(cluster.to_string()),
            BrokerQuery::Topic { .. } => {
                BrokerResponse::Topic(Some(TopicFacts { partitions: PARTITIONS, ..TopicFacts::default() }))
            }
            BrokerQuery::Access { .. } => BrokerResponse::Access(TopicAccess::Unchecked),
            BrokerQuery::Ends { .. } => {
                BrokerResponse::Ends(vec![
                    PartitionEnds { start: 0, high: LOG_END, stable: LOG_END };
                    PARTITIONS
                ])
            }
            BrokerQuery::Writes { cluster } if self.closed.contains(cluster) => {
                BrokerResponse::Writes(WriteState::Closed)
            }
            BrokerQuery::Writes { .. } => BrokerResponse::Writes(WriteState::Open { previous: None }),
            // The last partition has no commit, so that the stored offsets substitute for it.
            BrokerQuery::Committed { .. } => {
                let mut commits = vec![Some(Commit { offset: LOG_END, tag: None }); PARTITIONS - 1];
                commits.push(None);
                BrokerResponse::Committed(commits)
            }
            BrokerQuery::Members { .. } => BrokerResponse::Members(GroupMembers::default()),
            BrokerQuery::Remainder { from, to, .. } => BrokerResponse::Remainder(*from < LOG_END.min(*to)),
        }
    }

    fn apply(&mut self, write: &Write) {
        for op in &write.ops {
            let applied = match op {
                WriteOp::Check { .. } => Ok(()),
                WriteOp::Create { path, data } => self.store(path, data, 0),
                WriteOp::Set { path, data, version } => self.store(path, data, version + 1),
            };
            applied.unwrap_or_else(|error| panic!("{}: wrote an unreadable znode: {error}", write.purpose));
        }
    }

    fn store(&mut self, path: &str, data: &[u8], version: i32) -> Result<(), MetaError> {
        let Self { topic, group, state, .. } = self;
        if path == path::migration(topic) {
            state.record = node(Record::parse(path, data), version)?;
            let phase = &state.migration().expect("a record").phase;
            assert!(!matches!(phase, Phase::Unknown(_)), "wrote a record that holds every client: {phase}");
        } else if path == path::migration_offsets(topic) {
            state.marks = node(CutoverOffsets::parse(path, data), version)?;
        } else if path == path::migration_history(topic) {
            state.history = node(History::parse(path, data), version)?;
        } else if path == path::migration_group(topic, group) {
            state.parts.insert(group.clone(), node(GroupRecord::parse(path, data), version)?);
        } else if path == path::topic(topic) {
            state.topic = TopicMeta::parse(path, data)?.map(|meta| Versioned::new(meta, version));
        } else {
            assert_eq!(path, path::group(group));
            let meta = GroupMeta::parse(path, data)?.expect("an entry");
            state.groups.insert(group.clone(), Versioned::new(meta, version));
        }
        Ok(())
    }
}

fn node<T>(parsed: Result<Option<T>, MetaError>, version: i32) -> Result<NodeState<T>, MetaError> {
    Ok(parsed?.map_or(NodeState::Empty(version), |value| NodeState::There(Versioned::new(value, version))))
}

fn coordinator(topic: &TopicName, task: &[u8]) -> Option<Coordinator> {
    let new = |task| Coordinator::new(topic.clone(), task, CoordinatorConfig::default()).with_copier(None);
    let id = StartTag::new("new").ok()?;
    Some(match task {
        b"resume" => new(Task::Resume),
        b"abort" => new(Task::Abort),
        b"force" => {
            new(Task::Resume).with(SafetyOverrides { source_is_dead: true, ..SafetyOverrides::default() })
        }
        b"grow" => new(Task::Resume).growing(GrowRequest::new(id, PARTITIONS + 1)),
        b"move" => {
            let (to, hold_limit) = (ClusterName::new("a").ok()?, Duration::from_secs(10));
            new(Task::Move(MigrationRequest { id, to, mode: Mode::Ordered, legacy: false, hold_limit }))
        }
        _ => return None,
    })
}

/// Formatting a blocker computes with its offsets and durations.
fn check_blockers(blockers: &[Blocker]) {
    for blocker in blockers {
        assert!(!blocker.to_string().is_empty());
    }
}
