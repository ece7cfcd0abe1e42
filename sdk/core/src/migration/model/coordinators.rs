//! Coordinator actors: a [`Coordinator`] and its driver, which can stall before every step and be killed at any time.

use std::{collections::BTreeMap, time::Duration};

use super::{
    copy::{CopierStage, CopyScenario},
    members::commits_plainly,
    nodes::{GROUP, HISTORY, MARKS, Node, PART, RECORD},
    plain_producers::QUIET_PERIOD,
    refusals,
    scenario::Scenario,
    shared::Shared,
    state::{A, State, cluster, group_name, index, topic_name},
};
use crate::{
    consumer::commit_metadata::StartTag,
    migration::{
        AckedRanges, Blocker, BrokerAction, BrokerQuery, BrokerResponse, Client, Commit, Coordinator,
        CoordinatorConfig, DeletionLock, GroupMembers, MigrationRequest, NodeState, Now, ObservedState,
        PartitionEnds, PartitionRequest, Phase, Refusal, Safeguard, SafetyOverrides, Step, Task, Terms,
        TopicAccess, TopicFacts, Versioned, Write, WriteState, Written,
        coordinator::{Overrides, Remedy},
        without,
    },
};

#[derive(Clone, Debug, PartialEq, Eq, Hash, Default)]
pub(super) struct CoordinatorActor {
    machine: Option<Coordinator>,
    stage: Stage,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, Default)]
enum Stage {
    #[default]
    Idle,
    /// Has read the registry, and is about to query the brokers.
    Looks(Box<(ObservedState, Vec<BrokerQuery>)>),
    Commits(Write),
    Copies(CopierStage),
    Acts(BrokerAction, Option<i32>),
    RequestsPartitions(PartitionRequest),
    /// Has printed the command for after a fix, and possibly one that needs none.
    Stopped(Box<(Remedy, Option<Remedy>)>),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Event {
    Begins,
    BeginsToGrow,
    Resumes,
    BeginsToAbort,
    Reads,
    Looks,
    Commits,
    Copies,
    Acts,
    Dies,
    /// Runs the remedy that needs no new right, if one was printed.
    RunsRemedy,
    GrantsRights,
}

impl Scenario {
    pub(super) fn coordinator_actions(&self, state: &State, out: &mut Vec<(usize, Event)>) {
        for (who, actor) in state.coordinators.iter().enumerate() {
            let mut may = |event: Event| out.push((who, event));
            // The operator can kill the coordinator in any stage and start one that aborts.
            let can_abort =
                |phase: &Phase| matches!(phase, Phase::Init | Phase::Prepare | Phase::Fence | Phase::Cut);
            if state.budgets.aborts > 0
                && state.running().is_some_and(|record| can_abort(&record.value.phase))
            {
                may(Event::BeginsToAbort);
            }
            if let Stage::Stopped(_) = actor.stage {
                may(Event::GrantsRights);
            } else if actor.machine.is_none() {
                match state.running() {
                    None if state.budgets.grows > 0
                        && !(self.migrates_first && state.budgets.migrations > 0) =>
                    {
                        may(Event::BeginsToGrow);
                    }
                    None if state.budgets.migrations > 0 => may(Event::Begins),
                    None => {}
                    Some(_) => may(Event::Resumes),
                }
                continue;
            }
            may(match &actor.stage {
                Stage::Idle => Event::Reads,
                Stage::Looks(_) => Event::Looks,
                Stage::Commits(_) => Event::Commits,
                Stage::Copies(_) => Event::Copies,
                Stage::Acts(..) | Stage::RequestsPartitions(_) => Event::Acts,
                Stage::Stopped(_) => Event::RunsRemedy,
            });
            if state.budgets.crashes > 0 {
                may(Event::Dies);
            }
        }
    }

