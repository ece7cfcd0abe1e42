//! Counts the failed messages of many groups, and keeps what it has read for the next count.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use futures_util::{
    future::join,
    stream::{self, StreamExt},
};
use zms_sdk_client::{ClusterName, GroupName, TopicName};
use zms_sdk_operator::admin::{GroupLinks, GroupMeta};

use super::{
    Unhandled,
    dead_letters::DeadLetterTopic,
    figure::Figure,
    retries::{Retries, RetryTopic},
    survey::Survey,
};
use crate::{
    context::Context,
    error::CommandError,
    ops::{backlog::offset_reader::OffsetReader, problem::Problem},
};

/// Groups whose links are read from the registry at a time.
const PIPELINED: usize = 64;
/// Topics of each kind that are read at a time. Each may have a consumer open.
const CONCURRENT_TOPICS: usize = 8;

/// A group without such topics costs no request to a cluster. On Kafka, the topics that have never had a
/// record share one batch of requests.
pub(crate) struct Counter {
    brokers: OffsetReader,
    is_hurried: bool,
    retry_topics: HashMap<GroupName, RetryTopic>,
    dead_letter_topics: HashMap<TopicName, DeadLetterTopic>,
}

impl Counter {
    pub(crate) async fn new(context: &Context) -> Result<Self, CommandError> {
        Ok(Self {
            brokers: OffsetReader::new(context.admin().await?, context.timeout()),
            is_hurried: false,
            retry_topics: HashMap::new(),
            dead_letter_topics: HashMap::new(),
        })
    }

    /// Waits only a third of the timeout for a cluster that none of the groups is on, so that an outage there
    /// delays a display less.
    pub(crate) fn hurried(self) -> Self {
        Self { is_hurried: true, ..self }
    }

    /// Treats these clusters as unreachable for the given reasons, without waiting for them.
    pub(crate) fn skip(&self, clusters: HashMap<ClusterName, Problem>) {
        self.brokers.skip(clusters);
    }

    /// Returns a result for each of `groups`, in order. Forgets what it has read for all others.
    pub(crate) async fn count(
        &mut self,
        context: &Context,
        groups: &[(GroupName, GroupMeta)],
    ) -> Vec<Unhandled> {
        let links = groups.iter().map(|(name, group)| links(context, name, group));
        let links: Vec<_> = stream::iter(links).buffered(PIPELINED).collect().await;
        let mut results = vec![Unhandled::default(); groups.len()];
        let mut linked = Vec::new();
        for (((name, group), links), result) in groups.iter().zip(links).zip(&mut results) {
            match links {
                Ok(links) if links == GroupLinks::default() => {}
                Ok(links) => linked.push(Linked { name, group, links, result }),
                Err(failure) => *result = unknown(failure.into()),
            }
        }
        if let Err(failure) = self.count_linked(context, &mut linked).await {
            let failed = unknown(failure.into());
            for group in linked {
                group.result.clone_from(&failed);
            }
        }
        results
    }

    async fn count_linked(
        &mut self,
        context: &Context,
        groups: &mut [Linked<'_>],
    ) -> Result<(), CommandError> {
        let mut retry_topics = std::mem::take(&mut self.retry_topics);
        let mut dead_letter_topics = std::mem::take(&mut self.dead_letter_topics);
        if groups.is_empty() {
            return Ok(());
        }
        let survey = &self.survey(context, groups).await?;

        let mut retry_counts = Vec::new();
        let mut users = BTreeMap::<TopicName, Vec<usize>>::new();
        for (position, group) in groups.iter().enumerate() {
            if let Some(link) = group.links.retries.clone() {
                let mut state = retry_topics.remove(group.name).unwrap_or_default();
                retry_counts
                    .push(async move { (position, state.count(context, survey, &link).await, state) });
            }
            for link in &group.links.dead_letters {
                users.entry(link.topic.clone()).or_default().push(position);
            }
        }
        let mut letter_counts = Vec::new();
        for (topic, positions) in &users {
            let mut state = dead_letter_topics.remove(topic).unwrap_or_default();
            let names: Vec<_> = positions.iter().map(|position| groups[*position].name.clone()).collect();
            letter_counts
                .push(async move { (topic, state.count(context, survey, topic, &names).await, state) });
        }
        let (retry_counts, letter_counts) = join(
            stream::iter(retry_counts).buffer_unordered(CONCURRENT_TOPICS).collect::<Vec<_>>(),
            stream::iter(letter_counts).buffer_unordered(CONCURRENT_TOPICS).collect::<Vec<_>>(),
        )
        .await;

        for (position, (mut retries, warnings), state) in retry_counts {
            let group = &mut groups[position];
            retries.is_suspended |= group.group.suspend;
            group.result.retries = retries;
            group.result.warnings.extend(warnings);
            self.retry_topics.insert(group.name.clone(), state);
        }
        for (topic, (figures, warnings), state) in letter_counts {
            for (position, figure) in users[topic].iter().zip(figures) {
                groups[*position].result.dead_letters.add(figure);
                groups[*position].result.warnings.extend_from_slice(&warnings);
            }
            self.dead_letter_topics.insert(topic.clone(), state);
        }
        for group in groups {
            let topics = group.links.dead_letters.iter().map(|link| link.topic.clone());
            group.result.dead_letter_topics = topics.collect();
        }
        Ok(())
    }

    async fn survey(&self, context: &Context, groups: &[Linked<'_>]) -> Result<Survey, CommandError> {
        let links = groups.iter().flat_map(|it| it.links.retries.iter().chain(&it.links.dead_letters));
        let topics: BTreeSet<_> = links.map(|link| link.topic.clone()).collect();
        let own: BTreeSet<_> = groups.iter().flat_map(|it| it.group.topic_clusters()).collect();
        let timeout = |cluster: &ClusterName| {
            Some(context.timeout() / if self.is_hurried && !own.contains(cluster) { 3 } else { 1 })
        };
        Survey::take(context, &self.brokers, &Vec::from_iter(topics), timeout).await
    }
}

/// A group that has a retry topic or a dead-letter topic, and the place for its result.
struct Linked<'a> {
    name: &'a GroupName,
    group: &'a GroupMeta,
    links: GroupLinks,
    result: &'a mut Unhandled,
}

async fn links(context: &Context, name: &GroupName, group: &GroupMeta) -> Result<GroupLinks, CommandError> {
    let links = context.admin().await?.group_links(name, group).await?;
    // The reader of a retry topic works for another group, under which its failures are counted.
    let is_reader = links.retries.as_ref().is_some_and(|link| link.topic.as_str() == name.as_str());
    Ok(if is_reader { GroupLinks::default() } else { links })
}

fn unknown(failure: Problem) -> Unhandled {
    let dead_letters = Figure::unknown(failure.clone());
    Unhandled { retries: Retries::unknown(failure), dead_letters, ..Unhandled::default() }
}
