//! Runs the migrations of several topics. A retry or dead-letter topic starts when its parents have cut over.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use futures_util::{StreamExt, future::join, stream::FuturesUnordered};
use parking_lot::Mutex;
use serde::Serialize;
use tokio::{
    sync::{Semaphore, SemaphorePermit, watch},
    task::JoinHandle,
};
use zms_core::{
    metadata::name::TopicName,
    migration::{Blocker, Check, Phase, Remedy},
    text::escaped,
};

use super::{
    MigrationError, MigrationHandle, MigrationProgress, MigrationReport, Migrator, Preflight,
    action::Action,
    json,
    preflight::{DrainCache, preflight_linked},
};

/// The default number of topics that are between their start and their cutover. A migration mostly waits for
/// its groups to join the target, so 40 topics with running groups took 26 s with 50, and 37 s with 6.
pub(super) const CONCURRENCY: usize = 50;

/// How often a topic tries to start after its linked topics may have started. It has passed its checks, so a
/// refusal is usually a timeout.
const LINKED_ATTEMPTS: usize = 5;
const LINKED_RETRY_DELAY: Duration = Duration::from_secs(2);

/// The progress of a cluster drain.
#[derive(Debug, Clone, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct DrainProgress {
    /// The topics that were on the cluster at the start, sorted by name, followed by those that left it
    /// earlier and fail verification.
    pub topics: Vec<TopicDrain>,
}

impl DrainProgress {
    pub(super) fn pauses_producers(&self) -> bool {
        let is_paused = |progress: &MigrationProgress| matches!(progress.phase, Phase::Fence | Phase::Cut);
        self.topics.iter().any(|topic| matches!(&topic.state, TopicState::Moving(it) if is_paused(it)))
    }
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

/// A handle to a running cluster drain.
///
/// Dropping it stops all of its migrations in their current phases. Start the drain again to resume them.
#[derive(Debug)]
#[must_use = "dropping the handle stops the drain"]
pub struct ClusterDrain {
    migrator: Migrator,
    /// Limits the concurrency. Closed once no more topics are to start.
    slots: Arc<Semaphore>,
    pub(super) progress: watch::Receiver<DrainProgress>,
    coordinators: Arc<Coordinators>,
    preflights: Arc<Preflights>,
    task: JoinHandle<Result<(), MigrationError>>,
}

/// A channel of each coordinator, which closes when its task has ended.
type Coordinators = Mutex<Vec<watch::Receiver<bool>>>;

/// One entry for each attempt to start a topic.
type Preflights = Mutex<Vec<(TopicName, Preflight)>>;

impl ClusterDrain {
    pub(super) fn spawn<F>(migrator: &Migrator, concurrency: usize, run: impl FnOnce(Scheduler) -> F) -> Self
    where
        F: Future<Output = Result<(), MigrationError>> + Send + 'static,
    {
        let scheduler = Scheduler {
            migrator: migrator.clone(),
            progress: watch::Sender::default(),
            cutovers: BTreeMap::new(),
            slots: Arc::new(Semaphore::new(concurrency)),
            queue: tokio::sync::Mutex::default(),
            preflights: Arc::default(),
            coordinators: Arc::default(),
        };
        Self {
            migrator: migrator.clone(),
            slots: Arc::clone(&scheduler.slots),
            progress: scheduler.progress.subscribe(),
            preflights: Arc::clone(&scheduler.preflights),
            coordinators: Arc::clone(&scheduler.coordinators),
            task: tokio::spawn(run(scheduler)),
        }
    }

    /// Returns whether one of the migrations has paused its producers.
    #[doc(hidden)]
    pub fn pauses_producers(&self) -> bool {
        self.progress.borrow().pauses_producers()
    }

    /// Stops all migrations, and reads the phases in which they stay.
    #[doc(hidden)]
    pub async fn stop(mut self) -> Result<DrainProgress, MigrationError> {
        self.task.abort();
        let _ended = (&mut self.task).await;
        // Their last writes must precede the reads.
        let coordinators = std::mem::take(&mut *self.coordinators.lock());
        for mut coordinator in coordinators {
            while coordinator.changed().await.is_ok() {}
        }
        let mut progress = self.progress.borrow().clone();
        for TopicDrain { topic, state } in &mut progress.topics {
            if let TopicState::Moving(progress) = state {
                progress.phase =
                    self.migrator.record(topic).await?.map_or(Phase::Idle, |record| record.value.phase);
            }
        }
        Ok(progress)
    }

