//! The check `engines`: what a topic loses on a target with another kind of broker.

use futures_util::future::join;
use zms_core::{
    metadata::{BrokerKind, name::GroupName, path},
    migration::{Cause, Check, Risk, failover::ClientReport, registration::RegistrationName},
};
use zms_sdk_client::engine::{Engines, FailureKind};

use super::context::Context;
use crate::{
    admin::membership::describe,
    migration::{reader::Reader, text::first_few, write_fence::java_producers},
};

pub(in crate::migration) const NAME: &str = "engines";

pub(super) async fn checks(context: &Context<'_>) -> Vec<Check> {
    let Context { clusters, source, target, .. } = *context;
    let Some(kind) = new_kind(context).await else { return Vec::new() };
    let mut checks = Vec::new();
    let differs =
        format!("{source} and {target} have different kinds of brokers, so keys change their partitions");
    let remedy = "make sure that every service of the topic is built with that engine's cargo feature";
    if context.is_forced() || context.options.checks.is_for_standby() {
        checks.push(Check::warn(NAME, differs, remedy));
        checks
            .extend(without_engine(context, &kind).await.map(|detail| Check::unknown(NAME, detail, remedy)));
    } else {
        let waits = format!(
            "a service without the engine for {target} cannot follow, and the migration waits for it in prepare"
        );
        checks.push(Check::warn(NAME, format!("{differs}; {waits}"), remedy));
    }
    checks.extend(java_clients(context));
    let (before, after) = join(clusters.capabilities(source), clusters.capabilities(target)).await;
    if before.delay_levels && !after.delay_levels {
        let detail = format!("{target} has no delay levels, so a send with one will fail");
        checks.push(Check::warn(
            NAME,
            detail,
            "make sure that no producer of the topic sets a delay level or a delivery time",
        ));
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

/// Returns the target's kind of broker, if the source has another.
async fn new_kind(context: &Context<'_>) -> Option<String> {
    let (from, to) = join(context.clusters.spec(context.source), context.clusters.spec(context.target)).await;
    let to = to.ok()?;
    (!Engines::have_same_kind(&from.ok()?, &to)).then(|| Engines::kind_name(&to))
}

async fn without_engine(context: &Context<'_>, kind: &str) -> Option<String> {
    let parents = context.state.groups.keys().map(path::group).chain([path::topic(context.topic)]);
    let Some(silent) = silent_clients(context, parents.collect(), kind).await else {
        return Some("the clients' engines cannot be read from the registry".to_owned());
    };
    (!silent.is_empty())
        .then(|| format!("some clients report no engine for {} ({})", context.target, first_few(silent)))
}

/// Describes the SDK clients under `parents` that do not report an engine for `kind`. Returns
/// `None` if the registrations cannot be read.
async fn silent_clients(context: &Context<'_>, parents: Vec<String>, kind: &str) -> Option<Vec<String>> {
    let mut silent = Vec::new();
    if kind == BrokerKind::Kafka.as_str() {
        return Some(silent);
    }
    let reader = Reader::new(&context.shared.registry, &context.shared.groups, None);
    for parent in parents {
        let clients = reader.registrations(&parent, context.topic).await.ok()?;
        let lacks_engine =
            |data: &[u8]| !data.is_empty() && !ClientReport::parse(data).engines.iter().any(|it| it == kind);
        let lacking = clients.into_iter().filter(|(_, data)| lacks_engine(data));
        silent.extend(lacking.map(|(node, _)| describe(&RegistrationName::parse(&node))));
    }
    Some(silent)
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
        Check::block(NAME, detail, remedy).because(Cause::JavaClients).unless_accepted(risk)
    };
    kinds.into_iter().filter(|(_, nodes, _)| !nodes.is_empty()).map(block).collect()
}

async fn group_name(context: &Context<'_>, group: &GroupName) -> Option<Check> {
    let error = context.clusters.group(context.target, group.as_str()).await.err()?;
    let remedy = "move the group's consumers to a group with another name first";
    (error.kind == FailureKind::Rejected).then(|| Check::block(NAME, error.reason, remedy))
}
