//! Deletes a topic on every cluster, and in the registry.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use futures_util::future::join_all;
use zms_core::{
    metadata::path,
    migration::{DeletionLock, Owner, Record},
    zmsctl,
};
use zms_sdk_client::{
    ClusterName, TopicName,
    registry::port::{Op, SharedRegistry},
};
use zms_sdk_operator::{
    admin::{Admin, AdminError, Safety},
    migration::Check,
};

use super::{
    AUTO_CREATION, DISABLE_AUTO_CREATION, check_consumers, check_deletable, delete_copy, lock, unknown,
};
use crate::{
    context::Context,
    error::CommandError,
    ops::{
        failure_topics::links::Role,
        inventory::{Inventory, Removal, Topic, TopicCopy, internal_names::has_internal_name, loss::Loss},
        problem::Problem,
        registry::migration_nodes::has_content,
    },
    text::first_few,
};

const USERS: &str = "registry";
const CLUSTERS: &str = "clusters";
const CONSUMERS: &str = "consumers";
const PRODUCERS: &str = "producers";
/// A record of this age suggests a producer that is not registered.
const RECENT: Duration = Duration::from_secs(600);

/// The facts about the topic.
pub(crate) struct Deletion {
    basis: DeletionLock,
    topic: Arc<Topic>,
    /// Each with its unhandled records. The topic's own cluster is last, so that a failure leaves the topic
    /// usable.
    pub(crate) copies: Vec<(TopicCopy, Vec<Loss>)>,
    /// The registered clusters on which a migration has fenced the topic.
    fenced: Vec<ClusterName>,
    pub(crate) checks: Vec<Check>,
}

impl Deletion {
    pub(crate) async fn examine(context: &Context, name: &TopicName) -> Result<Self, CommandError> {
        let inventory = &Inventory::new(context).await?;
        let admin = &inventory.admin;
        let basis = lock::read(admin.registry(), name).await?;
        // `topic remove` leaves the record, which still names the clusters.
        if !has_content(&basis.record) {
            admin.topic(name).await?;
        }
        let topic = inventory.topic(name).await?;
        let mut clusters: Vec<ClusterName> =
            admin.clusters().await?.iter().filter_map(|it| it.name.parse().ok()).collect();
        clusters.sort_by_key(|cluster| (topic.is_expected_on(cluster), topic.home() == Some(cluster)));
        let mut deletion = Self {
            copies: Vec::new(),
            fenced: clusters.iter().filter(|cluster| basis.record.has_fenced(cluster)).cloned().collect(),
            checks: vec![check_users(admin, name, topic.entry.is_some()).await?],
            topic: Arc::clone(&topic),
            basis,
        };
        let copies = join_all(clusters.iter().map(|cluster| inventory.copy(&topic, cluster))).await;
        // Of several entries for the same brokers, the one that the topic uses comes first.
        let mut ids = BTreeSet::new();
        for (cluster, copy) in clusters.iter().zip(copies).rev() {
            match copy {
                Ok(Some(copy)) if ids.insert(copy.cluster.brokers.id.clone()) => {
                    Box::pin(deletion.add(inventory, copy)).await;
                }
                Ok(_) => {}
                Err(problem) => deletion.add_unread(cluster, &problem),
            }
        }
        deletion.copies.reverse();
        if has_internal_name(name.as_str()) {
            let detail = "the name suggests that a broker or a service keeps its state here, without a group";
            deletion.checks.push(Check::warn(CONSUMERS, detail, "make sure that nothing needs the topic"));
        }
        Ok(deletion)
    }

    async fn add(&mut self, inventory: &Inventory<'_>, copy: TopicCopy) {
        let cluster = copy.cluster.name();
        match inventory.owner(&copy).await {
            Ok(Owner::Ours) => {}
            Ok(Owner::Nobody) if self.topic.is_expected_on(cluster) => {}
            Ok(_) => {
                let detail = format!(
                    "a topic of this name on {cluster} is left alone, because nothing shows that it is ours"
                );
                let remedy = format!(
                    "if it is, first run: {}",
                    zmsctl!("topic set {} --adopt {}", self.topic.name, cluster)
                );
                return self.checks.push(Check::warn(CLUSTERS, detail, remedy));
            }
            Err(problem) => return self.add_unread(cluster, &problem),
        }
        self.checks.extend(check_deletable(&copy).await);
        self.checks.extend(check_consumers(CONSUMERS, &copy).await);
        if self.topic.is_routed_to(cluster) {
            self.checks.extend(check_producers(&copy).await);
        }
        // The copies that were added earlier state their records themselves.
        let survivors: Vec<_> = self.copies.iter().map(|(copy, _)| copy.cluster.name().clone()).collect();
        let losses = match inventory.losses(&copy, Removal::Whole { survivors: &survivors }).await {
            Ok(losses) if losses.is_empty() => {
                self.checks.push(Check::pass(CONSUMERS, format!("no record on {cluster} is unhandled")));
                losses
            }
            Ok(losses) => losses,
            Err(problem) => {
                self.checks.push(unknown(CONSUMERS, &problem));
                Vec::new()
            }
        };
        for loss in &losses {
            let detail = format!("{loss} on {cluster} will be lost");
            self.checks.push(Check::warn(CONSUMERS, detail, "make sure that nobody needs them"));
        }
        self.copies.push((copy, losses));
    }

