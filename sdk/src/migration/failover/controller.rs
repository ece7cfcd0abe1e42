//! The controller's loop: it reads the registry, decides about each topic, and publishes its status.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use futures_util::{StreamExt, TryStreamExt, stream};
use tokio::{sync::watch, task::JoinHandle, time::sleep};
use zms_core::{
    metadata::name::{ClusterName, TopicName},
    migration::{
        CoordinatorConfig, Mode,
        failover::{
            ClusterHealth, ClusterState, Decision, FailoverPolicy, Obstacle, TopicSituation, Votes, decide,
            mark_as_controller, standby_of,
        },
        registration::RegistrationName,
    },
};

use super::{
    election::Election,
    probe::Probes,
    runs::{Runs, describe, needs_run},
    status::{ClusterStatus, ControllerStatus, Events, FailoverState, TopicStatus},
    topics::{Topic, Topics},
};
use crate::{
    engine::Engines,
    migration::{Migrator, shared::Shared},
    registry::port::{RegistryError, SharedRegistry},
};

const INTERVAL: Duration = Duration::from_secs(1);
/// The time between rounds while sends may be waiting for a decision.
const URGENT_INTERVAL: Duration = Duration::from_millis(200);
/// An outage that has not led to a failover in this time no longer shortens the interval.
const URGENT_FOR: Duration = Duration::from_secs(30);
/// The number of topics whose producers' reports are read at a time.
const CONCURRENT_COUNTS: usize = 32;

/// Options for [`Controller::start`].
#[derive(Debug, Clone)]
pub struct ControllerOptions {
    name: String,
    policy: FailoverPolicy,
    is_dry_run: bool,
    coordinator: CoordinatorConfig,
    engines: Engines,
}

impl ControllerOptions {
    /// Creates the default options. `name` identifies the controller to operators, and gets a random suffix.
    pub fn new(name: &str) -> Self {
        Self {
            name: format!("{}-{:06x}", RegistrationName::clean(name), fastrand::u32(..0x100_0000)),
            policy: FailoverPolicy::default(),
            is_dry_run: false,
            coordinator: CoordinatorConfig::default(),
            engines: Engines::default(),
        }
    }

    /// Sets the waiting times of the decision.
    #[must_use]
    pub fn policy(mut self, policy: FailoverPolicy) -> Self {
        self.policy = policy;
        self
    }

    /// Makes the controller report what it would do. It then writes nothing, and is never elected.
    #[must_use]
    pub fn dry_run(mut self, is_dry_run: bool) -> Self {
        self.is_dry_run = is_dry_run;
        self
    }

    /// Sets the waiting times of the controller's migrations. The name is ignored.
    #[must_use]
    pub fn coordinator(mut self, config: CoordinatorConfig) -> Self {
        self.coordinator = config;
        self
    }

    /// Sets the engines that open the clusters' clients.
    #[must_use]
    pub fn engines(mut self, engines: Engines) -> Self {
        self.engines = engines;
        self
    }
}

/// Fails topics over to their standby clusters, as a task on the current tokio runtime. `zmsctl serve` runs one.
///
/// Any number of controllers may run; they elect one that acts. All state is in the registry, so dropping the handle is
/// safe at any time, and another controller then takes over.
#[derive(Debug)]
#[must_use = "dropping the handle stops the controller"]
pub struct Controller {
    status: watch::Receiver<ControllerStatus>,
    task: JoinHandle<()>,
}

impl Controller {
    /// Starts a controller. It keeps running while the registry or any cluster is unavailable.
    pub fn start(registry: SharedRegistry, options: ControllerOptions) -> Self {
        let ControllerOptions { name, policy, is_dry_run, coordinator, engines } = options;
        let config = CoordinatorConfig { name: mark_as_controller(&name), ..coordinator };
        let migrator = Migrator::with_engines(Arc::clone(&registry), engines, config);
        let status =
            ControllerStatus { name: name.clone(), dry_run: is_dry_run, ..ControllerStatus::default() };
        let (sender, receiver) = watch::channel(status.clone());
        let rounds = Rounds {
            policy,
            probes: Probes::new(Arc::clone(&migrator.shared), policy.down_after),
            topics: Topics::new(&registry),
            election: Election::new(registry, name),
            shared: Arc::clone(&migrator.shared),
            runs: Runs::new(migrator),
            events: Events::default(),
            reported: BTreeMap::new(),
            status,
        };
        Self { status: receiver, task: tokio::spawn(rounds.run(sender)) }
    }

