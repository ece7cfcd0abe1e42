//! Says why a group lags, from the health that its members publish. `group lag` and the page both show this.

use futures_util::future::join_all;
use serde::Serialize;
use serde_json::Value;
use zms_core::{
    consumer::member_health::{MemberHealth, MemberProblem},
    migration::failover::ClientReport,
    zmsctl,
};
use zms_sdk_client::GroupName;
use zms_sdk_operator::admin::LiveClient;

use super::{Part, TopicLag, ages::Oldest};
use crate::{
    context::Context,
    error::CommandError,
    ops::backlog::offset_reader::OffsetReader,
    text::{first_few, plural},
    time::now_ms,
};

/// The rows of a group's lag, with the reasons for it.
pub(crate) struct Diagnosis {
    /// One row for each partition on each cluster.
    pub(crate) rows: Vec<Value>,
    pub(crate) causes: Vec<LagCause>,
    /// Says what could not be read.
    pub(crate) warnings: Vec<String>,
}

/// A problem that a member reports.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct LagCause {
    pub(crate) instance: String,
    pub(crate) topic: String,
    pub(crate) cluster: String,
    pub(crate) cause: String,
    /// Empty if it concerns the whole member.
    pub(crate) partitions: Vec<i32>,
    pub(crate) offset: Option<i64>,
    /// Set if the problem is that of a whole batch.
    pub(crate) last_offset: Option<i64>,
    pub(crate) reason: String,
    /// The command that prints the message at `offset`, or the batch.
    pub(crate) command: Option<String>,
}

struct Member {
    instance: String,
    /// Set if the group has several topics.
    topic: Option<String>,
    health: Option<MemberHealth>,
}

impl Diagnosis {
    /// Without `with_errors`, it leaves out the errors that applications have published.
    pub(crate) async fn of(
        context: &Context,
        brokers: &OffsetReader,
        group: &GroupName,
        lags: &[TopicLag],
        with_errors: bool,
    ) -> Self {
        let read = async { Ok::<_, CommandError>(context.admin().await?.members(group).await?) };
        let (mut members, mut warnings): (Vec<_>, _) = match read.await {
            Ok(clients) => (clients.into_iter().map(Member::of).collect(), Vec::new()),
            Err(error) => (Vec::new(), vec![format!("cannot read the health of the members: {error}")]),
        };
        if !with_errors {
            let reports = members.iter_mut().filter_map(|member| member.health.as_mut());
            reports.flat_map(|health| &mut health.problems).for_each(MemberProblem::withhold_error);
        }
        warnings.extend(incomplete(&members));
        let parts: Vec<&Part> = lags.iter().flat_map(|lag| &lag.parts).collect();
        let oldest = join_all(parts.iter().map(|part| {
            Oldest::read(context, brokers, part, |id| {
                owner(&members, part, id).is_some_and(|it| it.2.is_some())
            })
        }));
        let mut rows = Vec::new();
        for (part, oldest) in parts.iter().zip(oldest.await) {
            warnings.extend(oldest.failure.iter().map(|error| format!("some ages are unknown: {error}")));
            for ((partition, _), mut row) in part.logs().zip(part.rows()) {
                let age = |at: &i64| now_ms().saturating_sub(u64::try_from(*at).unwrap_or(0));
                row["ageMs"] = oldest.timestamps_ms.get(&partition).map(age).into();
                let owner = owner(&members, part, partition);
                let problem = owner.and_then(|(.., problem)| problem);
                row["instance"] = owner.map(|(member, ..)| member.instance.as_str()).into();
                row["health"] = owner.map(|(_, health, _)| health.status.as_str()).into();
                row["cause"] = problem.map(|problem| problem.cause.as_str()).into();
                row["blockingOffset"] = problem.and_then(|problem| problem.offset).into();
                row["lastBlockingOffset"] = problem.and_then(|problem| problem.last_offset).into();
                row["reason"] = problem.map(|problem| problem.reason.as_str()).into();
                rows.push(row);
            }
        }
        let only_topic = parts.first().map_or("", |part| part.topic.as_str());
        let causes = members.iter().flat_map(|member| member.causes(only_topic)).collect();
        Self { rows, causes, warnings }
    }
}

