//! Decides which of a cluster's groups to register, and for which topics.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::{StreamExt, stream};
use zms_core::{
    migration::{HistoryCopy, hand_over::PlainGroup},
    stats::statistics,
    zmsctl,
};
use zms_sdk_client::{
    GroupName, TopicName,
    engine::inspect::{BrokerGroup, Committer, Listing},
};
use zms_sdk_operator::admin::{Format, GroupMeta};

use super::{
    Import, left_out,
    report::{Activity, Outcome, Outcomes, Report},
};
use crate::{
    ops::{CONCURRENCY, problem::Problem},
    text::first_few,
};

/// The prefixes of the groups that a migration's own clients use.
const HELPER_PREFIXES: [&str; 2] = [HistoryCopy::GROUP_PREFIX, "zms-remainder-"];

impl Import<'_> {
    /// Fails if the groups cannot be listed. The topics must have been imported.
    pub(super) async fn groups(&self, topics: &Listing, report: &mut Report) -> Result<(), Problem> {
        let listing = self.brokers.groups().await?;
        if !listing.is_complete {
            report.warn_of_hidden("groups", self.cluster);
        }
        let imported = &report.topics;
        let outcomes = stream::iter(&listing.names).map(|name| async move {
            let (mut warning, mut found) = (None, None);
            let outcome = match self.brokers.group(name).await {
                Ok(mut group) => {
                    warning = remove_former_topics(name, &mut group, topics);
                    self.group(name, found.insert(group), topics, imported).await
                }
                Err(problem) => Err(problem),
            };
            let outcome = outcome.unwrap_or_else(|problem| Some(Outcome::Failed(problem)))?;
            Some((name.clone(), outcome, warning, found))
        });
        let outcomes: Vec<_> = outcomes.buffered(CONCURRENCY).collect().await;
        let mut registered = BTreeMap::new();
        for (name, outcome, warning, found) in outcomes.into_iter().flatten() {
            if let (Outcome::Added(_) | Outcome::Registered, Some(found)) = (&outcome, found) {
                registered.insert(name.clone(), found);
            }
            report.warnings.extend(warning.filter(|_| matches!(outcome, Outcome::Added(_))));
            report.groups.0.insert(name, outcome);
        }
        report.activity = self.activity(registered).await;
        match self.brokers.other_groups().await {
            Ok(others) => {
                for (name, protocol) in others.into_iter().filter(|(name, _)| self.matches(name)) {
                    let protocol =
                        if protocol.is_empty() { protocol } else { format!(" (protocol type {protocol})") };
                    report
                        .groups
                        .0
                        .entry(name)
                        .or_insert(left_out(format!("not a consumer group{protocol}")));
                }
            }
            // They are never registered, so only the report is incomplete.
            Err(problem) => report.warnings.push(problem.message),
        }
        Ok(())
    }

    async fn activity(&self, groups: BTreeMap<String, BrokerGroup>) -> BTreeMap<String, Activity> {
        let topics: BTreeSet<_> =
            groups.values().flat_map(|group| group.offsets.keys()).flat_map(TopicName::new).collect();
        let topics = Vec::from_iter(topics);
        let ends = self.brokers.request("cannot read the end offsets", move |it| {
            let ends = it.admin.end_offsets(&topics, it.timeout);
            let read =
                topics.iter().zip(ends).filter_map(|(topic, ends)| Some((topic.to_string(), ends.ok()?)));
            Ok(read.collect::<BTreeMap<_, _>>())
        });
        let ends = ends.await.unwrap_or_default();
        let lag = |group: &BrokerGroup| {
            let commits =
                group.offsets.iter().flat_map(|(topic, offsets)| offsets.iter().map(move |it| (topic, it)));
            let behind = commits.map(|(topic, (partition, commit))| {
                let end = ends.get(topic)?.get(usize::try_from(*partition).ok()?)?;
                Some(end.saturating_sub(commit.offset).max(0).unsigned_abs())
            });
            behind.sum()
        };
        groups
            .into_iter()
            .map(|(name, group)| (name, Activity { members: group.members.len(), lag: lag(&group) }))
            .collect()
    }

    /// Returns `None` for a group that `--match` does not select.
    async fn group(
        &self,
        name: &str,
        group: &BrokerGroup,
        existing: &Listing,
        imported: &Outcomes,
    ) -> Result<Option<Outcome>, Problem> {
        let assigned = group.members.iter().flat_map(|member| member.assignment.keys());
        let mut topics: BTreeSet<_> = group.offsets.keys().chain(assigned).map(String::as_str).collect();
        // Offsets can outlive their topic.
        topics.retain(|topic| existing.names.contains(*topic) || existing.internal.contains(*topic));
        let is_selected = if topics.is_empty() {
            self.matches(name)
        } else {
            topics.iter().any(|topic| self.matches(topic))
        };
        if !is_selected {
            return Ok(None);
        }
        let name = match GroupName::new(name) {
            Ok(name) => name,
            Err(error) => return Ok(Some(left_out(error.to_string()))),
        };
        if let Some(entry) = self.snapshot.groups.get(&name)? {
            return Ok(Some(self.registered_group(entry, &topics)));
        }
        if let Some(reason) = self.reason_to_leave_out(name.as_str(), group, &topics, imported) {
            return Ok(Some(Outcome::LeftOut(reason)));
        }
        if group.members.is_empty() && self.is_dismissed(name.as_str(), &topics).await? {
            return Ok(Some(left_out("dismissed from all of its topics")));
        }
        let names: Vec<TopicName> = topics.iter().flat_map(|topic| topic.parse()).collect();
        let Some(first) = names.first() else {
            return Ok(Some(left_out(if group.is_rebalancing {
                "its members have no assignment yet; run the import again"
            } else {
                "has neither offsets nor assigned members on any topic"
            })));
        };
        let fill = |entry: &mut GroupMeta| {
            entry.set_topics(&names);
            // The write then fails if a topic has left the cluster that holds the offsets.
            entry.set_cluster(self.cluster);
        };
        if self.add(self.admin.add_group(&name, self.format, first, fill)).await? {
            return Ok(Some(Outcome::Added(topics.into_iter().map(str::to_owned).collect())));
        }
        Ok(Some(self.registered_group(&self.admin.group(&name).await?, &topics)))
    }

    fn reason_to_leave_out(
        &self,
        name: &str,
        group: &BrokerGroup,
        topics: &BTreeSet<&str>,
        imported: &Outcomes,
    ) -> Option<String> {
        if HELPER_PREFIXES.iter().any(|prefix| name.starts_with(prefix)) || statistics::is_internal(name) {
            return Some("a helper group of this SDK or of ZMS".to_owned());
        }
        let has_commit_by = |committer| topics.iter().any(|topic| group.has_commit_by(topic, committer));
        if group.is_simple && !has_commit_by(Committer::Other) {
            let mut owners = name.match_indices('.').map(|(at, _)| &name[..at]);
            if let Some(owner) = owners.find(|owner| self.snapshot.groups.contains(owner)) {
                return Some(format!("holds the offsets of a broadcast instance of group {owner}"));
            }
            if has_commit_by(Committer::Sdk) {
                return Some(
                    "holds the offsets of a broadcast instance or standalone reader of this SDK".to_owned(),
                );
            }
        }
        // With only some of its topics, a migration would leave the group's other offsets behind.
        let missing: Vec<_> =
            topics.iter().copied().filter(|topic| !self.is_usable(topic, imported)).collect();
        if !missing.is_empty() {
            return Some(format!("consumes topics that were not imported: {}", first_few(&missing)));
        }
        (topics.len() > 1 && self.format == Format::Properties).then(|| {
            let topics = first_few(&topics.iter().copied().collect::<Vec<_>>());
            format!(
                "consumes {topics}, but an entry in ZMS's format holds one topic; unless it has ZMS's Java consumers, \
                 import it with --format json"
            )
        })
    }

    async fn is_dismissed(&self, group: &str, topics: &BTreeSet<&str>) -> Result<bool, Problem> {
        for topic in topics.iter().flat_map(|topic| TopicName::new(*topic)) {
            let path = PlainGroup::path(&topic, group);
            let node = self.admin.registry().read(&path).await?;
            if !node.is_some_and(
                |node| matches!(PlainGroup::parse(&path, &node.data), Ok(Some(it)) if it.is_dismissed),
            ) {
                return Ok(false);
            }
        }
        Ok(!topics.is_empty())
    }

    /// Whether a topic is now registered on this cluster, and not being migrated.
    fn is_usable(&self, topic: &str, imported: &Outcomes) -> bool {
        if let Some(outcome) = imported.0.get(topic) {
            return matches!(outcome, Outcome::Added(_) | Outcome::Registered);
        }
        matches!(self.snapshot.topics.get(topic), Ok(Some(entry)) if entry.cluster == *self.cluster)
            && topic.parse().is_ok_and(|topic| self.snapshot.ensure_idle(&topic).is_ok())
    }

    fn registered_group(&self, entry: &GroupMeta, topics: &BTreeSet<&str>) -> Outcome {
        if let Some(other) = entry.topic_clusters().into_iter().find(|cluster| *cluster != self.cluster) {
            return left_out(format!("registered on cluster {other}"));
        }
        let registered = entry.topic_names();
        let others = topics.iter().copied().filter(|topic| registered.iter().all(|it| it.as_str() != *topic));
        match &others.collect::<Vec<_>>()[..] {
            [] => Outcome::Registered,
            others => left_out(format!("registered without {}, which it also consumes", first_few(others))),
        }
    }
}

/// Removes the offsets on topics that none of the group's live members has, and returns a warning about them.
/// The assignments are incomplete during a rebalance, so the offsets stay then.
fn remove_former_topics(name: &str, group: &mut BrokerGroup, existing: &Listing) -> Option<String> {
    let assigned: BTreeSet<_> =
        group.members.iter().flat_map(|member| member.assignment.keys()).cloned().collect();
    let former =
        group.offsets.keys().filter(|topic| !assigned.contains(*topic) && existing.names.contains(*topic));
    let former = former.cloned().collect::<Vec<_>>().join(",");
    if group.members.is_empty() || former.is_empty() {
        return None;
    }
    if group.is_rebalancing || assigned.is_empty() {
        return Some(format!("group {name} is rebalancing; confirm that it still consumes {former}"));
    }
    group.offsets.retain(|topic, _| assigned.contains(topic));
    Some(format!(
        "group {name} has offsets on {former}, which is left out because none of its members consumes it; if a \
         stopped one does: {}",
        zmsctl!("group set {} --topic {},{}", name, Vec::from_iter(assigned).join(","), former)
    ))
}