    /// Returns a receiver of the status, which is updated about once a second. It closes if the controller has panicked.
    pub fn status(&self) -> watch::Receiver<ControllerStatus> {
        self.status.clone()
    }
}

impl Drop for Controller {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// The state of the controller's task. Nothing in it is needed to take over from this controller.
struct Rounds {
    policy: FailoverPolicy,
    shared: Arc<Shared>,
    probes: Probes,
    topics: Topics,
    election: Election,
    runs: Runs,
    events: Events,
    /// The problem that was last reported for each topic.
    reported: BTreeMap<TopicName, String>,
    status: ControllerStatus,
}

impl Rounds {
    async fn run(mut self, sender: watch::Sender<ControllerStatus>) {
        loop {
            self.runs.collect(&mut self.events).await;
            let error = self.round().await.err().map(|error| error.to_string());
            if let Some(error) = &error {
                // A migration that has started is safe to continue, whoever leads now.
                self.runs.stop_unconfirmed();
                self.observe_clusters();
                (self.status.leader, self.status.is_leader) = (None, false);
                if self.status.registry_error.is_none() {
                    self.events.push(None, format!("no failover can start: {error}"));
                }
            }
            self.status.registry_error = error;
            self.status.events = self.events.to_vec();
            sender.send_replace(self.status.clone());
            sleep(if self.is_urgent() { URGENT_INTERVAL } else { INTERVAL }).await;
        }
    }

    async fn round(&mut self) -> Result<(), RegistryError> {
        self.probes.update().await?;
        self.observe_clusters();
        self.elect().await?;
        let (topics, unreadable) = self.topics.read().await?;
        let decisions = self.decide(topics).await?;
        // The event of an outage precedes those of its failovers.
        self.observe_clusters();
        if self.status.is_leader {
            self.runs.apply(&decisions, &mut self.events);
        } else {
            self.runs.stop_all();
        }
        self.report_problems(&decisions, unreadable);
        self.status.topics =
            decisions.iter().filter_map(|(topic, it)| self.topic_status(topic, it)).collect();
        Ok(())
    }

    fn observe_clusters(&mut self) {
        let now = self.shared.now().monotonic;
        let clusters = self.probes.findings().into_iter().map(|(name, findings)| ClusterStatus {
            name,
            state: findings.health.state(now, self.policy.down_after),
            for_ms: u64::try_from(findings.health.unchanged_for(now).as_millis()).unwrap_or(u64::MAX),
            error: findings.error,
        });
        let before = std::mem::replace(&mut self.status.clusters, clusters.collect());
        for ClusterStatus { name, state, error, .. } in &self.status.clusters {
            let was = before.iter().find(|known| known.name == *name);
            let had_error = was.is_some_and(|was| was.error.is_some());
            let text = match (state, error) {
                (ClusterState::Unknown, Some(error)) if !had_error => format!("cannot be probed: {error}"),
                _ if was.is_some_and(|was| was.state == *state) => continue,
                (ClusterState::Up, _) => "is up".to_owned(),
                (ClusterState::Down, Some(error)) => format!("is down: {error}"),
                (ClusterState::Failing, Some(error)) => format!("does not respond: {error}"),
                _ => continue,
            };
            self.events.push(None, format!("cluster {name} {text}"));
        }
    }

    async fn elect(&mut self) -> Result<(), RegistryError> {
        // A controller that reaches no cluster would keep the others from acting. One failed probe does not show that.
        let is_candidate = self.status.candidates.contains(&self.status.name);
        let counts = |it: &ClusterStatus| {
            it.state == ClusterState::Up || (is_candidate && it.state == ClusterState::Failing)
        };
        let can_act = !self.status.dry_run && self.status.clusters.iter().any(counts);
        self.status.candidates = self.election.update(can_act).await?;
        let leader = self.status.candidates.first().cloned();
        self.status.is_leader = leader.as_ref() == Some(&self.status.name);
        if leader != self.status.leader {
            let text = match &leader {
                Some(name) if self.status.is_leader => format!("this controller, {name}, is the leader"),
                Some(name) => format!("controller {name} is the leader"),
                None => "no controller is the leader".to_owned(),
            };
            self.events.push(None, text);
            self.status.leader = leader;
        }
        Ok(())
    }