    pub(super) fn coordinator_step(&self, state: &mut State, who: usize, event: &Event) {
        match event {
            Event::Begins => {
                state.budgets.migrations -= 1;
                let id = StartTag::new(format!("m{}", state.next_id)).unwrap();
                state.next_id += 1;
                let task = Task::Move(MigrationRequest {
                    id,
                    to: cluster(1 - state.topic_on()),
                    mode: self.mode.clone(),
                    legacy: self.has_java(),
                    hold_limit: Duration::from_secs(10),
                });
                state.coordinators[who].machine = Some(self.coordinator(task, state));
            }
            Event::BeginsToGrow => {
                let coordinator = self.coordinator(Task::Resume, state).growing(state.next_grow_request());
                state.coordinators[who].machine = Some(coordinator);
            }
            Event::Resumes => state.coordinators[who].machine = Some(self.coordinator(Task::Resume, state)),
            Event::BeginsToAbort => {
                state.budgets.aborts -= 1;
                *state.coordinators[who] = CoordinatorActor {
                    machine: Some(self.coordinator(Task::Abort, state)),
                    stage: Stage::Idle,
                };
            }
            Event::Reads => {
                let ranges = state.acked_ranges();
                state.coordinators[who].machine.as_mut().expect("a coordinator").found_acked_ranges(ranges);
                self.decide(state, who, state.observed());
            }
            Event::Looks => {
                let Stage::Looks(looking) = std::mem::take(&mut state.coordinators[who].stage) else {
                    return;
                };
                let (mut observed, queries) = *looking;
                for query in queries {
                    let answer = self.answer_or_fail(state, who, &query);
                    observed.facts.insert(query, answer);
                }
                self.decide(state, who, observed);
            }
            Event::Commits => {
                let Stage::Commits(mut write) = std::mem::take(&mut state.coordinators[who].stage) else {
                    return;
                };
                if self.uses_placeholders && state.create_placeholder(&mut write) {
                    state.coordinators[who].stage = Stage::Commits(write);
                    return;
                }
                let written = Self::commit_as_coordinator(state, &write);
                state.coordinators[who].machine.as_mut().expect("a coordinator").wrote(written);
            }
            Event::Copies => {
                let Stage::Copies(copier) = std::mem::take(&mut state.coordinators[who].stage) else {
                    return;
                };
                match self.copy.advance(state, who, copier) {
                    Ok(outcome) => {
                        state.coordinators[who].machine.as_mut().expect("a coordinator").copy_ended(outcome);
                    }
                    Err(next) => state.coordinators[who].stage = Stage::Copies(next),
                }
            }
            Event::Acts if matches!(state.coordinators[who].stage, Stage::RequestsPartitions(_)) => {
                if let Stage::RequestsPartitions(request) = std::mem::take(&mut state.coordinators[who].stage)
                    && let Some(response) = self.request_partitions(state, who, &request)
                {
                    let machine = state.coordinators[who].machine.as_mut().expect("a coordinator");
                    machine.partitions_answered(&request, response);
                }
            }
            Event::Acts => {
                let Stage::Acts(action, version) = std::mem::take(&mut state.coordinators[who].stage) else {
                    return;
                };
                let outcome = if state.version(RECORD) == version {
                    self.act_or_fail(state, who, &action)
                } else {
                    Ok(())
                };
                state.coordinators[who].machine.as_mut().expect("a coordinator").acted(&action, outcome);
            }
            Event::RunsRemedy | Event::GrantsRights => self.run_remedy(state, who, event),
            Event::Dies => {
                state.budgets.crashes -= 1;
                *state.coordinators[who] = CoordinatorActor::default();
            }
        }
    }

    fn run_remedy(&self, state: &mut State, who: usize, event: &Event) {
        let Stage::Stopped(remedies) = std::mem::take(&mut state.coordinators[who].stage) else { return };
        let (retry, alternative) = *remedies;
        let remedy = alternative.filter(|_| *event == Event::RunsRemedy).unwrap_or_else(|| {
            state.outage.failing = 0;
            retry
        });
        state.coordinators[who].machine = Some(match remedy {
            Remedy::Abort => self.coordinator(Task::Abort, state),
            Remedy::Resume(overrides) => {
                state.accept(&overrides);
                self.coordinator(Task::Resume, state)
                    .with(overrides.safety)
                    .without_offsets(overrides.without_offsets)
            }
        });
    }

    fn answer_or_fail(&self, state: &mut State, who: usize, query: &BrokerQuery) -> BrokerResponse {
        if !state.outage.fails(who, refusals::query(query)) {
            return Self::answer(state, query);
        }
        if !self.times_out {
            let machine = state.coordinators[who].machine.as_mut().expect("a coordinator");
            machine.refused(Refusal::of_query(query.clone(), String::new()));
        }
        BrokerResponse::Unreadable(String::new())
    }

