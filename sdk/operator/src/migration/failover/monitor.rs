//! Gathers the facts about every topic that has a standby, and decides about each.
//!
//! A controller acts on these decisions. Every status that is shown for a topic comes from them too.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use futures_util::{StreamExt, TryStreamExt, future::OptionFuture, stream};
use zms_core::{
    metadata::name::{ClusterName, TopicName},
    migration::failover::{
        ClientReport, ClusterState, Decision, FailoverPolicy, Obstacle, Readiness, Reporting, Sends,
        StandbyAccess, TopicSituation, Votes, assess,
    },
    zmsctl,
};
use zms_sdk_client::{engine::survey::WatchedTopics, registry::port::RegistryError};

use super::{
    checks::Checks,
    probe::Probes,
    standby::describe_failure_topic,
    status::TopicStatus,
    topics::{Registered, Topic, Topics},
};
use crate::migration::Migrator;

/// The number of topics whose producers' reports are read at a time.
const CONCURRENT_COUNTS: usize = 32;

/// The result of one round.
pub(super) struct Assessment {
    pub(super) decisions: Vec<(Topic, Decision)>,
    /// The parse error of each topic that cannot be protected for that reason.
    pub(super) unreadable: BTreeMap<TopicName, String>,
    /// No decision waits for a first probe or check.
    pub(super) is_complete: bool,
}

pub(super) struct Monitor {
    migrator: Migrator,
    pub(super) probes: Probes,
    topics: Topics,
    checks: Checks,
}

impl Monitor {
    pub(super) fn new(migrator: Migrator) -> Self {
        Self {
            probes: Probes::new(Arc::clone(&migrator.shared)),
            topics: Topics::new(&migrator.shared.registry),
            checks: Checks::new(migrator.clone()),
            migrator,
        }
    }

    /// Decides about all topics, whose clusters the caller must probe, or about `only` some and their
    /// dead-letter topics.
    pub(super) async fn assess(
        &mut self,
        policy: FailoverPolicy,
        has_leader: bool,
        only: Option<&[TopicName]>,
    ) -> Result<Assessment, RegistryError> {
        // Reading the groups keeps them cached for a failover. An unreadable one fails the checks instead.
        let groups = OptionFuture::from(only.is_none().then(|| self.migrator.shared.groups.read()));
        let (registered, _) = tokio::join!(self.topics.read(), groups);
        let registered = registered?;
        self.checks.update(&registered.watched);
        let mut round = Round::new(self, &registered, policy, has_leader);
        let mut topics: Vec<&Topic> = registered.watched.values().collect();
        if let Some(only) = only {
            let dead_letters: BTreeSet<_> =
                only.iter().flat_map(|topic| round.dead_letter_topics(topic)).collect();
            topics.retain(|topic| only.contains(&topic.name) || dead_letters.contains(&topic.name));
            let others = dead_letters.iter().filter_map(|topic| registered.cluster_of(topic));
            let clusters: BTreeSet<_> =
                topics.iter().flat_map(|topic| topic.clusters()).chain(others).collect();
            self.probes.update(|cluster| clusters.contains(cluster)).await?;
        }
        self.probes.watch(round.watched(&topics));
        round.votes = round.count_votes(&topics).await?;
        // A cluster may have returned while the votes were read.
        let decisions: Vec<_> = topics.iter().map(|topic| ((*topic).clone(), round.decide(topic))).collect();
        let is_complete = decisions.iter().all(|(topic, decision)| round.is_final(topic, decision));
        for (topic, decision) in &decisions {
            if matches!(decision, Decision::Protected) || is_unready(decision) {
                self.checks.check_standby(topic, *decision == Decision::Unprotected(Obstacle::Unchecked));
            }
        }
        Ok(Assessment { decisions, unreadable: registered.unreadable, is_complete })
    }

    /// Returns the status for a decision, with what the topic's clients have reported.
    pub(super) fn status(&self, topic: &Topic, decision: &Decision) -> Option<TopicStatus> {
        let mut status = TopicStatus::new(topic, decision)?;
        let Some(clients) = self.checks.clients(topic) else { return Some(status) };
        if *decision == Decision::Protected {
            status.reason = clients.access.describe();
        } else if clients.votes.unreachable > clients.votes.reachable
            && matches!(decision, Decision::Resume | Decision::Unprotected(_))
            && let Some(source) = topic.failed_over_from()
        {
            let TopicStatus { name, cluster, .. } = &status;
            status.reason = Some(format!(
                "most producers cannot send to cluster {cluster}; to go back once the failover has ended on \
                 {source}: {}",
                zmsctl!("topic migrate {} --to {} --mode forced", name, source)
            ));
        }
        Some(status)
    }
}

/// Returns whether both clusters are up, and only the topic's readiness keeps it from being protected.
fn is_unready(decision: &Decision) -> bool {
    use Obstacle::{FewReports, NoLeader, NotReady, Unchecked};
    matches!(decision, Decision::Unprotected(Unchecked | NotReady(_) | FewReports(_) | NoLeader))
}

