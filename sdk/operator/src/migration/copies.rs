//! Looks after the copies of a topic outside a migration: records which are ours, and inspects and removes
//! their write fences.

use zms_core::{
    metadata::{
        name::{ClusterName, TopicName},
        path,
    },
    migration::{
        Blocker, BrokerAction, BrokerQuery, BrokerResponse, Check, ConfigFence, CopyNote, ObservedState,
        Phase, Record, Write, WriteOp, WriteState,
    },
};
use zms_sdk_client::{
    consumer::DEAD_LETTER_PREFIX,
    engine::FailureKind,
    registry::{
        port::RegistryError,
        write::{commit, is_current},
    },
};

use super::{error::MigrationError, groups::Binding, migrator::Migrator, preflight::TARGET_OWNER};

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
    /// Records that the topic on `cluster` is ours. On brokers without topic ids, the note also covers a
    /// later topic of that name, until a retirement replaces it.
    ///
    /// # Errors
    /// Fails if the registry or a cluster that it needs cannot be read or written.
    pub async fn adopt(&self, topic: &TopicName, cluster: &ClusterName) -> Result<(), MigrationError> {
        let name = topic.clone();
        let id =
            self.shared.clusters.inspect(cluster, move |brokers, timeout| brokers.topic_id(&name, timeout));
        let id = match id.await {
            Ok(id) => id,
            Err(error) if error.kind == FailureKind::Unsuited => None,
            Err(error) => {
                let detail = format!("cannot read the id of the topic on {cluster}: {error}");
                let check = Check::block(TARGET_OWNER, detail, "fix the cause, and run the command again");
                return Err(MigrationError::Refused(vec![Blocker::Check(Box::new(check))]));
            }
        };
        self.note_copy(topic, cluster, &CopyNote::Adopted(id)).await
    }

    /// Stores a note in the topic's record. Fails while a migration runs, whose coordinator owns the record.
    ///
    /// # Errors
    /// Fails if a request to the registry fails, or a node that it needs cannot be read.
    pub async fn note_copy(
        &self,
        topic: &TopicName,
        cluster: &ClusterName,
        note: &CopyNote,
    ) -> Result<(), MigrationError> {
        let registry = &self.shared.registry;
        let path = path::migration(topic);
        loop {
            let stored = registry.read(&path).await?;
            let mut record = stored
                .as_ref()
                .map_or(Ok(None), |stored| Record::parse(&path, &stored.data))?
                .unwrap_or_default();
            if record.copy_note(cluster).as_ref() == Some(note) {
                return Ok(());
            }
            if record.is_running() {
                let running = Blocker::AnotherMove { phase: record.phase.to_string(), id: record.id };
                return Err(MigrationError::Refused(vec![running]));
            }
            record.set_copy_note(cluster, Some(note));
            let written = match stored {
                Some(stored) => registry.set(&path, record.encode(), stored.version).await.map(drop),
                None => registry.create(&path, record.encode()).await,
            };
            if !matches!(written, Err(RegistryError::Conflict { .. } | RegistryError::Exists { .. })) {
                return Ok(written?);
            }
        }
    }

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

    /// Reopens the copy that a finished migration has sealed, if it may hold dead letters.
    ///
    /// A seal rejects reads, so it would hide them. Such a copy needs no fence either, because `zmsctl dlq`
    /// finds a late letter on any cluster.
    pub(super) async fn unseal_dead_letters(&self, topic: &TopicName) -> Result<(), MigrationError> {
        let record = self.record(topic).await?.map(|record| record.value);
        let Some(record) = record.filter(|record| !record.is_running()) else { return Ok(()) };
        for cluster in record.from.iter().chain(&record.to) {
            let is_sealed = record.write_fence(cluster).is_some_and(|fence| fence.seal.is_some());
            if !is_sealed || !self.is_dead_letter_topic(topic).await? {
                continue;
            }
            let has_records = match self.shared.clusters.answer(topic, BrokerQuery::ends(cluster)).await {
                BrokerResponse::Ends(ends) => ends.iter().any(|ends| ends.start < ends.high),
                // The migration may have been finished without this cluster. A reader of the copy gets an
                // error with the remedy.
                _ => false,
            };
            if has_records {
                self.reopen(topic, cluster).await?;
            }
        }
        Ok(())
    }

    async fn is_dead_letter_topic(&self, topic: &TopicName) -> Result<bool, MigrationError> {
        let default_of = topic.as_str().strip_prefix(DEAD_LETTER_PREFIX);
        Ok(self.shared.groups.read().await?.values().any(|binding| match binding {
            Binding::To(group, _, linked) => {
                linked.as_ref() == Some(topic) || default_of == Some(group.as_str())
            }
            Binding::Empty | Binding::Unreadable { .. } => false,
        }))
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
        let previous = record.and_then(|record| record.topic.previous_limits.get(cluster));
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
