//! Questions to a cluster, and its topics' administration.

use std::{
    collections::BTreeMap,
    fmt,
    ops::Range,
    sync::{Arc, Mutex, PoisonError},
    thread,
    time::{Duration, Instant},
};

use rdkafka::{
    ClientContext, TopicPartitionList,
    client::{Client, DefaultClientContext},
};
use zms_core::{
    metadata::{
        ClusterSpec,
        name::{GroupName, TopicName},
    },
    migration::TopicAccess,
};

use super::{
    config::Settings,
    connection::ConnectionMonitor,
    control,
    end_offsets::end_offsets,
    error::{coded, deadline, failure, reported},
    ffi::{
        self, AdminClient, ConfigEntry, Consumer, ErrorCode, PartitionMetadata, Resource, describe_configs,
        group_positions, may_describe_cluster, set_group_positions, topic_acls,
    },
    log_range::log_ranges,
    migration::has_messages,
    tokens::{Tokens, Wallet, are_wanted},
};
use crate::engine::{
    BrokerSettings, ClusterAdmin, CommittedOffset, EngineError, FailureKind, GroupDescription, GroupMember,
    LogRange, NewTopic, OpenError, TopicInfo,
};

/// The timeout of the first attempt at a group request.
const FIRST_GROUP_ATTEMPT: Duration = Duration::from_secs(3);

/// A handle for questions.
pub(super) struct KafkaAdmin {
    cluster: ClusterSpec,
    native: Native,
    monitor: ConnectionMonitor,
    /// Opened at the first question about a group.
    asker: Mutex<Option<Asker>>,
    /// Where the cluster wants tokens: nobody polls these clients for their wishes, so each gets one with each question.
    wallet: Option<Wallet>,
    tokens: Tokens,
}

/// Asks about groups. The library looks for its own group when a coordinator has moved, and crashes in a client that has
/// none, as an administrator's has not.
type Asker = Arc<Consumer<DefaultClientContext>>;

impl KafkaAdmin {
    pub(super) fn open(cluster: &ClusterSpec, tokens: &Tokens) -> Result<Self, OpenError> {
        let settings = Settings::questions(cluster)?;
        let native: AdminClient = settings.open(DefaultClientContext)?;
        let wallet = are_wanted(cluster).then(|| tokens.of(&cluster.name));
        Ok(Self {
            cluster: cluster.clone(),
            native: Native(Some(native)),
            monitor: settings.monitor(),
            asker: Mutex::default(),
            wallet,
            tokens: tokens.clone(),
        })
    }

    /// Runs a request to a group's coordinator.
    ///
    /// librdkafka 2.16 discards its broker handles during an outage but keeps them in its coordinator cache, so that later
    /// requests time out although the cluster is back. The client is therefore replaced after an outage or a timeout.
    ///
    /// librdkafka also stops looking for a coordinator after three attempts, which is too few while a new cluster creates
    /// its offsets topic. A request without a prompt response is therefore repeated once.
    pub(super) fn group_request<T>(
        &self,
        timeout: Duration,
        send: impl Fn(&Client, Duration) -> Result<T, EngineError>,
    ) -> Result<T, EngineError> {
        let is_unanswered = |result: &Result<T, EngineError>| {
            result.as_ref().is_err_and(|error| error.kind == FailureKind::Unreachable)
        };
        let attempt = |timeout| {
            let mut asker = self.asker()?;
            if asker.errors().any(|error| error.code == ErrorCode::ALL_BROKERS_DOWN) {
                self.discard(asker);
                asker = self.asker()?;
            }
            let result = send(asker.client(), timeout);
            if is_unanswered(&result) {
                self.discard(asker);
            }
            result
        };
        self.request(timeout, |_, left| {
            let deadline = deadline(left);
            if left > 2 * FIRST_GROUP_ATTEMPT {
                let result = attempt(FIRST_GROUP_ATTEMPT);
                if !is_unanswered(&result) {
                    return result;
                }
            }
            attempt(deadline.saturating_duration_since(Instant::now()))
        })
    }

    fn discard(&self, asker: Asker) {
        self.asker.lock().unwrap_or_else(PoisonError::into_inner).take_if(|open| Arc::ptr_eq(open, &asker));
        drop_in_background(asker);
    }

    /// The client that asks about groups.
    pub(super) fn asker(&self) -> Result<Asker, EngineError> {
        let mut open = self.asker.lock().unwrap_or_else(PoisonError::into_inner);
        let asker: Asker = if let Some(asker) = &*open {
            Arc::clone(asker)
        } else {
            let opened = Settings::questions(&self.cluster)
                .and_then(|settings| settings.for_group("zms-admin").open(DefaultClientContext))
                .map_err(|error| failure(FailureKind::Other, error.to_string()))?;
            Arc::clone(open.insert(Arc::new(opened)))
        };
        drop(open);
        if let Some(wallet) = &self.wallet {
            wallet.provide(asker.client());
        }
        Ok(asker)
    }

    pub(super) fn client(&self) -> &Client {
        let client = self.native.get().client();
        if let Some(wallet) = &self.wallet {
            wallet.provide(client);
        }
        client
    }