    fn act_or_fail(&self, state: &mut State, who: usize, action: &BrokerAction) -> Result<(), String> {
        let at = index(action.cluster());
        if !state.outage.fails(who, refusals::action(action)) {
            if matches!(action, BrokerAction::Close { .. } | BrokerAction::Open { .. }) {
                state.outage.half_closed.take_if(|half| *half == at);
            }
            return self.act(state, action);
        }
        if self.closes_half && matches!(action, BrokerAction::Close { .. }) {
            (state.brokers[at].closed, state.outage.half_closed) = (true, Some(at));
        }
        if !self.times_out {
            let machine = state.coordinators[who].machine.as_mut().expect("a coordinator");
            machine.refused(Refusal::of_action(action.clone(), String::new()));
        } else if let BrokerAction::Close { .. } = action {
            // The worse of the two outcomes of a timeout.
            self.act(state, action)?;
        }
        Err(String::new())
    }

    fn coordinator(&self, task: Task, state: &State) -> Coordinator {
        let zero = Duration::ZERO;
        let lag = if self.acks_one { Duration::from_secs(1) } else { zero };
        let lag = if self.confirms_replication { super::java::REPLICA_LAG } else { lag };
        let settings = CoordinatorConfig {
            name: String::new(),
            quiet: self.quiet.length(),
            lag,
            linger: if self.ends_on_evidence { CoordinatorConfig::default().linger } else { zero },
            rest: zero,
            back_off: zero,
        };
        let overrides = SafetyOverrides {
            accept_stragglers: self.accepts_stragglers,
            source_is_dead: state.down,
            ..SafetyOverrides::default()
        };
        let mut coordinator = Coordinator::new(topic_name(), task, settings).with(overrides);
        let awaits_producers = self.awaits_producers.then_some(QUIET_PERIOD);
        coordinator.set_terms(Terms { awaits_producers, ..Terms::default() });
        let coordinator = if self.fence.is_some() { coordinator.choosing_fence(None) } else { coordinator };
        let is_first = state.record().is_none();
        let coordinator =
            coordinator.copy_history(self.copy != CopyScenario::Off && is_first).with_copier(None);
        if self.smallest_batches { coordinator.with_smallest_batches() } else { coordinator }
    }

    fn decide(&self, state: &mut State, who: usize, observed: ObservedState) {
        let now = self.now(state, who);
        let step = state.coordinators[who].machine.as_mut().expect("a coordinator").step(now, &observed);
        self.check_quiet_period(state, &step);
        self.check_java_step(state, &step);
        state.check_outdated_clients(&observed, &step);
        self.check_awaited_producers(state, &step, now);
        self.end_unfenced_writes(state, &step);
        let fences = self.fence.map(|_| self.fence_response(state));
        let actor = &mut state.coordinators[who];
        let machine = actor.machine.as_mut().expect("a coordinator");
        match step {
            Step::Look(_) if machine.fence_query().is_some() => {
                machine.fence_answered(Ok(fences));
                self.decide(state, who, observed);
            }
            Step::Look(_) if machine.replication_query().is_some() => {
                let at = machine.replication_query().map_or(A, |query| index(&query.cluster));
                machine.replication_answered(self.confirms_replication && state.brokers[at].is_caught_up());
                self.decide(state, who, observed);
            }
            Step::Look(queries) if !self.looks_apart => {
                let mut observed = observed;
                for query in queries {
                    let answer = self.answer_or_fail(state, who, &query);
                    observed.facts.insert(query, answer);
                }
                self.decide(state, who, observed);
            }
            Step::Look(queries) => actor.stage = Stage::Looks(Box::new((observed, queries))),
            Step::Commit(write) => actor.stage = Stage::Commits(write),
            Step::Broker { action, record_version } => actor.stage = Stage::Acts(action, record_version),
            // A running group never passes a gap that cannot be checked. The operator grants the right or skips the group.
            Step::Wait(blockers)
                if matches!(blockers[..], [Blocker::BacklogUnchecked { .. }, ..])
                    && !self.times_out
                    && !state.down =>
            {
                let retry = Overrides { safety: machine.permits().clone(), ..Overrides::default() };
                let mut skip = retry.clone();
                skip.safety.skip = vec![group_name()];
                let remedies = (Remedy::Resume(retry), Some(Remedy::Resume(skip)));
                **actor = CoordinatorActor::default();
                actor.stage = Stage::Stopped(Box::new(remedies));
            }
            Step::Wait(_) => {
                let has_just_begun = machine.cut_since() == Some(now.monotonic);
                let order = machine.take_copy_order().zip(observed.current());
                actor.stage = order.map_or(Stage::Idle, |(order, record)| {
                    Stage::Copies(CopierStage::Ordered(order, Box::new(record.value.clone())))
                });
                if let Some(request) = actor.machine.as_mut().and_then(Coordinator::take_partition_request) {
                    actor.stage = Stage::RequestsPartitions(request);
                }
                if self.times_out && state.outage.failing != 0 && has_just_begun {
                    state.outage.clock += Duration::from_secs(10);
                }
            }
            Step::Done(_) => **actor = CoordinatorActor::default(),
            Step::Refused(blockers) => {
                **actor = CoordinatorActor::default();
                if let [Blocker::Stopped(stopped)] = &blockers[..]
                    && let Some(retry) = stopped.retry.clone()
                {
                    actor.stage = Stage::Stopped(Box::new((retry, stopped.alternative.clone())));
                    state.check_stop(stopped);
                } else if let [Blocker::CopyRefused { .. }] = &blockers[..] {
                    state.check_copy_refusal();
                }
            }
        }
    }

