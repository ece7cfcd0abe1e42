//! Counts the dead letters that `zmsctl dlq replay` would send: each letter of a group once, from all
//! clusters, unless it has been replayed.

use std::{
    collections::{BTreeMap, HashMap, HashSet},
    sync::Arc,
    time::Duration,
};

use zms_sdk_client::{ClusterName, GroupName, TopicName, engine::Record};

use super::{
    figure::Figure,
    hosts::Hosts,
    index::{Index, READ_LIMIT},
    letter::{Letter, LetterId},
    log_reader::ClusterLog,
    progress::Progress,
    survey::Survey,
};
use crate::{context::Context, error::CommandError};

/// A count reads this many of the newest records on each cluster. The partitions have equal shares.
const RECORDS_PER_CLUSTER: i64 = 200_000;

/// One dead-letter topic, with the letters and the replayed ids that earlier counts have read.
#[derive(Default)]
pub(super) struct DeadLetterTopic {
    indexes: HashMap<ClusterName, Index<Entry>>,
    progress: HashMap<GroupName, Progress>,
}

struct Entry {
    group: Arc<str>,
    id: LetterId,
}

impl DeadLetterTopic {
    /// Returns a figure for each of `groups`, of which there is at least one, and a warning for each cluster
    /// that was left out.
    pub(super) async fn count(
        &mut self,
        context: &Context,
        survey: &Survey,
        topic: &TopicName,
        groups: &[GroupName],
    ) -> (Vec<Figure>, Vec<String>) {
        let mut warnings = Vec::new();
        let read = self.read(context, survey, topic, &groups[0], &mut warnings).await;
        let read = read.unwrap_or_else(Figure::unknown);
        let letters = by_group(self.indexes.values().flat_map(Index::values));
        let mut earlier = std::mem::take(&mut self.progress);
        let mut figures = Vec::new();
        for group in groups {
            let mut figure = read.clone();
            if let Some(ids) = letters.get(group.as_str()) {
                match progress(context, topic, group, earlier.remove(group)).await {
                    Ok(progress) => {
                        figure.add(Figure::exact(unreplayed(ids, &progress).count() as u64));
                        self.progress.insert(group.clone(), progress);
                    }
                    Err(failure) => figure.add(Figure::unknown(failure)),
                }
            }
            figures.push(figure);
        }
        (figures, warnings)
    }

    /// Updates the indexes, and returns a figure of 0 that says whether they are complete.
    async fn read(
        &mut self,
        context: &Context,
        survey: &Survey,
        topic: &TopicName,
        group: &GroupName,
        warnings: &mut Vec<String>,
    ) -> Result<Figure, CommandError> {
        let mut earlier = std::mem::take(&mut self.indexes);
        let mut read = Figure::default();
        if survey.is_unused(topic) {
            return Ok(read);
        }
        let hosts = Hosts::read(context, topic).await?;
        survey.require(topic, &hosts)?;
        warnings.extend(survey.unregistered(topic, &hosts).into_iter().map(|(_, warning)| warning));
        for (cluster, copy) in survey.copies(topic) {
            let log = match copy {
                _ if hosts.copy_target() == Some(&cluster) => continue,
                Ok(copy) if !copy.is_used => continue,
                Ok(copy) => copy.log(context.timeout()).await,
                Err(failure) => Err(failure.into()),
            };
            match log {
                Ok(mut log) => {
                    read.add(Figure::truncated_if(keep_newest(&mut log)));
                    let mut index = earlier.remove(&cluster).unwrap_or_default();
                    read.add(index.update(context, log, group, READ_LIMIT, entries(&cluster)).await);
                    self.indexes.insert(cluster, index);
                }
                Err(failure) if hosts.all.contains(&cluster) => read.add(Figure::unknown(failure)),
                Err(failure) => warnings.push(unsearched(&failure)),
            }
        }
        Ok(read)
    }
}

/// The contents of a part of a dead-letter topic.
pub(crate) struct CopyLetters {
    /// The letters of each group that have not been replayed, and are in none of the other logs.
    pub(crate) only_here: BTreeMap<GroupName, HashSet<LetterId>>,
    /// The records that no command can replay.
    pub(crate) other_records: u64,
}

