//! The input of every check.

use std::{collections::BTreeMap, ops::Range, sync::Arc, time::Duration};

use tokio::sync::OnceCell;
use zms_core::{
    metadata::name::{ClusterName, GroupName, TopicName},
    migration::{
        BrokerQuery, BrokerResponse, Check, Client, FenceKind, Mode, ObservedState, PartitionEnds, TopicFacts,
    },
};
use zms_sdk_client::engine::{
    EngineError,
    inspect::{Inspector, ReadAccess},
};

use super::{DrainCache, PlannedGroup, plain_groups};
use crate::migration::{
    MigrationError,
    clusters::Clusters,
    hand_over::Tracked,
    inventory::{GroupScan, SCAN_AGE},
    options::MigrationOptions,
    reader::Reader,
    shared::Shared,
};

/// Records up to this age count as signs of a client that may still be running.
pub(super) const RECENT: Duration = Duration::from_secs(600);

/// A migration that has not started. Both clusters have responded and the topic exists on the source, except in forced
/// mode, where checks must not query the source.
pub(super) struct Context<'a> {
    pub(super) topic: &'a TopicName,
    pub(super) source: &'a ClusterName,
    pub(super) target: &'a ClusterName,
    pub(super) options: &'a MigrationOptions,
    /// The registry's state, and the broker responses that the coordinator requested.
    pub(super) state: &'a ObservedState,
    pub(super) clusters: &'a Clusters,
    /// Set by the check `write-fence`.
    pub(super) fence: std::sync::OnceLock<FenceKind>,
    source_log: SourceLog,
    /// Of the source and the target. All checks use the same, so that none takes an incomplete scan for a
    /// complete one while another reports on a later one.
    scans: [OnceCell<Arc<GroupScan>>; 2],
    plain_groups: OnceCell<Result<Vec<Tracked>, MigrationError>>,
    /// Filled by the checks of the plain groups.
    pub(super) plain_rows: parking_lot::Mutex<Vec<PlannedGroup>>,
    pub(super) shared: &'a Shared,
    pub(super) batch: &'a DrainCache,
}

/// The first reading of the topic on the source, which several checks need.
#[derive(Default)]
struct SourceLog {
    ends: OnceCell<Result<Vec<PartitionEnds>, String>>,
    recent: OnceCell<Result<BTreeMap<i32, i64>, String>>,
}

impl<'a> Context<'a> {
    pub(super) fn new(
        shared: &'a Shared,
        topic: &'a TopicName,
        source: &'a ClusterName,
        options: &'a MigrationOptions,
        state: &'a ObservedState,
        batch: &'a DrainCache,
    ) -> Self {
        Self {
            topic,
            source,
            target: &options.to,
            options,
            state,
            clusters: &shared.clusters,
            fence: std::sync::OnceLock::new(),
            source_log: SourceLog::default(),
            scans: Default::default(),
            plain_groups: OnceCell::new(),
            plain_rows: parking_lot::Mutex::default(),
            shared,
            batch,
        }
    }

    pub(super) async fn source_groups(&self) -> Arc<GroupScan> {
        self.groups_on(self.source).await
    }

    pub(super) async fn groups_on(&self, cluster: &ClusterName) -> Arc<GroupScan> {
        let scan = &self.scans[usize::from(cluster != self.source)];
        Arc::clone(scan.get_or_init(|| self.batch.groups.get(self.clusters, cluster, SCAN_AGE)).await)
    }

    pub(super) async fn plain_groups(&self) -> &Result<Vec<Tracked>, MigrationError> {
        self.plain_groups.get_or_init(|| Box::pin(plain_groups::find(self))).await
    }

    /// Returns the plain group of this name, which may have been dismissed.
    pub(super) async fn plain_group(&self, name: &str) -> Option<&Tracked> {
        self.plain_groups().await.iter().flatten().find(|it| it.group.name == name)
    }

    pub(super) fn is_registered(&self, group: &str) -> bool {
        self.state.groups.contains_key(group)
    }