    fn add_unread(&mut self, cluster: &ClusterName, problem: &Problem) {
        self.checks.push(if self.topic.is_expected_on(cluster) {
            unknown(CLUSTERS, problem)
        } else {
            let detail = format!(
                "{cluster}, where the registry does not expect the topic, was not searched: {problem}"
            );
            Check::warn(CLUSTERS, detail, "delete it with that cluster's own tools if it is unused")
        });
    }

    /// Returns whether both examinations have found the same copies with the same records.
    fn has_same_records(&self, other: &Self) -> bool {
        let ends = |(copy, _): &(TopicCopy, _)| (copy.cluster.name().clone(), copy.ends());
        self.copies.iter().map(ends).eq(other.copies.iter().map(ends))
    }

    /// Deletes the topic, unless it differs from the one that the operator has `confirmed`.
    pub(crate) async fn carry_out(&self, context: &Context, confirmed: &Self) -> Result<(), Problem> {
        if !self.has_same_records(confirmed) {
            return Err(Problem::refused(format!(
                "nothing was deleted, because {} has received records or changed meanwhile",
                self.topic.name
            )));
        }
        let admin = context.admin().await?;
        lock::hold(&self.basis, admin.registry(), &self.topic.name, self.delete(context, &admin)).await
    }

    /// The registry comes last, because a repetition needs it to find the copies.
    async fn delete(&self, context: &Context, admin: &Admin) -> Result<(), Problem> {
        let topic = &self.topic.name;
        for (copy, _) in &self.copies {
            delete_copy(copy).await?;
        }
        let migrator = context.migrator().await?;
        for cluster in &self.fenced {
            // This removes the ACLs of the fence, which outlive the topic.
            migrator.reopen(topic, cluster).await.map_err(CommandError::from)?;
        }
        if self.topic.entry.is_some() {
            admin.remove_topic(topic, Safety::Checked).await?;
        }
        let deleted: Vec<_> = self.copies.iter().map(|(copy, _)| copy.cluster.name().clone()).collect();
        forget_migrations(admin.registry(), topic, &deleted).await
    }
}

async fn check_users(admin: &Admin, topic: &TopicName, is_registered: bool) -> Result<Check, AdminError> {
    let mut users = Vec::new();
    for entry in admin.groups().await? {
        let meta = entry.meta.map_err(AdminError::Unreadable)?;
        let takes_dead_letters = topic.as_str().strip_prefix("dlq.") == Some(&entry.name);
        let links = |group: &_| Role::ALL.iter().any(|role| role.topic_of(group) == Some(topic));
        if meta
            .is_some_and(|group| takes_dead_letters || links(&group) || group.topic_names().contains(topic))
        {
            users.push(format!("group {}", entry.name));
        }
    }
    if is_registered {
        users.extend(admin.producers(topic).await?.iter().map(|client| format!("producer {}", client.node)));
    }
    Ok(match &users.iter().map(String::as_str).collect::<Vec<_>>()[..] {
        [] => Check::pass(USERS, "no group or producer is registered for the topic"),
        users => Check::block(
            USERS,
            format!("the topic is in use by {}", first_few(users)),
            "stop the services, and remove each group: zmsctl group remove NAME; for a group that only sends \
             failures there: zmsctl group set NAME with --retries false or --dead-letters false",
        ),
    })
}

/// Warns of the producers that the registry cannot show.
async fn check_producers(copy: &TopicCopy) -> Vec<Check> {
    let cluster = copy.cluster.name();
    let stop = "make sure that every producer has stopped";
    let recent = match copy.offsets_since(RECENT).await {
        Ok(offsets) if offsets == copy.ends() => None,
        Ok(_) => {
            Some(format!("the newest record on {cluster} is less than {} minutes old", RECENT.as_secs() / 60))
        }
        Err(problem) => Some(format!("the age of the newest record is unknown: {problem}")),
    };
    let creation = match copy.cluster.creates_topics().await {
        Ok(false) => None,
        Ok(true) => Some(format!(
            "the brokers of {cluster} create missing topics, so a producer that is not registered would create this \
             one again, and its records would be acknowledged and never consumed"
        )),
        Err(problem) => Some(problem.to_string()),
    };
    let recent = recent.map(|detail| Check::warn(PRODUCERS, detail, stop));
    let creation = creation
        .map(|detail| Check::warn(AUTO_CREATION, detail, format!("{stop}, or {DISABLE_AUTO_CREATION}")));
    recent.into_iter().chain(creation).collect()
}

/// Keeps a later topic of this name from inheriting offsets, fences and barriers. The record's node stays,
/// because its version must never start again. It counts the `deleted` copies, so that the logs of a later topic
/// get other ids.
async fn forget_migrations(
    registry: &SharedRegistry,
    topic: &TopicName,
    deleted: &[ClusterName],
) -> Result<(), Problem> {
    let record = path::migration(topic);
    let children = registry.children(&record).await?.unwrap_or_default();
    for child in children.iter().filter(|child| !DeletionLock::is_node(child)) {
        let path = format!("{record}/{child}");
        if let Some(node) = registry.read(&path).await? {
            registry.delete(&path, node.version).await?;
        }
    }
    let Some(node) = registry.read(&record).await? else { return Ok(()) };
    let parse = |data: &[u8]| Record::parse(&record, data).ok().flatten().unwrap_or_default();
    let mut blank = parse(DeletionLock::BLANK_RECORD);
    blank.succeed(&parse(&node.data), deleted);
    Ok(registry.commit(vec![Op::Set { path: record, data: blank.encode(), version: node.version }]).await?)
}
