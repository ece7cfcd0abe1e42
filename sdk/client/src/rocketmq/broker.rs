//! The requests to a broker about topics and their logs. Those about groups are in [`super::group`].

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use futures_util::future::try_join;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::{
    connection::Connection,
    error::{from_response, unreported},
    layout::MAX_QUEUES,
    protocol::{
        code::{request, response},
        frame::{Frame, Request},
        json,
        release::Release,
    },
    table::Table,
};
use crate::engine::{EngineError, FailureKind, LogRange};

const READ: i32 = 4;
const WRITE: i32 = 2;

/// How long a broker holds a pull for an empty queue. It checks that limit every 5 s.
const PULL_WAIT: Duration = Duration::from_secs(10);
const PULL_TIMEOUT: Duration = Duration::from_secs(25);
/// Brokers return at most 32 records unless `maxTransferCountOnMessageInMemory` is raised.
const PULL_RECORDS: i32 = 256;
const SAMPLE_POLL: Duration = Duration::from_millis(100);
const SAMPLE_TIMEOUT: Duration = Duration::from_secs(30);

/// A connection to a master, or to one of its slaves.
#[derive(Clone)]
pub(super) struct Broker {
    pub(super) name: String,
    pub(super) connection: Arc<Connection>,
}

/// A topic's queues on one broker.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct QueueCounts {
    read: i32,
    write: i32,
    perm: i32,
}

impl QueueCounts {
    pub(super) fn new(read: i32, write: i32, perm: i32) -> Self {
        Self { read: read.clamp(0, MAX_QUEUES), write: write.clamp(0, MAX_QUEUES), perm }
    }

    pub(super) fn open(count: i32) -> Self {
        Self::new(count, count, READ | WRITE)
    }

    pub(super) fn total(self) -> i32 {
        self.read.max(self.write)
    }

    pub(super) fn readable(self) -> i32 {
        if self.perm & READ == 0 { 0 } else { self.read }
    }

    /// Clients honour the permission, but brokers do not.
    pub(super) fn writable(self) -> i32 {
        if self.perm & WRITE == 0 { 0 } else { self.write }
    }

    /// Returns the number of queues for writes, whatever the permission.
    pub(super) fn write_queues(self) -> i32 {
        self.write
    }

    pub(super) fn has_same_queues(self, other: Self) -> bool {
        (self.read, self.write) == (other.read, other.write)
    }

    /// Without queues, a broker rejects both sends and pulls. It keeps the messages and the offsets.
    pub(super) fn is_sealed(self) -> bool {
        self.total() == 0
    }

    pub(super) fn resized(self, count: i32) -> Self {
        Self::new(count, count, self.perm)
    }

    pub(super) fn sealed(self) -> Self {
        Self { read: 0, write: 0, ..self.with_writes(false) }
    }

    pub(super) fn with_writes(self, is_writable: bool) -> Self {
        Self { perm: if is_writable { self.perm | WRITE } else { self.perm & !WRITE }, ..self }
    }
}

/// The settings of a topic on one broker. An update replaces all of them.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct TopicConfig {
    read_queue_nums: Option<i32>,
    write_queue_nums: Option<i32>,
    perm: Option<i32>,
    topic_filter_type: Option<String>,
    topic_sys_flag: Option<i32>,
    order: Option<bool>,
    /// Version 5 has these. An update that names none keeps them.
    attributes: Option<BTreeMap<String, Value>>,
}

impl TopicConfig {
    /// Fails if a number is missing, because a topic without queues would count as sealed.
    pub(super) fn counts(&self, broker: &Broker) -> Result<QueueCounts, EngineError> {
        match (self.read_queue_nums, self.write_queue_nums, self.perm) {
            (Some(read), Some(write), Some(perm)) => Ok(QueueCounts::new(read, write, perm)),
            _ => Err(unreported(&broker.name, "the topic's queues and permission")),
        }
    }

    pub(super) fn cleanup_policy(&self) -> Option<&str> {
        self.attributes.as_ref()?.get("cleanup.policy")?.as_str()
    }
}

/// A broker's runtime statistics. Releases add and remove entries.
pub(super) struct Statistics {
    pub(super) release: Release,
    table: BTreeMap<String, Value>,
}

impl Statistics {
    fn parse(response: &Frame) -> Result<Self, EngineError> {
        #[derive(Deserialize)]
        struct Body {
            table: Option<BTreeMap<String, Value>>,
        }
        let table = json::parse::<Body>(&response.body)?.table.unwrap_or_default();
        Ok(Self { release: response.release, table })
    }

    pub(super) fn number(&self, name: &str) -> Option<i64> {
        json::scalar(self.table.get(name)?)
    }
}

/// Reads a queue.
#[derive(Clone, Copy)]
pub(super) struct Pull<'a> {
    pub(super) group: &'a str,
    pub(super) topic: &'a str,
    pub(super) queue: i32,
}

impl Broker {
    pub(super) fn error(&self, response: &Frame) -> EngineError {
        from_response(&self.connection.address, response)
    }

