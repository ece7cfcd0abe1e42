//! The admin client, which also serves the migration coordinator.

mod brokers;
mod creation;
mod dry_run;
mod end_offsets;
mod group_requests;
pub(super) mod identity;
pub(super) mod latency;
pub(super) mod migration;
mod propagation;
mod shared_check;
mod survey;
mod throttle;
mod topic_admin;
pub(super) mod write_access;

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    ops::Range,
    sync::{Arc, OnceLock},
    time::Duration,
};

use parking_lot::Mutex;
use rdkafka::{TopicPartitionList, client::DefaultClientContext};
use zms_core::{
    metadata::{
        ClusterSpec,
        name::{GroupName, TopicName},
    },
    migration::TopicAccess,
};

use self::{
    brokers::{BrokerConfigs, SharedRead},
    dry_run::DryRunCache,
    group_requests::GroupClient,
    latency::Latency,
    throttle::{CreationClient, Throttle},
    write_access::WriteAccess,
};
use super::{
    config::ClientSettings,
    connection::ConnectionMonitor,
    error::{NO_RESPONSE, failure, from_code, in_context, is_coordinator_change, other},
    ffi::{
        self, AdminClient, Client, ClusterRight, ConfigEntry, Consumer, ErrorCode, Interceptor,
        PartitionMetadata, Resource, alter_group_offsets, deadline, drop_in_background, fetch_group_offsets,
        remaining, topic_acls,
    },
    metadata::describe,
    offsets::{commit_result, log_ranges, offset_list, offsets_for_times, parse_committed},
    tokens::{TokenCache, needs_token},
};
use crate::engine::{
    BrokerSettings, Capabilities, ClusterAdmin, CommittedOffset, EngineError, FailureKind, GroupDescription,
    GroupMember, LogRange, NewTopic, OpenError, TopicInfo,
};

/// The topic that a request for the brokers alone has to name. It need not exist.
const PROBE_TOPIC: &str = "zms-probe";

/// The admin client of one cluster.
pub(super) struct KafkaAdmin {
    cluster: ClusterSpec,
    /// Taken by the destructor, to be destroyed on another thread.
    native: Option<AdminClient>,
    monitor: Arc<ConnectionMonitor>,
    /// The brokers that the last survey has found listed.
    brokers: Mutex<BTreeSet<i32>>,
    broker_configs: SharedRead<BrokerConfigs>,
    /// Set if the client serves only a dry run.
    dry_run: OnceLock<DryRunCache>,
    /// Opened for the first group request.
    group_client: Mutex<Option<GroupClient>>,
    creations: Mutex<CreationClient>,
    write_access: WriteAccess,
    throttle: Throttle,
    latency: Arc<Latency>,
    tokens: TokenCache,
}

impl KafkaAdmin {
    pub(super) fn open(cluster: &ClusterSpec, tokens: &TokenCache) -> Result<Self, OpenError> {
        Self::open_with(cluster, tokens, None)
    }

    fn open_with(
        cluster: &ClusterSpec,
        tokens: &TokenCache,
        interceptor: Option<Arc<dyn Interceptor>>,
    ) -> Result<Self, OpenError> {
        let mut settings = ClientSettings::admin(cluster)?;
        if let Some(interceptor) = interceptor {
            settings.intercept(interceptor);
            // A client that its query has stopped cannot be destroyed, but still closes idle connections.
            settings.put("connections.max.idle.ms", "30000");
        }
        // librdkafka remembers each missing topic that a request has named. While it waits for them to appear,
        // it asks for all of them again whenever a request names another topic.
        settings.put("topic.metadata.propagation.max.ms", "0");
        let monitor = Arc::new(settings.monitor());
        if let Some(check) = identity::IdentityCheck::of_later_connections(cluster, tokens) {
            check.install(&mut settings, &monitor);
        }
        let latency = Arc::<Latency>::default();
        settings.intercept(Arc::clone(&latency) as _);
        let native: AdminClient = settings.open(tokens, DefaultClientContext)?;
        Ok(Self {
            cluster: cluster.clone(),
            native: Some(native),
            monitor,
            brokers: Mutex::default(),
            broker_configs: SharedRead::default(),
            dry_run: OnceLock::new(),
            group_client: Mutex::default(),
            creations: Mutex::default(),
            write_access: WriteAccess::default(),
            latency,
            throttle: Throttle::new(cluster.name.as_str(), "zms-admin"),
            tokens: tokens.clone(),
        })
    }

    /// Returns how many brokers can serve a topic's partitions at once, if the cluster says so in time.
    pub(super) fn fetch_sources(&self, topic: &TopicName, timeout: Duration) -> Option<usize> {
        let overview = ffi::topic_overview(self.client(), topic.as_str(), timeout).ok()?;
        Some(overview.brokers.len().min(overview.partitions.len())).filter(|count| *count > 0)
    }

