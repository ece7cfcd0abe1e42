//! Migrates several topics: all topics of a cluster, or named ones.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use futures_util::{
    StreamExt, TryStreamExt,
    stream::{self, FuturesUnordered},
};
use parking_lot::Mutex;
use serde::Serialize;
use tokio::{
    sync::{Semaphore, SemaphorePermit, watch},
    task::JoinHandle,
};
use zms_core::{
    metadata::{
        name::{ClusterName, TopicName},
        path,
    },
    migration::{Blocker, Check, MigrationPlan, Mode, Phase, Record, SafetyOverrides},
    stats::statistics::is_internal,
};

use super::{
    error::MigrationError,
    handle::MigrationHandle,
    json,
    migrator::Migrator,
    options::MigrationOptions,
    preflight::{DrainCache, Preflight, preflight_linked},
    progress::MigrationProgress,
    report::MigrationReport,
};
use crate::admin::{Admin, AdminError, Entry, TopicMeta};

/// The default number of topics that are between their start and their cutover.
const CONCURRENCY: usize = 50;

/// Options for [`Migrator::drain_cluster`].
#[derive(Debug, Clone)]
pub struct DrainOptions {
    each: MigrationOptions,
    concurrency: usize,
}

impl DrainOptions {
    /// Creates options that migrate each topic with `each`, 50 at a time.
    pub fn new(each: MigrationOptions) -> Self {
        Self { each, concurrency: CONCURRENCY }
    }

    /// Sets how many topics may be between their start and their cutover, at least 1. Regardless of this
    /// limit, the producers of at most 8 topics are paused at a time.
    #[must_use]
    pub fn concurrency(mut self, topics: usize) -> Self {
        self.concurrency = topics.max(1);
        self
    }
}

/// The progress of a cluster drain.
#[derive(Debug, Clone, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct DrainProgress {
    /// The topics that were on the cluster at the start, sorted by name, followed by those that left it
    /// earlier and fail verification.
    pub topics: Vec<TopicDrain>,
}

/// The progress of one topic in a cluster drain.
#[derive(Debug, Clone, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct TopicDrain {
    /// The topic.
    #[serde(serialize_with = "json::text")]
    pub topic: TopicName,
    /// Its state.
    pub state: TopicState,
}

/// The state of one topic in a cluster drain.
#[derive(Debug, Clone, Serialize)]
#[serde(rename_all = "camelCase")]
pub enum TopicState {
    /// The migration has not started.
    Waiting,
    /// The migration is in progress.
    Moving(Box<MigrationProgress>),
    /// The migration has ended.
    Ended(Box<MigrationReport>),
    /// The migration failed, or its verification did ([`MigrationError::Unverified`]). The other topics continue.
    Failed(#[serde(serialize_with = "json::text")] MigrationError),
}

/// The dry run of one topic in a cluster drain.
#[derive(Debug, Clone)]
pub struct TopicPlan {
    /// The topic.
    pub topic: TopicName,
    /// The running migration that would be resumed, or `None` if a new one would start.
    pub resumes: Option<Box<MigrationProgress>>,
    /// The dry run of the new migration.
    pub survey: MigrationPlan,
}

/// A handle to a running cluster drain.
///
/// Dropping it stops all of its migrations in their current phases. Start the drain again to resume them.
#[derive(Debug)]
#[must_use = "dropping the handle stops the drain"]
pub struct ClusterDrain {
    /// Limits the concurrency. Closed once no more topics are to start.
    slots: Arc<Semaphore>,
    progress: watch::Receiver<DrainProgress>,
    preflights: Arc<Preflights>,
    task: JoinHandle<Result<(), MigrationError>>,
}

/// The topics to migrate.
pub(super) enum Selection {
    Cluster(ClusterName),
    Topics(Vec<TopicName>),
    /// Each topic has a target of its own.
    Targets(BTreeMap<TopicName, ClusterName>),
}

impl Selection {
    /// Returns the options for one topic. The producers of statistics topics cannot be paused, and their
    /// order does not matter, so the drain of a cluster moves them in fast mode.
    fn options_for(&self, topic: &TopicName, each: &MigrationOptions) -> MigrationOptions {
        let mut options = each.clone();
        if let Self::Targets(targets) = self {
            options.to = targets.get(topic).unwrap_or(&each.to).clone();
        }
        if !matches!(self, Self::Topics(_)) && each.mode == Mode::Ordered && is_internal(topic.as_str()) {
            options.mode = Mode::Fast;
            options.copies_history = false;
        }
        options
    }

