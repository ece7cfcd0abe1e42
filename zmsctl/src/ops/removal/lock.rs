//! Keeps migrations of a topic from starting while one of its copies is deleted.
//!
//! Brokers have no compare-and-set, and a migration back to a cluster takes only seconds. The lock is an
//! ephemeral node among the group records that cannot be parsed, and no coordinator of any version starts a
//! migration beside such a node. A coordinator that has read its state earlier fails on the record's version.

use bytes::Bytes;
use zms_core::{metadata::path, migration::Record};
use zms_sdk::{
    TopicName,
    admin::AdminError,
    spi::{Op, RegistryError, SharedRegistry},
};

use crate::{error::CommandError, ops::problem::Problem, time::now_ms};

/// A refused migration prints the node's path.
pub(crate) const LOCK_PREFIX: &str = "g-wait-until-zmsctl-has-deleted-a-copy-";
const DATA: &[u8] = br#"{"schema":2,"lock":1}"#;
/// The record of a topic that has never migrated.
pub(crate) const BLANK_RECORD: &[u8] = br#"{"schema":1,"phase":"idle"}"#;

/// The nodes that a decision to delete was based on.
pub(crate) struct Basis {
    /// The migration record, which is idle.
    pub(crate) record: Record,
    record_version: Option<i32>,
    entry_version: Option<i32>,
}

impl Basis {
    /// Must precede every other read about the topic. Fails while a migration runs.
    pub(crate) async fn read(registry: &SharedRegistry, topic: &TopicName) -> Result<Self, AdminError> {
        let path = path::migration(topic);
        let node = registry.read(&path).await?;
        let record =
            node.as_ref().map_or(Ok(None), |node| Record::parse(&path, &node.data))?.unwrap_or_default();
        if record.is_running() {
            let state = format!("migration {}, phase {}", record.id, record.phase);
            return Err(AdminError::Moving { topic: topic.to_string(), state });
        }
        let entry_version = registry.read(&path::topic(topic)).await?.map(|node| node.version);
        Ok(Self { record, record_version: node.map(|node| node.version), entry_version })
    }

    /// Stores `self.record`, and runs `work` under the lock. Fails if the record or the entry has changed.
    pub(crate) async fn locked(
        &self,
        registry: &SharedRegistry,
        topic: &TopicName,
        work: impl Future<Output = Result<(), Problem>>,
    ) -> Result<(), Problem> {
        let record = path::migration(topic);
        if self.record_version.is_none() {
            registry.create(&record, Bytes::from_static(BLANK_RECORD)).await.map_err(concurrent)?;
        }
        let lock = format!("{record}/{LOCK_PREFIX}{}-{}", std::process::id(), now_ms());
        registry.register(&lock, Bytes::from_static(DATA)).await?;
        let mut ops = vec![Op::Set {
            path: record,
            data: self.record.encode(),
            version: self.record_version.unwrap_or(0),
        }];
        ops.extend(self.entry_version.map(|version| Op::Check { path: path::topic(topic), version }));
        let result = match registry.commit(ops).await {
            Ok(()) => work.await,
            Err(error) => Err(concurrent(error)),
        };
        // Should this fail, the node ends with the session.
        let _ = registry.unregister(&lock).await;
        result
    }
}

fn concurrent(error: RegistryError) -> Problem {
    match error {
        RegistryError::Conflict { .. } | RegistryError::Exists { .. } => {
            CommandError::Exists("the topic was changed concurrently; run the command again".to_owned())
                .into()
        }
        error => error.into(),
    }
}