    /// Describes the outcome for a producer that does not follow the migration.
    pub(super) fn effect_on_producers(&self) -> &'static str {
        match self.fence.get() {
            Some(FenceKind::Config) => {
                "the fence rejects its sends (\"Message size too large\"), which Connect with \
                 errors.tolerance=all and some other producers then discard"
            }
            Some(FenceKind::Acl) => "the fence rejects its sends (\"Topic authorization failed\")",
            Some(FenceKind::Seal) => "its sends fail once it finds the topic read-only",
            Some(FenceKind::Unfenced) => "its sends after the migration are acknowledged but never consumed",
            _ => "its sends fail or are never consumed",
        }
    }

    pub(super) fn is_forced(&self) -> bool {
        self.options.mode == Mode::Forced
    }

    /// Returns the topic's description on `cluster`, or `None` if it does not exist there or was not read.
    pub(super) fn topic_on(&self, cluster: &ClusterName) -> Option<&TopicFacts> {
        self.state.known_topic(cluster)
    }

    /// Returns `true` if the group's entry, or each of its registrations, says that every instance handles every record.
    pub(super) fn is_broadcast(&self, group: &GroupName) -> bool {
        let members = self.state.members.get(group).filter(|members| !members.is_empty());
        self.state.groups.get(group).is_some_and(|entry| entry.value.broadcast)
            || members
                .is_some_and(|members| members.values().all(|it| it.as_ref().is_some_and(|it| it.broadcast)))
    }

    /// Returns `true` if the group has registered consumers.
    pub(super) fn is_running(&self, group: &GroupName) -> bool {
        self.state.members.get(group).is_some_and(|members| !members.is_empty())
    }

    /// Reads the current registrations under `parent`, or returns `None` if the registry does not respond.
    pub(super) async fn registrations(&self, parent: &str) -> Option<BTreeMap<String, Client>> {
        Reader::new(&self.shared.registry, &self.shared.groups, None).clients(parent, self.topic).await.ok()
    }

    /// Returns `false` if the engine has no [`Inspector`].
    pub(super) async fn is_inspectable(&self) -> bool {
        self.clusters.query(self.target, |client, _| Ok(client.inspector().is_some())).await.unwrap_or(true)
    }

    pub(super) async fn if_inspectable(&self, checks: impl Future<Output = Vec<Check>>) -> Vec<Check> {
        if self.is_inspectable().await { checks.await } else { Vec::new() }
    }

    /// Runs a blocking query about the topic.
    pub(super) async fn inspect<T: Send + 'static>(
        &self,
        cluster: &ClusterName,
        query: impl Fn(&dyn Inspector, &TopicName, Duration) -> Result<T, EngineError> + Send + Sync + 'static,
    ) -> Result<T, EngineError> {
        let topic = self.topic.clone();
        self.clusters.inspect(cluster, move |brokers, timeout| query(brokers, &topic, timeout)).await
    }

    /// Reads records of the source, and returns whether an offset holds none. The result can at most cause a
    /// warning, so a timeout does not count among those that block. Under a quota it is usual.
    pub(super) async fn has_gaps(&self, ranges: BTreeMap<i32, Range<i64>>) -> Result<bool, EngineError> {
        let (clusters, topic) = (self.clusters.apart(), self.topic.clone());
        clusters
            .inspect(self.source, move |brokers, timeout| brokers.has_gaps(&topic, &ranges, timeout))
            .await
    }

    pub(super) async fn may_consume(
        &self,
        cluster: &ClusterName,
        group: &str,
    ) -> Result<ReadAccess, EngineError> {
        let group = group.to_owned();
        self.inspect(cluster, move |brokers, topic, timeout| brokers.may_consume(topic, &group, timeout))
            .await
    }

    /// Reads the source only once. A check that watches the log calls [`read_ends`](Self::read_ends).
    pub(super) async fn ends(&self, cluster: &ClusterName) -> Result<Vec<PartitionEnds>, String> {
        if cluster != self.source {
            return self.read_ends(cluster).await;
        }
        self.source_log.ends.get_or_init(|| self.read_ends(cluster)).await.clone()
    }

    /// Returns the offsets that a group at `positions` has yet to read in each partition, without those of
    /// open transactions. `ends` may be older than the positions.
    pub(super) async fn unread(
        &self,
        cluster: &ClusterName,
        ends: &[PartitionEnds],
        positions: &BTreeMap<usize, i64>,
    ) -> Result<BTreeMap<usize, Range<i64>>, String> {
        let is_beyond =
            |(partition, offset): (&usize, &i64)| ends.get(*partition).is_some_and(|it| *offset > it.high);
        let ends = if positions.iter().any(is_beyond) {
            match self.clusters.answer(self.topic, BrokerQuery::ends(cluster)).await {
                BrokerResponse::Ends(ends) => ends,
                BrokerResponse::Unreadable(reason) => return Err(reason),
                _ => return Err("the topic has no end offsets".to_owned()),
            }
        } else {
            ends.to_vec()
        };
        let unread = positions.iter().filter_map(|(&partition, &offset)| {
            let ends = ends.get(partition)?;
            Some((partition, ends.unread(Some(offset)).start..ends.stable))
        });
        Ok(unread.filter(|(_, range)| !range.is_empty()).collect())
    }

    /// Returns [`written_within`](Self::written_within) for [`RECENT`], and reads it only once.
    pub(super) async fn written_recently(&self) -> Result<BTreeMap<i32, i64>, String> {
        self.source_log.recent.get_or_init(|| self.written_within(RECENT)).await.clone()
    }

    pub(super) async fn read_ends(&self, cluster: &ClusterName) -> Result<Vec<PartitionEnds>, String> {
        match self.clusters.answer(self.topic, BrokerQuery::ends(cluster)).await {
            BrokerResponse::Ends(ends) => Ok(ends),
            BrokerResponse::Unreadable(reason) => Err(reason),
            other => Err(format!("unexpected response: {other:?}")),
        }
    }

    /// Reads the source's high watermarks, which takes fewer requests than [`read_ends`](Self::read_ends).
    pub(super) async fn read_high_watermarks(&self) -> Result<Vec<i64>, String> {
        let topics = [self.topic.clone()];
        let read = self.clusters.query(self.source, move |client, timeout| {
            client.admin().and_then(|admin| admin.end_offsets(&topics, timeout).pop()).transpose()
        });
        read.await.map_err(|error| error.reason)?.ok_or_else(|| "the engine does not report them".to_owned())
    }

    /// Returns the offset of the first record of at most this age, for each partition of the source that has one.
    pub(super) async fn written_within(&self, age: Duration) -> Result<BTreeMap<i32, i64>, String> {
        let since = Duration::from_millis(self.shared.now().unix_ms).saturating_sub(age);
        let since = i64::try_from(since.as_millis()).unwrap_or(i64::MAX);
        let offsets = self.inspect(self.source, move |brokers, topic, timeout| {
            brokers.offsets_since(topic, since, timeout)
        });
        offsets.await.map_err(|error| error.reason)
    }

    /// Queries the brokers, unless the coordinator already has the response.
    pub(super) async fn ask(&self, query: BrokerQuery) -> BrokerResponse {
        match self.state.facts.get(&query) {
            Some(answer) => answer.clone(),
            None => self.clusters.answer(self.topic, query).await,
        }
    }
}