    /// Opens a consumer, which must pass [`Self::confirm_identity`] before it is used.
    fn open_consumer(
        &self,
        group: &str,
        configure: fn(ClientSettings) -> ClientSettings,
    ) -> Result<Consumer<DefaultClientContext>, EngineError> {
        self.helper_settings()
            .and_then(|settings| {
                configure(settings.for_group(group)).open(&self.tokens, DefaultClientContext)
            })
            .map_err(other)
    }

    fn native(&self) -> &AdminClient {
        self.native.as_ref().expect("taken only by the destructor")
    }

    pub(super) fn client(&self) -> &Client {
        self.native().client()
    }

    /// Runs a request that changes nothing, and repeats it if a throttle makes it time out.
    pub(super) fn request<T>(
        &self,
        timeout: Duration,
        mut send: impl FnMut(&Client, Duration) -> Result<T, EngineError>,
    ) -> Result<T, EngineError> {
        self.read_despite_throttle(timeout, |timeout| self.request_once(timeout, &mut send))
    }

    fn poll_events(&self) {
        self.native().errors().for_each(|error| drop(self.monitor.record(&error)));
        self.latency.throttled(self.throttle.update());
    }

    /// Runs a request with the time that is left after connecting. Fails early when authentication fails, and
    /// adds the last connection error to a timeout. A response of another cluster counts as none.
    fn request_once<T>(
        &self,
        timeout: Duration,
        send: impl FnOnce(&Client, Duration) -> Result<T, EngineError>,
    ) -> Result<T, EngineError> {
        if self.check_identity().is_err() {
            // The address may have returned to its cluster since the last metadata response.
            self.request_any_cluster(timeout, |client, left| {
                ffi::ping(client, PROBE_TOPIC, left).map_err(from_code)
            })?;
            self.check_identity()?;
        }
        let result = self.request_any_cluster(timeout, send);
        self.check_identity().and(result)
    }

    /// Compares the id in the last metadata response with the registry's.
    fn check_identity(&self) -> Result<(), EngineError> {
        let Some(stated) = &self.cluster.kafka_id else { return Ok(()) };
        match ffi::cluster_id(self.native().client(), Duration::ZERO) {
            Some(found) if found != *stated => {
                Err(failure(FailureKind::Unreachable, identity::other_cluster(&self.cluster, stated, found)))
            }
            _ => Ok(()),
        }
    }

    fn request_any_cluster<T>(
        &self,
        timeout: Duration,
        send: impl FnOnce(&Client, Duration) -> Result<T, EngineError>,
    ) -> Result<T, EngineError> {
        let poll = || self.poll_events();
        if needs_token(&self.cluster) && ffi::cluster_id(self.native().client(), Duration::ZERO).is_none() {
            // Without a token the client does not connect, which would look like an outage.
            self.tokens
                .of(&self.cluster.name)
                .token()
                .map_err(|reason| failure(FailureKind::Denied, reason))?;
        }
        let client = self.client();
        let result = self.monitor.await_handshake(client, timeout, poll).and_then(|left| send(client, left));
        poll();
        result.map_err(|error| self.monitor.explain(self.name_cluster(&error, timeout)))
    }

    /// Names the cluster and the time in the reason of a timeout.
    fn name_cluster(&self, error: &EngineError, timeout: Duration) -> EngineError {
        let cause = if self.latency.recent_throttle().is_some() {
            ", while a quota throttles this client"
        } else {
            ""
        };
        let seconds = timeout.as_secs_f32().ceil();
        let sentence = format!("cluster {} did not respond within {seconds:.0} s{cause}", self.cluster.name);
        failure(error.kind, error.reason.replace(NO_RESPONSE, &sentence))
    }

    pub(super) fn existing_topic(
        &self,
        topic: &TopicName,
        timeout: Duration,
    ) -> Result<TopicInfo, EngineError> {
        self.topic(topic, timeout)?.ok_or_else(|| {
            let reason = format!("topic {topic} does not exist on cluster {}", self.cluster.name);
            failure(FailureKind::UnknownTopic, reason)
        })
    }

    /// Returns whether this client may list ACLs and all groups. True if there is no authorizer.
    fn may_describe_cluster(&self, timeout: Duration) -> Result<bool, EngineError> {
        self.request(timeout, |_, left| {
            Ok(ClusterRight::Describe.is_granted(self.native(), left).map_err(from_code)? == Some(true))
        })
    }