    /// Lets the replica lag elapse only once the followers have caught up.
    fn now(&self, state: &State, who: usize) -> Now {
        let machine = state.coordinators[who].machine.as_ref().expect("a coordinator");
        let caught_up = state.brokers.iter().all(|broker| broker.is_caught_up());
        let passes = Duration::from_secs(u64::from(self.acks_one && caught_up));
        let passes = if self.confirms_replication { state.time_unchanged() } else { passes };
        let passes = if self.ends_on_evidence { super::evidence::APPEND_TIME } else { passes };
        let monotonic = machine.final_end_since().map_or(Duration::ZERO, |since| since + passes);
        let monotonic = machine.stall_deadline().filter(|_| state.down).unwrap_or(monotonic);
        let monotonic =
            machine.source_quiet_since().map_or(monotonic, |since| monotonic.max(since + QUIET_PERIOD));
        let has_no_requests = state.brokers.iter().all(|broker| broker.requested.is_none());
        let monotonic = machine.abort_deadline().filter(|_| has_no_requests).unwrap_or(monotonic);
        Now { monotonic: monotonic.max(state.outage.clock).max(state.clock.now), unix_ms: 0 }
    }

    /// Commits a write. Without [`Safeguard::KeptRecord`], the last write of a migration deletes the record.
    fn commit_as_coordinator(state: &mut State, write: &Write) -> Written {
        let written = state.commit(write);
        if without(Safeguard::KeptRecord) && state.record().is_some() && state.running().is_none() {
            state.nodes[RECORD] = None;
            for node in [MARKS, PART, HISTORY] {
                state.nodes[node] = None;
            }
        }
        written
    }

    fn answer(state: &State, query: &BrokerQuery) -> BrokerResponse {
        let at = index(query.cluster());
        if state.down && at == A {
            return BrokerResponse::Unreadable("unreachable".to_owned());
        }
        let broker = &state.brokers[at];
        match query {
            BrokerQuery::Identity { cluster } => BrokerResponse::Identity(cluster.to_string()),
            BrokerQuery::Topic { .. } => BrokerResponse::Topic(Some(TopicFacts {
                partitions: broker.logs.len(),
                ..TopicFacts::default()
            })),
            BrokerQuery::Access { .. } => BrokerResponse::Access(TopicAccess::Unchecked),
            BrokerQuery::Ends { .. } => {
                let ends = |high: i64| PartitionEnds { start: 0, high, stable: high };
                BrokerResponse::Ends(broker.ends().into_iter().map(ends).collect())
            }
            BrokerQuery::Writes { .. } if state.outage.half_closed == Some(at) => {
                BrokerResponse::Writes(WriteState::Changing)
            }
            BrokerQuery::Writes { .. } if broker.read_only => BrokerResponse::Writes(state.seal_state(at)),
            BrokerQuery::Writes { .. } => BrokerResponse::Writes(if broker.closed {
                WriteState::Closed
            } else {
                WriteState::Open { previous: None }
            }),
            BrokerQuery::Committed { .. } => {
                let commit = |(offset, tag): (i64, Option<StartTag>)| Commit { offset, tag };
                BrokerResponse::Committed(
                    broker.commits.iter().map(|known| known.clone().map(commit)).collect(),
                )
            }
            BrokerQuery::Members { .. } => {
                let members = state.members.iter().filter(|member| member.joined[at].is_some());
                let java = members.clone().filter(|member| member.java);
                let names = java.map(|_| "g--10.0.0.1--1 at /10.0.0.1".to_owned()).collect();
                BrokerResponse::Members(GroupMembers { count: members.count(), names })
            }
            BrokerQuery::Remainder { partition, from, to, .. } => {
                BrokerResponse::Remainder(broker.remains(*partition, *from, *to))
            }
        }
    }