/// The producers' reports on an outage and on the standby, read from the server in this round.
struct Ballot {
    votes: Votes,
    access: StandbyAccess,
}

/// The facts of one round.
struct Round<'a> {
    monitor: &'a Monitor,
    registered: &'a Registered,
    policy: FailoverPolicy,
    has_leader: bool,
    /// For each dead-letter topic, the topics whose groups send to it.
    parents: BTreeMap<&'a TopicName, Vec<&'a Topic>>,
    /// The clients of every watched topic have been read.
    has_all_clients: bool,
    votes: BTreeMap<TopicName, Ballot>,
}

impl<'a> Round<'a> {
    fn new(
        monitor: &'a Monitor,
        registered: &'a Registered,
        policy: FailoverPolicy,
        has_leader: bool,
    ) -> Self {
        let has_all_clients =
            registered.watched.keys().all(|topic| monitor.checks.last_clients(topic).is_some());
        let mut round = Self {
            monitor,
            registered,
            policy,
            has_leader,
            parents: BTreeMap::new(),
            has_all_clients,
            votes: BTreeMap::new(),
        };
        for topic in registered.watched.values() {
            for dead_letters in round.dead_letter_topics(&topic.name) {
                round.parents.entry(dead_letters).or_default().push(topic);
            }
        }
        round
    }

    fn dead_letter_topics(&self, topic: &TopicName) -> impl Iterator<Item = &'a TopicName> + use<'a> {
        self.monitor.checks.last_clients(topic).into_iter().flat_map(|clients| &clients.dead_letter_topics)
    }

    fn parents(&self, topic: &Topic) -> &[&'a Topic] {
        self.parents.get(&topic.name).map_or(&[], Vec::as_slice)
    }

    /// Returns the topics on the cluster of `topic` whose groups send their failures to it.
    fn parents_beside<'t>(&'t self, topic: &'t Topic) -> impl Iterator<Item = &'t Topic> {
        self.parents(topic).iter().copied().filter(|parent| parent.cluster() == topic.cluster())
    }

    /// Returns whether the producers of other topics speak for `topic`. Every member of its groups is a
    /// producer of it that rarely sends, and their votes would make it fail over without those topics.
    fn has_witnesses(&self, topic: &Topic) -> bool {
        self.parents_beside(topic).next().is_some()
    }

    /// Returns the topics whose producers speak for `topic`.
    fn witnesses<'t>(&'t self, topic: &'t Topic) -> Vec<&'t Topic> {
        self.parents_beside(topic).chain([topic]).collect()
    }

    fn watched(&self, topics: &[&Topic]) -> BTreeMap<ClusterName, WatchedTopics> {
        let mut watched = BTreeMap::<_, WatchedTopics>::new();
        for topic in topics {
            for cluster in topic.clusters() {
                let min_in_sync = self.monitor.checks.min_in_sync(&topic.name, cluster);
                watched.entry(cluster.clone()).or_default().insert(topic.name.clone(), min_in_sync);
            }
        }
        watched
    }

    async fn count_votes(&self, topics: &[&Topic]) -> Result<BTreeMap<TopicName, Ballot>, RegistryError> {
        let undecided = topics.iter().filter(|topic| self.decide_with(topic, None) == Decision::CountVotes);
        let counts: Vec<_> = undecided.map(|topic| self.votes_of(topic)).collect();
        stream::iter(counts).buffer_unordered(CONCURRENT_COUNTS).try_collect().await
    }

    async fn votes_of(&self, topic: &Topic) -> Result<(TopicName, Ballot), RegistryError> {
        let read = |of| super::clients::producer_reports(&self.monitor.migrator.shared, of, topic.standby());
        let (mut reports, mut access) = read(&topic.name).await?;
        // The producers of a topic that has failed over no longer report on the cluster that it has left.
        if self.parents(topic).iter().any(|parent| parent.is_failing_over_from(topic.cluster())) {
            return Ok((
                topic.name.clone(),
                Ballot { votes: Votes { reachable: 0, unreachable: 1 }, access },
            ));
        }
        let counts = |of, report: &ClientReport| !self.has_witnesses(of) || report.sends != Some(Sends::Idle);
        reports.retain(|report| counts(topic, report));
        for parent in self.parents_beside(topic) {
            let (theirs, their_access) = read(&parent.name).await?;
            reports.extend(theirs.into_iter().filter(|report| counts(parent, report)));
            // The topic stays with a parent that cannot leave.
            if their_access.fails_most_producers() {
                access = their_access;
            }
        }
        let votes = Votes::on_outage(topic.cluster(), self.responds(topic), &reports);
        Ok((topic.name.clone(), Ballot { votes, access }))
    }

    fn responds(&self, topic: &Topic) -> bool {
        self.monitor.probes.read(topic.cluster(), |findings| findings.responds).unwrap_or(false)
    }

