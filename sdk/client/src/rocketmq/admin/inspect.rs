//! The queries of the preflight checks, of `import` and of `doctor`.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
    sync::Arc,
    time::{Duration, Instant},
};

use futures_util::future::{join_all, try_join_all};
use zms_core::{metadata::name::TopicName, migration::Acl};

use super::{OffsetTables, RocketMqAdmin, limits::Limits};
use crate::{
    engine::{
        ClusterAdmin, EngineError, FailureKind,
        inspect::{
            BrokerGroup, BrokerMember, Committer, GroupOffset, Inspector, Listing, ReadAccess, Replicas,
        },
    },
    rocketmq::{
        assignor,
        broker::{Broker, Pull},
        error::unreported,
        layout::Queue,
        name_server::BrokerData,
        names,
        protocol::code::response,
    },
};

const OFFSET_TABLE_MAX_AGE: Duration = Duration::from_millis(250);

/// The topics that brokers create for themselves, besides those named after a broker or a cluster.
const SYSTEM_TOPICS: [&str; 10] = [
    "AUTO_CREATE_TOPIC_KEY",
    "BenchmarkTest",
    "CHECKPOINT_TOPIC",
    "OFFSET_MOVED_EVENT",
    "RMQ_SYS_",
    "SCHEDULE_TOPIC_XXXX",
    "SELF_TEST_TOPIC",
    "TBW102",
    "TRANS_CHECK_MAX_TIME_TOPIC",
    "rmq_sys_",
];
const SYSTEM_GROUPS: [&str; 7] = [
    "CID_ONS-HTTP-PROXY",
    "CID_ONSAPI_",
    "CID_RMQ_SYS_",
    "FILTERSRV_CONSUMER",
    "SCHEDULE_CONSUMER",
    "SELF_TEST_C_GROUP",
    names::READER_GROUP,
];

/// A name that ends in `_` is a prefix.
fn is_among(names: &[&str], name: &str) -> bool {
    names.iter().any(|known| name == *known || (known.ends_with('_') && name.starts_with(known)))
}

/// The retry and dead-letter topics of groups are no system topics.
pub(super) fn is_system_topic(name: &str, brokers: &BTreeMap<String, BrokerData>) -> bool {
    let server = name.strip_suffix("_REPLY_TOPIC").unwrap_or(name);
    is_among(&SYSTEM_TOPICS, name)
        || brokers.values().any(|broker| broker.broker_name == name || broker.is_of(server))
}

fn listing(all: impl IntoIterator<Item = String>, is_internal: impl Fn(&str) -> bool) -> Listing {
    let (internal, names): (BTreeSet<_>, BTreeSet<_>) = all.into_iter().partition(|name| is_internal(name));
    Listing { names: names.iter().map(|name| names::decode(name)).collect(), internal, is_complete: true }
}

impl RocketMqAdmin {
    async fn recent_offset_tables(&self) -> Result<OffsetTables, EngineError> {
        let cached = self.offset_tables.lock().clone();
        if let Some((_, tables)) = cached.filter(|(read_at, _)| read_at.elapsed() < OFFSET_TABLE_MAX_AGE) {
            return Ok(tables);
        }
        let brokers = self.cluster.all_brokers().await?;
        let tables = try_join_all(brokers.iter().map(Broker::offset_table)).await?;
        let tables = Arc::new(brokers.into_iter().map(|broker| broker.name).zip(tables).collect());
        *self.offset_tables.lock() = Some((Instant::now(), Arc::clone(&tables)));
        Ok(tables)
    }

    /// Returns how many replicas the master waits for, and how many are in sync.
    async fn replication(&self, replicas: &BrokerData) -> Result<(i32, i32), EngineError> {
        let master = self.cluster.broker(&replicas.broker_name).await?;
        let needed = Limits::read(&master).await?.min_in_sync;
        let needed = needed.ok_or_else(|| unreported(&master.name, "how many replicas it waits for"))?;
        if replicas.slaves().next().is_none() {
            return Ok((needed, 1));
        }
        let position = master.log_position().await?;
        let is_in_sync = async |address: &String| match self.cluster.replica(&master.name, address).await {
            Ok(slave) => slave.catches_up(position).await,
            Err(_) => false,
        };
        let slaves = join_all(replicas.slaves().map(is_in_sync)).await;
        Ok((needed, 1 + slaves.into_iter().map(i32::from).sum::<i32>()))
    }