    fn partitions(
        &self,
        topic: &TopicName,
        timeout: Duration,
    ) -> Result<Vec<PartitionMetadata>, EngineError> {
        self.request(timeout, |_, left| Ok(self.overview(topic, left).map_err(from_code)?.partitions))
    }

    /// Lists every partition of an existing topic.
    fn partition_list(
        &self,
        topic: &TopicName,
        timeout: Duration,
    ) -> Result<TopicPartitionList, EngineError> {
        let mut list = TopicPartitionList::new();
        list.add_partition_range(topic.as_str(), 0, self.existing_topic(topic, timeout)?.partitions - 1);
        Ok(list)
    }

    fn describe_brokers(&self, timeout: Duration) -> Result<Vec<BrokerSettings>, EngineError> {
        let mut reported = Vec::new();
        let mut last_error = None;
        for (broker, response) in self.broker_configs(timeout)?.iter() {
            match described(response.clone()) {
                Ok(settings) => reported.push(BrokerSettings { broker: *broker, settings }),
                Err(error) => last_error = Some(error),
            }
        }
        match last_error {
            Some(error) if reported.is_empty() => Err(error),
            _ => Ok(reported),
        }
    }

    /// Reads `default.replication.factor`; the highest value if the brokers disagree.
    fn default_replication(&self, timeout: Duration) -> Result<i32, EngineError> {
        const SETTING: &str = "default.replication.factor";
        let required = |cause: &str| {
            let reason = format!(
                "brokers before Kafka 2.4 need an explicit replication factor, and their {SETTING} cannot be read: {cause}"
            );
            failure(FailureKind::Unsuited, reason)
        };
        let brokers = self.broker_settings(timeout).map_err(|error| match error.kind {
            FailureKind::Unreachable => error,
            _ => required(&error.reason),
        })?;
        let factors = brokers.iter().filter_map(|broker| broker.settings.get(SETTING)?.parse().ok());
        factors.max().ok_or_else(|| required("no broker reports it"))
    }
}

impl ClusterAdmin for KafkaAdmin {
    fn cluster_id(&self, timeout: Duration) -> Result<String, EngineError> {
        self.request_any_cluster(timeout, |client, left| {
            ffi::cluster_id(client, left).ok_or_else(|| from_code(ErrorCode::OPERATION_TIMED_OUT))
        })
    }

    fn topic(&self, topic: &TopicName, timeout: Duration) -> Result<Option<TopicInfo>, EngineError> {
        self.request(timeout, |_, left| {
            describe(topic.as_str(), self.overview(topic, left).map(|it| it.partitions))
        })
    }

    fn create_topic(&self, topic: &NewTopic, timeout: Duration) -> Result<(), EngineError> {
        self.create(topic, timeout).map_err(|failed| failed.error)
    }

    fn has_messages(
        &self,
        topic: &TopicName,
        (partition, offsets): (i32, Range<i64>),
        timeout: Duration,
    ) -> Result<bool, EngineError> {
        if partition < 0 {
            return Err(failure(FailureKind::UnknownTopic, "the partition is negative"));
        }
        self.read_despite_throttle(timeout, |timeout| {
            migration::log_scan::has_records(self, topic, partition, offsets.clone(), timeout)
        })
    }

    fn topic_settings(
        &self,
        topic: &TopicName,
        timeout: Duration,
    ) -> Result<BTreeMap<String, String>, EngineError> {
        self.request(timeout, |_, left| described(self.configs(Resource::Topic(topic.as_str()), left)))
    }

    fn broker_settings(&self, timeout: Duration) -> Result<Vec<BrokerSettings>, EngineError> {
        self.read_despite_throttle(timeout, |timeout| self.describe_brokers(timeout))
    }

    fn access(&self, topic: &TopicName, timeout: Duration) -> Result<TopicAccess, EngineError> {
        if self.lacks_authorizer() {
            return Ok(TopicAccess::Unchecked);
        }
        let deadline = deadline(timeout);
        let acls = self
            .request(timeout, |client, left| topic_acls(client, topic.as_str(), left).map_err(from_code))?;
        if !acls.is_empty() {
            return Ok(TopicAccess::Acls(acls));
        }
        // An empty list has three causes: there is no authorizer, this client may not list ACLs, or there are none.
        let settings = self.broker_settings(remaining(deadline))?;
        let authorizer = settings.iter().find_map(|broker| broker.settings.get("authorizer.class.name"));
        match authorizer.map(String::as_str) {
            Some("") => {
                self.note_missing_authorizer();
                Ok(TopicAccess::Unchecked)
            }
            Some(_) if self.may_describe_cluster(remaining(deadline))? => Ok(TopicAccess::Acls(acls)),
            _ => Err(from_code(ErrorCode::CLUSTER_AUTHORIZATION_FAILED)),
        }
    }

