//! The controller's loop: it reads the registry, decides about each topic, and publishes its status.

use std::{collections::BTreeMap, pin::pin, sync::Arc, time::Duration};

use tokio::{
    sync::watch,
    task::JoinHandle,
    time::{Instant, sleep, timeout},
};
use zms_core::{
    metadata::name::TopicName,
    migration::{
        CoordinatorConfig,
        failover::{ClusterState, Decision, FailoverPolicy, Obstacle, mark_as_controller},
        registration::RegistrationName,
    },
};
use zms_sdk_client::{
    engine::Engines,
    registry::port::{RegistryError, SharedRegistry},
};

use super::{
    election::{Candidates, Election},
    monitor::{Assessment, Monitor},
    runs::{Runs, describe, needs_run},
    status::{ClusterStatus, ControllerStatus, Events, FailoverState, TopicStatus},
    topics::Topic,
};
use crate::migration::{Migrator, hand_over::upkeep};

const INTERVAL: Duration = Duration::from_secs(1);
/// The time between rounds while sends may be waiting for a decision.
const URGENT_INTERVAL: Duration = Duration::from_millis(100);
/// An outage that has not led to a failover in this time no longer shortens the interval.
const URGENT_FOR: Duration = Duration::from_secs(30);
/// A round that takes longer than this no longer vouches for the last status.
const SLOW_ROUND: Duration = Duration::from_secs(5);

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
    tasks: [JoinHandle<()>; 2],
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
            monitor: Monitor::new(migrator.clone()),
            election: Election::new(registry, name, policy),
            runs: Runs::new(migrator.clone()),
            events: Events::default(),
            reported: BTreeMap::new(),
            waiting_since: None,
            status,
        };
        let upkeep = tokio::spawn(upkeep::in_controller(migrator, receiver.clone()));
        Self { status: receiver, tasks: [tokio::spawn(rounds.run(sender)), upkeep] }
    }

    /// Returns a receiver of the status, which is updated about once a second. It closes if the controller has panicked.
    pub fn status(&self) -> watch::Receiver<ControllerStatus> {
        self.status.clone()
    }
}

impl Drop for Controller {
    fn drop(&mut self) {
        self.tasks.iter().for_each(JoinHandle::abort);
    }
}

/// The state of the controller's task. Nothing in it is needed to take over from this controller.
struct Rounds {
    policy: FailoverPolicy,
    monitor: Monitor,
    election: Election,
    runs: Runs,
    events: Events,
    /// The problem that was last reported for each topic.
    reported: BTreeMap<TopicName, String>,
    /// When the number of topics that wait for a failover last rose, and that number.
    waiting_since: Option<(Instant, usize)>,
    status: ControllerStatus,
}

