//! The check `history`: the records that stay on the source, or the prerequisites for copying them.

use std::{collections::BTreeMap, time::Duration};

use zms_core::{
    command::Command,
    metadata::name::ClusterName,
    migration::{
        ActiveMigration, BrokerQuery, BrokerResponse, Cause, Check, CheckStatus, CopyError, HistoryCopy,
        Mode, Remedy, Risk, TopicAccess, Versioned, WriteState,
    },
    routing::history::TopicHistory,
    text::plural,
    zmsctl,
};
use zms_sdk_client::{engine::inspect::ReadAccess, util::clock::unix_ms};

use super::{context::Context, rights::missing};
use crate::migration::{
    copy::on_thread,
    text::{doctor, records},
};

const NAME: &str = "history";
/// A slow copy rate, in records per second. It decides whether tombstones may expire during the copy.
const SLOW_COPY: u64 = 1000;
/// The time that an operator may need to resume an interrupted copy.
const INTERRUPTION: Duration = Duration::from_secs(3600);

pub(super) async fn checks(context: &Context<'_>) -> Vec<Check> {
    let (source, target) = (context.source, context.target);
    if !context.options.copies_history {
        return [without_copy(context).await].into_iter().chain(aborted_copy(context).await).collect();
    }
    if !matches!(context.options.mode, Mode::Ordered | Mode::Strict) {
        let detail = format!(
            "history cannot be copied in mode {}, which does not pause producers",
            context.options.mode
        );
        return vec![Check::block(NAME, detail, "use --mode ordered or --mode strict")];
    }
    for cluster in [source, target] {
        if !context.clusters.capabilities(cluster).await.history_copy {
            let detail = format!("the engine of {cluster} cannot copy history");
            return vec![Check::block(NAME, detail, "migrate without --copy-history")];
        }
    }
    let retained = match retained(context, source).await {
        Ok(retained) => retained,
        Err(reason) => {
            return vec![
                Check::block(NAME, reason, doctor(source)).because(Cause::FailedRead(source.clone())),
            ];
        }
    };
    let java = context.state.unpaused_in_copy(&context.options.mode).into_iter();
    let mut checks: Vec<_> =
        java.map(|client| Check::block(NAME, client.to_string(), "update or stop that client")).collect();
    checks.extend(existing_target(context).await);
    checks.extend(interrupted_log(context).await);
    checks.extend(grown_log(context).await);
    checks.extend(topic_settings(context, retained).await);
    checks.extend(target_rights(context).await);
    checks.extend(copier(context).await);
    if checks.iter().all(|check| check.status != CheckStatus::Block) {
        checks.insert(
            0,
            Check::pass(NAME, format!("{} will be copied from {source} to {target}", records(retained))),
        );
    }
    checks
}

async fn without_copy(context: &Context<'_>) -> Check {
    let (source, target) = (context.source, context.target);
    if context.is_forced() {
        let detail = format!("all retained records stay on {source}; forced mode does not count them");
        return Check::unknown(
            NAME,
            detail,
            "if the topic is compacted, send every key again after the migration",
        );
    }
    let retained = retained(context, source).await;
    let amount =
        retained.as_ref().map_or_else(|_| "all retained records".to_owned(), |count| records(*count));
    let detail =
        format!("{amount} will stay on {source}, so a new group needs {source} to read that history");
    match retained {
        Ok(0) => Check::pass(NAME, format!("{source} retains no records, so no history stays behind")),
        _ if is_compacted(context) => Check::block(
            NAME,
            format!("the topic is compacted, and {detail}"),
            Remedy::CopyHistory { is_optional: false },
        )
        .because(Cause::HistoryStays)
        .unless_accepted(Risk::HistoryLoss),
        Ok(_) if !context.clusters.capabilities(source).await.readable_when_fenced => {
            let copy = |verb| zmsctl!("topic {} {} --cluster {}", verb, context.topic, source);
            let remedy = format!(
                "a new group waits while {source} is sealed; `{}` lets it read there, and `{}` gives the \
                 records up",
                copy("reopen"),
                copy("retire")
            );
            Check::warn(NAME, detail, remedy).because(Cause::HistoryStays)
        }
        Ok(_)
            if !context.clusters.capabilities(source).await.history_copy
                || !context.clusters.capabilities(target).await.history_copy =>
        {
            Check::warn(
                NAME,
                detail,
                format!("keep the topic on {source} for as long as a new group needs it"),
            )
            .because(Cause::HistoryStays)
        }
        Ok(_) => {
            Check::warn(NAME, detail, Remedy::CopyHistory { is_optional: true }).because(Cause::HistoryStays)
        }
        Err(reason) => Check::unknown(NAME, format!("{detail}; {reason}"), doctor(source))
            .because(Cause::FailedRead(source.clone())),
    }
}

