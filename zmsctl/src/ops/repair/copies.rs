//! Collects the evidence about a topic from the brokers of every cluster.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use futures_util::future::join_all;
use zms_core::{
    migration::{
        AclFence, ConfigFence, FenceQuery, WriteFence, is_fence_config,
        restore::{CopyEvidence, CopyState, Evidence, GroupEvidence},
    },
    stats::statistics::is_internal,
};
use zms_sdk_client::{ClusterName, GroupName, TopicName, engine::inspect::Committer};

use super::survey::{Survey, Surveyor};
use crate::{
    ops::{
        brokers::{Brokers, endpoint::has_engine},
        inventory::{Topic, TopicCopy},
        problem::Problem,
    },
    time::now_ms,
};

/// The first age at which two copies are compared. A topic that is in use has a record of this age.
const RECENT: Duration = Duration::from_secs(10);

/// A copy that exists, with the offsets that the topic's groups have there.
struct Found {
    copy: TopicCopy,
    evidence: CopyEvidence,
    offsets: BTreeMap<GroupName, BTreeMap<usize, i64>>,
}

impl Surveyor<'_> {
    /// Other checks report a cluster that cannot be read.
    pub(super) async fn is_closed_or_gone(&self, survey: &Survey) -> bool {
        let Some(listed) = survey.evidence.listed().filter(|_| self.snapshot.clusters.filled.len() > 1)
        else {
            return false;
        };
        let read = async {
            let brokers = &self.inventory.cluster(listed).await?.brokers;
            Ok::<_, Problem>(
                brokers.topic(&survey.topic).await?.is_none() || brokers.is_closed(&survey.topic).await?,
            )
        };
        read.await.unwrap_or(false)
    }

    pub(super) async fn add_copies(&self, survey: &mut Survey) {
        let Survey { topic: name, entry, evidence, unread, .. } = survey;
        let (record, history) = (evidence.record.clone(), evidence.history.clone());
        let topic = Arc::new(Topic { name: name.clone(), entry: entry.clone(), record, history });
        let clusters = self.clusters_for(evidence);
        let reads = join_all(clusters.iter().map(|cluster| self.read_copy(&topic, cluster, evidence))).await;
        let mut copies: Vec<TopicCopy> = Vec::new();
        for (cluster, read) in clusters.into_iter().zip(reads) {
            let copy = match read {
                // Two entries may name the same brokers.
                Ok(Some(it))
                    if copies.iter().any(|other| other.cluster.brokers.id == it.copy.cluster.brokers.id) =>
                {
                    continue;
                }
                Ok(Some(found)) => {
                    for (group, offsets) in found.offsets {
                        evidence.groups.entry(group).or_default().offsets.insert(cluster.clone(), offsets);
                    }
                    copies.push(found.copy);
                    found.evidence
                }
                Ok(None) => CopyEvidence::default(),
                Err(problem) => {
                    unread.insert(cluster.clone(), problem);
                    CopyEvidence { state: CopyState::Unread, ..CopyEvidence::default() }
                }
            };
            evidence.copies.insert(cluster, copy);
        }
        for copy in &copies {
            let cluster = copy.cluster.name();
            let mut found = evidence.copies[cluster].clone();
            let read = async {
                if copies.len() > 1 {
                    self.add_unregistered_groups(copy, evidence).await?;
                }
                compare(copy, &copies, evidence, &mut found).await
            };
            if let Err(problem) = read.await {
                unread.insert(cluster.clone(), problem);
                found.state = CopyState::Unread;
            }
            evidence.copies.insert(cluster.clone(), found);
        }
    }

    /// Returns the clusters that may have the topic. Those that the clients or the entry name come first.
    fn clusters_for(&self, evidence: &Evidence) -> Vec<ClusterName> {
        let is_named = |name: &ClusterName| {
            evidence.listed() == Some(name) || evidence.claims.iter().any(|claim| claim.cluster == *name)
        };
        let mut clusters: Vec<ClusterName> =
            self.snapshot.clusters.filled.keys().filter_map(|name| name.parse().ok()).collect();
        // No topic can have migrated to another kind of broker.
        clusters.retain(|name| {
            is_named(name) || self.snapshot.clusters.usable(name).is_none_or(|it| has_engine(name, it))
        });
        clusters.sort_by_key(|name| (!is_named(name), evidence.listed() == Some(name)));
        clusters
    }

    async fn read_copy(
        &self,
        topic: &Arc<Topic>,
        cluster: &ClusterName,
        known: &Evidence,
    ) -> Result<Option<Found>, Problem> {
        let Some(copy) = self.inventory.copy(topic, cluster).await? else { return Ok(None) };
        let (brokers, name) = (&copy.cluster.brokers, topic.name.as_str());
        let mut evidence = CopyEvidence {
            state: if brokers.is_closed(&topic.name).await? { CopyState::Fenced } else { CopyState::Open },
            logs: copy.logs.iter().map(|log| log.low..log.high).collect(),
            is_ours: is_internal(name),
            is_gated: topic.entry.iter().flat_map(|entry| &entry.gate).any(|gate| gate.cluster == *cluster),
            ..CopyEvidence::default()
        };
        let mut offsets = BTreeMap::new();
        for group in known.groups.keys() {
            let found = brokers.group(group.as_str()).await?;
            evidence.is_ours |= found.has_own_progress(name) || found.has_commit_by(name, Committer::Sdk);
            let positions = found.positions(name);
            offsets.extend((!positions.is_empty()).then(|| (group.clone(), positions)));
        }
        // A dead-letter topic has no reader, but it migrates with the topics of its group.
        for group in self.groups_with_dead_letters_in(&topic.name) {
            let found = brokers.group(group).await?;
            evidence.is_ours |= found.offsets.keys().any(|topic| found.has_commit_by(topic, Committer::Sdk));
        }
        if !evidence.is_ours && known.listed() != Some(cluster) {
            let is_other = |reader: &&str| known.groups.keys().all(|group| group.as_str() != *reader);
            evidence.has_other_readers =
                copy.consumers().await.map_or(true, |readers| readers.iter().any(is_other));
        }
        Ok(Some(Found { copy, evidence, offsets }))
    }

    /// A stopped group that is newer than the backup has neither an entry nor a member to publish one.
    async fn add_unregistered_groups(
        &self,
        copy: &TopicCopy,
        evidence: &mut Evidence,
    ) -> Result<(), Problem> {
        for (name, offsets) in copy.sdk_offsets().await? {
            let Some(name) = GroupName::new(name).ok().filter(|it| !self.snapshot.groups.contains(it)) else {
                continue;
            };
            let unregistered = || GroupEvidence { is_unregistered: true, ..GroupEvidence::default() };
            evidence
                .groups
                .entry(name)
                .or_insert_with(unregistered)
                .offsets
                .insert(copy.cluster.name().clone(), offsets);
        }
        Ok(())
    }

    fn groups_with_dead_letters_in(&self, topic: &TopicName) -> Vec<&str> {
        let groups = self.snapshot.groups.readable();
        groups
            .filter(|(_, entry)| entry.dead_letter_topic.as_ref() == Some(topic))
            .map(|(name, _)| name)
            .collect()
    }
}

