//! The checks `broker-versions` and `write-fence`.

use futures_util::future::{join, join_all};
use zms_core::{
    metadata::name::ClusterName,
    migration::{
        BrokerQuery, BrokerResponse, Cause, Check, ConfigFence, FenceKind, FenceQuery, FenceSupport, Mode,
        WriteFence, WriteState,
    },
    zmsctl,
};
use zms_sdk_client::engine::migration::BrokerVersion;

use super::{context::Context, duration};
use crate::migration::{text::doctor, write_fence::java_producers};

const VERSIONS: &str = "broker-versions";
const FENCE: &str = "write-fence";

pub(super) async fn checks(context: &Context<'_>) -> Vec<Check> {
    let clusters = [context.source, context.target].into_iter().skip(context.is_forced().into());
    let versions = join_all(clusters.map(|cluster| version(context, cluster)));
    let (versions, (source, target)) =
        join(versions, join(source_fence(context), target_fence(context))).await;
    versions.into_iter().flatten().chain(source).chain(target).collect()
}

async fn version(context: &Context<'_>, cluster: &ClusterName) -> Option<Check> {
    let topic = context.topic.clone();
    let version =
        context.clusters.query(cluster, move |client, timeout| client.broker_version(&topic, timeout));
    Some(match version.await.transpose()? {
        Ok(version @ BrokerVersion::From2_6) => {
            Check::pass(VERSIONS, format!("cluster {cluster} runs {version}"))
        }
        Ok(BrokerVersion::Unknown) => Check::unknown(
            VERSIONS,
            format!(
                "the Kafka version of cluster {cluster} is unknown; it decides how the topic is fenced when it leaves {cluster}"
            ),
            match context.topic_on(cluster) {
                Some(_) => format!("grant AlterConfigs on topic {} on {cluster}", context.topic),
                None => {
                    format!("create the topic on {cluster} first, or grant DescribeConfigs on that cluster")
                }
            },
        ),
        Ok(version) => Check::warn(
            VERSIONS,
            format!("cluster {cluster} runs {version}, where only an ACL can fence a topic that leaves it"),
            format!("upgrade {cluster} to Kafka 2.6 or later for the config fence"),
        ),
        Err(error) => Check::unknown(
            VERSIONS,
            format!("cannot read the Kafka version of cluster {cluster}: {error}"),
            doctor(cluster),
        )
        .because(Cause::FailedRead(cluster.clone())),
    })
}

/// Reports the fence that the coordinator will choose.
async fn source_fence(context: &Context<'_>) -> Vec<Check> {
    let Context { topic, source, options, .. } = context;
    if context.is_forced() {
        return vec![Check::unknown(
            FENCE,
            format!(
                "the write fence is chosen when {source} is back; if none is safe there, {source} stays unfenced"
            ),
            format!("when {source} is back, run `{}`", zmsctl!("migrate resume {}", topic)),
        )];
    }
    let support = match support(context, source, options.fence == Some(FenceKind::Acl)).await {
        Ok(Some(support)) => support,
        Ok(None) if options.fence.is_none() => return Vec::new(),
        Ok(None) => {
            return vec![Check::block(
                FENCE,
                "this engine offers no choice of write fence",
                "request no fence",
            )];
        }
        Err(check) => return vec![check],
    };
    // Strict mode fences while Java producers still send, and they treat only a denial as final.
    let prefers_acl = options.mode == Mode::Strict
        && support.config.is_ok()
        && support.acl.is_ok()
        && !java_producers(context.state).is_empty();
    let fence = match support.choose(options.fence.or(prefers_acl.then_some(FenceKind::Acl))) {
        Ok(fence) => fence,
        Err(reason) => {
            let remedy = if support.seal.is_some() {
                "run the command without --fence"
            } else {
                "fix that, or run the command without --fence"
            };
            return vec![Check::block(FENCE, format!("cannot fence {source}: {reason}"), remedy)];
        }
    };
    context.fence.get_or_init(|| fence.kind());
    let check = if fence.seal.is_some() { seal(context) } else { chosen(context, &support, &fence) };
    vec![check, duration::check(context, &fence)]
}

fn seal(context: &Context<'_>) -> Check {
    let source = context.source;
    if context.options.mode == Mode::Strict {
        let detail =
            format!("strict mode needs a write fence, but {source} rejects writes only together with reads");
        return Check::block(FENCE, detail, "use --mode ordered");
    }
    let detail = format!(
        "the topic will be made read-only on {source}, and sealed once it is consumed, after which it cannot be read there; \
         the end of the migration waits for the delayed messages of its brokers"
    );
    Check::pass(FENCE, detail)
}

