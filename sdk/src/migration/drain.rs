//! Moving every topic of a cluster to another one.

use std::sync::{Arc, Mutex, PoisonError};

use futures_util::{
    StreamExt, TryStreamExt,
    stream::{self, FuturesUnordered},
};
use serde::Serialize;
use tokio::{
    sync::{Semaphore, watch},
    task::JoinHandle,
};
use zms_core::{
    metadata::{
        name::{ClusterName, TopicName},
        path,
    },
    migration::{Blocker, Check, MigrationPlan, Phase, Record, SafetyOverrides},
};

use super::{
    MigrationError, MigrationHandle, MigrationOptions, MigrationProgress, MigrationReport, Migrator,
    Preflight, json, preflight::Batch,
};
use crate::admin::{Admin, AdminError};

/// Topics between the beginning of their move and the target, unless told otherwise.
const CONCURRENCY: usize = 50;

/// How a cluster is to be emptied.
#[derive(Debug, Clone)]
pub struct DrainOptions {
    each: MigrationOptions,
    concurrency: usize,
}

impl DrainOptions {
    /// Moves each topic like this, 50 at a time.
    pub fn new(each: MigrationOptions) -> Self {
        Self { each, concurrency: CONCURRENCY }
    }

    /// How many topics are on their way to the target at a time, at least 1. Those that are there, and only wait for the
    /// end of what they left, do not count. Of those on their way, 8 at a time have their senders hold.
    #[must_use]
    pub fn concurrency(mut self, topics: usize) -> Self {
        self.concurrency = topics.max(1);
        self
    }
}

/// How far the topics of a cluster are.
#[derive(Debug, Clone, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct DrainProgress {
    /// All topics that were on the cluster at the beginning, by name; then those that left it earlier and fail verification.
    pub topics: Vec<TopicDrain>,
}

/// How far one of them is.
#[derive(Debug, Clone, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct TopicDrain {
    /// Its name.
    #[serde(serialize_with = "json::text")]
    pub topic: TopicName,
    /// How far it is.
    pub state: TopicState,
}

/// How far a topic of the cluster is.
#[derive(Debug, Clone, Serialize)]
#[serde(rename_all = "camelCase")]
pub enum TopicState {
    /// Its turn has not come.
    Waiting,
    /// It moves.
    Moving(Box<MigrationProgress>),
    /// Its move has ended.
    Ended(Box<MigrationReport>),
    /// It could not be moved, or failed verification ([`MigrationError::Unverified`]). The others go on.
    Failed(#[serde(serialize_with = "json::text")] MigrationError),
}

/// What emptying a cluster would do with one of its topics.
#[derive(Debug, Clone)]
pub struct TopicPlan {
    /// The topic.
    pub topic: TopicName,
    /// The move that is under way already and would be resumed; `None` if one would begin.
    pub resumes: Option<Box<MigrationProgress>>,
    /// What a move that begins would meet.
    pub survey: MigrationPlan,
}

/// A cluster as it is emptied. As with a [`MigrationHandle`], dropping it stops everything where it is; to go on, begin again.
#[derive(Debug)]
#[must_use = "the run ends when it is dropped"]
pub struct ClusterDrain {
    /// Closed once no more topics are to begin.
    turns: Arc<Semaphore>,
    progress: watch::Receiver<DrainProgress>,
    preflights: Arc<Preflights>,
    task: JoinHandle<Result<(), MigrationError>>,
}

/// At most one entry for each topic.
type Preflights = Mutex<Vec<(TopicName, Preflight)>>;

impl ClusterDrain {
    pub(super) fn begin(moves: Migrator, from: ClusterName, options: DrainOptions) -> Self {
        let (told, progress) = watch::channel(DrainProgress::default());
        let turns = Arc::new(Semaphore::new(options.concurrency));
        let own = Arc::clone(&turns);
        let preflights = Arc::<Preflights>::default();
        let results = Arc::clone(&preflights);
        let task =
            tokio::spawn(async move { drain(&moves, &from, (&options.each, &own), &told, &results).await });
        Self { turns, progress, preflights, task }
    }

    /// Returns the preflight results of the topics that were checked since the last call.
    pub fn take_preflights(&self) -> Vec<(TopicName, Preflight)> {
        std::mem::take(&mut self.preflights.lock().unwrap_or_else(PoisonError::into_inner))
    }

    /// Begins no further topic: those stay [`TopicState::Waiting`]. The ones on their way are seen through, and then the
    /// run ends.
    pub fn begin_no_more(&self) {
        self.turns.close();
    }

    /// Waits until something is different from the last call; `None` once all have ended. Cancel safe.
    pub async fn changed(&mut self) -> Option<DrainProgress> {
        self.progress.changed().await.ok()?;
        Some(self.progress.borrow_and_update().clone())
    }