    /// Returns the preflight results of the topics that were checked since the last call.
    pub fn take_preflights(&self) -> Vec<(TopicName, Preflight)> {
        std::mem::take(&mut self.preflights.lock())
    }

    /// Stops starting topics, which stay [`TopicState::Waiting`]. The drain ends when the running migrations
    /// have, and those of their retry and dead-letter topics.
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

/// The work on one topic.
pub(super) struct Job {
    pub(super) topic: TopicName,
    /// The error of a topic whose state cannot be read, or that has failed its checks in advance.
    pub(super) action: Result<Action, MigrationError>,
    /// The topics that must cut over first.
    pub(super) parents: Vec<TopicName>,
}

/// The task's side of a [`ClusterDrain`].
pub(super) struct Scheduler {
    pub(super) migrator: Migrator,
    pub(super) progress: watch::Sender<DrainProgress>,
    /// Each becomes `true` at a topic's cutover, or closes without one. A caller that runs a parent itself
    /// adds that parent.
    pub(super) cutovers: BTreeMap<TopicName, watch::Receiver<bool>>,
    slots: Arc<Semaphore>,
    /// Lets one topic without parents wait for a slot at a time, so that the others follow their parents soon.
    queue: tokio::sync::Mutex<()>,
    coordinators: Arc<Coordinators>,
    preflights: Arc<Preflights>,
}

impl Scheduler {
    /// Runs the jobs to their ends. `batch` has the topics that the caller has asked for.
    pub(super) async fn run(&mut self, jobs: Vec<Job>, batch: DrainCache) {
        let waiting =
            jobs.iter().map(|job| TopicDrain { topic: job.topic.clone(), state: TopicState::Waiting });
        self.progress.send_replace(DrainProgress { topics: waiting.collect() });
        let jobs: Vec<_> = jobs.into_iter().map(|job| (job, watch::Sender::new(false))).collect();
        self.cutovers.extend(jobs.iter().map(|(job, cutover)| (job.topic.clone(), cutover.subscribe())));
        let batch = &Arc::new(batch);
        let this = &*self;
        let mut runs = FuturesUnordered::new();
        for (place, (job, cutover)) in jobs.into_iter().enumerate() {
            runs.push(async move {
                let publish =
                    |state| this.progress.send_modify(|progress| progress.topics[place].state = state);
                publish(this.run_job(job, cutover, batch, &publish).await.unwrap_or_else(TopicState::Failed));
            });
        }
        while runs.next().await.is_some() {}
    }

    pub(super) fn is_stopping(&self) -> bool {
        self.slots.is_closed()
    }

    async fn run_job(
        &self,
        job: Job,
        cutover: watch::Sender<bool>,
        batch: &Arc<DrainCache>,
        publish: &impl Fn(TopicState),
    ) -> Result<TopicState, MigrationError> {
        let topic = &job.topic;
        let action = job.action?;
        for parent in &job.parents {
            let Some(mut signal) = self.cutovers.get(parent).cloned() else { continue };
            if signal.wait_for(|is_cut_over| *is_cut_over).await.is_err() {
                let refusal = MigrationError::Refused(vec![Blocker::Check(Box::new(held_by(topic, parent)))]);
                return if batch.contains(topic) && !self.is_stopping() {
                    Err(refusal)
                } else {
                    Ok(TopicState::Waiting)
                };
            }
        }
        let is_follower = !batch.contains(topic);
        let is_start = matches!(action, Action::Start(_));
        // A follower that is already running may have paused its producers.
        let mut slot = if is_follower && !is_start {
            None
        } else {
            tokio::select! {
                biased;
                () = batch.admission(topic) => None,
                slot = self.slot(job.parents.is_empty()) => slot,
            }
        };
        // A drain that is stopping still moves the topics whose parents or linked topics it has started.
        let is_expected = || is_follower || !job.parents.is_empty() || batch.is_admitted(topic);
        if slot.is_none() && !is_expected() {
            return Ok(TopicState::Waiting);
        }
        if let Action::Start(options) = &action
            && !batch.is_admitted(topic)
            && let Some((preflight, family)) = preflight_linked(&self.migrator, topic, options, batch).await?
        {
            if !preflight.can_begin() {
                let refusal = MigrationError::Refused(preflight.survey.refusals.clone());
                self.preflights.lock().push((topic.clone(), preflight));
                return Err(refusal);
            }
            // The linked topics have given up their wait for a slot during the checks.
            if self.is_stopping() && !is_expected() {
                return Ok(TopicState::Waiting);
            }
            batch.admit(&family);
        }
        let mut retries = 1..if is_start && batch.is_admitted(topic) { LINKED_ATTEMPTS } else { 1 };
        loop {
            let run = self.migrator.run_alone(topic, action.clone(), Arc::clone(batch));
            match self.follow(topic, run, &cutover, &mut slot, publish).await {
                Err(MigrationError::Refused(_)) if retries.next().is_some() && self.is_idle(topic).await => {
                    tokio::time::sleep(LINKED_RETRY_DELAY).await;
                }
                Err(MigrationError::Refused(blockers))
                    if is_follower && is_start && self.is_unmoved(topic).await =>
                {
                    return Err(left_behind(topic, blockers));
                }
                result => return Ok(TopicState::Ended(Box::new(result?))),
            }
        }
    }