    /// Runs a request with the time that is left after connecting. Fails early when authentication fails, and adds the
    /// last connection error to a timeout.
    pub(super) fn request<T>(
        &self,
        timeout: Duration,
        send: impl FnOnce(&Client, Duration) -> Result<T, EngineError>,
    ) -> Result<T, EngineError> {
        let poll = || self.native.get().errors().for_each(|error| drop(self.monitor.record(&error)));
        let client = self.client();
        let result = self.monitor.await_handshake(client, timeout, poll).and_then(|left| send(client, left));
        poll();
        result.map_err(|error| self.monitor.explain(error))
    }

    pub(super) fn known(&self, topic: &TopicName, limit: Duration) -> Result<TopicInfo, EngineError> {
        self.topic(topic, limit)?.ok_or_else(|| {
            let reason = format!("topic {topic} does not exist on cluster {}", self.cluster.name);
            failure(FailureKind::UnknownTopic, reason)
        })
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
    fn cluster_id(&self, limit: Duration) -> Result<String, EngineError> {
        self.request(limit, |client, left| {
            ffi::cluster_id(client, left).ok_or_else(|| {
                let reason = format!("cluster {} did not tell its id in time", self.cluster.name);
                failure(FailureKind::Unreachable, reason)
            })
        })
    }

    fn topic(&self, topic: &TopicName, limit: Duration) -> Result<Option<TopicInfo>, EngineError> {
        self.request(limit, |client, left| topic_info(client, topic.as_str(), left))
    }

    fn create_topic(&self, topic: &NewTopic, limit: Duration) -> Result<(), EngineError> {
        let deadline = deadline(limit);
        let left = || deadline.saturating_duration_since(Instant::now());
        let create = |topic: &NewTopic| {
            self.request(left(), |client, left| {
                ffi::create_topic(client, topic, false, left).map_err(|error| {
                    let error = reported(&error);
                    failure(error.kind, format!("topic {}: {error}", topic.topic))
                })
            })
        };
        match create(topic) {
            // Before Kafka 2.4 a request cannot leave the replication factor to the brokers.
            Err(error) if error.kind == FailureKind::Unsuited && topic.replication.is_none() => {
                create(&NewTopic { replication: Some(self.default_replication(left())?), ..topic.clone() })
            }
            result => result,
        }
    }

    fn has_messages(
        &self,
        topic: &TopicName,
        (partition, stretch): (i32, Range<i64>),
        limit: Duration,
    ) -> Result<bool, EngineError> {
        has_messages(&self.cluster, &self.tokens, topic, (partition, stretch), limit)
    }

    fn topic_settings(
        &self,
        topic: &TopicName,
        limit: Duration,
    ) -> Result<BTreeMap<String, String>, EngineError> {
        self.request(limit, |client, left| {
            let pending =
                describe_configs(client, Resource::Topic(topic.as_str()), None, left).map_err(coded)?;
            described(pending.answer())
        })
    }

    fn broker_settings(&self, limit: Duration) -> Result<Vec<BrokerSettings>, EngineError> {
        let deadline = deadline(limit);
        let brokers = self.request(limit, |client, left| ffi::broker_ids(client, left).map_err(coded))?;
        // All are asked before the first is waited for: each answers for itself.
        let left = deadline.saturating_duration_since(Instant::now());
        let ask = |id| (id, describe_configs(self.client(), Resource::Broker(id), None, left));
        let answers: Vec<_> = brokers.into_iter().map(ask).collect();
        let (mut told, mut refused) = (Vec::new(), None);
        for (broker, pending) in answers {
            match described(pending.map_err(coded)?.answer()) {
                Ok(settings) => told.push(BrokerSettings { broker, settings }),
                Err(error) => refused = Some(error),
            }
        }
        match refused {
            Some(error) if told.is_empty() => Err(error),
            _ => Ok(told),
        }
    }

    fn access(&self, topic: &TopicName, limit: Duration) -> Result<TopicAccess, EngineError> {
        let deadline = deadline(limit);
        let left = || deadline.saturating_duration_since(Instant::now());
        let acls =
            self.request(limit, |client, left| topic_acls(client, topic.as_str(), left).map_err(coded))?;
        if !acls.is_empty() {
            return Ok(TopicAccess::Acls(acls));
        }
        // Why there are none has to be asked: nobody is checked, or we may not know, or there are none.
        let settings = self.broker_settings(left())?;
        let authorizer = settings.iter().find_map(|broker| broker.settings.get("authorizer.class.name"));
        match authorizer.map(String::as_str) {
            Some("") => Ok(TopicAccess::Unchecked),
            Some(_) if may_describe_cluster(self.client(), left()).map_err(coded)? => {
                Ok(TopicAccess::Acls(acls))
            }
            _ => Err(coded(ErrorCode::CLUSTER_AUTHORIZATION_FAILED)),
        }
    }

    fn log_ranges(&self, topic: &TopicName, limit: Duration) -> Result<Vec<LogRange>, EngineError> {
        let deadline = deadline(limit);
        let partitions: Vec<i32> = (0..self.known(topic, limit)?.partitions).collect();
        let left = deadline.saturating_duration_since(Instant::now());
        log_ranges(self.client(), topic.as_str(), &partitions, left)
    }

    fn end_offsets(&self, topics: &[TopicName], timeout: Duration) -> Vec<Result<Vec<i64>, EngineError>> {
        self.request(timeout, |client, left| end_offsets(client, topics, left))
            .unwrap_or_else(|error| vec![Err(error); topics.len()])
    }

    fn committed(
        &self,
        group: &GroupName,
        topic: &TopicName,
        limit: Duration,
    ) -> Result<Vec<CommittedOffset>, EngineError> {
        let deadline = deadline(limit);
        let partitions = self.known(topic, limit)?.partitions;
        let mut list = TopicPartitionList::new();
        list.add_partition_range(topic.as_str(), 0, partitions - 1);
        let left = deadline.saturating_duration_since(Instant::now());
        self.group_request(left, |client, left| {
            control::committed(group_positions(client, group.as_str(), &list, left).map_err(coded)?)
        })
    }

    fn offsets_for_times(
        &self,
        topic: &TopicName,
        timestamp_ms: i64,
        limit: Duration,
    ) -> Result<Vec<(i32, Option<i64>)>, EngineError> {
        let deadline = deadline(limit);
        let mut list = TopicPartitionList::new();
        list.add_partition_range(topic.as_str(), 0, self.known(topic, limit)?.partitions - 1);
        let left = deadline.saturating_duration_since(Instant::now());
        control::offsets_for_times(&*self.asker()?, list, timestamp_ms, left)
    }

    fn set_positions(
        &self,
        group: &GroupName,
        topic: &TopicName,
        positions: &[CommittedOffset],
        limit: Duration,
    ) -> Result<(), EngineError> {
        let list = control::positions_list(topic.as_str(), positions)?;
        self.group_request(limit, |client, left| {
            control::ended(topic.as_str(), set_group_positions(client, group.as_str(), &list, left))
        })
    }

    fn describe_group(
        &self,
        group: &GroupName,
        timeout: Duration,
    ) -> Result<Option<GroupDescription>, EngineError> {
        self.group_request(timeout, |client, left| {
            ffi::describe_protocol(client, group.as_str(), left).map(Some).map_err(coded)
        })
    }

    fn members(
        &self,
        group: &GroupName,
        topic: &TopicName,
        limit: Duration,
    ) -> Result<Vec<GroupMember>, EngineError> {
        self.group_request(limit, |client, left| {
            ffi::describe_group(client, group.as_str(), Some(topic.as_str()), left).map_err(coded)
        })
    }
}

impl fmt::Debug for KafkaAdmin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("KafkaAdmin").field("cluster", &self.cluster.name).finish_non_exhaustive()
    }
}

