//! The admin client, which also serves migrations.

mod groups;
mod grow;
mod inspect;
mod limits;
mod migration;
mod pending;
mod seal;
mod survey;
mod timers;
mod topic_admin;
mod topics;
mod trial;

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    ops::Range,
    sync::Arc,
    time::{Duration, Instant},
};

use parking_lot::Mutex;
use zms_core::{
    metadata::{
        ClusterSpec,
        name::{GroupName, TopicName},
    },
    migration::TopicAccess,
};

use super::{
    CAPABILITIES, RocketMqEngine, cluster::Cluster, config::Settings, group::OffsetTable,
    io_thread::IoThread, layout_store::Reliance, names,
};
use crate::engine::{
    BrokerSettings, Capabilities, ClusterAdmin, CommittedOffset, EngineError, GroupDescription, GroupMember,
    LogRange, NewTopic, OpenError, TopicInfo,
};

/// By broker.
type OffsetTables = Arc<BTreeMap<String, OffsetTable>>;

pub(super) struct RocketMqAdmin {
    cluster: Cluster,
    io: Arc<IoThread>,
    /// The offsets of all groups, and when they were read. A scan of the groups needs them once for each.
    offset_tables: Mutex<Option<(Instant, OffsetTables)>>,
    timers: timers::Timers,
}

impl RocketMqAdmin {
    pub(super) fn open(
        engine: &RocketMqEngine,
        cluster: &ClusterSpec,
        reliance: Reliance,
    ) -> Result<Self, OpenError> {
        let settings = Settings::new(cluster, &[]);
        let io = IoThread::shared()
            .map_err(|error| settings.invalid(&format!("cannot start a thread: {error}")))?;
        let mut cluster = Cluster::new(engine, &settings)?;
        cluster.layouts.reliance = reliance;
        Ok(Self { cluster, io, offset_tables: Mutex::default(), timers: timers::Timers::default() })
    }

    /// Runs requests about a topic, which get its name on the brokers.
    fn with_topic<T>(
        &self,
        topic: &TopicName,
        timeout: Duration,
        requests: impl AsyncFnOnce(&str) -> Result<T, EngineError>,
    ) -> Result<T, EngineError> {
        self.io.wait(timeout, requests(&names::topic(topic.as_str())?))
    }
}

impl ClusterAdmin for RocketMqAdmin {
    fn capabilities(&self) -> Capabilities {
        CAPABILITIES
    }

    /// A cluster has no id, so this returns the addresses of the masters. It includes other clusters of the
    /// same name servers, since clients cannot tell their topics apart. It also checks the access key.
    fn cluster_id(&self, timeout: Duration) -> Result<String, EngineError> {
        self.io.wait(timeout, async {
            self.cluster.all_brokers().await?[0].statistics().await?;
            let listed = self.cluster.listed_brokers().await?;
            Ok(listed.values().filter_map(|broker| broker.master().cloned()).collect::<Vec<_>>().join(","))
        })
    }

    fn topic(&self, topic: &TopicName, timeout: Duration) -> Result<Option<TopicInfo>, EngineError> {
        // A topic with an invalid name cannot exist.
        let Ok(topic) = names::topic(topic.as_str()) else { return Ok(None) };
        Ok(self.io.wait(timeout, self.cluster.route(&topic))?.map(|route| route.info()))
    }

    fn create_topic(&self, topic: &NewTopic, timeout: Duration) -> Result<(), EngineError> {
        self.io.wait(timeout, self.create(topic))
    }

    fn topic_settings(
        &self,
        topic: &TopicName,
        timeout: Duration,
    ) -> Result<BTreeMap<String, String>, EngineError> {
        self.with_topic(topic, timeout, async |topic| {
            self.settings_of(topic, &self.cluster.existing_route(topic).await?).await
        })
    }

    fn broker_settings(&self, timeout: Duration) -> Result<Vec<BrokerSettings>, EngineError> {
        self.io.wait(timeout, self.all_broker_settings())
    }

    fn log_ranges(&self, topic: &TopicName, timeout: Duration) -> Result<Vec<LogRange>, EngineError> {
        self.with_topic(topic, timeout, async |topic| self.logs(topic, &mut BTreeSet::new()).await)
    }