    /// Waits for the end of all moves. Each topic that was begun then is [`TopicState::Ended`] or [`TopicState::Failed`].
    ///
    /// # Errors
    /// [`MigrationError`] when the topics of the cluster cannot be listed.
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
    moves: &Migrator,
    from: &ClusterName,
    (each, turns): (&MigrationOptions, &Semaphore),
    progress: &watch::Sender<DrainProgress>,
    preflights: &Preflights,
) -> Result<(), MigrationError> {
    let batch = &Arc::<Batch>::default();
    let topics = topics_of(moves, from, each).await?;
    let begin =
        |(topic, _): &(TopicName, Todo)| TopicDrain { topic: topic.clone(), state: TopicState::Waiting };
    progress.send_replace(DrainProgress { topics: topics.iter().map(begin).collect() });
    let mut all: FuturesUnordered<_> = topics
        .into_iter()
        .enumerate()
        .map(|(place, (topic, todo))| async move {
            let tell = |state| progress.send_modify(|progress| progress.topics[place].state = state);
            let Ok(turn) = turns.acquire().await else { return };
            let mut run = match todo {
                Todo::Move => moves.start_in(&topic, each.clone(), Arc::clone(batch)),
                Todo::Resume(_) => moves.resume(&topic, SafetyOverrides::default()),
                Todo::Nothing { error: reason, .. } => return tell(TopicState::Failed(reason)),
            };
            if let Some(preflight) = run.checked().await {
                preflights.lock().unwrap_or_else(PoisonError::into_inner).push((topic, preflight));
            }
            let state = match follow(run, turn, &tell).await {
                Ok(report) => TopicState::Ended(Box::new(report)),
                Err(error) => TopicState::Failed(error),
            };
            tell(state);
        })
        .collect();
    while all.next().await.is_some() {}
    if turns.is_closed() { Ok(()) } else { add_unverified(moves, from, each, progress).await }
}

/// Adds the topics that migrated before this drain and fail verification, so that repeating a drain does not hide them.
async fn add_unverified(
    moves: &Migrator,
    from: &ClusterName,
    options: &MigrationOptions,
    progress: &watch::Sender<DrainProgress>,
) -> Result<(), MigrationError> {
    let names = moves.shared.registry.children(path::MIGRATIONS).await?.unwrap_or_default();
    let mut earlier: Vec<_> = names.iter().filter_map(|name| TopicName::new(name).ok()).collect();
    earlier.retain(|topic| progress.borrow().topics.iter().all(|listed| listed.topic != *topic));
    let verify = |topic: TopicName| async move {
        if let Err(error) = moves.verify_earlier(&topic, from, options).await {
            progress.send_modify(|progress| {
                progress.topics.push(TopicDrain { topic, state: TopicState::Failed(error) });
            });
        }
    };
    stream::iter(earlier).for_each_concurrent(CONCURRENCY, verify).await;
    Ok(())
}

/// What [`drain`] would do with each topic.
pub(super) async fn plan(
    moves: &Migrator,
    from: &ClusterName,
    each: &MigrationOptions,
) -> Result<Vec<(TopicPlan, Preflight)>, MigrationError> {
    let batch = &Batch::default();
    let plan = |(topic, todo)| async move {
        let (resumes, preflight) = match todo {
            Todo::Move => (None, moves.preflight_in(&topic, each, batch).await?),
            Todo::Resume(progress) => (Some(progress), Preflight::default()),
            Todo::Nothing { path, error } => {
                let refusal = Blocker::Unreadable { path, reason: error.to_string() };
                let checks = vec![Check::block("registry", refusal.to_string(), "zmsctl doctor")];
                (
                    None,
                    Preflight {
                        fence: None,
                        checks,
                        survey: MigrationPlan { refusals: vec![refusal], ..MigrationPlan::default() },
                    },
                )
            }
        };
        Ok((TopicPlan { topic, resumes, survey: preflight.survey.clone() }, preflight))
    };
    stream::iter(topics_of(moves, from, each).await?).map(plan).buffered(CONCURRENCY).try_collect().await
}

/// Sees one move to its end; its turn is over once the topic is on the target.
async fn follow<T>(
    mut run: MigrationHandle,
    turn: T,
    tell: &impl Fn(TopicState),
) -> Result<MigrationReport, MigrationError> {
    let mut turn = Some(turn);
    while let Some(progress) = run.changed().await {
        if matches!(progress.phase, Phase::Drain | Phase::Closing) {
            turn = None;
        }
        tell(TopicState::Moving(Box::new(progress)));
    }
    drop(turn);
    run.end().await
}

/// What a topic needs.
enum Todo {
    Move,
    /// Its move is under way already: somebody began to empty the cluster before.
    Resume(Box<MigrationProgress>),
    /// It may be on the cluster, and nobody can tell: this node cannot be understood.
    Nothing {
        path: String,
        error: MigrationError,
    },
}

/// Topics that are on the cluster, and those that are leaving it for the same target.
async fn topics_of(
    moves: &Migrator,
    from: &ClusterName,
    each: &MigrationOptions,
) -> Result<Vec<(TopicName, Todo)>, MigrationError> {
    let topics =
        Admin::new(Arc::clone(&moves.shared.registry)).topics().await.map_err(|error| match error {
            AdminError::Registry(error) => MigrationError::Registry(error),
            error => MigrationError::BrokeOff(error.to_string()),
        })?;
    let leaves = |record: &Record| {
        record.is_running() && record.from.as_ref() == Some(from) && record.to.as_ref() == Some(&each.to)
    };
    let mut found = Vec::new();
    for entry in topics {
        let Ok(topic) = TopicName::new(&entry.name) else {
            tracing::warn!(topic = entry.name, "no client can use a topic of this name; it is passed over");
            continue;
        };
        let todo = match (moves.record(&topic).await, entry.meta) {
            // The coordinator refuses it, and names the migration in progress.
            (Ok(Some(record)), _)
                if leaves(&record.value) && record.value.history_copy().is_some() != each.copies_history =>
            {
                Todo::Move
            }
            (Ok(Some(record)), _) if leaves(&record.value) => {
                Todo::Resume(Box::new(MigrationProgress::of(&topic, Some(&record.value))))
            }
            (Err(MigrationError::Registry(error)), _) => return Err(error.into()),
            (_, Err(error)) => Todo::Nothing { path: path::topic(&topic), error: error.into() },
            (Err(error), Ok(Some(meta))) if meta.cluster == *from => {
                Todo::Nothing { path: path::migration(&topic), error }
            }
            (Ok(_), Ok(Some(meta))) if meta.cluster == *from => Todo::Move,
            _ => continue,
        };
        found.push((topic, todo));
    }
    Ok(found)
}
