//! Finds and checks the topics of a drain: all topics of a cluster, or named ones.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use futures_util::{StreamExt, TryStreamExt, stream};
use tokio::sync::watch;
use zms_core::{
    metadata::{
        name::{ClusterName, TopicName},
        path,
    },
    migration::{Blocker, Check, MigrationPlan, Mode, Record},
    stats::statistics::is_internal,
};

use super::{
    action::Action,
    error::MigrationError,
    failure_topics::{self, Stage, obstacle},
    migrator::Migrator,
    options::MigrationOptions,
    preflight::{DrainCache, Preflight, preflight_linked},
    progress::MigrationProgress,
    scheduler::{CONCURRENCY, ClusterDrain, DrainProgress, Job, TopicDrain, TopicState, held_by},
};
use crate::admin::{Admin, AdminError, Entry, TopicMeta};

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

    /// Sets how many topics may be between their start and their cutover, at least 1. Topics that share
    /// a group start together, and may exceed this limit. The producers of at most 8 topics are paused at a
    /// time.
    #[must_use]
    pub fn concurrency(mut self, topics: usize) -> Self {
        self.concurrency = topics.max(1);
        self
    }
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
        options.joins_others = !matches!(self, Self::Topics(_));
        options.copies_history |= each.copied_topics.contains(topic);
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

impl ClusterDrain {
    pub(super) fn begin(migrator: &Migrator, from: Selection, options: DrainOptions) -> Self {
        Self::spawn(migrator, options.concurrency, |mut scheduler| async move {
            let each = &options.each;
            let Work { mut jobs, batch, arrived, mut refused } =
                Work::read(&scheduler.migrator, &from, each).await?;
            for job in &mut jobs {
                if let Some(blockers) = refused.remove(&job.topic) {
                    job.action = Err(MigrationError::Refused(blockers));
                }
            }
            for job in jobs.iter().filter(|job| matches!(job.action, Ok(Action::Resume(..)))) {
                scheduler.migrator.update_wait(&job.topic, each).await?;
            }
            scheduler.run(jobs, batch).await;
            if scheduler.is_stopping() {
                return Ok(());
            }
            add_unverified(&scheduler.migrator, &from, &arrived, each, &scheduler.progress).await
        })
    }
}

/// The jobs of a drain, for its run and its dry run.
struct Work {
    /// The selected topics, followed by the retry and dead-letter topics that they take along.
    jobs: Vec<Job>,
    batch: DrainCache,
    /// The retry and dead-letter topics that are on the target already.
    arrived: Vec<TopicName>,
    /// The retry and dead-letter topics that keep their parents from starting, with the reasons.
    refused: BTreeMap<TopicName, Vec<Blocker>>,
}

impl Work {
    async fn read(
        migrator: &Migrator,
        from: &Selection,
        each: &MigrationOptions,
    ) -> Result<Self, MigrationError> {
        let jobs = jobs_of(migrator, from, each).await?;
        let batch = DrainCache::of(jobs.iter().map(|job| &job.topic));
        let mut work = Self { jobs, batch, arrived: Vec::new(), refused: BTreeMap::new() };
        match from {
            Selection::Topics(named) => work.take_along(migrator, named, each).await?,
            Selection::Cluster(_) => work.order(migrator, from, each).await?,
            Selection::Targets(_) => {
                work.order(migrator, from, each).await?;
                // A planner names whole families, but of an interrupted one only the topics that have started.
                let resumed = work.jobs.iter().filter(|job| matches!(job.action, Ok(Action::Resume(..))));
                for topic in resumed.map(|job| job.topic.clone()).collect::<Vec<_>>() {
                    let options = from.options_for(&topic, each);
                    work.take_along(migrator, &[topic], &options).await?;
                }
            }
        }
        for job in &work.jobs {
            if let Ok(Action::Start(options)) = &job.action {
                work.batch.set_options(&job.topic, options);
            }
        }
        Box::pin(work.check_followers(migrator)).await?;
        Ok(work)
    }