    async fn describe(&self, group: &str) -> Result<BrokerGroup, EngineError> {
        let (members, tables) = (self.all_members(group).await?, self.recent_offset_tables().await?);
        let suffix = format!("@{group}");
        let committed = tables.values().flat_map(BTreeMap::keys).filter_map(|key| key.strip_suffix(&suffix));
        let own = members.hosts.keys().filter_map(|id| names::topic(assignor::split(id).1?).ok());
        let topics: BTreeSet<_> =
            committed.map(str::to_owned).chain(own).chain(members.topics.iter().cloned()).collect();

        // Only a broadcast instance has a dot in its name.
        let mut found = BrokerGroup {
            is_simple: members.hosts.is_empty() && group.contains('|'),
            ..BrokerGroup::default()
        };
        let mut described: BTreeMap<_, _> =
            members.hosts.iter().map(|(id, host)| (id.clone(), member(id, host))).collect();
        for topic in topics.iter().filter(|topic| !topic.starts_with(names::RETRY_PREFIX)) {
            let (Some(route), name) = (self.cluster.route(topic).await?, names::decode(topic)) else {
                continue;
            };
            let offset = |Queue { broker, id }: &Queue| {
                tables.get(broker)?.get(&format!("{topic}{suffix}"))?.get(id).copied()
            };
            let offsets = route.partitions().filter_map(|(partition, queue)| {
                Some((partition, GroupOffset { offset: offset(queue)?, committer: Committer::Unknown }))
            });
            found.offsets.insert(name.clone(), offsets.collect());
            for owner in members.of_topic(&name, &route).into_iter().filter(|it| !it.partitions.is_empty()) {
                described
                    .entry(owner.id)
                    .and_modify(|it| drop(it.assignment.insert(name.clone(), owner.partitions)));
            }
        }
        found.offsets.retain(|_, offsets| !offsets.is_empty());
        Ok(BrokerGroup { members: described.into_values().collect(), ..found })
    }
}

fn member(id: &str, host: &str) -> BrokerMember {
    let (client_id, topic) = assignor::split(id);
    let (client_id, host, only_topic) = (client_id.to_owned(), host.to_owned(), topic.map(str::to_owned));
    BrokerMember { client_id, host, only_topic, assignment: BTreeMap::new() }
}

impl Inspector for RocketMqAdmin {
    fn topics(&self, timeout: Duration) -> Result<Listing, EngineError> {
        self.io.wait(timeout, async {
            let live = self.cluster.live_brokers().await?;
            let topics = try_join_all(self.cluster.all_brokers().await?.iter().map(Broker::topics)).await?;
            let is_internal = |name: &str| name.starts_with('%') || is_system_topic(name, &live);
            Ok(listing(topics.into_iter().flat_map(BTreeMap::into_keys), is_internal))
        })
    }

    fn is_internal(&self, topic: &TopicName, timeout: Duration) -> Result<bool, EngineError> {
        self.io
            .wait(timeout, async { Ok(is_system_topic(topic.as_str(), &self.cluster.live_brokers().await?)) })
    }

    fn groups(&self, timeout: Duration) -> Result<Listing, EngineError> {
        self.io.wait(timeout, async {
            let mut all = try_join_all(self.cluster.all_brokers().await?.iter().map(Broker::group_names))
                .await?
                .concat();
            // Version 4 accepts commits for a group that does not exist.
            let tables = self.recent_offset_tables().await?;
            all.extend(
                tables
                    .values()
                    .flat_map(BTreeMap::keys)
                    .filter_map(|key| Some(key.split_once('@')?.1.to_owned())),
            );
            Ok(listing(all, |name| is_among(&SYSTEM_GROUPS, name)))
        })
    }

    fn other_groups(&self, _timeout: Duration) -> Result<BTreeMap<String, String>, EngineError> {
        Ok(BTreeMap::new())
    }