async fn aborted_copy(context: &Context<'_>) -> Option<Check> {
    let last = context.state.migration()?;
    last.history_copy.filter(|_| last.was_aborted(&last.id) && last.to.as_ref() == Some(context.target))?;
    context.topic_on(context.target)?;
    retained(context, context.target).await.ok().filter(|count| *count > 0)?;
    let detail = format!(
        "{} has records of an aborted copy: existing groups skip them, but a new group reads them",
        context.target
    );
    Some(Check::warn(NAME, detail, delete_target(context).await))
}

async fn interrupted_log(context: &Context<'_>) -> Option<Check> {
    let record = Versioned::new(context.state.migration()?.clone(), 0);
    let history = context.state.history.content().map(|it| it.value.clone());
    let history = TopicHistory::new(&ActiveMigration { history, ..ActiveMigration::new(record) }, unix_ms());
    let source = context.source;
    for other in history.interruptions() {
        let topic = context.topic.clone();
        let config =
            context.clusters.query(other, move |client, timeout| client.topic_config(&topic, timeout));
        if !matches!(config.await, Ok(None)) && retained(context, other).await != Ok(0) {
            let detail = format!(
                "the copy would lack the records on {other}, which belong between those on {source}; without the \
                 copy on {source}, a new group would get them out of order"
            );
            let remedy = format!("wait until the records on {other} have expired, or delete the topic there");
            return Some(Check::block(NAME, detail, remedy).unless_accepted(Risk::HistoryLoss));
        }
    }
    None
}

/// The copy has other offsets, so the barrier of a partition increase does not apply to it.
async fn grown_log(context: &Context<'_>) -> Option<Check> {
    let (source, target) = (context.source, context.target);
    let barrier = context.state.migration()?.barriers_on(source).pop()?;
    let logs = context.ends(source).await.ok()?;
    let has_older = logs
        .iter()
        .enumerate()
        .any(|(at, log)| barrier.remainder(at, None, Some(&(log.start..log.high))).is_some());
    let detail = format!(
        "{source} has records from before partitions were added; on {target}, a new group would get a key's older \
         and newer records out of order"
    );
    let leave = format!("leave the history on {source}");
    // The last record of a key never expires from a compacted topic.
    let remedy = if is_compacted(context) {
        leave
    } else {
        format!("wait until those records have expired, or {leave}")
    };
    has_older.then(|| Check::block(NAME, detail, remedy).unless_accepted(Risk::HistoryLoss))
}

async fn existing_target(context: &Context<'_>) -> Vec<Check> {
    let (topic, source, target) = (context.topic, context.source, context.target);
    let remedy = zmsctl!("topic reopen {} --cluster {}", topic, target).to_string();
    let closed = Check::block(NAME, format!("the topic is closed for writes on {target}"), remedy);
    let Some((original, existing)) = context.topic_on(source).zip(context.topic_on(target)) else {
        // An ACL fence outlives its topic.
        let fence = context.state.migration().and_then(|record| record.write_fence(target));
        return fence.filter(|fence| fence.acl.is_some()).map(|_| closed).into_iter().collect();
    };
    let mut checks = Vec::new();
    if original.partitions != existing.partitions {
        let detail = format!(
            "the copy keeps each record's partition, but the topic has {} on {source} and {} on {target}",
            plural(original.partitions, "partition"),
            existing.partitions
        );
        checks.push(Check::block(NAME, detail, delete_target(context).await));
    }
    match retained(context, target).await {
        Ok(0) => {}
        Ok(count) => {
            let detail = format!("the copy needs an empty topic, but {target} has {}", records(count));
            checks.push(Check::block(NAME, detail, delete_target(context).await));
        }
        Err(reason) => {
            checks
                .push(Check::block(NAME, reason, doctor(target)).because(Cause::FailedRead(target.clone())));
        }
    }
    if checks.is_empty()
        && matches!(
            context.ask(BrokerQuery::writes(target)).await,
            BrokerResponse::Writes(WriteState::Closed | WriteState::Changing)
        )
    {
        checks.push(closed);
    }
    checks
}

async fn topic_settings(context: &Context<'_>, retained: u64) -> Vec<Check> {
    let (source, target) = (context.source, context.target);
    // A target that does not exist yet gets the source's settings.
    let model = if context.topic_on(target).is_some() { target } else { source };
    let (original, copy) = match tokio::try_join!(settings(context, source), settings(context, model)) {
        Ok(settings) => settings,
        Err(check) => return vec![check],
    };
    let mut checks = Vec::new();
    let until_done = |setting: &str| {
        format!(
            "create or alter the topic on {target} with {setting}, and restore the setting after the migration"
        )
    };
    if copy.get("message.timestamp.type").is_some_and(|kind| kind == "LogAppendTime") {
        let detail =
            format!("with LogAppendTime, {target} would replace the timestamp of every copied record");
        checks.push(Check::block(NAME, detail, until_done("message.timestamp.type=CreateTime")));
    }
    for name in ["message.timestamp.before.max.ms", "message.timestamp.difference.max.ms"] {
        if let Some(limit) = copy.get(name).filter(|limit| limit.parse() != Ok(i64::MAX)) {
            let detail = format!(
                "{target} refuses records older than {limit} ms, and the copy would stop at the first one"
            );
            checks.push(Check::warn(NAME, detail, until_done(&format!("{name}={}", i64::MAX))));
        }
    }
    let needed = INTERRUPTION + Duration::from_secs(retained / SLOW_COPY);
    let retention = original.get("delete.retention.ms").and_then(|ms| ms.parse::<u128>().ok());
    if let Some(retention) = retention.filter(|ms| is_compacted(context) && *ms < needed.as_millis()) {
        let detail = format!(
            "{source} keeps tombstones for {retention} ms; a copy that takes longer may miss one and is aborted"
        );
        checks.push(Check::warn(NAME, detail, format!("raise the topic's delete.retention.ms on {source}")));
    }
    checks
}