    /// Checks the retry and dead-letter topics in advance, and gives the parents of those that fail an
    /// obstacle. They start only at the cutover of their parents, when it is too late to keep those.
    async fn check_followers(&mut self, migrator: &Migrator) -> Result<(), MigrationError> {
        let can_be_held =
            |job: &&Job| matches!(&job.action, Ok(Action::Start(it)) if it.waits_for_followers());
        let parents: BTreeSet<_> = self.jobs.iter().filter(can_be_held).map(|job| &job.topic).collect();
        let followers: Vec<_> = self
            .jobs
            .iter()
            .filter(|job| job.parents.iter().any(|parent| parents.contains(parent)))
            .collect();
        // The batch remembers the results of linked topics, and these results lack the obstacles.
        let batch = self.batch.without_results();
        let plans: Vec<_> = followers.iter().map(|job| plan_job(migrator, job, &batch)).collect();
        let plans: Vec<_> = stream::iter(plans).buffered(CONCURRENCY).try_collect().await?;
        let refusals = plans.into_iter().map(|(plan, _)| (plan.topic, plan.survey.refusals));
        self.refused = refusals.filter(|(_, refusals)| !refusals.is_empty()).collect();

        // A parent that is held may itself be the dead-letter topic of another.
        let mut pending: Vec<_> = self.refused.keys().collect();
        let mut blocked_of = BTreeMap::<&TopicName, BTreeSet<&TopicName>>::new();
        while let Some(blocked) = pending.pop() {
            let of_blocked =
                followers.iter().filter(|job| job.topic == *blocked).flat_map(|job| &job.parents);
            for parent in of_blocked.filter(|parent| parents.contains(parent)) {
                if blocked_of.entry(parent).or_default().insert(blocked) {
                    pending.push(parent);
                }
            }
        }
        for (parent, blocked) in blocked_of {
            self.batch.obstacles.extend(obstacle(blocked).map(|check| (parent.clone(), check)));
        }
        Ok(())
    }

    /// Adds the retry and dead-letter topics of `parents` that have no job yet.
    async fn take_along(
        &mut self,
        migrator: &Migrator,
        parents: &[TopicName],
        options: &MigrationOptions,
    ) -> Result<(), MigrationError> {
        let selection = failure_topics::Selection::for_target(migrator, parents, &options.to).await;
        for covered in selection.map_err(listing_failed)?.covered {
            if matches!(covered.stage, Stage::OnTarget) {
                self.arrived.push(covered.topic.name);
            } else if self.jobs.iter().all(|job| job.topic != covered.topic.name) {
                self.jobs.push(covered.job(covered.following(options)));
            }
        }
        Ok(())
    }

    /// Makes the selected retry and dead-letter topics follow their parents.
    async fn order(
        &mut self,
        migrator: &Migrator,
        from: &Selection,
        each: &MigrationOptions,
    ) -> Result<(), MigrationError> {
        let reads: Vec<_> =
            self.jobs.iter().map(|job| failure_topics::of_parent(migrator, &job.topic)).collect();
        let found: Vec<_> = stream::iter(reads).buffered(CONCURRENCY).try_collect().await?;
        let places: BTreeMap<_, _> = self.jobs.iter().map(|job| job.topic.clone()).zip(0_usize..).collect();
        for (parent, topics) in found.into_iter().enumerate() {
            let parent = self.jobs[parent].topic.clone();
            for topic in topics.iter().filter(|topic| topic.is_in_entry) {
                let Some(&place) = places.get(&topic.name) else { continue };
                // Two groups may send their failures to each other's topics.
                let is_cycle = self.waits_for(&places, &parent, &topic.name);
                let job = &mut self.jobs[place];
                if let Ok(Action::Start(options)) = &mut job.action
                    && options.to == from.options_for(&parent, each).to
                    && !is_cycle
                {
                    **options = topic.options(options);
                    job.parents.push(parent.clone());
                }
            }
        }
        Ok(())
    }

    fn waits_for(&self, places: &BTreeMap<TopicName, usize>, topic: &TopicName, other: &TopicName) -> bool {
        self.jobs[places[topic]]
            .parents
            .iter()
            .any(|parent| parent == other || self.waits_for(places, parent, other))
    }
}