    /// Reads each broker's statistics only once, because they cost a broker with a timer up to half a second.
    fn end_offsets(&self, topics: &[TopicName], timeout: Duration) -> Vec<Result<Vec<i64>, EngineError>> {
        let mut dispatched = BTreeSet::new();
        let ends = |topic| {
            let logs =
                self.with_topic(topic, timeout, async |topic| self.logs(topic, &mut dispatched).await)?;
            Ok(logs.iter().map(|log| log.high).collect())
        };
        topics.iter().map(ends).collect()
    }

    fn committed(
        &self,
        group: &GroupName,
        topic: &TopicName,
        timeout: Duration,
    ) -> Result<Vec<CommittedOffset>, EngineError> {
        let group = names::group(group.as_str())?;
        let offsets = self.with_topic(topic, timeout, async |topic| self.offsets(&group, topic).await)?;
        let commit = |(partition, offset): (i32, Option<i64>)| {
            Some(CommittedOffset { partition, offset: offset?, metadata: String::new() })
        };
        Ok((0..).zip(offsets).filter_map(commit).collect())
    }

    fn offsets_for_times(
        &self,
        topic: &TopicName,
        timestamp_ms: i64,
        timeout: Duration,
    ) -> Result<Vec<(i32, Option<i64>)>, EngineError> {
        self.with_topic(topic, timeout, async |topic| self.time_offsets(topic, timestamp_ms).await)
    }

    fn set_positions(
        &self,
        group: &GroupName,
        topic: &TopicName,
        offsets: &[CommittedOffset],
        timeout: Duration,
    ) -> Result<(), EngineError> {
        let offsets: Vec<_> = offsets.iter().map(|commit| (commit.partition, commit.offset)).collect();
        self.commit_for_empty_group(group, topic, &offsets, groups::Direction::Any, timeout)
    }

    /// Counts the gaps of a compacted log as messages.
    fn has_messages(
        &self,
        topic: &TopicName,
        (partition, offsets): (i32, Range<i64>),
        timeout: Duration,
    ) -> Result<bool, EngineError> {
        let logs = self.log_ranges(topic, timeout)?;
        let log = usize::try_from(partition).ok().and_then(|partition| logs.get(partition));
        Ok(log.is_some_and(|log| offsets.start.max(log.low) < offsets.end.min(log.high)))
    }

    fn members(
        &self,
        group: &GroupName,
        topic: &TopicName,
        timeout: Duration,
    ) -> Result<Vec<GroupMember>, EngineError> {
        self.io.wait(timeout, self.members_of(&names::group(group.as_str())?, topic))
    }

    fn create_group(
        &self,
        group: &GroupName,
        topic: &TopicName,
        timeout: Duration,
    ) -> Result<(), EngineError> {
        let group = names::group(group.as_str())?;
        self.with_topic(topic, timeout, async |topic| self.ensure_group(&group, topic).await)
    }

    fn brokers_without_group(
        &self,
        group: &GroupName,
        timeout: Duration,
    ) -> Result<Vec<String>, EngineError> {
        self.io.wait(timeout, self.lacking_group(&names::group(group.as_str())?))
    }

    fn try_offset_reads(&self, timeout: Duration) -> Result<(), EngineError> {
        self.io.wait(timeout, self.try_offsets())
    }

    fn try_delivery_reads(&self, timeout: Duration) -> Result<(), EngineError> {
        self.io.wait(timeout, self.try_deliveries())
    }

    fn forget_broker(&self, broker: &str, timeout: Duration) -> Result<Option<Vec<String>>, EngineError> {
        self.io.wait(timeout, self.remove_from_layouts(broker)).map(Some)
    }

    fn access(&self, _: &TopicName, _: Duration) -> Result<TopicAccess, EngineError> {
        Ok(TopicAccess::Untold)
    }

    fn describe_group(&self, _: &GroupName, _: Duration) -> Result<Option<GroupDescription>, EngineError> {
        Ok(None)
    }
}

impl fmt::Debug for RocketMqAdmin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RocketMqAdmin").field("cluster", &self.cluster.name).finish_non_exhaustive()
    }
}
