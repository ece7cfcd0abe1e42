//! The requests to a broker about a consumer group.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::try_join_all;
use serde::{Deserialize, de::IgnoredAny};
use serde_json::json;

use super::{
    broker::{Broker, Pull},
    layout::Queue,
    names::RETRY_PREFIX,
    protocol::{
        code::{request, response},
        frame::Request,
        json, release,
    },
    table::Table,
};
use crate::engine::EngineError;

/// The first release in which a broker can report that a group has no offset.
const REPORTS_MISSING_OFFSET: i32 = release::V5_0_0;

/// The offsets of all groups, by `<topic>@<group>` and queue id.
pub(super) type OffsetTable = BTreeMap<String, BTreeMap<i32, i64>>;

/// A queue of a named topic.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, serde::Serialize, Deserialize)]
pub(super) struct TopicQueue {
    pub(super) topic: String,
    #[serde(flatten)]
    pub(super) queue: Queue,
}

/// A group's members on one broker, and the topics that the last of them has announced.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Connections {
    /// This has no default, because a group without members has a response code of its own.
    pub(super) connection_set: Vec<MemberConnection>,
    pub(super) subscription_table: Option<BTreeMap<String, serde_json::Value>>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct MemberConnection {
    pub(super) client_id: String,
    pub(super) client_addr: Option<String>,
}

/// A group on one broker.
#[derive(Clone, Copy)]
pub(super) struct Group<'a> {
    pub(super) broker: &'a Broker,
    pub(super) name: &'a str,
}

impl Broker {
    pub(super) fn group<'a>(&'a self, name: &'a str) -> Group<'a> {
        Group { broker: self, name }
    }

    pub(super) async fn offset_table(&self) -> Result<OffsetTable, EngineError> {
        #[derive(Deserialize)]
        #[serde(rename_all = "camelCase")]
        struct Offsets {
            offset_table: OffsetTable,
        }
        let response = self.connection.call(Request::new(request::ALL_OFFSETS)).await?;
        Ok(json::parse::<Offsets>(&response.body)?.offset_table)
    }

    pub(super) async fn group_names(&self) -> Result<Vec<String>, EngineError> {
        Ok(self.table::<IgnoredAny>(Table::GROUPS).await?.into_keys().collect())
    }
}