/// Adds the topics that migrated before this drain and fail verification, so that repeating a drain does not hide them.
async fn add_unverified(
    migrator: &Migrator,
    from: &Selection,
    arrived: &[TopicName],
    options: &MigrationOptions,
    progress: &watch::Sender<DrainProgress>,
) -> Result<(), MigrationError> {
    let names = migrator.shared.registry.children(path::MIGRATIONS).await?.unwrap_or_default();
    let mut earlier: Vec<_> = names.iter().filter_map(|name| TopicName::new(name).ok()).collect();
    earlier.retain(|topic| progress.borrow().topics.iter().all(|listed| listed.topic != *topic));
    let verify = |topic: TopicName| async move {
        let source = match from {
            Selection::Cluster(from) => Some(from),
            _ if from.includes(&topic, None) || arrived.contains(&topic) => None,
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

/// Returns the dry run of a drain.
pub(super) async fn plan(
    migrator: &Migrator,
    from: &Selection,
    each: &MigrationOptions,
) -> Result<Vec<(TopicPlan, Preflight)>, MigrationError> {
    let migrator = &migrator.for_dry_run();
    let Work { jobs, batch, .. } = Work::read(migrator, from, each).await?;
    let plans: Vec<_> = jobs.iter().map(|job| plan_job(migrator, job, &batch)).collect();
    let mut plans: Vec<_> = stream::iter(plans).buffered(CONCURRENCY).try_collect().await?;
    let mut blocked: BTreeSet<_> =
        jobs.iter().zip(&plans).filter(|(_, (_, it))| !it.can_begin()).map(|(job, _)| &job.topic).collect();
    while let Some(parent) = blocked.pop_first() {
        for (job, (plan, preflight)) in jobs.iter().zip(&mut plans) {
            if job.parents.contains(parent) && batch.contains(&job.topic) && preflight.can_begin() {
                preflight.push(held_by(&job.topic, parent), each);
                plan.survey = preflight.survey.clone();
                blocked.insert(&job.topic);
            }
        }
    }
    // A planner gets only the topics that it has named.
    plans.retain(|(plan, _)| matches!(from, Selection::Topics(_)) || batch.contains(&plan.topic));
    Ok(plans)
}

pub(super) async fn plan_job(
    migrator: &Migrator,
    job: &Job,
    batch: &DrainCache,
) -> Result<(TopicPlan, Preflight), MigrationError> {
    let topic = &job.topic;
    let mut resumes = None;
    let preflight = match &job.action {
        Ok(Action::Start(options)) => {
            if let Some((preflight, _)) = preflight_linked(migrator, topic, options, batch).await? {
                preflight
            } else {
                Box::pin(migrator.preflight_in(topic, options, batch)).await?
            }
        }
        Ok(_) => {
            let record = migrator.record(topic).await?.map(|record| record.value);
            resumes = Some(Box::new(MigrationProgress::of(topic, record.as_ref())));
            Preflight::default()
        }
        Err(error) => {
            let path = if migrator.record(topic).await.is_ok() {
                path::topic(topic)
            } else {
                path::migration(topic)
            };
            let refusal = Blocker::Unreadable { path, reason: error.to_string() };
            let checks = vec![Check::block("registry", refusal.to_string(), "zmsctl doctor")];
            let survey = MigrationPlan { refusals: vec![refusal], ..MigrationPlan::default() };
            Preflight { checks, survey, ..Preflight::default() }
        }
    };
    Ok((TopicPlan { topic: topic.clone(), resumes, survey: preflight.survey.clone() }, preflight))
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

pub(super) fn listing_failed(error: AdminError) -> MigrationError {
    match error {
        AdminError::Registry(error) => MigrationError::Registry(error),
        error => MigrationError::BrokeOff(error.to_string()),
    }
}

/// Returns the selected topics, including those that are already migrating to the same target.
async fn jobs_of(
    migrator: &Migrator,
    from: &Selection,
    each: &MigrationOptions,
) -> Result<Vec<Job>, MigrationError> {
    let topics = entries_of(migrator, from).await.map_err(listing_failed)?;
    let mut found = Vec::new();
    let start = |topic: &TopicName| Ok(Action::Start(Box::new(from.options_for(topic, each))));
    if let Selection::Topics(named) = from {
        // The coordinator refuses a topic that is not in the registry.
        let is_registered = |topic: &TopicName| {
            topics.iter().any(|entry| entry.name == topic.as_str() && !matches!(entry.meta, Ok(None)))
        };
        let missing: BTreeSet<_> = named.iter().filter(|topic| !is_registered(topic)).collect();
        found.extend(missing.into_iter().map(|topic| (topic.clone(), start(topic))));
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
                if leaves(&record.value)
                    && record.value.history_copy.is_some() != each.copies_history
                    && !record.value.terms.is_taken_along =>
            {
                start(&topic)
            }
            (Ok(Some(record)), _) if leaves(&record.value) => Ok(Action::resume()),
            (Err(MigrationError::Registry(error)), _) => return Err(error.into()),
            (_, Err(error)) => Err(error.into()),
            (Ok(record), Ok(Some(meta)))
                if is_named
                    && meta.cluster == each.to
                    && record.as_ref().is_none_or(|it| !it.value.is_running()) =>
            {
                continue;
            }
            (Err(error), Ok(Some(meta))) if from.includes(&topic, Some(&meta.cluster)) => Err(error),
            (Ok(_), Ok(Some(meta))) if from.includes(&topic, Some(&meta.cluster)) => start(&topic),
            _ => continue,
        };
        found.push((topic, action));
    }
    Ok(found.into_iter().map(|(topic, action)| Job { topic, action, parents: Vec::new() }).collect())
}