    fn has_write_fence(&self, topic: &TopicName, timeout: Duration) -> Result<bool, EngineError> {
        Ok(!self.with_topic(topic, timeout, async |topic| self.topic_state(topic).await)?.accepts_clients())
    }

    fn group(&self, group: &str, timeout: Duration) -> Result<BrokerGroup, EngineError> {
        self.io.wait(timeout, self.describe(&names::group(group)?))
    }

    /// Name servers list only the slaves that are up. A master that waits for more shows that some are missing.
    fn replicas(&self, topic: &TopicName, timeout: Duration) -> Result<Vec<Replicas>, EngineError> {
        self.with_topic(topic, timeout, async |topic| {
            let route = self.cluster.existing_route(topic).await?;
            let found =
                try_join_all(route.masters().map(|name| self.replication(&route.listed[name].replicas)))
                    .await?;
            let found: BTreeMap<_, _> = route.masters().zip(found).collect();
            let describe = |(partition, queue): (i32, &Queue)| {
                let up = route.replicas(queue);
                let (needed, in_sync) = found.get(&queue.broker).copied().unwrap_or((1, 0));
                Replicas { partition, has_leader: up > 0, assigned: up.max(needed), in_sync }
            };
            Ok(route.partitions().map(describe).collect())
        })
    }

    fn leaders(&self, topic: &TopicName, timeout: Duration) -> Result<BTreeMap<i32, String>, EngineError> {
        self.with_topic(topic, timeout, async |topic| {
            let route = self.cluster.existing_route(topic).await?;
            let led = route.partitions().filter(|(_, queue)| route.has_master(&queue.broker));
            Ok(led.map(|(partition, queue)| (partition, queue.broker.clone())).collect())
        })
    }

    fn is_replicated(
        &self,
        topic: &TopicName,
        high_watermarks: &[i64],
        timeout: Duration,
    ) -> Result<bool, EngineError> {
        Ok(self.log_ranges(topic, timeout)?.iter().map(|log| log.high).eq(high_watermarks.iter().copied()))
    }

    fn offsets_since(
        &self,
        topic: &TopicName,
        unix_ms: i64,
        timeout: Duration,
    ) -> Result<BTreeMap<i32, i64>, EngineError> {
        let offsets = self.offsets_for_times(topic, unix_ms, timeout)?;
        Ok(offsets.into_iter().filter_map(|(partition, offset)| Some((partition, offset?))).collect())
    }

    /// A log holds no transaction markers.
    fn has_gaps(
        &self,
        _: &TopicName,
        _: &BTreeMap<i32, Range<i64>>,
        _: Duration,
    ) -> Result<bool, EngineError> {
        Ok(false)
    }

    fn may_write(&self, _: &TopicName, _: Duration) -> Result<Option<bool>, EngineError> {
        Ok(None)
    }

    fn may_consume(
        &self,
        topic: &TopicName,
        group: &str,
        timeout: Duration,
    ) -> Result<ReadAccess, EngineError> {
        let group = names::group(group)?;
        self.with_topic(topic, timeout, async |topic| {
            // Brokers check the access key before they reject this queue.
            for broker in self.cluster.all_brokers().await? {
                let probe = broker.pull_one(Pull { group: &group, topic, queue: -1 }, 0).await?;
                if probe.code != response::SUCCESS && broker.error(&probe).kind == FailureKind::Denied {
                    return Ok(ReadAccess::GroupDenied);
                }
            }
            Ok(ReadAccess::Allowed)
        })
    }

    fn may_describe_configs(&self, _: &TopicName, timeout: Duration) -> Result<bool, EngineError> {
        self.broker_settings(timeout).map(|_| true)
    }

    fn group_acls(&self, _: &str, _: Duration) -> Result<Vec<Acl>, EngineError> {
        Ok(Vec::new())
    }

    fn shared_principal(&self) -> Option<String> {
        None
    }

    fn topic_id(&self, _: &TopicName, _: Duration) -> Result<Option<String>, EngineError> {
        Ok(None)
    }
}