impl Member {
    fn of(LiveClient { node, instance, data, .. }: LiveClient) -> Self {
        let data = data.unwrap_or_default();
        Self {
            instance: instance.unwrap_or(node),
            topic: data["topic"].as_str().map(str::to_owned),
            health: ClientReport::parse(data.to_string().as_bytes()).health,
        }
    }

    /// Lists the problems. One that names no message is left out for the partitions that an earlier and more
    /// specific one has explained.
    fn causes(&self, only_topic: &str) -> Vec<LagCause> {
        let Some(health) = &self.health else { return Vec::new() };
        let (topic, cluster) = (self.topic.as_deref().unwrap_or(only_topic), &health.cluster);
        let mut causes: Vec<LagCause> = Vec::new();
        for MemberProblem { cause, partitions: named, offset, last_offset, reason, .. } in
            health.problems.iter().cloned()
        {
            let is_new = |partition: &i32| {
                offset.is_some() || causes.iter().all(|known| !known.partitions.contains(partition))
            };
            let partitions: Vec<i32> = named.iter().copied().filter(is_new).collect();
            if partitions.is_empty() && !named.is_empty() {
                continue;
            }
            let command = partitions.first().zip(offset).map(|(partition, offset)| {
                let count = last_offset.unwrap_or(offset).abs_diff(offset).saturating_add(1);
                zmsctl!("topic tail {} --from {}/{}@{} --max {}", topic, cluster, partition, offset, count)
                    .to_string()
            });
            let (instance, topic, cluster) = (self.instance.clone(), topic.to_owned(), cluster.clone());
            causes.push(LagCause {
                instance,
                topic,
                cluster,
                cause,
                partitions,
                offset,
                last_offset,
                reason,
                command,
            });
        }
        causes
    }
}

/// Returns the member that claims a partition, and its most specific problem there. After a rebalance two
/// members can claim it for some seconds, and the one with a problem counts.
fn owner<'a>(
    members: &'a [Member],
    part: &Part,
    partition: i32,
) -> Option<(&'a Member, &'a MemberHealth, Option<&'a MemberProblem>)> {
    let claim = |member: &'a Member| {
        let health = member.health.as_ref().filter(|health| health.cluster == part.cluster.as_str())?;
        let own = health.problems.iter().find(|problem| problem.partitions.contains(&partition));
        let general = || health.problems.iter().find(|problem| problem.partitions.is_empty());
        let has_topic = member.topic.as_deref().is_none_or(|topic| topic == part.topic.as_str());
        let has_partition = own.is_some() || health.partitions.contains(&partition);
        (has_topic && has_partition).then(|| (member, health, own.or_else(general)))
    };
    members.iter().filter_map(claim).max_by_key(|(.., problem)| problem.is_some())
}

/// Names the members that may have problems which they do not report.
fn incomplete(members: &[Member]) -> Vec<String> {
    let warning = |selects: fn(&Member) -> bool, text: &str| {
        let mut names: Vec<&str> =
            members.iter().filter(|it| selects(it)).map(|it| it.instance.as_str()).collect();
        names.sort_unstable();
        names.dedup();
        let count = plural(names.len() as u64, "instance");
        (!names.is_empty()).then(|| format!("the health of {count} is {text}: {}", first_few(&names)))
    };
    let silent = "unknown, as with ZMS's client or a member that has just started";
    let cut = "too long to be shown in full";
    let is_cut = |member: &Member| member.health.as_ref().is_some_and(|health| health.is_partial);
    warning(|member| member.health.is_none(), silent).into_iter().chain(warning(is_cut, cut)).collect()
}