    /// Returns `true` if `topic` is selected while it is on `cluster`.
    fn includes(&self, topic: &TopicName, cluster: Option<&ClusterName>) -> bool {
        match self {
            Self::Cluster(from) => cluster == Some(from),
            Self::Topics(topics) => topics.contains(topic),
            Self::Targets(targets) => targets.contains_key(topic),
        }
    }
}

/// At most one entry for each topic.
type Preflights = Mutex<Vec<(TopicName, Preflight)>>;

impl ClusterDrain {
    pub(super) fn begin(migrator: Migrator, from: Selection, options: DrainOptions) -> Self {
        let (sender, progress) = watch::channel(DrainProgress::default());
        let slots = Arc::new(Semaphore::new(options.concurrency));
        let preflights = Arc::<Preflights>::default();
        let (own, results) = (Arc::clone(&slots), Arc::clone(&preflights));
        let run = async move { drain(&migrator, &from, &options.each, &own, &sender, &results).await };
        Self { slots, progress, preflights, task: tokio::spawn(run) }
    }

    /// Returns the preflight results of the topics that were checked since the last call.
    pub fn take_preflights(&self) -> Vec<(TopicName, Preflight)> {
        std::mem::take(&mut self.preflights.lock())
    }

    /// Stops starting topics, which stay [`TopicState::Waiting`]. The drain ends when the running migrations have.
    pub fn begin_no_more(&self) {
        self.slots.close();
    }

    /// Waits for the progress to change. Returns `None` once the drain has ended. Cancel safe.
    pub async fn changed(&mut self) -> Option<DrainProgress> {
        self.progress.changed().await.ok()?;
        Some(self.progress.borrow_and_update().clone())
    }