    fn decide(&self, topic: &Topic) -> Decision {
        let mut problems = self.dead_letter_topics(&topic.name).map(|it| self.dead_letter_problem(topic, it));
        match problems.find_map(Result::err) {
            Some(Obstacle::Unchecked) => match self.decide_with(topic, None) {
                Decision::Protected => Decision::Unprotected(Obstacle::Unchecked),
                decision => decision,
            },
            problem => self.decide_with(topic, problem.as_ref().map(ToString::to_string)),
        }
    }

    fn decide_with(&self, topic: &Topic, dead_letters: Option<String>) -> Decision {
        let Monitor { migrator, probes, checks, .. } = self.monitor;
        let now = migrator.shared.now();
        let health = |cluster: &ClusterName| {
            let health =
                probes.read(cluster, |it| it.health_for(&topic.name, now.monotonic, self.policy.down_after));
            (cluster.clone(), health.unwrap_or_default())
        };
        let ballot = self.votes.get(&topic.name);
        let access = ballot.map(|it| &it.access).or_else(|| Some(&checks.clients(topic)?.access));
        // The producers of a dead-letter topic are members, which need not prove the standby.
        let access = access.filter(|access| access.fails_any() || !self.has_witnesses(topic));
        let situation = TopicSituation {
            now,
            policy: self.policy,
            rest: migrator.shared.settings.rest,
            clusters: &topic.clusters().map(health).collect(),
            record: topic.record(),
            entry: &topic.entry.value,
            votes: ballot.map(|ballot| ballot.votes),
        };
        let add = |sum: Reporting, witness: &Topic| {
            let Reporting { reporting, registered } = checks.producers(witness)?;
            Some(Reporting { reporting: sum.reporting + reporting, registered: sum.registered + registered })
        };
        let mut witnesses = self.witnesses(topic).into_iter().filter(|it| !self.has_witnesses(it));
        let readiness = Readiness {
            source_responds: self.responds(topic),
            standby: checks.standby(topic).cloned(),
            dead_letters,
            producers: witnesses.try_fold(Reporting::default(), add),
            access: access.cloned().unwrap_or_default(),
            has_leader: self.has_leader,
        };
        assess(&situation, &readiness)
    }

    /// Fails if the dead-letter topic `name` would not accept letters after a failover of `topic`.
    fn dead_letter_problem(&self, topic: &Topic, name: &TopicName) -> Result<(), Obstacle> {
        let problem = |problem: String| Err(Obstacle::NotReady(describe_failure_topic(name, &problem)));
        let Some(cluster) = self.registered.cluster_of(name) else {
            return problem("is not registered".to_owned());
        };
        if cluster != topic.cluster() {
            let now = self.monitor.migrator.shared.now().monotonic;
            return match self.monitor.probes.read(cluster, |it| it.health.state(now, self.policy.down_after))
            {
                Some(ClusterState::Up) => Ok(()),
                Some(ClusterState::Unknown) => Err(Obstacle::Unchecked),
                _ => problem(format!("is on cluster {cluster}, which is unavailable")),
            };
        }
        match self.registered.watched.get(name).map(|dead_letters| self.decide_with(dead_letters, None)) {
            None | Some(Decision::Ignore) => {
                let standby = topic.standby().map_or("CLUSTER", ClusterName::as_str);
                problem(format!(
                    "has no standby; run `{}`",
                    zmsctl!("topic set {} --standby {}", name, standby)
                ))
            }
            // The topic itself has these obstacles too.
            Some(
                Decision::Protected | Decision::Unprotected(Obstacle::FewReports(_) | Obstacle::NoLeader),
            ) => Ok(()),
            Some(Decision::Unprotected(Obstacle::Unchecked | Obstacle::SourceUnknown(_))) => {
                Err(Obstacle::Unchecked)
            }
            Some(Decision::Unprotected(obstacle) | Decision::Wait(obstacle)) => {
                problem(format!("would not fail over: {obstacle}"))
            }
            Some(_) => problem("is being migrated".to_owned()),
        }
    }

    fn is_final(&self, topic: &Topic, decision: &Decision) -> bool {
        let Monitor { probes, checks, .. } = self.monitor;
        let lacks_reports = matches!(decision, Decision::Unprotected(Obstacle::FewReports(_)));
        let awaits_trials = matches!(decision, Decision::Unprotected(Obstacle::NotReady(reason))
        if checks.clients(topic).map(|it| &it.access).is_some_and(|access| {
            access.is_pending() && !access.fails_any() && access.describe().as_ref() == Some(reason)
        }));
        // Any topic may turn out to send its dead letters to this one.
        let are_clients_read =
            if lacks_reports { self.has_all_clients } else { checks.last_clients(&topic.name).is_some() };
        *decision != Decision::Unprotected(Obstacle::Unchecked)
            && topic
                .clusters()
                .all(|cluster| probes.read(cluster, |it| it.has_probed(&topic.name)) != Some(false))
            && are_clients_read
            && !awaits_trials
    }
}
