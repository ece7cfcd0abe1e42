//! Keeps the facts of each topic's readiness fresh, in the background.
//!
//! These reads go through the registry's cache. The votes for a failover, and the migration itself, do not.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use tokio::{sync::Semaphore, task::JoinSet};
use zms_core::{
    metadata::name::{ClusterName, TopicName},
    migration::failover::{Reporting, StandbyAccess, StandbyCheck, Votes},
};

use super::topics::Topic;
use crate::migration::Migrator;
use crate::migration::failure_topics::links;

/// The time between two reads of a topic's clients, and between two checks of a standby that has a problem.
const SHORT_PERIOD: Duration = Duration::from_secs(2);
const PERIOD: Duration = Duration::from_secs(10);
/// A result counts for this long if no other follows.
const VALIDITY: Duration = Duration::from_secs(30);
/// Each such number of topics adds these times once more, which bounds the requests per second.
const TOPICS_PER_PERIOD: usize = 100;
const CONCURRENT_READS: usize = 32;
const CONCURRENT_CHECKS: usize = 8;

/// What the registry says about a topic's clients.
#[derive(Debug, Clone)]
pub(super) struct Clients {
    read_at: Duration,
    /// The cluster that the producers were counted for.
    cluster: ClusterName,
    producers: Reporting,
    /// Whether they reach that cluster.
    pub(super) votes: Votes,
    standby: Option<ClusterName>,
    pub(super) access: StandbyAccess,
    pub(super) dead_letter_topics: BTreeSet<TopicName>,
}

/// The versions of a topic's entry and migration record.
type Versions = (i32, Option<i32>);

#[derive(Default)]
struct Facts {
    clients: Option<Clients>,
    is_reading: bool,
    standby: Option<(Versions, StandbyCheck)>,
    is_checking: bool,
    min_in_sync: BTreeMap<ClusterName, usize>,
}

enum Finished {
    Read(Option<Clients>),
    Checked(Versions, StandbyCheck, BTreeMap<ClusterName, usize>),
}

pub(super) struct Checks {
    migrator: Migrator,
    facts: BTreeMap<TopicName, Facts>,
    tasks: JoinSet<(TopicName, Finished)>,
    read_permits: Arc<Semaphore>,
    check_permits: Arc<Semaphore>,
}

impl Checks {
    pub(super) fn new(mut migrator: Migrator) -> Self {
        migrator.shared = migrator.shared.cached();
        Self {
            migrator,
            facts: BTreeMap::new(),
            tasks: JoinSet::new(),
            read_permits: Arc::new(Semaphore::new(CONCURRENT_READS)),
            check_permits: Arc::new(Semaphore::new(CONCURRENT_CHECKS)),
        }
    }

    /// Takes the results that have arrived, forgets all topics but `topics`, and starts the reads that are due.
    pub(super) fn update(&mut self, topics: &BTreeMap<TopicName, Topic>) {
        while let Some(ended) = self.tasks.try_join_next() {
            // The facts of a task that has panicked expire.
            let Some((facts, finished)) =
                ended.ok().and_then(|(topic, it)| Some((self.facts.get_mut(&topic)?, it)))
            else {
                continue;
            };
            match finished {
                Finished::Read(clients) => {
                    facts.is_reading = false;
                    facts.clients = clients.or(facts.clients.take());
                }
                Finished::Checked(versions, check, min_in_sync) => {
                    facts.is_checking = false;
                    facts.standby = Some((versions, check));
                    facts.min_in_sync.extend(min_in_sync);
                }
            }
        }
        self.facts.retain(|name, _| topics.contains_key(name));
        for topic in topics.values() {
            if self
                .clients(topic)
                .is_none_or(|clients| self.age(clients.read_at) >= self.scaled(SHORT_PERIOD))
            {
                self.read_clients(topic);
            }
        }
    }

