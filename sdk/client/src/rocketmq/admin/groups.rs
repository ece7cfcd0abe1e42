//! Reads a group's members and offsets, and commits offsets for a group without members.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use futures_util::future::{join_all, try_join_all};
use zms_core::{
    consumer::assignor::MIGRATION_CLIENT_ID,
    metadata::name::{GroupName, TopicName},
};

use super::RocketMqAdmin;
use crate::{
    engine::{EngineError, FailureKind, GroupMember},
    rocketmq::{assignor, broker::Broker, error::failure, group::TopicQueue, names, route::Route},
};

const UNLOCK_TIMEOUT: Duration = Duration::from_secs(3);

/// The offsets that a commit may replace.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Direction {
    Any,
    /// Only missing and lower ones.
    Forward,
}

/// A group's members on all brokers.
#[derive(Default)]
pub(super) struct Members {
    /// The host of each member id.
    pub(super) hosts: BTreeMap<String, String>,
    /// The topics that members have announced, by their names on the brokers.
    pub(super) topics: BTreeSet<String>,
    /// A broker has not reported those topics, so a member may consume any.
    has_unknown_topics: bool,
}

impl Members {
    /// Describes the members that consume `topic`. Brokers do not report assignments, so these are the computed shares.
    pub(super) fn of_topic(&self, topic: &str, route: &Route) -> Vec<GroupMember> {
        let ids: BTreeSet<String> = self.hosts.keys().cloned().collect();
        let (readable, sharing) = (route.readable(), assignor::members_of(&ids, topic));
        let is_announced =
            self.has_unknown_topics || self.topics.iter().any(|announced| names::decode(announced) == topic);
        let members =
            self.hosts.iter().filter(|(id, _)| assignor::split(id).1.is_none_or(|own| own == topic));
        let describe = |(id, host): (&String, &String)| {
            let (client_id, own_topic) = assignor::split(id);
            let consumes = own_topic.is_some() || is_announced;
            let mut partitions =
                if consumes { assignor::share(&readable, &sharing, id).to_vec() } else { Vec::new() };
            partitions.sort_unstable();
            GroupMember { id: id.clone(), client_id: client_id.to_owned(), host: host.clone(), partitions }
        };
        members.map(describe).collect()
    }
}

impl RocketMqAdmin {
    pub(super) async fn all_members(&self, group: &str) -> Result<Members, EngineError> {
        let brokers = self.cluster.all_brokers().await?;
        let mut members = Members::default();
        for found in try_join_all(brokers.iter().map(|broker| broker.group(group).connections())).await? {
            for member in found.connection_set {
                let address = member.client_addr.as_deref().unwrap_or("unknown").trim_start_matches('/');
                members.hosts.insert(
                    member.client_id,
                    format!("/{}", address.rsplit_once(':').map_or(address, |it| it.0)),
                );
            }
            members.has_unknown_topics |= found.subscription_table.is_none();
            let announced = found.subscription_table.unwrap_or_default().into_keys();
            members.topics.extend(announced.filter(|it| !it.starts_with(names::RETRY_PREFIX)));
        }
        Ok(members)
    }

    pub(super) async fn members_of(
        &self,
        group: &str,
        topic: &TopicName,
    ) -> Result<Vec<GroupMember>, EngineError> {
        let route = self.cluster.route(&names::topic(topic.as_str())?).await?.unwrap_or_default();
        Ok(self.all_members(group).await?.of_topic(topic.as_str(), &route))
    }

    /// Creates a group on every master, as ZMS's console does. Fails afterwards if one of the topic's is down.
    pub(super) async fn ensure_group(&self, group: &str, topic: &str) -> Result<(), EngineError> {
        let route = self.cluster.route(topic).await?.unwrap_or_default();
        let brokers = self.cluster.all_brokers().await?;
        let created = join_all(brokers.iter().map(|broker| broker.group(group).ensure(topic))).await;
        created.into_iter().collect::<Result<(), _>>()?;
        // A broker that has refused the probe has not said whether it has the group.
        if let Some(broker) = self.lacking_group(group).await?.first() {
            return Err(failure(FailureKind::Other, format!("{broker} still lacks the group")));
        }
        self.cluster.brokers_of(&route).await.map(drop)
    }

