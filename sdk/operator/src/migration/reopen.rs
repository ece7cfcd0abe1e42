//! Inspects and removes a write fence outside a migration.

use zms_core::{
    metadata::{
        name::{ClusterName, TopicName},
        path,
    },
    migration::{
        Blocker, BrokerAction, BrokerQuery, BrokerResponse, ConfigFence, ObservedState, Phase, Record, Write,
        WriteOp, WriteState,
    },
};

use super::{error::MigrationError, migrator::Migrator};
use crate::registry::{
    port::RegistryError,
    write::{commit, is_current},
};

/// The result of [`Migrator::reopen`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, serde::Serialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub enum ReopenOutcome {
    /// The fence was removed, and every leader has confirmed it.
    Reopened,
    /// The topic had no fence.
    AlreadyOpen,
    /// The topic does not exist on the cluster. Any ACLs of its fence were removed.
    TopicMissing,
}

impl Migrator {
    /// Returns whether any part of a write fence is in place for an existing topic on `cluster`. Cancel safe.
    ///
    /// # Errors
    /// [`MigrationError::Refused`] if the brokers or the topic's record cannot be read.
    pub async fn is_fenced(&self, topic: &TopicName, cluster: &ClusterName) -> Result<bool, MigrationError> {
        let answer = self.required_answer(topic, BrokerQuery::writes(cluster)).await?;
        Ok(!matches!(answer, BrokerResponse::Writes(WriteState::Open { .. })))
    }

    /// Returns whether every leader on `cluster` enforces the topic's whole write fence. Cancel safe.
    ///
    /// # Errors
    /// [`MigrationError::Refused`] if the brokers or the topic's record cannot be read.
    pub async fn is_fully_fenced(
        &self,
        topic: &TopicName,
        cluster: &ClusterName,
    ) -> Result<bool, MigrationError> {
        let answer = self.required_answer(topic, BrokerQuery::writes(cluster)).await?;
        Ok(answer == BrokerResponse::Writes(WriteState::Closed))
    }

    /// Removes the topic's write fence on `cluster` and restores the settings that it replaced. The topic's route stays as
    /// it is. If the future is dropped, part of the fence may remain; call this again.
    ///
    /// # Errors
    /// [`MigrationError::Refused`] if a running migration relies on the fence or the brokers do not remove it, and
    /// [`MigrationError::Registry`].
    pub async fn reopen(
        &self,
        topic: &TopicName,
        cluster: &ClusterName,
    ) -> Result<ReopenOutcome, MigrationError> {
        let mut first_outcome = None;
        loop {
            let state = self.reader().read(topic).await?;
            let Some(outcome) = self.remove_fence(topic, cluster, &state).await? else { continue };
            let outcome = *first_outcome.get_or_insert(outcome);
            let Some(write) = forget_fence(topic, cluster, &state) else { return Ok(outcome) };
            match commit(&*self.shared.registry, write).await {
                Ok(()) => return Ok(outcome),
                Err(RegistryError::Conflict { .. }) => {}
                Err(error) => return Err(error.into()),
            }
        }
    }

    /// Returns `None` if the record has changed since `state` was read.
    async fn remove_fence(
        &self,
        topic: &TopicName,
        cluster: &ClusterName,
        state: &ObservedState,
    ) -> Result<Option<ReopenOutcome>, MigrationError> {
        let record = state.migration();
        if let Some(record) = record.filter(|record| relies_on_fence(record, cluster)) {
            return Err(refused(Blocker::AnotherMove {
                id: record.id.clone(),
                phase: record.phase.to_string(),
            }));
        }
        let failed = |reason: String| refused(Blocker::NotReopened { cluster: cluster.clone(), reason });
        let fence = record.and_then(|record| record.write_fence(cluster));
        let previous = record.and_then(|record| record.closed.previous.get(cluster));
        let has_own_limit = self.shared.clusters.capabilities(cluster).await.topic_settings;
        let outcome = match self.required_answer(topic, BrokerQuery::topic(cluster)).await? {
            BrokerResponse::Topic(Some(_)) if !self.is_fenced(topic, cluster).await? => {
                return Ok(Some(ReopenOutcome::AlreadyOpen));
            }
            BrokerResponse::Topic(Some(metadata)) => match metadata.settings.get(ConfigFence::LIMIT) {
                Some(limit) if has_own_limit && previous.is_none() && limit != "0" => {
                    return Err(failed(format!(
                        "no migration has set its max.message.bytes={limit}; raise it with kafka-configs"
                    )));
                }
                _ => ReopenOutcome::Reopened,
            },
            _ if fence.is_some_and(|fence| fence.acl.is_some()) => ReopenOutcome::TopicMissing,
            _ => return Ok(Some(ReopenOutcome::TopicMissing)),
        };
        // Brokers have no compare-and-set, so the record's version is checked just before the request.
        let turn = self.shared.clusters.turn().await;
        if !is_current(&*self.shared.registry, path::migration(topic), state.record.version()).await? {
            return Ok(None);
        }
        let open = BrokerAction::Open { cluster: cluster.clone(), previous: previous.cloned().flatten() };
        turn.act(topic, open).await.map_err(|error| failed(error.to_string()))?;
        if self.is_fenced(topic, cluster).await? {
            return Err(failed("a leader still enforces the fence; try again".to_owned()));
        }
        Ok(Some(outcome))
    }

    async fn required_answer(
        &self,
        topic: &TopicName,
        query: BrokerQuery,
    ) -> Result<BrokerResponse, MigrationError> {
        match self.shared.clusters.answer(topic, query.clone()).await {
            BrokerResponse::Unreadable(reason) => Err(refused(Blocker::NoAnswer { fact: query, reason })),
            answer => Ok(answer),
        }
    }
}

/// A running migration controls the fences of both its clusters, except on the one that producers currently write to.
fn relies_on_fence(record: &Record, cluster: &ClusterName) -> bool {
    let live = match record.phase {
        Phase::Idle => return false,
        Phase::Unknown(_) => return true,
        Phase::Init | Phase::Prepare => record.from.as_ref(),
        Phase::Fence | Phase::Cut => None,
        Phase::Settle | Phase::Drain => record.to.as_ref(),
        Phase::Closing => record.kept(),
    };
    live != Some(cluster) && [record.from.as_ref(), record.to.as_ref()].contains(&Some(cluster))
}

/// Returns `None` if the record has no fence for `cluster`.
fn forget_fence(topic: &TopicName, cluster: &ClusterName, state: &ObservedState) -> Option<Write> {
    let stored = state.current()?;
    let mut record = stored.value.clone();
    record.forget_fence(cluster);
    let set = WriteOp::Set { path: path::migration(topic), data: record.encode(), version: stored.version };
    let write = Write { purpose: format!("reopen {topic} on {cluster}"), ops: vec![set] };
    (record != stored.value).then_some(write)
}

fn refused(blocker: Blocker) -> MigrationError {
    MigrationError::Refused(vec![blocker])
}
