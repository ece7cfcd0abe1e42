//! Keeps the topics of a group together: topics that share a group are *linked*, and migrate in one command.
//!
//! Each topic still has its own migration. A group whose topics are on different clusters consumes all of them, so an
//! interruption or an abort is safe, and these checks need not be atomic with the start.

use std::collections::BTreeSet;

use futures_util::future::try_join_all;
use zms_core::{
    metadata::{
        MetaError, TopicMeta,
        name::{ClusterName, TopicName},
        path,
    },
    migration::{Cause, Check, CheckStatus, JointMigration, Mode, Phase, Record, Remedy, Risk},
};
use zms_sdk_client::registry::port::RegistryError;

use super::{DrainCache, Preflight, context::Context};
use crate::migration::{
    error::MigrationError,
    groups::Binding,
    hand_over::PlainLink,
    inventory::SCAN_AGE,
    migrator::Migrator,
    options::{MigrationOptions, PreflightScope},
    shared::Shared,
    text::first_few,
};

pub(super) const NAME: &str = "linked-topics";

/// The topics that have to migrate together, and the groups that link them.
struct Linked {
    /// Includes the topic itself.
    topics: BTreeSet<TopicName>,
    groups: BTreeSet<String>,
}

pub(super) async fn checks(context: &Context<'_>) -> Vec<Check> {
    if context.options.checks != PreflightScope::All {
        return Vec::new();
    }
    let is_linked = context.state.groups.values().any(|entry| entry.value.has_several_topics());
    let of_registered = if is_linked { Some(check(context, &[]).await) } else { None };
    if context.is_forced() {
        return Vec::from_iter(of_registered);
    }
    let scan = context.source_groups().await;
    let plain = match scan.plain_links(context.shared).await {
        Ok(plain) if is_linked || plain.iter().any(|it| it.topics.contains(context.topic)) => plain,
        Ok(_) => return Vec::new(),
        Err(error) => return vec![unreadable(&error)],
    };
    let of_all = check(context, plain).await;
    let may_strand =
        of_all.status == CheckStatus::Block && of_registered.is_none_or(|it| it.status == CheckStatus::Pass);
    vec![if may_strand { of_all.unless_accepted(Risk::StrandedConsumers) } else { of_all }]
}

fn unreadable(error: &RegistryError) -> Check {
    Check::block(
        NAME,
        format!("the other topics of its groups cannot be read: {error}"),
        "run the command again",
    )
}

async fn check(context: &Context<'_>, plain: &[PlainLink]) -> Check {
    let Context { topic, target, .. } = *context;
    let Linked { topics, groups } = match linked(context.shared, topic, target, plain).await {
        Ok(linked) => linked,
        Err(error) => return unreadable(&error),
    };
    let is_left = |other: &&TopicName| *other != topic && !context.batch.topics.contains_key(*other);
    let left: Vec<_> = topics.iter().filter(is_left).map(TopicName::as_str).collect();
    if left.is_empty() {
        let detail = format!("the other topics of its groups migrate with it, or are on {target}");
        return Check::pass(NAME, detail);
    }
    let detail = format!(
        "{topic} must migrate together with {}, because groups consume several of them: {}",
        left.join(", "),
        first_few(groups)
    );
    Check::block(NAME, detail, joint_migration(topics, context.options)).because(Cause::LinkedTopics)
}

fn joint_migration(topics: BTreeSet<TopicName>, options: &MigrationOptions) -> Remedy {
    Remedy::Migrate(Box::new(JointMigration {
        topics: topics.into_iter().collect(),
        to: options.to.clone(),
        mode: options.mode.clone(),
        accepts_legacy: options.accepts_legacy,
        copies_history: options.copies_history,
        history_loaders: options.history_loaders.clone(),
        // A risk of loss needs a decision for each topic.
        accepted: Vec::from_iter(Some(Risk::ConsumerRestarts).filter(|risk| options.accepts(*risk))),
        awaits_producers: options.awaits_producers(),
    }))
}