    fn log_ranges(&self, topic: &TopicName, timeout: Duration) -> Result<Vec<LogRange>, EngineError> {
        let deadline = deadline(timeout);
        let partitions: Vec<i32> = (0..self.existing_topic(topic, timeout)?.partitions).collect();
        self.request(remaining(deadline), |client, left| {
            let deadline = ffi::deadline(left);
            match self.ends_read_ahead(topic, left) {
                Some(ends) => Ok(ends.iter().map(|it| LogRange { low: it.start, high: it.high }).collect()),
                None => log_ranges(client, topic.as_str(), &partitions, remaining(deadline)),
            }
        })
    }

    fn end_offsets(&self, topics: &[TopicName], timeout: Duration) -> Vec<Result<Vec<i64>, EngineError>> {
        self.request(timeout, |_, left| end_offsets::end_offsets(self, topics, left))
            .unwrap_or_else(|error| vec![Err(error); topics.len()])
    }

    fn committed(
        &self,
        group: &GroupName,
        topic: &TopicName,
        timeout: Duration,
    ) -> Result<Vec<CommittedOffset>, EngineError> {
        let deadline = deadline(timeout);
        let list = self.partition_list(topic, timeout)?;
        parse_committed(self.group_request(remaining(deadline), |client, left| {
            fetch_group_offsets(client, group.as_str(), &list, left)
        })?)
    }

    fn offsets_for_times(
        &self,
        topic: &TopicName,
        timestamp_ms: i64,
        timeout: Duration,
    ) -> Result<Vec<(i32, Option<i64>)>, EngineError> {
        self.read_despite_throttle(timeout, |timeout| {
            let deadline = deadline(timeout);
            let list = self.partition_list(topic, timeout)?;
            let client = self.confirmed_group_client(remaining(deadline))?;
            offsets_for_times(&client, list, timestamp_ms, remaining(deadline))
        })
    }

    fn set_positions(
        &self,
        group: &GroupName,
        topic: &TopicName,
        offsets: &[CommittedOffset],
        timeout: Duration,
    ) -> Result<(), EngineError> {
        let list = offset_list(topic.as_str(), offsets)?;
        let entries = self.group_request_within(timeout, |client, left| {
            let entries = alter_group_offsets(client, group.as_str(), &list, left)?;
            // A commit's response has an error for each partition, and none for the group.
            let change = entries.iter().map(|entry| entry.error).find(|code| is_coordinator_change(*code));
            change.map_or(Ok(entries), Err)
        })?;
        commit_result(topic.as_str(), Ok(entries))
    }

    fn describe_group(
        &self,
        group: &GroupName,
        timeout: Duration,
    ) -> Result<Option<GroupDescription>, EngineError> {
        self.group_request(timeout, |client, left| {
            ffi::describe_protocol(client, group.as_str(), left).map(Some)
        })
    }

    fn members(
        &self,
        group: &GroupName,
        topic: &TopicName,
        timeout: Duration,
    ) -> Result<Vec<GroupMember>, EngineError> {
        self.group_request(timeout, |client, left| {
            ffi::describe_group(client, group.as_str(), Some(topic.as_str()), left)
        })
    }

    fn capabilities(&self) -> Capabilities {
        Capabilities::default()
    }

    fn create_group(&self, _: &GroupName, _: &TopicName, _: Duration) -> Result<(), EngineError> {
        Ok(())
    }

    fn brokers_without_group(&self, _: &GroupName, _: Duration) -> Result<Vec<String>, EngineError> {
        Ok(Vec::new())
    }

    fn try_offset_reads(&self, _: Duration) -> Result<(), EngineError> {
        Ok(())
    }

    fn try_delivery_reads(&self, _: Duration) -> Result<(), EngineError> {
        Ok(())
    }

    fn forget_broker(&self, _: &str, _: Duration) -> Result<Option<Vec<String>>, EngineError> {
        Ok(None)
    }
}

impl fmt::Debug for KafkaAdmin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("KafkaAdmin").field("cluster", &self.cluster.name).finish_non_exhaustive()
    }
}

/// Returns the non-sensitive settings of a `DescribeConfigs` response.
fn described(response: Result<Vec<ConfigEntry>, ErrorCode>) -> Result<BTreeMap<String, String>, EngineError> {
    let entries = response.map_err(|code| in_context(code, "DescribeConfigs"))?;
    Ok(entries.into_iter().filter_map(|entry| Some((entry.name, entry.value?))).collect())
}

impl Drop for KafkaAdmin {
    fn drop(&mut self) {
        drop_in_background((self.native.take(), self.group_client.get_mut().take(), self.dry_run.take()));
    }
}
