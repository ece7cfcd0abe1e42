//! The check `reads`: sends the queries that the migration itself will send, so that it does not start and
//! then wait for one of them. A plan, the state `protected` and a failover all use it.

use futures_util::future::{join_all, join3};
use zms_core::{
    metadata::name::ClusterName,
    migration::{Blocker, BrokerQuery, Cause, Check, CheckStatus, FenceKind, FenceQuery, Mode},
    zmsctl,
};
use zms_sdk_client::engine::{EngineError, FailureKind};

use super::{Preflight, context::Context, engines, replicas, rights};
use crate::migration::{
    options::PreflightScope,
    text::{doctor, unreadable},
};

pub(in crate::migration) const NAME: &str = "reads";
/// The limits that a migration compares, and that an engine may have to derive from its brokers' settings.
const LIMITS: [&str; 3] = ["max.message.bytes", "min.insync.replicas", "retention.ms"];

/// Runs the check, unless one of `others` blocks for a cause that makes reads fail, and names that cause.
pub(super) async fn unless_explained(context: &Context<'_>, others: &[Check]) -> Vec<Check> {
    let explains = |check: &Check| {
        check.status == CheckStatus::Block
            && check.risk.is_none()
            && [rights::NAME, replicas::NAME, engines::NAME].contains(&check.name)
    };
    if others.iter().any(explains) { Vec::new() } else { Box::pin(checks(context)).await }
}

/// Returns at most one block for each cluster, because its failures usually have one cause.
pub(super) async fn checks(context: &Context<'_>) -> Vec<Check> {
    let queries = join_all(queries(context).into_iter().map(|query| try_query(context, query)));
    let (queries, new_topic, deliveries) =
        join3(queries, try_new_topic(context), try_deliveries(context)).await;
    let mut failures: Vec<_> = queries.into_iter().flatten().chain(new_topic).chain(deliveries).collect();
    failures.sort_by(|one, other| one.cluster.cmp(&other.cluster));
    failures.dedup_by(|one, other| one.cluster == other.cluster);
    let blocks: Vec<_> = failures.into_iter().map(|failure| failure.into_block(context)).collect();
    blocks.into_iter().chain(unreported_limits(context).await).collect()
}

struct Failure {
    cluster: ClusterName,
    detail: String,
}

impl Failure {
    fn of(cluster: &ClusterName, subject: &str, error: &EngineError) -> Self {
        Self {
            cluster: cluster.clone(),
            detail: format!("cluster {cluster}: cannot read {subject}: {error}"),
        }
    }

    fn into_block(self, context: &Context<'_>) -> Check {
        // The check of a whole cluster covers only the topics that are on it.
        let remedy = if self.cluster == *context.source {
            doctor(&self.cluster)
        } else {
            zmsctl!("doctor --topic {} --to {}", context.topic, self.cluster).to_string()
        };
        Check::block(NAME, self.detail, remedy).because(Cause::FailedRead(self.cluster))
    }
}

fn queries(context: &Context<'_>) -> Vec<BrokerQuery> {
    let Context { source, target, state, options, .. } = *context;
    let mode = if options.checks.is_for_standby() { &Mode::Forced } else { &options.mode };
    let mut queries = state.required_queries(source, target, mode);
    queries.retain(|query| match query {
        // The coordinator's own dry run has sent it.
        _ if state.facts.contains_key(query) => false,
        // A failover needs these only after its producers have switched, so they must not hold it up.
        BrokerQuery::Members { .. } => options.checks != PreflightScope::Failover,
        _ => context.topic_on(query.cluster()).is_some(),
    });
    queries
}

async fn try_query(context: &Context<'_>, query: BrokerQuery) -> Option<Failure> {
    // Other checks have usually read these.
    if query == BrokerQuery::ends(context.source) && context.ends(context.source).await.is_ok() {
        return None;
    }
    let cluster = query.cluster().clone();
    let EngineError { kind, reason } = context.clusters.try_answer(context.topic, &query).await.err()?;
    if kind == FailureKind::UnknownTopic && context.topic_on(&cluster).is_none() {
        return None;
    }
    Some(Failure { cluster, detail: Blocker::NoAnswer { fact: query, reason }.to_string() })
}

/// A topic that the migration has yet to create cannot be read, so the engine tries the same requests without
/// it.
async fn try_new_topic(context: &Context<'_>) -> Option<Failure> {
    let target = context.target;
    if context.topic_on(target).is_some() {
        return None;
    }
    let read = context.clusters.query(target, |client, timeout| {
        client.admin().map_or(Ok(()), |admin| admin.try_offset_reads(timeout))
    });
    Some(Failure::of(target, "offsets", &read.await.err()?))
}

/// A source with a seal is closed only once it has delivered its delayed messages.
async fn try_deliveries(context: &Context<'_>) -> Option<Failure> {
    let source = context.source;
    if context.fence.get() != Some(&FenceKind::Seal) || context.options.checks.is_for_standby() {
        return None;
    }
    let (topic, mut query) = (context.topic.clone(), FenceQuery::new(source.clone()));
    query.pending_of = Some(context.state.groups.keys().cloned().collect());
    let read =
        context.clusters.query(source, move |client, timeout| client.fence_support(&topic, &query, timeout));
    Some(Failure::of(source, "the delayed messages and retries", &read.await.err()?))
}

/// Reports a timeout that no result has mentioned. Many checks fall back on weaker evidence when a request
/// fails, which is right for a missing right, but would let a slow broker waive them.
pub(super) fn add_timeouts(preflight: &mut Preflight, context: &Context<'_>) {
    let explains = |it: &Check| it.is_unread() || (it.status == CheckStatus::Block && it.risk.is_none());
    for cluster in [context.source, context.target] {
        if let Some(error) = context.clusters.first_timeout(cluster)
            && !preflight.checks.iter().any(explains)
        {
            preflight.push(unreadable(NAME, "every fact", cluster, &error), context.options);
        }
    }
}

/// The comparison of the two topics goes through the source's settings, so it would pass over a missing one.
async fn unreported_limits(context: &Context<'_>) -> Option<Check> {
    let Context { source, target, .. } = *context;
    if source == target || context.options.checks == PreflightScope::Readiness {
        return None;
    }
    let settings = &context.topic_on(source)?.settings;
    let missing: Vec<_> = LIMITS.into_iter().filter(|name| !settings.contains_key(*name)).collect();
    if missing.is_empty() || context.clusters.capabilities(source).await.topic_settings {
        return None;
    }
    let detail = format!("the brokers of {source} do not report what corresponds to {}", missing.join(", "));
    Some(Check::unknown(NAME, detail, format!("compare their settings with those of {target} yourself")))
}