/// Checks a topic of `batch` and the topics that are linked to it, each once, so that none starts unless all can. Returns
/// its results and all of those topics, or `None` if it has no linked topic in the batch.
pub(in crate::migration) async fn preflight_linked(
    migrator: &Migrator,
    topic: &TopicName,
    options: &MigrationOptions,
    batch: &DrainCache,
) -> Result<Option<(Preflight, Vec<TopicName>)>, MigrationError> {
    let shared = &migrator.shared.patient();
    let mut plain = Vec::new();
    if options.mode != Mode::Forced
        && !options.accepts(Risk::StrandedConsumers)
        && let Some(Ok(entry)) = entry(shared, topic).await?
    {
        let scan = batch.groups.get(&shared.clusters, &entry.cluster, SCAN_AGE).await;
        plain = scan.plain_links(shared).await?.to_vec();
    }
    let Linked { topics, .. } = linked(shared, topic, &options.to, &plain).await?;
    let together: Vec<_> = topics.iter().filter_map(|topic| batch.topics.get_key_value(topic)).collect();
    if together.len() < 2 || !batch.contains(topic) {
        return Ok(None);
    }
    let family = together.iter().map(|(topic, _)| (*topic).clone()).collect();
    let results = try_join_all(together.into_iter().map(|(topic, listed)| async move {
        let options = listed.options.as_ref().unwrap_or(options);
        let result =
            listed.checked.get_or_try_init(|| Box::pin(migrator.preflight_in(topic, options, batch))).await;
        result.map(|result| (topic, result))
    }));
    let (own, others): (Vec<_>, Vec<_>) = results.await?.into_iter().partition(|(name, _)| *name == topic);
    let mut own = own.first().map_or_default(|(_, result)| Preflight::clone(result));
    let blocked = others.iter().filter(|(_, result)| !result.can_begin());
    let blocked: Vec<_> = blocked.map(|(name, _)| (*name).clone()).collect();
    if own.can_begin() && !blocked.is_empty() {
        let names = blocked.iter().map(TopicName::as_str).collect::<Vec<_>>().join(", ");
        let detail = format!("{topic} must migrate together with {names}, which cannot start");
        own.checks.retain(|check| check.name != NAME);
        own.push(Check::block(NAME, detail, Remedy::ResolveBlocksOf(blocked)), options);
    }
    Ok(Some((own, family)))
}

/// Follows groups from topic to topic, but not through a topic that needs no migration to `target`.
async fn linked(
    shared: &Shared,
    topic: &TopicName,
    target: &ClusterName,
    plain: &[PlainLink],
) -> Result<Linked, RegistryError> {
    let bindings = shared.groups.read().await?;
    let mut groups: Vec<_> = plain.iter().map(|link| (&link.group, &link.topics)).collect();
    for (name, binding) in bindings.iter() {
        if let Binding::To(_, topics, _) = binding {
            groups.push((name, topics));
        }
    }
    let mut linked = Linked { topics: [topic.clone()].into(), groups: BTreeSet::new() };
    let (mut seen, mut pending) = (BTreeSet::from([topic]), vec![topic]);
    while let Some(current) = pending.pop() {
        for &(group, topics) in &groups {
            if topics.len() < 2 || !topics.contains(current) {
                continue;
            }
            linked.groups.insert(group.clone());
            for other in topics {
                if seen.insert(other) && needs_migration(shared, other, target).await? {
                    linked.topics.insert(other.clone());
                    pending.push(other);
                }
            }
        }
    }
    Ok(linked)
}

/// Returns `false` if the topic is on `target`, is migrating there, or is not in the registry.
async fn needs_migration(
    shared: &Shared,
    topic: &TopicName,
    target: &ClusterName,
) -> Result<bool, RegistryError> {
    let path = path::migration(topic);
    let record = shared.registry.read(&path).await?.and_then(|node| Record::parse(&path, &node.data).ok()?);
    if let Some(record) = record.filter(Record::is_running) {
        let destination = if record.phase == Phase::Closing { record.kept() } else { record.to.as_ref() };
        return Ok(destination != Some(target));
    }
    Ok(entry(shared, topic).await?.is_some_and(|entry| !entry.is_ok_and(|entry| entry.cluster == *target)))
}

async fn entry(
    shared: &Shared,
    topic: &TopicName,
) -> Result<Option<Result<TopicMeta, MetaError>>, RegistryError> {
    let path = path::topic(topic);
    Ok(shared.registry.read(&path).await?.and_then(|node| TopicMeta::parse(&path, &node.data).transpose()))
}