/// Adds the facts about `copy` that depend on the topic's other copies.
async fn compare(
    copy: &TopicCopy,
    all: &[TopicCopy],
    evidence: &Evidence,
    found: &mut CopyEvidence,
) -> Result<(), Problem> {
    let mut open = all.iter().filter(|it| evidence.state(it.cluster.name()) == CopyState::Open);
    if found.state == CopyState::Fenced {
        let model = open.find(|it| evidence.copies[it.cluster.name()].is_ours).map(|it| &*it.cluster.brokers);
        found.fence = fence_on(copy, model).await?;
    } else if let Some(listed) = open.find(|it| evidence.listed() == Some(it.cluster.name()))
        && listed.cluster.name() != copy.cluster.name()
        && !is_unread_former(copy, evidence)
    {
        found.has_later_record = has_later_record(copy, listed).await?;
    }
    Ok(())
}

/// Returns whether the topic has left the copy, and no group has read it since. Recent records then come from
/// a producer that has stayed there.
fn is_unread_former(copy: &TopicCopy, evidence: &Evidence) -> bool {
    let cluster = copy.cluster.name();
    let past =
        evidence.history.left(cluster).filter(|_| evidence.record.has_left(&evidence.history, cluster));
    past.is_some_and(|past| {
        let end = |partition: usize| past.final_to.get(partition).or(past.drain_to.get(partition)).copied();
        let mut offsets = evidence.groups.values().filter_map(|group| group.offsets.get(cluster)).flatten();
        offsets.all(|(partition, offset)| end(*partition).is_none_or(|end| *offset <= end))
    })
}

/// Searches for an age at which only one of the copies has a record.
async fn has_later_record(copy: &TopicCopy, other: &TopicCopy) -> Result<bool, Problem> {
    let has_record =
        async |copy: &TopicCopy, age| Ok::<_, Problem>(copy.offsets_since(age).await? != copy.ends());
    let (mut neither, mut both, mut age) = (Duration::ZERO, Duration::from_millis(now_ms()), RECENT);
    while copy.records() > 0 && both.saturating_sub(neither) > Duration::from_millis(1) {
        match tokio::try_join!(has_record(copy, age), has_record(other, age))? {
            (false, false) => neither = age,
            (true, true) => both = age,
            (is_later, _) => return Ok(is_later),
        }
        age = (neither + both) / 2;
    }
    Ok(false)
}

/// Describes a fence that no record describes. The settings that it has replaced are lost, but a migration
/// has copied them to its target, the `model`.
async fn fence_on(copy: &TopicCopy, model: Option<&Brokers>) -> Result<Option<WriteFence>, Problem> {
    let (brokers, topic) = (&copy.cluster.brokers, &copy.topic.name);
    if !brokers.capabilities().topic_settings || copy.topic.record.has_fenced(copy.cluster.name()) {
        return Ok(None);
    }
    let settings = brokers.settings(topic).await?;
    let mut fence = WriteFence::default();
    if is_fence_config(&settings) {
        let mut previous = match model.filter(|it| it.capabilities().topic_settings) {
            Some(model) => model.settings(topic).await?,
            None => BTreeMap::new(),
        };
        let config = fence.config.insert(ConfigFence::default());
        config.is_limit_only =
            !config.settings().iter().all(|(name, value)| settings.get(*name).is_some_and(|it| it == value));
        config.previous_limit = previous.remove(ConfigFence::LIMIT);
        config.previous_compression = previous.remove(ConfigFence::COMPRESSION);
    }
    let (name, mut query) = (topic.clone(), FenceQuery::new(copy.cluster.name().clone()));
    query.is_chosen = true;
    let support = brokers.request("cannot read the topic's ACLs", move |it| {
        it.migration.fence_support(&name, &query, it.timeout)
    });
    let is_denied = support.await?.is_some_and(|support| support.acl.is_ok_and(|acl| !acl.adds_deny));
    if is_denied || fence.config.is_none() {
        fence.acl.insert(AclFence::default()).adds_deny = true;
    }
    Ok(Some(fence))
}