/// The settings in an answer about one resource, but for secrets.
fn described(answer: Result<Vec<ConfigEntry>, ErrorCode>) -> Result<BTreeMap<String, String>, EngineError> {
    let entries =
        answer.map_err(|code| EngineError { reason: format!("DescribeConfigs: {code}"), ..coded(code) })?;
    Ok(entries.into_iter().filter_map(|entry| Some((entry.name, entry.value?))).collect())
}

/// What a cluster knows of a topic; `None` when it does not exist.
pub(super) fn topic_info<C: ClientContext>(
    client: &Client<C>,
    topic: &str,
    limit: Duration,
) -> Result<Option<TopicInfo>, EngineError> {
    match ffi::topic_partitions(client, topic, limit) {
        Ok(partitions) => Ok(Some(info(&partitions))),
        Err(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION | ErrorCode::UNKNOWN_TOPIC) => Ok(None),
        Err(code) => Err(EngineError { reason: format!("topic {topic}: {code}"), ..coded(code) }),
    }
}

fn info(partitions: &[PartitionMetadata]) -> TopicInfo {
    TopicInfo {
        partitions: i32::try_from(partitions.len()).unwrap_or(i32::MAX),
        leaderless: partitions.iter().filter(|it| it.leader < 0).map(|it| it.id).collect(),
        replication: partitions.iter().map(|it| it.replicas).min().unwrap_or(0),
    }
}

/// The native client. Its destructor joins threads, so it is destroyed on a thread of its own.
struct Native(Option<AdminClient>);

impl Native {
    fn get(&self) -> &AdminClient {
        self.0.as_ref().expect("taken only by the destructor")
    }
}

impl Drop for KafkaAdmin {
    /// Both clients take their time to close; nobody is to wait for that.
    fn drop(&mut self) {
        let native = self.native.0.take();
        let asker = self.asker.get_mut().unwrap_or_else(PoisonError::into_inner).take();
        drop_in_background((native, asker));
    }
}

pub(super) fn drop_in_background(clients: impl Send + 'static) {
    // Without a thread they are destroyed here, which takes longer and does no harm.
    let _ = thread::Builder::new().name("zms-admin-drop".to_owned()).spawn(move || drop(clients));
}
