//! The check `engines`: what a topic loses on a target with another kind of broker.

use futures_util::future::join;
use zms_core::{
    metadata::name::GroupName,
    migration::{Check, Risk, registration::RegistrationName},
};

use super::context::Context;
use crate::{
    admin::membership::describe,
    engine::{Engines, FailureKind},
    migration::{text::first_few, write_fence::java_producers},
};

const NAME: &str = "engines";

pub(super) async fn checks(context: &Context<'_>) -> Vec<Check> {
    let Context { clusters, source, target, .. } = *context;
    let (Ok(from), Ok(to)) = join(clusters.spec(source), clusters.spec(target)).await else {
        return Vec::new();
    };
    if Engines::have_same_kind(&from, &to) {
        return Vec::new();
    }
    let mut checks = vec![Check::warn(
        NAME,
        format!(
            "{source} and {target} have different kinds of brokers, so keys change their partitions; a service without the \
             engine for {target} cannot follow, and the migration waits for it in prepare"
        ),
        "make sure that every service of the topic is built with that engine's cargo feature",
    )];
    checks.extend(java_clients(context));
    let (before, after) = join(clusters.capabilities(source), clusters.capabilities(target)).await;
    if before.delay_levels && !after.delay_levels {
        let detail = format!("{target} has no delay levels, so a send with one will fail");
        checks.push(Check::warn(NAME, detail, "make sure that no producer of the topic sets a delay level"));
    }
    let policy = context.topic_on(source).and_then(|topic| topic.settings.get("cleanup.policy"));
    if !after.topic_settings && policy.is_some_and(|policy| policy.contains("compact")) {
        let detail =
            format!("the topic is compacted, and {target} would delete the latest record of each key");
        checks.push(Check::block(NAME, detail, "choose a target that compacts topics"));
    }
    for group in context.state.groups.keys() {
        checks.extend(group_name(context, group).await);
    }
    checks
}

/// ZMS's client logs an error when its entry changes to another kind of broker, and stays where it is.
fn java_clients(context: &Context<'_>) -> Vec<Check> {
    let members = context.state.members.values().flatten();
    let consumers = members.filter(|(_, client)| client.is_none()).map(|(node, _)| node.as_str()).collect();
    let kinds = [
        ("producers", java_producers(context.state), Risk::StrandedProducers),
        ("consumers", consumers, Risk::StrandedConsumers),
    ];
    let block = |(kind, nodes, risk): (&str, Vec<&str>, Risk)| {
        let names = first_few(nodes.into_iter().map(|node| describe(&RegistrationName::parse(node))));
        let detail = format!(
            "Java {kind} ({names}) cannot change to another kind of broker, and stay on {} until they are restarted",
            context.source
        );
        let remedy = "stop them for the migration, or accept the risk and restart them after the cutover";
        Check::block(NAME, detail, remedy).unless_accepted(risk)
    };
    kinds.into_iter().filter(|(_, nodes, _)| !nodes.is_empty()).map(block).collect()
}

async fn group_name(context: &Context<'_>, group: &GroupName) -> Option<Check> {
    let error = context.clusters.group(context.target, group.as_str()).await.err()?;
    let remedy = "move the group's consumers to a group with another name first";
    (error.kind == FailureKind::Rejected).then(|| Check::block(NAME, error.reason, remedy))
}