    /// Publishes the progress of one run, and frees its slot at the cutover.
    async fn follow(
        &self,
        topic: &TopicName,
        mut run: MigrationHandle,
        cutover: &watch::Sender<bool>,
        slot: &mut Option<SemaphorePermit<'_>>,
        publish: &impl Fn(TopicState),
    ) -> Result<MigrationReport, MigrationError> {
        let mut signal = run.cutover.clone();
        self.coordinators.lock().push(signal.clone());
        let announce =
            async { cutover.send_replace(signal.wait_for(|is_cut_over| *is_cut_over).await.is_ok()) };
        let follow = async {
            let mut is_checked = false;
            loop {
                let progress = run.changed().await;
                if !is_checked && let Some(preflight) = run.preflight() {
                    self.preflights.lock().push((topic.clone(), preflight));
                    is_checked = true;
                }
                let Some(progress) = progress else { break };
                if matches!(progress.phase, Phase::Drain | Phase::Closing) {
                    *slot = None;
                }
                publish(TopicState::Moving(Box::new(progress)));
            }
        };
        join(announce, follow).await;
        run.end().await
    }

    async fn is_idle(&self, topic: &TopicName) -> bool {
        let record = self.migrator.record(topic).await;
        record.is_ok_and(|record| record.is_none_or(|record| !record.value.is_running()))
    }

    /// A coordinator also refuses to continue a migration that it has started.
    async fn is_unmoved(&self, topic: &TopicName) -> bool {
        let record = self.migrator.record(topic).await;
        record.is_ok_and(|record| {
            record.is_none_or(|it| !it.value.is_running() || !it.value.terms.is_taken_along)
        })
    }

    /// Returns `None` once no more topics are to start.
    async fn slot(&self, must_queue: bool) -> Option<SemaphorePermit<'_>> {
        let _turn = if must_queue { Some(self.queue.lock().await) } else { None };
        self.slots.acquire().await.ok()
    }
}

/// Returns the refusal of a retry or dead-letter topic whose parent has cut over.
fn left_behind(topic: &TopicName, mut blockers: Vec<Blocker>) -> MigrationError {
    let reason = MigrationError::Refused(blockers.clone());
    tracing::warn!(%topic, reason = %escaped(&reason), "the topic does not follow the topic of its group");
    let check = Check::block(
        "left-behind",
        format!("{topic} stays on its cluster"),
        "migrate it before you switch that off",
    );
    blockers.push(Blocker::Check(Box::new(check)));
    MigrationError::Refused(blockers)
}

/// Returns the check that keeps a topic beside a parent which does not migrate.
pub(super) fn held_by(topic: &TopicName, parent: &TopicName) -> Check {
    let detail = format!("{topic} must migrate together with {parent}, which does not move");
    Check::block("linked-topics", detail, Remedy::ResolveBlocksOf(vec![parent.clone()]))
}