    /// Pulls up to `max` records from `offset` on, and waits for one if there are none.
    pub(super) async fn pull(&self, pull: Pull<'_>, offset: i64, max: usize) -> Result<Frame, EngineError> {
        let max = i32::try_from(max).unwrap_or(i32::MAX).clamp(1, PULL_RECORDS);
        self.send_pull(pull, offset, max, PULL_WAIT).await
    }

    pub(super) async fn pull_one(&self, pull: Pull<'_>, offset: i64) -> Result<Frame, EngineError> {
        self.send_pull(pull, offset, 1, Duration::ZERO).await
    }

    /// The request carries its own subscription. Otherwise the broker would apply the tag filter of another member.
    async fn send_pull(
        &self,
        pull: Pull<'_>,
        offset: i64,
        max: i32,
        wait: Duration,
    ) -> Result<Frame, EngineError> {
        const WAITS: i32 = 2;
        const HAS_SUBSCRIPTION: i32 = 4;
        let request = Request::new(request::PULL)
            .field("consumerGroup", pull.group)
            .field("topic", pull.topic)
            .field("queueId", pull.queue)
            .field("queueOffset", offset)
            .field("maxMsgNums", max)
            .field("sysFlag", HAS_SUBSCRIPTION | if wait.is_zero() { 0 } else { WAITS })
            .field("commitOffset", 0)
            .field("suspendTimeoutMillis", wait.as_millis())
            .field("subscription", "*")
            .field("subVersion", 0)
            .field("expressionType", "TAG");
        Ok(self.connection.request_within(PULL_TIMEOUT, request).await?)
    }

    /// The end can be below an acknowledged record, unless [`await_dispatch`](Self::await_dispatch) precedes this.
    pub(super) async fn log_range(&self, topic: &str, queue: i32) -> Result<LogRange, EngineError> {
        let offset = async |code| {
            let response =
                self.connection.call(Request::new(code).field("topic", topic).field("queueId", queue));
            // An unknown queue starts at -1 on some versions.
            Ok::<_, EngineError>(response.await?.field::<i64>("offset")?.max(0))
        };
        let (low, high) = try_join(offset(request::LOG_START), offset(request::LOG_END)).await?;
        Ok(LogRange { low: low.min(high), high })
    }

    /// Like [`log_range`](Self::log_range). If the access key lacks `Get`, this learns the range from a pull.
    pub(super) async fn consumed_range(&self, pull: Pull<'_>) -> Result<LogRange, EngineError> {
        match self.log_range(pull.topic, pull.queue).await {
            Err(denied) if denied.kind == FailureKind::Denied => {
                let response = self.pull_one(pull, 0).await?;
                match (response.field("minOffset"), response.field("maxOffset")) {
                    (Ok(low), Ok(high)) => Ok(LogRange { low, high }),
                    _ => Err(self.error(&response)),
                }
            }
            range => range,
        }
    }

    pub(super) async fn statistics(&self) -> Result<Statistics, EngineError> {
        let deadline = tokio::time::Instant::now() + SAMPLE_TIMEOUT;
        loop {
            let response = self.connection.request(Request::new(request::RUNTIME_INFO)).await?;
            match response.code {
                response::SUCCESS => return Statistics::parse(&response),
                // The broker fails this way until it has taken its first sample, a second after its start.
                _ if response.remark().contains("NoSuchElementException")
                    && tokio::time::Instant::now() < deadline =>
                {
                    tokio::time::sleep(SAMPLE_POLL).await;
                }
                _ => return Err(self.error(&response)),
            }
        }
    }

    /// Returns every topic, because version 4 has no request for one.
    pub(super) async fn topics(&self) -> Result<BTreeMap<String, TopicConfig>, EngineError> {
        self.table(Table::TOPICS).await
    }

    /// Creates or updates a topic, with `counts` and the other settings of `config`.
    pub(super) async fn put_topic(
        &self,
        topic: &str,
        config: &TopicConfig,
        counts: QueueCounts,
    ) -> Result<(), EngineError> {
        let request = Request::new(request::UPDATE_TOPIC)
            .field("topic", topic)
            .field("defaultTopic", "TBW102")
            .field("readQueueNums", counts.read)
            .field("writeQueueNums", counts.write)
            .field("perm", counts.perm)
            .field("topicFilterType", config.topic_filter_type.as_deref().unwrap_or("SINGLE_TAG"))
            .field("topicSysFlag", config.topic_sys_flag.unwrap_or(0))
            .field("order", config.order.unwrap_or(false));
        self.connection.call(request).await.map(drop)
    }

    /// Returns these settings of the broker. The others may include secrets, so none is kept.
    pub(super) async fn settings<const N: usize>(
        &self,
        names: [&str; N],
    ) -> Result<[Option<String>; N], EngineError> {
        let response = self.connection.call(Request::new(request::BROKER_CONFIG)).await?;
        let text = String::from_utf8_lossy(&response.body);
        let value = |name| text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix('='));
        Ok(names.map(|name| value(name).map(|value| value.trim().to_owned())))
    }
}