impl Group<'_> {
    /// Creates the group unless it exists, whose settings would be replaced.
    pub(super) async fn ensure(self, topic: &str) -> Result<(), EngineError> {
        // A broker checks the group before it rejects this queue.
        let probe = self.broker.pull_one(Pull { group: self.name, topic, queue: -1 }, 0).await?;
        if probe.code == response::NO_GROUP { self.create().await } else { Ok(()) }
    }

    async fn create(self) -> Result<(), EngineError> {
        let request = Request::new(request::CREATE_GROUP).body(json!({ "groupName": self.name }).to_string());
        self.broker.connection.call(request).await.map(drop).map_err(|error| EngineError {
            reason: format!(
                "group {} does not exist on {} and cannot be created: {error}",
                self.name, self.broker.name
            ),
            ..error
        })
    }

    /// Joins the group, or stays in it.
    ///
    /// The broker keeps one subscription for all members. It drops a topic that a heartbeat omits, and filters tags by the
    /// highest version, so this names the retry topic too, with version 0.
    pub(super) async fn heartbeat(self, member: &str, topic: &str) -> Result<(), EngineError> {
        let subscriptions = [topic.to_owned(), format!("{RETRY_PREFIX}{}", self.name)].map(|topic| {
            json!({ "topic": topic, "subString": "*", "subVersion": 0, "expressionType": "TAG", "tagsSet": [], "codeSet": [] })
        });
        let consumer = json!({
            "groupName": self.name,
            "consumeType": "CONSUME_PASSIVELY",
            "messageModel": "CLUSTERING",
            "consumeFromWhere": "CONSUME_FROM_FIRST_OFFSET",
            "subscriptionDataSet": subscriptions,
        });
        let body = json!({ "clientID": member, "consumerDataSet": [consumer], "producerDataSet": [] });
        self.broker.connection.call(Request::new(request::HEARTBEAT).body(body.to_string())).await.map(drop)
    }

    pub(super) async fn leave(self, member: &str) -> Result<(), EngineError> {
        self.broker
            .connection
            .call(self.request(request::UNREGISTER).field("clientID", member))
            .await
            .map(drop)
    }

    /// Fails if the group has no member.
    pub(super) async fn member_ids(self) -> Result<BTreeSet<String>, EngineError> {
        #[derive(Deserialize)]
        #[serde(rename_all = "camelCase")]
        struct Members {
            consumer_id_list: BTreeSet<String>,
        }
        let response = self.broker.connection.call(self.request(request::MEMBER_IDS)).await?;
        Ok(json::parse::<Members>(&response.body)?.consumer_id_list)
    }

    pub(super) async fn connections(self) -> Result<Connections, EngineError> {
        let response = self.broker.connection.request(self.request(request::MEMBER_CONNECTIONS)).await?;
        if response.code == response::NO_MEMBER {
            return Ok(Connections { connection_set: Vec::new(), subscription_table: Some(BTreeMap::new()) });
        }
        Ok(json::parse(&self.broker.connection.successful(response)?.body)?)
    }

    /// Takes or renews the locks of these queues for 60 s, and returns those that `member` now holds.
    pub(super) async fn lock(
        self,
        member: &str,
        queues: &[TopicQueue],
    ) -> Result<BTreeSet<TopicQueue>, EngineError> {
        #[derive(Deserialize)]
        struct Locked {
            #[serde(rename = "lockOKMQSet")]
            queues: BTreeSet<TopicQueue>,
        }
        let response = self.broker.connection.call(self.lock_request(request::LOCK, member, queues)).await?;
        Ok(json::parse::<Locked>(&response.body)?.queues)
    }

    pub(super) async fn unlock(self, member: &str, queues: &[TopicQueue]) -> Result<(), EngineError> {
        self.broker.connection.call(self.lock_request(request::UNLOCK, member, queues)).await.map(drop)
    }

    /// Returns the committed offset of each of these queues.
    pub(super) async fn committed(
        self,
        topic: &str,
        queues: &[i32],
    ) -> Result<Vec<Option<i64>>, EngineError> {
        let mut responses = try_join_all(queues.iter().map(|queue| self.query_offset(topic, *queue))).await?;
        if responses.iter().any(|(offset, is_exact)| *offset == Some(0) && !is_exact) {
            let mut table = self.broker.offset_table().await?;
            let exact = table.remove(&format!("{topic}@{}", self.name)).unwrap_or_default();
            responses =
                queues.iter().map(|queue| (exact.get(queue).copied().filter(|it| *it >= 0), true)).collect();
        }
        Ok(responses.into_iter().map(|(offset, _)| offset).collect())
    }

    /// Also returns whether an offset of 0 is exact. Version 4 reports it for a young queue without an offset.
    async fn query_offset(self, topic: &str, queue: i32) -> Result<(Option<i64>, bool), EngineError> {
        let request = self.request(request::GET_OFFSET).field("topic", topic).field("queueId", queue);
        let response = self.broker.connection.request(request.field("setZeroIfNotFound", false)).await?;
        if response.code == response::NOT_FOUND {
            return Ok((None, true));
        }
        let response = self.broker.connection.successful(response)?;
        Ok((Some(response.field("offset")?), response.release.is_in(REPORTS_MISSING_OFFSET..)))
    }

    /// The broker accepts any offset from any client, so the caller must hold the queue's lock.
    pub(super) async fn commit(self, topic: &str, queue: i32, offset: i64) -> Result<(), EngineError> {
        let request = self
            .request(request::COMMIT)
            .field("topic", topic)
            .field("queueId", queue)
            .field("commitOffset", offset);
        let connection = &self.broker.connection;
        let mut response = connection.request(request.clone()).await?;
        if response.code == response::NO_GROUP {
            self.create().await?;
            response = connection.request(request).await?;
        }
        connection.successful(response).map(drop)
    }

    fn request(self, code: i32) -> Request {
        Request::new(code).field("consumerGroup", self.name)
    }

    fn lock_request(self, code: i32, member: &str, queues: &[TopicQueue]) -> Request {
        Request::new(code)
            .body(json!({ "consumerGroup": self.name, "clientId": member, "mqSet": queues }).to_string())
    }
}