    pub(super) async fn lacking_group(&self, group: &str) -> Result<Vec<String>, EngineError> {
        let mut lacking = Vec::new();
        for broker in self.cluster.all_brokers().await? {
            if !broker.group_names().await?.iter().any(|name| name == group)
                && broker.settings(["autoCreateSubscriptionGroup"]).await? != [Some("true".to_owned())]
            {
                lacking.push(broker.name);
            }
        }
        Ok(lacking)
    }

    /// Returns the committed offset of each partition.
    pub(super) async fn offsets(&self, group: &str, topic: &str) -> Result<Vec<Option<i64>>, EngineError> {
        let route = self.cluster.existing_route(topic).await?;
        let counts = route.counts();
        let read = async |broker: Broker| {
            let ids: Vec<i32> = (0..counts.get(&broker.name).copied().unwrap_or(0)).collect();
            let offsets = broker.group(group).committed(topic, &ids).await?;
            Ok::<_, EngineError>((broker.name, offsets))
        };
        let by_broker = try_join_all(self.cluster.brokers_of(&route).await?.into_iter().map(read)).await?;
        let by_broker: BTreeMap<_, _> = by_broker.into_iter().collect();
        Ok(route
            .queues
            .iter()
            .map(|it| *by_broker.get(&it.broker)?.get(usize::try_from(it.id).ok()?)?)
            .collect())
    }

    /// Brokers accept any commit, so this takes the queues' locks, which keeps a starting member from reading its offset.
    pub(super) fn commit_for_empty_group(
        &self,
        group: &GroupName,
        topic: &TopicName,
        offsets: &[(i32, i64)],
        direction: Direction,
        timeout: Duration,
    ) -> Result<(), EngineError> {
        let (group, member) =
            (names::group(group.as_str())?, assignor::member_id(MIGRATION_CLIENT_ID, topic));
        let mut locked: Vec<(Broker, Vec<TopicQueue>)> = Vec::new();
        let result = self.with_topic(topic, timeout, async |stored| {
            let route = self.cluster.existing_route(stored).await?;
            let superseded = |what: &str| {
                failure(FailureKind::Superseded, format!("group {} {what}", names::decode(&group)))
            };
            if !self.members_of(&group, topic).await?.is_empty() {
                return Err(superseded("has members"));
            }
            for broker in self.cluster.brokers_of(&route).await? {
                let own = route.queues.iter().filter(|queue| queue.broker == broker.name);
                let queues: Vec<_> =
                    own.map(|it| TopicQueue { topic: stored.to_owned(), queue: it.clone() }).collect();
                locked.push((broker.clone(), queues.clone()));
                broker.group(&group).ensure(stored).await?;
                if broker.group(&group).lock(&member, &queues).await?.len() < queues.len() {
                    return Err(superseded(
                        "has locked queues; the locks of a crashed member expire after 60 s",
                    ));
                }
            }
            self.commit(&group, stored, &route, offsets, direction).await
        });
        let unlock =
            join_all(locked.iter().map(|(broker, queues)| broker.group(&group).unlock(&member, queues)));
        // The locks expire by themselves otherwise.
        let _ = self.io.wait(UNLOCK_TIMEOUT, async { Ok(unlock.await) });
        result
    }

    async fn commit(
        &self,
        group: &str,
        topic: &str,
        route: &Route,
        offsets: &[(i32, i64)],
        direction: Direction,
    ) -> Result<(), EngineError> {
        let current =
            if direction == Direction::Forward { self.offsets(group, topic).await? } else { Vec::new() };
        for &(partition, offset) in offsets {
            let missing =
                || failure(FailureKind::UnknownTopic, format!("partition {partition} does not exist"));
            let queue = route.queue(partition).ok_or_else(missing)?;
            if usize::try_from(partition).ok().and_then(|partition| *current.get(partition)?) < Some(offset) {
                self.cluster
                    .broker(&queue.broker)
                    .await?
                    .group(group)
                    .commit(topic, queue.id, offset)
                    .await?;
            }
        }
        Ok(())
    }
}
