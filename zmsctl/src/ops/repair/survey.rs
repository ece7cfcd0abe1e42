//! Collects the evidence about a topic from the registry and its clients.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::{StreamExt, TryStreamExt, stream};
use zms_core::{
    metadata::path,
    migration::{
        CutoverOffsets, Record,
        restore::{CopyState, Doubt, Evidence, GroupEvidence, KeptRoute, locate},
    },
};
use zms_sdk_client::{ClusterName, GroupName, TopicName};
use zms_sdk_operator::admin::{AdminError, GroupMeta, LiveClient, StrayClient, TopicMeta};

use crate::{
    ops::{CONCURRENCY, inventory::Inventory, problem::Problem, registry::snapshot::Snapshot},
    text::first_few,
};

pub(crate) struct Surveyor<'a> {
    pub(super) inventory: &'a Inventory<'a>,
    pub(super) snapshot: Snapshot,
    /// The registered groups of each topic.
    groups: BTreeMap<TopicName, Vec<GroupName>>,
    /// The consumers that keep a route, and the clients without an entry, by the topic that they use.
    keeping: BTreeMap<TopicName, Vec<StrayClient>>,
}

/// The facts that the survey has read about one topic.
pub(crate) struct Survey {
    pub(crate) topic: TopicName,
    pub(crate) entry: Option<TopicMeta>,
    pub(crate) record_version: Option<i32>,
    pub(crate) strays: Vec<StrayClient>,
    pub(crate) evidence: Evidence,
    /// The reason for each cluster that could not be read.
    pub(crate) unread: BTreeMap<ClusterName, Problem>,
}

impl<'a> Surveyor<'a> {
    /// Reads the entries, and the clients that cannot be found through their topic's entry.
    pub(crate) async fn new(inventory: &'a Inventory<'a>, only: Option<&TopicName>) -> Result<Self, Problem> {
        let admin = &inventory.admin;
        let (snapshot, _) = Snapshot::read_permitted(admin.registry(), only).await?;
        let mut groups = BTreeMap::<_, Vec<_>>::new();
        let mut names = Vec::new();
        for (name, entry) in snapshot.groups.readable() {
            let Ok(name) = GroupName::new(name) else { continue };
            for topic in entry.topic_names() {
                groups.entry(topic).or_default().push(name.clone());
            }
            names.push(name);
        }
        let members = stream::iter(names).map(async |group| match admin.members(&group).await {
            Err(AdminError::Missing { .. }) => Ok(Vec::new()),
            members => members,
        });
        let members: Vec<LiveClient> = members.buffered(CONCURRENCY).try_concat().await?;
        let mut keeping = BTreeMap::<_, Vec<_>>::new();
        for client in admin.unlisted_clients().await?.into_iter().chain(members) {
            if let Some(route) = client.kept_route() {
                keeping
                    .entry(route.topic.clone())
                    .or_default()
                    .extend(StrayClient::unlisted(&client, &route.topic));
            }
        }
        Ok(Self { inventory, snapshot, groups, keeping })
    }

    /// Returns the registered topics, and those that only clients know.
    pub(crate) fn topics(&self) -> BTreeSet<TopicName> {
        let registered = self.snapshot.topics.filled.keys().filter_map(|name| name.parse().ok());
        registered.chain(self.keeping.keys().cloned()).collect()
    }

    /// Returns whether the registry has the topic on `cluster`.
    pub(crate) fn is_listed_on(&self, topic: &TopicName, cluster: &ClusterName) -> bool {
        self.snapshot.topics.usable(topic).is_some_and(|entry| entry.cluster == *cluster)
    }

    /// Reads everything about a topic.
    pub(crate) async fn survey(&self, topic: &TopicName) -> Result<Survey, Problem> {
        let mut survey = self.in_registry(topic).await?;
        Box::pin(self.add_copies(&mut survey)).await;
        Ok(survey)
    }

    /// Like [`survey`](Self::survey), but reads other clusters only if a client or the topic's own cluster
    /// gives a reason.
    pub(crate) async fn survey_if_doubtful(&self, topic: &TopicName) -> Result<Survey, Problem> {
        let mut survey = self.in_registry(topic).await?;
        if survey.evidence.claims.is_empty() && !self.is_closed_or_gone(&survey).await {
            return Ok(survey);
        }
        Box::pin(self.add_copies(&mut survey)).await;
        // A running migration may have fenced the copy since its record was read.
        let now = self.inventory.admin.registry().read(&path::migration(topic)).await?;
        if now.map(|node| node.version) != survey.record_version {
            survey.evidence.copies.clear();
        }
        Ok(survey)
    }

