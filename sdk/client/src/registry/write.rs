//! Applies the registry writes that the migration state machines request.

use zms_core::migration::{Write, WriteOp, Written};

use super::port::{Op, Registry, RegistryError};

/// Applies a write as one transaction.
///
/// # Errors
/// Fails if a condition of the write no longer holds, or the request fails.
pub async fn commit(registry: &dyn Registry, write: Write) -> Result<(), RegistryError> {
    registry.commit(write.ops.into_iter().map(op).collect()).await
}

/// Returns whether a node still has `version`, or is still missing if that is `None`.
///
/// The leader answers a check, whereas a read from a lagging follower could confirm an outdated version.
///
/// # Errors
/// Fails if a request to the registry fails.
pub async fn is_current(
    registry: &dyn Registry,
    path: String,
    version: Option<i32>,
) -> Result<bool, RegistryError> {
    match registry.commit(vec![Op::Check { path, version: version.unwrap_or(0) }]).await {
        Ok(()) => Ok(version.is_some()),
        Err(RegistryError::Missing { .. }) => Ok(version.is_none()),
        Err(RegistryError::Conflict { .. }) => Ok(false),
        Err(error) => Err(error),
    }
}

/// Converts the result of a write into the state machines' input.
pub fn written(result: &Result<(), RegistryError>) -> Written {
    match result {
        Ok(()) => Written::Done,
        Err(RegistryError::Unavailable { .. } | RegistryError::Closed) => Written::Unknown,
        Err(_) => Written::Refused,
    }
}

fn op(op: WriteOp) -> Op {
    match op {
        WriteOp::Check { path, version } => Op::Check { path, version },
        WriteOp::Create { path, data } => Op::Create { path, data },
        WriteOp::Set { path, data, version } => Op::Set { path, data, version },
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::registry::MemoryRegistry;

    #[tokio::test]
    async fn only_the_latest_version_is_current() {
        let registry = MemoryRegistry::new();
        let assert_current = async |latest| {
            for version in [None, Some(0), Some(1)] {
                assert_eq!(is_current(&registry, "/n".into(), version).await.unwrap(), version == latest);
            }
        };
        assert_current(None).await;
        registry.create("/n", "a".into()).await.unwrap();
        assert_current(Some(0)).await;
        registry.set("/n", "b".into(), 0).await.unwrap();
        assert_current(Some(1)).await;
    }
}