    async fn decide(&self, topics: Vec<Topic>) -> Result<Vec<(Topic, Decision)>, RegistryError> {
        let health = &self.health();
        let counted = stream::iter(topics).map(|topic| async move {
            let needs_votes = self.decide_one(&topic, health, None) == Decision::CountVotes;
            let votes = if needs_votes { Some(topic.votes(&self.shared.registry).await?) } else { None };
            Ok::<_, RegistryError>((topic, votes))
        });
        let counted: Vec<_> = counted.buffered(CONCURRENT_COUNTS).try_collect().await?;
        // A cluster may have returned while the votes were read.
        let health = &self.health();
        let decisions = counted.into_iter().map(|(topic, votes)| {
            let decision = self.decide_one(&topic, health, votes);
            (topic, decision)
        });
        Ok(decisions.collect())
    }

    fn health(&self) -> BTreeMap<ClusterName, ClusterHealth> {
        self.probes.findings().into_iter().map(|(name, findings)| (name, findings.health)).collect()
    }

    fn decide_one(
        &self,
        topic: &Topic,
        clusters: &BTreeMap<ClusterName, ClusterHealth>,
        votes: Option<Votes>,
    ) -> Decision {
        decide(&TopicSituation {
            now: self.shared.now(),
            policy: self.policy,
            rest: self.shared.settings.rest,
            clusters,
            record: topic.record(),
            entry: &topic.entry.value,
            votes,
        })
    }

    /// Reports once why a topic stays on a dead cluster, or what a dry run would do.
    fn report_problems(&mut self, decisions: &[(Topic, Decision)], unreadable: BTreeMap<TopicName, String>) {
        let is_down = |cluster: &ClusterName| {
            self.status.clusters.iter().any(|it| it.name == *cluster && it.state == ClusterState::Down)
        };
        let problems = decisions.iter().filter_map(|(topic, decision)| {
            let text = match decision {
                Decision::Wait(Obstacle::SourceFailing(_)) => return None,
                Decision::Wait(obstacle) if is_down(&topic.entry.value.cluster) => {
                    format!("does not fail over: {obstacle}")
                }
                _ if self.status.dry_run && needs_run(decision) => {
                    format!("dry run: would be {}", describe(topic, decision))
                }
                _ => return None,
            };
            Some((topic.name.clone(), text))
        });
        let unreadable = unreadable.into_iter().map(|(topic, error)| (topic, format!("is ignored: {error}")));
        let problems: BTreeMap<_, _> = problems.chain(unreadable).collect();
        for (topic, text) in problems.iter().filter(|(topic, text)| self.reported.get(*topic) != Some(text)) {
            self.events.push(Some(topic), text.clone());
        }
        self.reported = problems;
    }

    fn topic_status(&self, topic: &Topic, decision: &Decision) -> Option<TopicStatus> {
        let (entry, record) = (&topic.entry.value, topic.record());
        let (state, reason) = match decision {
            Decision::Ignore => return None,
            Decision::Protected => (FailoverState::Protected, None),
            Decision::Unprotected(obstacle) => (FailoverState::Unprotected, Some(obstacle.to_string())),
            Decision::Wait(obstacle) => (FailoverState::Waiting, Some(obstacle.to_string())),
            Decision::CountVotes => (FailoverState::Waiting, None),
            Decision::FailOver(_) | Decision::Force if self.status.dry_run => {
                (FailoverState::Waiting, Some(format!("dry run: would be {}", describe(topic, decision))))
            }
            Decision::FailBack(_) if self.status.dry_run => {
                (FailoverState::Protected, Some(format!("dry run: would be {}", describe(topic, decision))))
            }
            Decision::FailOver(_) | Decision::Force => (FailoverState::FailingOver, None),
            Decision::FailBack(_) => (FailoverState::FailingBack, None),
            Decision::Resume | Decision::Abort => match record.filter(|record| record.mode == Mode::Forced) {
                Some(record) if record.phase.is_before_the_flip() => (FailoverState::FailingOver, None),
                Some(_) => (FailoverState::Draining, None),
                None => (FailoverState::FailingBack, None),
            },
        };
        Some(TopicStatus {
            name: topic.name.clone(),
            cluster: entry.cluster.clone(),
            standby: standby_of(entry, record).cloned(),
            state,
            reason: reason.or_else(|| self.runs.obstacle(&topic.name)),
        })
    }

    fn is_urgent(&self) -> bool {
        let is_recent = |cluster: &&ClusterStatus| {
            matches!(cluster.state, ClusterState::Failing | ClusterState::Down)
                && Duration::from_millis(cluster.for_ms) < self.policy.down_after.saturating_add(URGENT_FOR)
        };
        let mut failing = self.status.clusters.iter().filter(is_recent);
        self.runs.is_starting()
            || failing.any(|it| self.status.topics.iter().any(|topic| topic.cluster == it.name))
    }
}