    /// The record is read first, so that a repair fails if a migration starts after any of these reads.
    async fn in_registry(&self, topic: &TopicName) -> Result<Survey, Problem> {
        let admin = &self.inventory.admin;
        let (record_path, offsets_path) = (path::migration(topic), path::migration_offsets(topic));
        let node = admin.registry().read(&record_path).await?;
        let mut evidence = Evidence::default();
        if let Some(node) = &node {
            evidence.record =
                Record::parse(&record_path, &node.data).map_err(AdminError::from)?.unwrap_or_default();
            evidence.history = self.inventory.context.migration_history(topic).await?;
            let offsets = admin.registry().read(&offsets_path).await?;
            evidence.offsets =
                offsets.and_then(|node| CutoverOffsets::parse(&offsets_path, &node.data).ok()?);
        }
        let entry = match admin.topic(topic).await {
            Err(AdminError::Missing { .. }) => None,
            entry => Some(entry?),
        };
        evidence.entry = entry.as_ref().map(|entry| entry.cluster.clone());
        let (mut strays, has_followers) = admin.stray_clients(topic, None).await?;
        evidence.has_followers = has_followers;
        strays.extend(self.keeping.get(topic).into_iter().flatten().cloned());
        for group in self.groups.get(topic).into_iter().flatten().filter(|it| !self.has_left_topic(it, topic))
        {
            // The members that keep their routes are among those added above.
            let (_, has_followers) = admin.stray_clients(topic, Some(group)).await?;
            evidence.has_followers |= has_followers;
            let entry = self.snapshot.groups.usable(group).and_then(|entry| entry.for_topic(topic));
            let is_broadcast = entry.as_ref().is_some_and(|entry| entry.broadcast);
            let cluster = entry.map(|entry| entry.cluster);
            evidence
                .groups
                .insert(group.clone(), GroupEvidence { cluster, is_broadcast, ..GroupEvidence::default() });
        }
        for route in strays.iter().map(|stray| &*stray.route) {
            evidence.claims.push(route.claim());
            if let Some((group, entry)) = route.group.clone().zip(route.group_entry()) {
                evidence.groups.insert(
                    group,
                    GroupEvidence { is_broadcast: entry.broadcast, ..GroupEvidence::default() },
                );
            }
        }
        let record_version = node.map(|node| node.version);
        Ok(Survey { topic: topic.clone(), entry, record_version, strays, evidence, unread: BTreeMap::new() })
    }

    /// Returns whether the members of `group` have an entry that no longer names `topic`.
    fn has_left_topic(&self, group: &GroupName, topic: &TopicName) -> bool {
        let routes = self.keeping.values().flatten().filter(|it| it.group.as_ref() == Some(group));
        let mut entries = routes.filter_map(|it| it.route.group_entry());
        entries.any(|entry| entry.for_topic(topic).is_none())
    }
}

impl Survey {
    /// Returns the routes that clients keep, the one with the latest knowledge last.
    fn kept_routes(&self) -> Vec<&KeptRoute> {
        let mut routes: Vec<_> = self.strays.iter().map(|stray| &*stray.route).collect();
        routes.sort_by_cached_key(|route| route.claim().record.last_event_ms());
        routes
    }

    pub(super) fn kept_topic(&self) -> Option<TopicMeta> {
        self.kept_routes().into_iter().rev().find_map(KeptRoute::topic_entry)
    }

    pub(super) fn kept_groups(&self) -> BTreeMap<GroupName, GroupMeta> {
        self.kept_routes()
            .into_iter()
            .filter_map(|route| route.group.clone().zip(route.group_entry()))
            .collect()
    }

    /// Completes the sentence "topic orders …" with what shows that the registry is out of date, if anything does.
    pub(crate) fn sign_of_restore(&self) -> Option<String> {
        let evidence = &self.evidence;
        let keeping: Vec<_> = self.strays.iter().map(ToString::to_string).collect();
        if !keeping.is_empty() {
            let keeping: Vec<_> = keeping.iter().map(String::as_str).collect();
            return Some(format!("has clients that do not follow the registry: {}", first_few(&keeping)));
        }
        let listed =
            evidence.listed().filter(|_| !evidence.copies.is_empty() && !evidence.is_listed_on_purpose())?;
        let state = match evidence.state(listed) {
            CopyState::Missing => "does not exist",
            CopyState::Fenced => "has a write fence",
            CopyState::Open | CopyState::Unread => return None,
        };
        let open = match locate(evidence) {
            Ok(home) if home != *listed => home.to_string(),
            Err(Doubt::Several(open)) => {
                open.iter().map(ClusterName::as_str).collect::<Vec<_>>().join(" and ")
            }
            _ => return None,
        };
        Some(format!("{state} on cluster {listed}, which its entry names, and accepts writes on {open}"))
    }
}
