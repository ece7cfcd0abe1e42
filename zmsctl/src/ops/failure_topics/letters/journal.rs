//! Keeps the ids of replayed letters on the brokers, where there is no registry to keep them.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use zms_core::metadata::unregistered;
use zms_sdk_client::{ClusterName, GroupName, Message, Producer, TopicName, Zms, engine::NewTopic};

use super::source::Source;
use crate::{
    context::{Context, run_blocking},
    error::CommandError,
    exit::Exit,
    ops::{
        backlog::failures::{
            letter::LetterId,
            log_reader::{ClusterLog, LogReader},
            progress::{PAGE_SIZE, Progress},
        },
        brokers::{Brokers, endpoint::Endpoint},
    },
};

const TOPIC: &str = "_zms_replays";
const SCHEMA: u32 = 1;

/// One record of the topic.
#[derive(Serialize, Deserialize)]
struct Entry {
    schema: u32,
    topic: String,
    group: String,
    ids: Vec<String>,
}

pub(crate) struct Journal {
    producer: Producer,
    topic: TopicName,
    group: GroupName,
}

impl Journal {
    /// Creates the topic unless it exists. Returns `None` if the command has a registry.
    pub(crate) async fn open(
        context: &Context,
        zms: &Zms,
        source: &Source,
    ) -> Result<Option<Self>, CommandError> {
        if context.has_registry() {
            return Ok(None);
        }
        let topic = TopicName::new(TOPIC)?;
        let brokers =
            Brokers::connect(&context.admin().await?, &unregistered::cluster(), context.timeout()).await?;
        if brokers.topic(&topic).await?.is_none() {
            // An id must outlast its letter.
            let settings = [("cleanup.policy", "delete"), ("retention.ms", "-1"), ("retention.bytes", "-1")];
            let settings = settings.map(|(name, value)| (name.to_owned(), value.to_owned())).into();
            brokers.create(&NewTopic { topic, partitions: 1, replication: None, settings }).await?;
        }
        let producer = zms.producer(TOPIC).await?;
        let journal = Self { producer, topic: source.topic.clone(), group: source.group.clone() };
        // A missing right must stop the replay before its first letter.
        journal.record(&[]).await?;
        Ok(Some(journal))
    }

    pub(super) async fn record(&self, ids: &[LetterId]) -> Result<(), CommandError> {
        let ids = ids.iter().map(ToString::to_string).collect();
        let entry =
            Entry { schema: SCHEMA, topic: self.topic.to_string(), group: self.group.to_string(), ids };
        let sent = self.producer.send_json(Message::default(), &entry).await;
        sent.map(drop)
            .map_err(|error| CommandError::NotAcknowledged(format!("cannot record the replay: {error}")))
    }
}

/// Copies the journal of a cluster into the registry, if the cluster has one.
pub(crate) async fn load(context: &Context, cluster: &ClusterName) -> Result<(), CommandError> {
    let mut replayed = BTreeMap::<_, Vec<LetterId>>::new();
    for payload in read(context, cluster).await? {
        let (topic, group, ids) = parse(&payload).ok_or_else(|| CommandError::WithCode {
            message: format!(
                "a record of topic {TOPIC} is damaged or was written by a later version, so it is unknown which \
                 letters were replayed"
            ),
            code: Exit::Unreadable,
        })?;
        replayed.entry((topic, group)).or_default().extend(ids);
    }
    for ((topic, group), ids) in replayed {
        let mut progress = Progress::read(context.registry().await?, &topic, &group).await?;
        for page in ids.chunks(PAGE_SIZE) {
            progress.record(page).await.map_err(|error| CommandError::Admin(error.into()))?;
        }
    }
    Ok(())
}

fn parse(payload: &[u8]) -> Option<(TopicName, GroupName, Vec<LetterId>)> {
    let entry = serde_json::from_slice::<Entry>(payload).ok().filter(|entry| entry.schema == SCHEMA)?;
    let ids = entry.ids.iter().map(|id| id.parse().ok()).collect::<Option<_>>()?;
    Some((entry.topic.parse().ok()?, entry.group.parse().ok()?, ids))
}

async fn read(context: &Context, cluster: &ClusterName) -> Result<Vec<Vec<u8>>, CommandError> {
    let admin = context.admin().await?;
    let endpoint = Endpoint::read(&admin, cluster).await?;
    let (topic, reader) = (TopicName::new(TOPIC)?, GroupName::new(TOPIC)?);
    let mut log = ClusterLog { topic, admin: endpoint.admin()?, cluster: endpoint.spec, ranges: Vec::new() };
    let timeout = context.timeout();
    run_blocking(move || {
        let name = log.cluster.name.clone();
        let failed = |error| CommandError::Cluster {
            cluster: name.clone(),
            what: format!("cannot read topic {TOPIC}"),
            error,
        };
        let mut payloads = Vec::new();
        if log.admin.topic(&log.topic, timeout).map_err(failed)?.is_none() {
            return Ok(payloads);
        }
        log.ranges = log.admin.log_ranges(&log.topic, timeout).map_err(failed)?;
        let mut reader = LogReader::open(log, &reader, admin.registry())?;
        while !reader.remaining().is_empty() {
            let awaited = reader.unfinished();
            reader.advance(&awaited, timeout, |record| {
                payloads.push(record.payload.unwrap_or_default().to_vec());
            })?;
        }
        Ok(payloads)
    })
    .await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_record_of_release_0_2_0_opens_and_one_of_a_later_schema_is_refused() {
        let stored = r#"{"schema":1,"topic":"dlq.billing","group":"billing","ids":["00c0ffee00c0ffee"]}"#;
        let (topic, group, ids) = parse(stored.as_bytes()).unwrap();
        assert_eq!((topic.as_str(), group.as_str()), ("dlq.billing", "billing"));
        assert_eq!(ids.iter().map(ToString::to_string).collect::<Vec<_>>(), ["00c0ffee00c0ffee"]);
        assert!(parse(stored.replace(":1,", ":2,").as_bytes()).is_none());
    }
}