async fn target_rights(context: &Context<'_>) -> Vec<Check> {
    let (topic, target, group) = (context.topic, context.target, HistoryCopy::group(context.topic));
    let denied = |right: String| Some(missing(&right, target, "copy history"));
    let unknown = |right: String| {
        let detail = format!(
            "{target} did not confirm {right}; without it the copy stops before producers are paused"
        );
        Some(Check::unknown(NAME, detail, format!("check that this principal has {right}")))
    };
    let read = match context.may_consume(target, group.as_str()).await {
        Ok(ReadAccess::Allowed) => None,
        Ok(ReadAccess::GroupDenied) => denied(format!("Read on group {group}")),
        Ok(ReadAccess::TopicDenied) => denied(format!("Read on topic {topic}")),
        Err(_) => unknown(format!("Read on group {group} and topic {topic}")),
    };
    let write =
        if context.ask(BrokerQuery::access(target)).await == BrokerResponse::Access(TopicAccess::Unchecked) {
            None
        } else {
            // Brokers report rights only on existing topics.
            match context.inspect(target, |brokers, topic, timeout| brokers.may_write(topic, timeout)).await {
                Ok(Some(true)) => None,
                Ok(Some(false)) if context.topic_on(target).is_some() => {
                    denied(format!("Write on topic {topic}"))
                }
                _ => unknown(format!("Write on topic {topic}")),
            }
        };
    read.into_iter().chain(write).collect()
}

async fn copier(context: &Context<'_>) -> Option<Check> {
    let check = async {
        let mut copier = context.clusters.copier(context.topic, context.source, context.target).await?;
        on_thread(move || copier.check()).await?
    };
    Some(match check.await.err()? {
        CopyError::Refused(reason) => {
            Check::block(NAME, reason, "fix the cause, or migrate without --copy-history")
        }
        error => {
            let remedy = "check both clusters; transactions need as many brokers as transaction.state.log.replication.factor";
            Check::block(NAME, error.to_string(), remedy)
        }
    })
}

async fn settings(context: &Context<'_>, cluster: &ClusterName) -> Result<BTreeMap<String, String>, Check> {
    let topic = context.topic.clone();
    match context.clusters.query(cluster, move |client, timeout| client.topic_config(&topic, timeout)).await {
        Ok(config) => Ok(config.unwrap_or_default().settings),
        Err(error) => Err(Check::block(
            NAME,
            format!("cannot read the topic's settings on {cluster}: {error}"),
            doctor(cluster),
        )
        .because(Cause::FailedRead(cluster.clone()))),
    }
}

/// Counts offsets, which include those of compacted records and transaction markers.
async fn retained(context: &Context<'_>, cluster: &ClusterName) -> Result<u64, String> {
    let logs = context
        .ends(cluster)
        .await
        .map_err(|reason| format!("cannot read the offsets on {cluster}: {reason}"))?;
    Ok(logs.iter().map(|log| log.high.abs_diff(log.start)).sum())
}

fn is_compacted(context: &Context<'_>) -> bool {
    let policy = context.topic_on(context.source).and_then(|topic| topic.settings.get("cleanup.policy"));
    policy.is_some_and(|policy| policy.contains("compact"))
}

async fn delete_target(context: &Context<'_>) -> String {
    let Context { topic, target, .. } = *context;
    if context.state.migration().is_some_and(|record| record.has_fenced(target)) {
        return format!("delete the former copy: {}", zmsctl!("topic retire {} --cluster {}", topic, target));
    }
    let advice = format!("delete the topic on {} if its records are not needed", context.target);
    let Ok(cluster) = context.clusters.spec(context.target).await else { return advice };
    // The tool reads the name as a regular expression.
    let pattern = context.topic.as_str().replace('.', "[.]");
    let tool = Command::new("kafka-topics.sh");
    format!(
        "{advice}: {}",
        tool.words("--bootstrap-server {} --delete --topic {}", &[&cluster.bootstrap, &pattern])
    )
}
