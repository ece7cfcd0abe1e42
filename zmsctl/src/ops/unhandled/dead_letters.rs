//! Counts the dead letters that `zmsctl dlq replay` would send: each letter of a group once, from all
//! clusters, unless it has been replayed.

use std::{
    collections::{BTreeMap, HashMap, HashSet},
    sync::Arc,
    time::Duration,
};

use zms_sdk::{ClusterName, GroupName, TopicName, spi::Record};

use super::{
    figure::Figure,
    hosts::Hosts,
    index::{Index, READ_LIMIT},
    letter::{Letter, LetterId},
    log_reader::ClusterLog,
    progress::Progress,
    survey::Survey,
};
use crate::{context::Context, error::CommandError, ops::metrics::Brokers};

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
        let letters = by_group(self.indexes.values());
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

/// The unreplayed letters of one group in one cluster's copy of a topic.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct CopyLetters {
    pub(crate) unreplayed: u64,
    /// Those of them that were found on no other cluster, and so would be lost with this copy.
    pub(crate) only_here: u64,
}

/// Returns the unreplayed letters in the copy of `topic` on `cluster`, for each group that has some. It reads
/// the whole copy, and fails if it cannot. The letters of another cluster that cannot be read count as
/// absent.
///
/// The client identifies itself as `group`, which may be any group that uses the topic.
pub(crate) async fn letters_in_copy(
    context: &Context,
    topic: &TopicName,
    cluster: &ClusterName,
    group: &GroupName,
) -> Result<BTreeMap<GroupName, CopyLetters>, CommandError> {
    let timeout = context.timeout();
    let admin = context.admin().await?;
    // The survey leaves out a cluster that is not registered.
    admin.cluster(cluster).await?;
    let brokers = Brokers::new(admin, timeout);
    let survey = Survey::take(context, &brokers, std::slice::from_ref(topic), |_| Some(timeout)).await?;
    let (mut own, others): (Vec<_>, Vec<_>) =
        survey.copies(topic).into_iter().partition(|(name, _)| name == cluster);
    let Some(own) = own.pop().map(|(_, copy)| copy).transpose()? else { return Ok(BTreeMap::new()) };
    let here = read_whole(context, own.log(timeout).await?, group).await?;

    let mut unreplayed_ids = BTreeMap::new();
    for (name, ids) in by_group([&here]) {
        // No command can replay a letter that names an invalid group.
        let Ok(name) = GroupName::new(name) else { continue };
        let progress = progress(context, topic, &name, None).await?;
        unreplayed_ids.insert(name, unreplayed(&ids, &progress).collect::<Vec<_>>());
    }
    unreplayed_ids.retain(|_, ids| !ids.is_empty());

    let hosts = Hosts::read(context, topic).await?;
    let mut elsewhere = HashSet::new();
    for (name, copy) in others.into_iter().filter(|_| !unreplayed_ids.is_empty()) {
        if let Ok(copy) = copy
            && !copy.is_alias_of(&own)
            && hosts.copy_target() != Some(&name)
            && let Ok(log) = copy.log(timeout).await
            && let Ok(index) = read_whole(context, log, group).await
        {
            elsewhere.extend(index.values().map(|entry| entry.id));
        }
    }
    let counts = unreplayed_ids.into_iter().map(|(name, ids)| {
        let only_here = ids.iter().filter(|id| !elsewhere.contains(id)).count() as u64;
        (name, CopyLetters { unreplayed: ids.len() as u64, only_here })
    });
    Ok(counts.collect())
}

/// Explains a failure of a cluster that is not known to have hosted the topic.
pub(crate) fn unsearched(failure: &CommandError) -> String {
    format!("{failure}; it has letters only if the topic was switched from there manually")
}

async fn read_whole(
    context: &Context,
    log: ClusterLog,
    group: &GroupName,
) -> Result<Index<Entry>, CommandError> {
    let mut index = Index::default();
    let entries = entries(&log.cluster.name);
    let read = index.update(context, log, group, Duration::MAX, entries).await;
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
fn by_group<'a>(indexes: impl IntoIterator<Item = &'a Index<Entry>>) -> HashMap<&'a str, HashSet<LetterId>> {
    let mut letters = HashMap::<_, HashSet<_>>::new();
    for entry in indexes.into_iter().flat_map(Index::values) {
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