    /// Waits until every started topic is [`TopicState::Ended`] or [`TopicState::Failed`].
    ///
    /// # Errors
    /// Fails if the cluster's topics cannot be listed.
    pub async fn end(mut self) -> Result<DrainProgress, MigrationError> {
        let ended = (&mut self.task).await;
        ended.unwrap_or_else(|error| Err(MigrationError::BrokeOff(error.to_string())))?;
        Ok(self.progress.borrow().clone())
    }
}

impl Drop for ClusterDrain {
    fn drop(&mut self) {
        self.task.abort();
    }
}

async fn drain(
    migrator: &Migrator,
    from: &Selection,
    each: &MigrationOptions,
    slots: &Semaphore,
    progress: &watch::Sender<DrainProgress>,
    preflights: &Preflights,
) -> Result<(), MigrationError> {
    let topics = topics_of(migrator, from, each).await?;
    let batch = &Arc::new(batch_of(migrator, from, each, &topics).await?);
    let waiting = topics.iter().map(|it| TopicDrain { topic: it.0.clone(), state: TopicState::Waiting });
    progress.send_replace(DrainProgress { topics: waiting.collect() });
    let mut all: FuturesUnordered<_> = topics
        .into_iter()
        .enumerate()
        .map(|(place, (topic, action))| async move {
            let publish = |state| progress.send_modify(|progress| progress.topics[place].state = state);
            let Ok(slot) = slots.acquire().await else { return };
            let each = &from.options_for(&topic, each);
            let mut run = match action {
                TopicAction::Move => match preflight_linked(migrator, &topic, each, batch).await {
                    Ok(Some(blocked)) if !blocked.can_begin() => {
                        let refused = MigrationError::Refused(blocked.survey.refusals.clone());
                        preflights.lock().push((topic, blocked));
                        return publish(TopicState::Failed(refused));
                    }
                    Ok(_) => migrator.run_alone(
                        &topic,
                        super::action::Action::Start(Box::new(each.clone())),
                        Arc::clone(batch),
                    ),
                    Err(error) => return publish(TopicState::Failed(error)),
                },
                TopicAction::Resume(_) => migrator.resume(&topic, SafetyOverrides::default()),
                TopicAction::Unreadable { error: reason, .. } => return publish(TopicState::Failed(reason)),
            };
            if let Some(preflight) = run.changed().await.and(run.preflight()) {
                preflights.lock().push((topic, preflight));
            }
            let state = match follow(run, slot, &publish).await {
                Ok(report) => TopicState::Ended(Box::new(report)),
                Err(error) => TopicState::Failed(error),
            };
            publish(state);
        })
        .collect();
    while all.next().await.is_some() {}
    if slots.is_closed() { Ok(()) } else { add_unverified(migrator, from, each, progress).await }
}

/// Adds the topics that migrated before this drain and fail verification, so that repeating a drain does not hide them.
async fn add_unverified(
    migrator: &Migrator,
    from: &Selection,
    options: &MigrationOptions,
    progress: &watch::Sender<DrainProgress>,
) -> Result<(), MigrationError> {
    let names = migrator.shared.registry.children(path::MIGRATIONS).await?.unwrap_or_default();
    let mut earlier: Vec<_> = names.iter().filter_map(|name| TopicName::new(name).ok()).collect();
    earlier.retain(|topic| progress.borrow().topics.iter().all(|listed| listed.topic != *topic));
    let verify = |topic: TopicName| async move {
        let source = match from {
            Selection::Cluster(from) => Some(from),
            _ if from.includes(&topic, None) => None,
            _ => return,
        };
        if let Err(error) = migrator.verify_earlier(&topic, source, &from.options_for(&topic, options)).await
        {
            progress.send_modify(|progress| {
                progress.topics.push(TopicDrain { topic, state: TopicState::Failed(error) });
            });
        }
    };
    stream::iter(earlier).for_each_concurrent(CONCURRENCY, verify).await;
    Ok(())
}

/// Returns the dry run of [`drain`].
pub(super) async fn plan(
    migrator: &Migrator,
    from: &Selection,
    each: &MigrationOptions,
) -> Result<Vec<(TopicPlan, Preflight)>, MigrationError> {
    let migrator = &migrator.for_dry_run();
    let topics = topics_of(migrator, from, each).await?;
    let batch = &batch_of(migrator, from, each, &topics).await?;
    let plan = |(topic, action)| async move {
        let each = &from.options_for(&topic, each);
        let (resumes, preflight) = match action {
            TopicAction::Move => match preflight_linked(migrator, &topic, each, batch).await? {
                Some(preflight) => (None, preflight),
                None => (None, migrator.preflight_in(&topic, each, batch).await?),
            },
            TopicAction::Resume(progress) => (Some(progress), Preflight::default()),
            TopicAction::Unreadable { path, error } => {
                let refusal = Blocker::Unreadable { path, reason: error.to_string() };
                let checks = vec![Check::block("registry", refusal.to_string(), "zmsctl doctor")];
                let survey = MigrationPlan { refusals: vec![refusal], ..MigrationPlan::default() };
                (None, Preflight { checks, survey, ..Preflight::default() })
            }
        };
        Ok((TopicPlan { topic, resumes, survey: preflight.survey.clone() }, preflight))
    };
    stream::iter(topics).map(plan).buffered(CONCURRENCY).try_collect().await
}

/// Runs one migration to its end, and releases `slot` at the cutover.
async fn follow(
    mut run: MigrationHandle,
    slot: SemaphorePermit<'_>,
    publish: &impl Fn(TopicState),
) -> Result<MigrationReport, MigrationError> {
    let mut slot = Some(slot);
    while let Some(progress) = run.changed().await {
        if matches!(progress.phase, Phase::Drain | Phase::Closing) {
            slot = None;
        }
        publish(TopicState::Moving(Box::new(progress)));
    }
    drop(slot);
    run.end().await
}

/// The action that a drain takes for a topic.
enum TopicAction {
    Move,
    /// An earlier drain has started the migration.
    Resume(Box<MigrationProgress>),
    /// The topic may be on the cluster, but this znode is unreadable.
    Unreadable {
        path: String,
        error: MigrationError,
    },
}

/// Creates the state that the migrations share. A retry or dead-letter topic that the operator has not named
/// starts only if the topics of its groups can.
async fn batch_of(
    migrator: &Migrator,
    from: &Selection,
    each: &MigrationOptions,
    topics: &[(TopicName, TopicAction)],
) -> Result<DrainCache, MigrationError> {
    let mut batch = DrainCache::of(topics.iter().map(|(topic, _)| topic));
    if matches!(from, Selection::Topics(_)) {
        return Ok(batch);
    }
    let admin = Admin::new(Arc::clone(&migrator.shared.registry));
    let target = |topic: &TopicName| from.options_for(topic, each).to;
    for entry in admin.group_entries().await.map_err(listing_failed)? {
        let Ok(Some(group)) = entry.meta else { continue };
        for failures in group.retry_topic.iter().chain(&group.dead_letter_topic) {
            for parent in group.topic_names().iter().filter(|parent| target(parent) == target(failures)) {
                batch.add_parent(failures, parent);
            }
        }
    }
    Ok(batch)
}

/// Reads the entries of the named topics, or else all entries.
async fn entries_of(migrator: &Migrator, from: &Selection) -> Result<Vec<Entry<TopicMeta>>, AdminError> {
    let admin = &Admin::new(Arc::clone(&migrator.shared.registry));
    let Selection::Topics(named) = from else { return admin.topics().await };
    let read = |topic: TopicName| async move {
        let meta = match admin.topic(&topic).await {
            Ok(meta) => Ok(Some(meta)),
            Err(AdminError::Missing { .. }) => Ok(None),
            Err(AdminError::Unreadable(error)) => Err(error),
            Err(error) => return Err(error),
        };
        Ok(Entry { name: topic.to_string(), meta })
    };
    let named: BTreeSet<_> = named.iter().cloned().collect();
    stream::iter(named).map(read).buffered(CONCURRENCY).try_collect().await
}

fn listing_failed(error: AdminError) -> MigrationError {
    match error {
        AdminError::Registry(error) => MigrationError::Registry(error),
        error => MigrationError::BrokeOff(error.to_string()),
    }
}

/// Returns the selected topics, including those that are already migrating to the same target.
async fn topics_of(
    migrator: &Migrator,
    from: &Selection,
    each: &MigrationOptions,
) -> Result<Vec<(TopicName, TopicAction)>, MigrationError> {
    let topics = entries_of(migrator, from).await.map_err(listing_failed)?;
    let mut found = Vec::new();
    if let Selection::Topics(named) = from {
        // The coordinator refuses a topic that is not in the registry.
        let is_registered = |topic: &TopicName| {
            topics.iter().any(|entry| entry.name == topic.as_str() && !matches!(entry.meta, Ok(None)))
        };
        let missing: BTreeSet<_> = named.iter().filter(|topic| !is_registered(topic)).collect();
        found.extend(missing.into_iter().map(|topic| (topic.clone(), TopicAction::Move)));
    }
    let mut candidates = Vec::new();
    for entry in topics {
        let Ok(topic) = TopicName::new(&entry.name) else {
            tracing::warn!(topic = entry.name, "skipping a topic whose name no client can use");
            continue;
        };
        if matches!(from, Selection::Cluster(_)) || from.includes(&topic, None) {
            candidates.push(async move { (migrator.record(&topic).await, topic, entry.meta) });
        }
    }
    let mut candidates = stream::iter(candidates).buffered(CONCURRENCY);
    while let Some((record, topic, meta)) = candidates.next().await {
        let each = &from.options_for(&topic, each);
        let is_named = from.includes(&topic, None);
        let leaves = |record: &Record| {
            record.is_running()
                && from.includes(&topic, record.from.as_ref())
                && record.to.as_ref() == Some(&each.to)
        };
        let action = match (record, meta) {
            // The coordinator refuses it, and names the migration in progress.
            (Ok(Some(record)), _)
                if leaves(&record.value) && record.value.history_copy().is_some() != each.copies_history =>
            {
                TopicAction::Move
            }
            (Ok(Some(record)), _) if leaves(&record.value) => {
                TopicAction::Resume(Box::new(MigrationProgress::of(&topic, Some(&record.value))))
            }
            (Err(MigrationError::Registry(error)), _) => return Err(error.into()),
            (_, Err(error)) => TopicAction::Unreadable { path: path::topic(&topic), error: error.into() },
            (Ok(record), Ok(Some(meta)))
                if is_named
                    && meta.cluster == each.to
                    && record.as_ref().is_none_or(|it| !it.value.is_running()) =>
            {
                continue;
            }
            (Err(error), Ok(Some(meta))) if from.includes(&topic, Some(&meta.cluster)) => {
                TopicAction::Unreadable { path: path::migration(&topic), error }
            }
            (Ok(_), Ok(Some(meta))) if from.includes(&topic, Some(&meta.cluster)) => TopicAction::Move,
            _ => continue,
        };
        found.push((topic, action));
    }
    Ok(found)
}