impl Rounds {
    async fn run(mut self, sender: watch::Sender<ControllerStatus>) {
        loop {
            self.runs.collect(&mut self.events).await;
            let error = self.publishing_round(&sender).await.err().map(|error| error.to_string());
            if let Some(error) = &error {
                // A migration that has started is safe to continue, whoever leads now.
                self.runs.stop_unconfirmed();
                self.observe_clusters();
                self.status.withdraw_protection();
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

    /// Runs a round. While that waits for the registry, the status keeps following the probes.
    async fn publishing_round(
        &mut self,
        sender: &watch::Sender<ControllerStatus>,
    ) -> Result<(), RegistryError> {
        let probes = self.monitor.probes.clone();
        let down_after = self.policy.down_after;
        let began = Instant::now();
        let mut round = pin!(self.round());
        loop {
            if let Ok(result) = timeout(INTERVAL, &mut round).await {
                return result;
            }
            sender.send_modify(|status| {
                status.clusters = probes.statuses(down_after);
                if began.elapsed() >= SLOW_ROUND {
                    status.withdraw_protection();
                }
            });
        }
    }

    async fn round(&mut self) -> Result<(), RegistryError> {
        self.monitor.probes.update(|_| true).await?;
        self.observe_clusters();
        let candidates = self.elect().await?;
        let policy = if self.status.dry_run { self.policy } else { candidates.leading(self.policy) };
        let Assessment { decisions, unreadable, .. } =
            self.monitor.assess(policy, candidates.has_leader(), None).await?;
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
        let clusters = self.monitor.probes.statuses(self.policy.down_after);
        let before = std::mem::replace(&mut self.status.clusters, clusters);
        for ClusterStatus { name, state, error, .. } in &self.status.clusters {
            let was = before.iter().find(|known| known.name == *name);
            let had_error = was.is_some_and(|was| was.error.is_some());
            let text = match (state, error) {
                (ClusterState::Unknown, Some(error)) if !had_error => format!("cannot be probed: {error}"),
                _ if was.is_some_and(|was| was.state == *state) => continue,
                (ClusterState::Up, _) => "is up".to_owned(),
                (ClusterState::Down, Some(error)) => format!("is down: {error}"),
                (ClusterState::Failing, Some(error)) => format!("is failing: {error}"),
                _ => continue,
            };
            self.events.push(None, format!("cluster {name} {text}"));
        }
    }

    async fn elect(&mut self) -> Result<Candidates, RegistryError> {
        // A controller that reaches no cluster would keep the others from acting. One failed probe does not show that.
        let is_candidate = self.status.candidates.contains(&self.status.name);
        let counts = |it: &ClusterStatus| {
            it.state == ClusterState::Up || (is_candidate && it.state == ClusterState::Failing)
        };
        let can_act = !self.status.dry_run && self.status.clusters.iter().any(counts);
        let candidates = self.election.update(can_act).await?;
        self.status.candidates = candidates.names();
        let leader = self.status.candidates.first().cloned();
        self.status.is_leader = leader.as_ref() == Some(&self.status.name);
        if leader != self.status.leader {
            let text = match &leader {
                Some(name) if self.status.is_leader => format!("this controller, {name}, is the leader"),
                Some(name) => format!("controller {name} is the leader, not this one"),
                None => "no controller is the leader".to_owned(),
            };
            self.events.push(None, text);
            self.status.leader = leader;
        }
        Ok(candidates)
    }

    /// Reports once why a topic stays on a dead cluster, or what a dry run would do.
    fn report_problems(&mut self, decisions: &[(Topic, Decision)], unreadable: BTreeMap<TopicName, String>) {
        let is_down = |topic: &Topic| {
            self.status
                .clusters
                .iter()
                .any(|it| it.name == *topic.cluster() && it.state == ClusterState::Down)
        };
        let problems = decisions.iter().filter_map(|(topic, decision)| {
            let text = match decision {
                Decision::Wait(Obstacle::SourceFailing(_) | Obstacle::WritesInterrupted(_)) => return None,
                Decision::Wait(obstacle)
                    if is_down(topic)
                        || matches!(obstacle, Obstacle::SendsNotFailing(_) | Obstacle::NotReady(_)) =>
                {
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
            self.events.warn(topic, text.clone());
        }
        self.reported = problems;
    }

    fn topic_status(&self, topic: &Topic, decision: &Decision) -> Option<TopicStatus> {
        let mut status = self.monitor.status(topic, decision)?;
        if self.status.dry_run
            && matches!(decision, Decision::FailOver(_) | Decision::Force | Decision::FailBack(_))
        {
            let is_failback = matches!(decision, Decision::FailBack(_));
            status.state = if is_failback { FailoverState::Unprotected } else { FailoverState::Waiting };
            status.reason = Some(format!("dry run: would be {}", describe(topic, decision)));
        }
        // No migration is running, and the standby is not checked while a failback is due.
        if matches!(decision, Decision::FailBack(_))
            && let Some(failure) = self.runs.failure(&topic.name)
        {
            status.state = FailoverState::Unprotected;
            status.reason = Some(format!("its failback cannot start: {failure}"));
        }
        status.reason = status.reason.or_else(|| self.runs.obstacle(&topic.name));
        Some(status)
    }

    fn is_urgent(&mut self) -> bool {
        let waiting = self.status.topics.iter().filter(|topic| topic.state == FailoverState::Waiting).count();
        let since = self.waiting_since.filter(|(_, before)| waiting <= *before).map(|(since, _)| since);
        self.waiting_since = (waiting > 0).then(|| (since.unwrap_or_else(Instant::now), waiting));
        let limit = self.policy.down_after.saturating_add(URGENT_FOR);
        self.runs.is_starting() || self.waiting_since.is_some_and(|(since, _)| since.elapsed() < limit)
    }
}