/// Reads the whole of `log`, and of the logs `elsewhere` if it has unreplayed letters. Fails if it cannot.
///
/// The client identifies itself as `group`, which may be any group that uses the topic.
pub(crate) async fn letters_in_copy(
    context: &Context,
    log: ClusterLog,
    elsewhere: Vec<ClusterLog>,
    group: &GroupName,
) -> Result<CopyLetters, CommandError> {
    let topic = log.topic.clone();
    let here = read_whole(context, log, group).await?;
    let mut other_records = here.values().filter(|entry| entry.is_none()).count() as u64;
    let mut only_here = BTreeMap::<_, HashSet<_>>::new();
    for (name, ids) in by_group(here.values().flatten()) {
        let Ok(name) = GroupName::new(name) else {
            other_records += ids.len() as u64;
            continue;
        };
        let progress = progress(context, &topic, &name, None).await?;
        only_here.insert(name, unreplayed(&ids, &progress).collect());
    }
    only_here.retain(|_, ids| !ids.is_empty());
    for log in elsewhere {
        if !only_here.is_empty() {
            let index = read_whole(context, log, group).await?;
            let copied: HashSet<_> = index.values().flatten().map(|entry| entry.id).collect();
            only_here.retain(|_, ids| {
                ids.retain(|id| !copied.contains(id));
                !ids.is_empty()
            });
        }
    }
    Ok(CopyLetters { only_here, other_records })
}

/// Explains a failure of a cluster that is not known to have hosted the topic.
pub(crate) fn unsearched(failure: &CommandError) -> String {
    format!("{failure}; it has letters only if the topic was switched from there manually")
}

/// Returns an index with `None` for each record that is not a letter.
async fn read_whole(
    context: &Context,
    log: ClusterLog,
    group: &GroupName,
) -> Result<Index<Option<Entry>>, CommandError> {
    let mut index = Index::default();
    let mut entry_of = entries(&log.cluster.name);
    let read = index.update(context, log, group, Duration::MAX, move |record| Some(entry_of(record))).await;
    read.failure().map_or(Ok(index), |failure| Err(failure.clone().into()))
}

/// Returns `true` if it has left records out.
fn keep_newest(log: &mut ClusterLog) -> bool {
    let partitions = i64::try_from(log.ranges.len()).unwrap_or(i64::MAX);
    let share = (RECORDS_PER_CLUSTER / partitions.max(1)).max(1);
    let mut is_truncated = false;
    for range in &mut log.ranges {
        is_truncated |= range.high - range.low > share;
        range.low = range.low.max(range.high - share);
    }
    is_truncated
}

/// Returns a function that reduces a record to its entry. The entries of a group share its name.
fn entries(cluster: &ClusterName) -> impl FnMut(&Record<'_>) -> Option<Entry> + Send + use<> {
    let cluster = cluster.clone();
    let mut names = HashMap::<String, Arc<str>>::new();
    move |record| {
        let Letter { id, group, .. } = Letter::parse(&cluster, record)?;
        let group = names.entry(group).or_insert_with_key(|name| name.as_str().into());
        Some(Entry { group: Arc::clone(group), id })
    }
}

/// A letter that was copied to another cluster has the same id there.
fn by_group<'a>(entries: impl Iterator<Item = &'a Entry>) -> HashMap<&'a str, HashSet<LetterId>> {
    let mut letters = HashMap::<_, HashSet<_>>::new();
    for entry in entries {
        letters.entry(&*entry.group).or_default().insert(entry.id);
    }
    letters
}

fn unreplayed(ids: &HashSet<LetterId>, progress: &Progress) -> impl Iterator<Item = LetterId> {
    ids.iter().copied().filter(|id| !progress.contains(*id))
}

async fn progress(
    context: &Context,
    topic: &TopicName,
    group: &GroupName,
    earlier: Option<Progress>,
) -> Result<Progress, CommandError> {
    match earlier {
        Some(earlier) if earlier.is_current().await? => Ok(earlier),
        _ => Progress::read(context.registry().await?, topic, group).await,
    }
}