async fn support(
    context: &Context<'_>,
    cluster: &ClusterName,
    needs_acl: bool,
) -> Result<Option<FenceSupport>, Check> {
    let ask = |includes_acl| {
        let (topic, mut query) = (context.topic.clone(), FenceQuery::new(cluster.clone()));
        query.includes_acl = includes_acl;
        context.clusters.query(cluster, move |client, timeout| client.fence_support(&topic, &query, timeout))
    };
    let support = match ask(true).await {
        // The ACL fence is only a recommendation then.
        Err(_) if !needs_acl => ask(false).await,
        support => support,
    };
    support.map_err(|error| {
        let detail = format!("cannot check the write fence on {cluster}: {error}");
        Check::block(FENCE, detail, doctor(cluster)).because(Cause::FailedRead(cluster.clone()))
    })
}

fn chosen(context: &Context<'_>, support: &FenceSupport, fence: &WriteFence) -> Check {
    let Context { topic, source, .. } = context;
    let no_config = support.config.as_ref().err().map_or("no fence was requested", String::as_str);
    let later_writes = format!("`{}` reports later writes", zmsctl!("doctor --topic {}", topic));
    let settings = |config: &ConfigFence| {
        config.settings().iter().map(|(name, value)| format!("{name}={value}")).collect::<Vec<_>>().join(", ")
    };
    let acl = |adds_allow| {
        let allow = if adds_allow { ", and Allow All so that consumers keep their access" } else { "" };
        format!("{source} will get the acl fence (Deny Write for User:*{allow})")
    };
    match (&fence.config, fence.acl) {
        (Some(config), Some(own)) => Check::pass(
            FENCE,
            format!(
                "{}, and {} for super users; a Java producer that stays there as a super user retries without end",
                acl(own.adds_allow),
                settings(config)
            ),
        ),
        (None, Some(own)) => Check::warn(
            FENCE,
            format!("{}; super users can still write, because {no_config}", acl(own.adds_allow)),
            format!("stop unregistered producers that run as super users; {later_writes}"),
        ),
        (Some(config), None) => {
            let advice =
                if support.acl.is_ok() { "; --fence acl avoids that and is recommended" } else { "" };
            let risk = "an unregistered Java producer that stays there retries without end";
            Check::pass(
                FENCE,
                format!("{source} will get the config fence ({}); {risk}{advice}", settings(config)),
            )
        }
        (None, None) => {
            let no_acl = support.acl.as_ref().err().map_or_default(|reason| format!("; {reason}"));
            let or_acl = |remedy| if support.acl.is_ok() { "use --fence acl".to_owned() } else { remedy };
            if context.options.mode == Mode::Strict {
                let detail = format!("strict mode needs a write fence on {source}: {no_config}{no_acl}");
                let legacy = if context
                    .state
                    .producers
                    .values()
                    .chain(context.state.members.values().flat_map(|group| group.values()))
                    .any(Option::is_none)
                {
                    " --legacy"
                } else {
                    ""
                };
                return Check::block(
                    FENCE,
                    detail,
                    or_acl(format!("fix that, or migrate unfenced with --mode ordered{legacy}")),
                );
            }
            let detail = format!(
                "{source} will stay unfenced: {no_config}{no_acl}. The migration ends once the end offsets there stay unchanged; \
                 records written after that are not consumed"
            );
            Check::warn(
                FENCE,
                detail,
                or_acl(format!("stop producers that bypass the registry; {later_writes}")),
            )
        }
    }
}

/// Checks that a fenced target can be reopened.
pub(super) async fn target_fence(context: &Context<'_>) -> Option<Check> {
    let Context { topic, target, .. } = context;
    let record = context.state.migration();
    let recorded = record.and_then(|record| record.write_fence(target));
    let limit = context.topic_on(target).and_then(|metadata| metadata.settings.get(ConfigFence::LIMIT));
    // A fence's ACLs outlive a deleted topic.
    if limit.is_none() && recorded.as_ref().is_none_or(|fence| fence.acl.is_none()) {
        return None;
    }
    let block = |reason: String| {
        let remedy = format!(
            "fix that, or have a permitted user run `{}`",
            zmsctl!("topic reopen {} --cluster {}", topic, target)
        );
        Check::block(FENCE, format!("cannot reopen the topic on {target}: {reason}"), remedy)
    };
    match context.ask(BrokerQuery::writes(target)).await {
        BrokerResponse::Writes(WriteState::Closed | WriteState::Changing) => {}
        BrokerResponse::Unreadable(reason) => return Some(block(reason)),
        _ => return None,
    }
    let is_ours =
        recorded.is_some() || record.is_some_and(|record| record.topic.previous_limits.contains_key(*target));
    if let Some(limit) = limit.filter(|limit| !is_ours && *limit != "0") {
        return Some(Check::block(
            FENCE,
            format!(
                "the topic rejects writes on {target} with max.message.bytes={limit}, which no migration has set"
            ),
            "raise that limit with kafka-configs",
        ));
    }
    let mut fence = recorded.unwrap_or_default();
    fence.config = limit
        .filter(|_| fence.config.is_some() || fence.acl.is_none())
        .map(|_| fence.config.clone().unwrap_or_default());
    let name = (*topic).clone();
    let validated = context
        .clusters
        .query(target, move |client, timeout| client.validate_fence_removal(&name, &fence, timeout));
    validated.await.err().map(|error| block(error.reason))
}
