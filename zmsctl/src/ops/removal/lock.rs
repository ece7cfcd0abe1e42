//! Reads the basis of a deletion, and holds its [`DeletionLock`].

use bytes::Bytes;
use zms_core::{
    metadata::path,
    migration::{DeletionLock, Record, WriteOp},
};
use zms_sdk_client::{
    TopicName,
    registry::port::{Op, RegistryError, SharedRegistry},
};
use zms_sdk_operator::admin::AdminError;

use crate::{error::CommandError, ops::problem::Problem, time::now_ms};

/// Must precede every other read about the topic. Fails while a migration runs.
pub(super) async fn read(registry: &SharedRegistry, topic: &TopicName) -> Result<DeletionLock, AdminError> {
    let path = path::migration(topic);
    let node = registry.read(&path).await?;
    let record = node.as_ref().map_or(Ok(None), |node| Record::parse(&path, &node.data))?.unwrap_or_default();
    if record.is_running() {
        let state = format!("migration {}, phase {}", record.id, record.phase);
        return Err(AdminError::Moving { topic: topic.to_string(), state });
    }
    let entry_version = registry.read(&path::topic(topic)).await?.map(|node| node.version);
    Ok(DeletionLock { record, record_version: node.map(|node| node.version), entry_version })
}

/// Stores the record of `basis`, and runs `work` under the lock. Fails if the record or the entry has
/// changed.
pub(super) async fn hold(
    basis: &DeletionLock,
    registry: &SharedRegistry,
    topic: &TopicName,
    work: impl Future<Output = Result<(), Problem>>,
) -> Result<(), Problem> {
    if basis.record_version.is_none() {
        let blank = Bytes::from_static(DeletionLock::BLANK_RECORD);
        registry.create(&path::migration(topic), blank).await.map_err(concurrent)?;
    }
    let lock = DeletionLock::path(topic, &format!("{}-{}", std::process::id(), now_ms()));
    registry.register(&lock, Bytes::from_static(DeletionLock::DATA)).await?;
    let ops = basis.confirmation(topic).ops.into_iter().map(|op| match op {
        WriteOp::Check { path, version } => Op::Check { path, version },
        WriteOp::Create { path, data } => Op::Create { path, data },
        WriteOp::Set { path, data, version } => Op::Set { path, data, version },
    });
    let result = match registry.commit(ops.collect()).await {
        Ok(()) => work.await,
        Err(error) => Err(concurrent(error)),
    };
    // Should this fail, the node ends with the session.
    let _ = registry.unregister(&lock).await;
    result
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