    fn read_clients(&mut self, topic: &Topic) {
        if std::mem::replace(&mut self.facts.entry(topic.name.clone()).or_default().is_reading, true) {
            return;
        }
        let migrator = self.migrator.clone();
        let permits = Arc::clone(&self.read_permits);
        let name = topic.name.clone();
        let cluster = topic.cluster().clone();
        let standby = topic.standby().cloned();
        self.tasks.spawn(async move {
            let _permit = permits.acquire().await;
            let read_at = migrator.shared.now().monotonic;
            let read = tokio::try_join!(
                super::clients::client_reports(&migrator.shared, &name, standby.as_ref()),
                links::topics(&migrator.shared, &name)
            );
            let clients = read.ok().map(|((reports, access), dead_letter_topics)| Clients {
                read_at,
                producers: Reporting::count(&cluster, &reports),
                votes: Votes::on_outage(&cluster, true, &reports),
                cluster,
                standby,
                access,
                dead_letter_topics,
            });
            (name, Finished::Read(clients))
        });
    }

    /// Checks the standby of a topic whose clusters are up, if the last check is old or `is_outdated`.
    pub(super) fn check_standby(&mut self, topic: &Topic, is_outdated: bool) {
        let period = |check: &StandbyCheck| if check.problem.is_some() { SHORT_PERIOD } else { PERIOD };
        let is_due =
            self.standby(topic).is_none_or(|it| is_outdated || self.age(it.began) >= self.scaled(period(it)));
        let Some(standby) = topic.standby().cloned().filter(|_| is_due) else { return };
        if std::mem::replace(&mut self.facts.entry(topic.name.clone()).or_default().is_checking, true) {
            return;
        }
        let migrator = self.migrator.clone();
        let permits = Arc::clone(&self.check_permits);
        let name = topic.name.clone();
        let versions = topic.versions();
        let valid_for = self.scaled(VALIDITY);
        self.tasks.spawn(async move {
            let _permit = permits.acquire().await;
            let began = migrator.shared.now().monotonic;
            let (problem, min_in_sync) = migrator.standby_problem(&name, &standby).await;
            (name, Finished::Checked(versions, StandbyCheck { began, valid_for, problem }, min_in_sync))
        });
    }

    /// Returns the last read of a topic's clients, however old.
    pub(super) fn last_clients(&self, topic: &TopicName) -> Option<&Clients> {
        self.facts.get(topic)?.clients.as_ref()
    }

    pub(super) fn clients(&self, topic: &Topic) -> Option<&Clients> {
        let is_valid = |it: &&Clients| {
            it.cluster == *topic.cluster()
                && it.standby.as_ref() == topic.standby()
                && self.age(it.read_at) <= self.scaled(VALIDITY)
        };
        self.last_clients(&topic.name).filter(is_valid)
    }

    pub(super) fn producers(&self, topic: &Topic) -> Option<Reporting> {
        self.clients(topic).map(|clients| clients.producers)
    }

    /// Returns the last check of the standby, unless the topic has changed since.
    pub(super) fn standby(&self, topic: &Topic) -> Option<&StandbyCheck> {
        let (versions, check) = self.facts.get(&topic.name)?.standby.as_ref()?;
        (*versions == topic.versions()).then_some(check)
    }

    /// Returns the topic's `min.insync.replicas` on a cluster, or 1 if it has not been read.
    pub(super) fn min_in_sync(&self, topic: &TopicName, cluster: &ClusterName) -> usize {
        self.facts.get(topic).and_then(|facts| facts.min_in_sync.get(cluster)).copied().unwrap_or(1)
    }

    fn age(&self, time: Duration) -> Duration {
        self.migrator.shared.now().monotonic.saturating_sub(time)
    }

    fn scaled(&self, time: Duration) -> Duration {
        time.saturating_mul(u32::try_from(1 + self.facts.len() / TOPICS_PER_PERIOD).unwrap_or(u32::MAX))
    }
}