    fn act(&self, state: &mut State, action: &BrokerAction) -> Result<(), String> {
        let at = index(action.cluster());
        if state.down && at == A {
            return Err("unreachable".to_owned());
        }
        match action {
            BrokerAction::CreateTopic { .. } => {}
            BrokerAction::Close { .. } => {
                self.check_close(state, at);
                let seal = state.recorded_seal(at);
                state.brokers[at].read_only = seal.is_some();
                state.brokers[at].closed = seal.is_none_or(|seal| seal.is_sealed);
            }
            BrokerAction::Open { .. } => {
                (state.brokers[at].closed, state.brokers[at].read_only) = (false, false);
            }
            BrokerAction::CommitAsMember { offsets, tag, aborted, .. } => {
                if state.members.iter().any(|member| member.joined[at].is_some()) {
                    return Err("the group has members".to_owned());
                }
                let is_void = |tag: &Option<StartTag>| {
                    tag.as_ref().is_some_and(|tag| aborted.iter().any(|id| id == tag.as_str()))
                };
                for (commit, offset) in state.brokers[at].commits.iter_mut().zip(offsets) {
                    let is_behind = commit.as_ref().is_none_or(|(known, tag)| known < offset || is_void(tag));
                    if commits_plainly() || is_behind {
                        *commit = Some((*offset, tag.clone()));
                    }
                }
            }
        }
        Ok(())
    }
}

impl State {
    fn acked_ranges(&self) -> BTreeMap<String, AckedRanges> {
        let producers = self.producers.iter().enumerate();
        let reporting = producers.filter(|(_, it)| it.has_session() && !it.published_ranges.is_empty());
        reporting.map(|(who, producer)| (format!("p{who}"), producer.published_ranges.clone())).collect()
    }

    /// Reads the whole registry atomically. Every resulting write checks the record's version, so reading it
    /// piecewise would add no behaviours.
    pub(super) fn observed(&self) -> ObservedState {
        let data = |registered: &Option<_>, java: bool| -> Option<Client> {
            if java { Some(None) } else { registered.clone().map(Some) }
        };
        let producers = self.producers.iter().enumerate().filter(|(_, producer)| producer.has_session());
        let producers = producers.filter_map(|(who, producer)| {
            Some((format!("p{who}"), data(&producer.registered, producer.java)?))
        });
        let members = self.members.iter().enumerate().filter(|(_, member)| member.has_session());
        let members = members
            .filter_map(|(who, member)| Some((format!("m{who}"), data(&member.registered, member.java)?)));
        let lock = self.deleter.iter().filter(|deleter| deleter.holds_lock());
        ObservedState {
            unreadable: lock.map(|_| (DeletionLock::path(&topic_name(), "1"), String::new())).collect(),
            record: found(self.nodes[RECORD].as_ref(), self.record()),
            marks: found(self.nodes[MARKS].as_ref(), self.marks()),
            history: found(self.nodes[HISTORY].as_ref(), self.history()),
            parts: [(group_name(), found(self.nodes[PART].as_ref(), self.part()))].into(),
            topic: self.topic_node().as_deref().cloned(),
            groups: self.nodes[GROUP]
                .is_some()
                .then(|| (group_name(), self.group_node().expect("a group").as_ref().clone()))
                .into_iter()
                .collect(),
            producers: producers.collect(),
            members: [(group_name(), members.collect())].into(),
            ..ObservedState::default()
        }
    }
}

fn found<T: Clone>(
    node: Option<&Shared<Node>>,
    content: Option<std::sync::Arc<Versioned<T>>>,
) -> NodeState<T> {
    match (node, content) {
        (Some(_), Some(content)) => NodeState::There(content.as_ref().clone()),
        (Some(node), None) => NodeState::Empty(node.version),
        (None, _) => NodeState::Missing,
    }
}
