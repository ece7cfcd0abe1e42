//! The state of a plain group, in the words that every command and metric uses.

use std::{fmt, time::Duration};

use serde::Serialize;
use zms_core::{
    metadata::name::{ClusterName, TopicName},
    migration::hand_over::{Progress, Start, Uncertainty},
    zmsctl,
};
use zms_sdk_client::engine::inspect::{BrokerMember, ReadAccess};

use super::{
    discovery::is_internal_to,
    inquiry::{Inquiry, Tracked},
    reason::Reason,
};
use crate::migration::{
    MigrationError, json,
    text::{doctor, first_few, member_name, records},
};

/// The state of a plain group, as `zmsctl` shows it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub enum State {
    /// It must stay on its cluster, which has records for it or may still get some.
    ReadingSource,
    /// It can restart on the next cluster.
    Ready,
    /// It reads the topic's current cluster.
    Moved,
    /// It has passed records, or they have expired before it read them.
    Missed,
    /// The facts do not show where it is.
    Unknown,
}

/// How far a plain group has followed one topic.
#[derive(Debug, Clone, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct HandOver {
    /// The topic that it reads.
    #[serde(serialize_with = "json::text")]
    pub topic: TopicName,
    /// The group's name.
    pub group: String,
    /// How far it is.
    pub state: State,
    /// The kind of the detail, for programs.
    #[serde(skip)]
    pub reason: Reason,
    /// The cluster on which the group was last seen to run.
    #[serde(serialize_with = "json::text")]
    pub cluster: ClusterName,
    /// Its members there, unless that is the topic's cluster.
    pub members: Vec<String>,
    /// It has nothing more to read on that cluster, in any of its topics.
    pub drained: bool,
    /// The offsets that it has yet to read on the source, or has missed.
    pub unread: Option<u64>,
    /// Where it can continue.
    pub restart: Option<Restart>,
    /// The state in a sentence, for people.
    pub detail: String,
    /// What the operator must do, if anything.
    pub remedy: Option<String>,
    /// The steps that precede the remedy, for a group that no migration can hand over.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub steps: Vec<String>,
}

/// The place at which a plain group can continue.
#[derive(Debug, Clone, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Restart {
    /// The cluster to restart it on.
    #[serde(serialize_with = "json::text")]
    pub cluster: ClusterName,
    /// That cluster's bootstrap servers.
    pub bootstrap: String,
    /// The first unread offset of each partition.
    pub offsets: Vec<i64>,
    /// The time until the first unread record or the start offsets can expire, if it is known.
    pub seconds_left: Option<u64>,
}

impl Inquiry<'_> {
    /// Returns the state of each group that has had to follow the topic, or soon has to.
    pub(in crate::migration) async fn states(&self) -> Result<Vec<HandOver>, MigrationError> {
        self.states_of(&self.read().await?).await
    }

    /// Like [`states`](Self::states), for the groups of an earlier [`read`](Self::read).
    pub(in crate::migration) async fn states_of(
        &self,
        groups: &[Tracked],
    ) -> Result<Vec<HandOver>, MigrationError> {
        let mut states = Vec::new();
        for tracked in groups {
            // A group whose topic has never left it, and is not about to, has no hand-over to report.
            let has_hand_over = tracked.route.is_leaving || !tracked.group.former.is_empty();
            if has_hand_over && !tracked.group.is_dismissed {
                states.push(Box::pin(self.state_of(tracked)).await?);
            }
        }
        for tracked in self.share_groups().await? {
            let group = &tracked.group;
            if group.is_left_behind() || (tracked.route.is_leaving && group.is_on_home()) {
                // A share group may have replaced a consumer group. Metrics need one row for each name and
                // state.
                states.retain(|plain| plain.group != group.name || plain.state == State::Missed);
                states.push(Box::pin(self.share_state(&tracked)).await);
            }
        }
        Ok(states)
    }

    pub(in crate::migration) async fn state_of(&self, tracked: &Tracked) -> Result<HandOver, MigrationError> {
        let Tracked { group, described, route, .. } = tracked;
        let topic = self.topic;
        let on = &group.runs_on;
        let members = described.get(on).filter(|_| *on != route.home).map(|it| it.members_on(topic.as_str()));
        let status = HandOver {
            topic: topic.clone(),
            group: group.name.clone(),
            state: State::Moved,
            reason: Reason::HasRun,
            cluster: on.clone(),
            members: members.iter().flatten().map(|it| member_name(&it.client_id, &it.host)).collect(),
            drained: false,
            unread: None,
            restart: None,
            detail: format!("it has run on {on}"),
            remedy: None,
            steps: Vec::new(),
        };
        Ok(match tracked.progress() {
            Progress::Moved => HandOver { drained: true, ..status },
            Progress::Ready(to) => self.ready(tracked, &to, status).await?,
            Progress::Reading(count) => {
                let (reason, detail) = match count {
                    0 if route.is_leaving => {
                        (Reason::ProducersOnSource, format!("producers still send to {}", route.home))
                    }
                    0 if route.closing.as_ref() == Some(on) => {
                        (Reason::SourceOpen, format!("the migration has yet to close {on}"))
                    }
                    0 => (Reason::WaitingRetries, format!("its retries wait on {on}")),
                    _ => (Reason::Backlog, format!("it has {} to read on {on}", records(count))),
                };
                if group.never_commits && count > 0 && *on != route.home {
                    let detail = format!("it has never committed, so its progress on {on} cannot be seen");
                    let remedy = format!(
                        "if it commits, let it run on {on}. If it reads the topic from its start each time, \
                         restart it {}, and unless it then counts as moved: {}",
                        self.restart(tracked, &route.home).await,
                        status.dismissal()
                    );
                    return Ok(HandOver {
                        unread: Some(count),
                        ..status.with(State::ReadingSource, Reason::NeverCommits, detail, remedy)
                    });
                }
                let end = match (self.unseal(tracked, on).filter(|_| count > 0), uncommitted(tracked, on)) {
                    (Some(unseal), _) => unseal,
                    (None, Some(advice)) if *on != route.home => {
                        format!(
                            "{advice}, or give those records up and restart it on {}: {}",
                            route.home,
                            status.dismissal()
                        )
                    }
                    (None, _) => String::new(),
                };
                let mut remedy = format!("let it run on {on}{end}");
                if group.current.start == Start::Missing && !group.may_load_history() && !route.is_leaving {
                    remedy = format!(
                        "renew its start offsets with `{}`; {remedy}",
                        zmsctl!("migrate resume {}", topic)
                    );
                }
                HandOver { unread: Some(count), ..status.with(State::ReadingSource, reason, detail, remedy) }
            }
            Progress::Missed(cluster, count) => {
                let restart = self.restart(tracked, &cluster).await;
                let detail = format!("it runs on {on}, and has left {} unread on {cluster}", records(count));
                let end = self
                    .unseal(tracked, &cluster)
                    .unwrap_or_else(|| format!(", or dismiss it: {}", status.dismissal()));
                let advice = uncommitted(tracked, &cluster).unwrap_or_default();
                let remedy = format!(
                    "run it {restart} until it has caught up, and then on {} again{advice}{end}",
                    route.home
                );
                HandOver {
                    unread: Some(count),
                    restart: Some(restart),
                    ..status.with(State::Missed, Reason::LeftUnread, detail, remedy)
                }
            }
            Progress::Expired(count) => {
                let detail = format!("retention has deleted {} that it had not read", records(count));
                let remedy = format!("tell its owner, then run: {}", status.dismissal());
                HandOver {
                    unread: Some(count),
                    ..status.with(State::Missed, Reason::Expired, detail, remedy)
                }
            }
            Progress::Unknown(cluster, reason) => self.unknown(tracked, &cluster, reason, status).await,
        })
    }

    async fn ready(
        &self,
        tracked: &Tracked,
        to: &ClusterName,
        status: HandOver,
    ) -> Result<HandOver, MigrationError> {
        let group = &tracked.group;
        let on = &group.runs_on;
        let others = self.companions(tracked, to).await?;
        if !others.inputs.is_empty() {
            let detail =
                format!("it also reads {}, which must migrate to {to} first", first_few(&others.inputs));
            return Ok(status.with(
                State::ReadingSource,
                Reason::OtherInputs,
                detail,
                others.commands(on, to),
            ));
        }
        if let Some(first) = others.unfinished.first() {
            let detail = format!("it is not ready for {}", first_few(&others.unfinished));
            let remedy = format!("let it run on {on}, and see: {}", zmsctl!("migrate status {}", first));
            return Ok(status.with(State::ReadingSource, Reason::OtherTopicsUnfinished, detail, remedy));
        }
        let status = HandOver { drained: true, unread: Some(0), ..status };
        if !others.internal.is_empty() {
            let detail = format!("it has read its input, but its state is still on {on}");
            let remedy = format!("stop the application, then run: {}", others.commands(on, to));
            return Ok(status.with(State::ReadingSource, Reason::StateOnSource, detail, remedy));
        }
        let restart = self.restart(tracked, to).await;
        let limit = restart.seconds_left.map_or_else(
            || "it is unknown when its records or offsets expire".to_owned(),
            |seconds| format!("its records or offsets expire in {}", rounded(seconds)),
        );
        let has_state = group.topics.iter().any(|topic| is_internal_to(&group.name, topic));
        let mut remedy = format!("restart it {restart}");
        if tracked
            .described
            .get(on)
            .is_some_and(|it| it.members.iter().any(BrokerMember::is_without_registry))
        {
            remedy.push_str(" in ZMS_KAFKA, or with ZMS_ZK in its place");
        }
        if has_state {
            remedy.push_str(" and an empty state directory");
        }
        if group.has_streams_protocol && !group.has_used(to) {
            // The start offsets have created a classic group there, which older brokers cannot convert.
            remedy.push_str(", with group.protocol=classic unless those brokers are newer than Kafka 4.2.0");
        }
        remedy = format!("{remedy}. {}", restart_conditions(to));
        if group.has_returned() && *to == group.current.cluster {
            // It has run on both clusters, and only a stored reading makes its next commit the latest.
            let wait = zmsctl!("migrate wait {} {} --until moved", self.topic, group.name).to_string();
            remedy = format!("unless it already uses {to}, {remedy}. To confirm its next run there: {wait}");
        }
        Ok(HandOver {
            restart: Some(restart),
            ..status.with(
                State::Ready,
                Reason::HasFinished,
                format!("it has finished the source, and {limit}"),
                remedy,
            )
        })
    }

    async fn unknown(
        &self,
        tracked: &Tracked,
        cluster: &ClusterName,
        reason: Uncertainty,
        mut status: HandOver,
    ) -> HandOver {
        let topic = self.topic;
        let group = &tracked.group;
        let last_known = group.on(cluster).map_or_default(|it| it.next.as_slice());
        let ask_owner = format!(
            "if it lacks records, stop it and set its offsets on {cluster} to {last_known:?}, by partition, \
             and run `{}` before it starts; otherwise run: {}",
            zmsctl!("migrate resume {}", topic),
            status.dismissal()
        );
        let kind = Reason::from(&reason);
        let (detail, remedy) = match reason {
            Uncertainty::Unreadable(reason) => {
                let home = &group.current.cluster;
                let may_restart = home != cluster
                    && matches!(group.current.start, Start::Committed(_))
                    && !group.topics.iter().any(|topic| is_internal_to(&group.name, topic));
                let mut remedy = doctor(cluster);
                if group.is_settled() {
                    remedy = format!(
                        "remove {cluster} from the registry if it is gone for good, or see: {remedy}"
                    );
                }
                if may_restart {
                    let restart = status.restart.insert(self.restart(tracked, home).await);
                    remedy = format!(
                        "wait for {cluster}, or restart it {restart} now and let it finish {cluster} later"
                    );
                }
                (format!("its progress on {cluster} cannot be read: {reason}"), remedy)
            }
            Uncertainty::LostCommits => {
                let bulk = "`zmsctl migrate dismiss --state deleted` gives up all such groups";
                (
                    format!("its offsets on {cluster} have expired or were deleted"),
                    format!("{bulk}. Or, {ask_owner}"),
                )
            }
            Uncertainty::Bypassed => (
                format!(
                    "it has run on {cluster} when it may have had no offsets, and may have skipped records"
                ),
                ask_owner,
            ),
            Uncertainty::NotFinal => (
                format!("it has left {cluster}, which may still get records or retries for it"),
                format!("let the migration end: {}", zmsctl!("migrate resume {}", topic)),
            ),
            Uncertainty::NoStartOffsets => {
                let grant = if self.is_denied(cluster, &group.name).await {
                    format!("grant Read on the group and the topic on {cluster}, then run")
                } else {
                    "keep it from running there until you have run".to_owned()
                };
                (
                    format!("it has no start offsets on {cluster}"),
                    format!("{grant}: {}", zmsctl!("migrate resume {}", topic)),
                )
            }
            Uncertainty::NeverCommits => (
                format!("it has never committed, so it gets no start offsets on {cluster}"),
                format!(
                    "restart it {}, where its auto.offset.reset applies, then run: {}",
                    self.restart(tracked, cluster).await,
                    status.dismissal()
                ),
            ),
            Uncertainty::ManualSwitch => (
                format!("a manual switch to {cluster} has recorded no start offsets"),
                format!("set its offsets there, then run: {}", status.dismissal()),
            ),
            Uncertainty::NameTaken => {
                let restart = status.restart.insert(self.restart(tracked, cluster).await);
                let remedy = format!("start it there with another name at the offsets {:?}", restart.offsets);
                (
                    format!(
                        "a group of this name reads other topics on {cluster}, so it has no start offsets"
                    ),
                    format!("{remedy}, then run: {}", status.dismissal()),
                )
            }
        };
        status.with(State::Unknown, kind, detail, remedy)
    }

    /// Returns `true` if the brokers confirm that this principal may not commit for the group.
    pub(in crate::migration) async fn is_denied(&self, cluster: &ClusterName, group: &str) -> bool {
        let topic = self.topic.clone();
        let group = group.to_owned();
        let access = self
            .shared
            .clusters
            .inspect(cluster, move |brokers, timeout| brokers.may_consume(&topic, &group, timeout));
        access.await.is_ok_and(|access| access != ReadAccess::Allowed)
    }

    async fn restart(&self, tracked: &Tracked, cluster: &ClusterName) -> Restart {
        let position = tracked.group.on(cluster).unwrap_or(&tracked.group.current);
        let age = |since_ms| Duration::from_millis(self.shared.now().unix_ms.saturating_sub(since_ms));
        let copy = self.on(cluster);
        let oldest = match position.since_ms {
            _ if tracked.unread_on(cluster) == Some(0) => Some(Duration::ZERO),
            0 => None,
            since_ms => Some(age(since_ms)),
        };
        let mut left = None;
        if let Start::Committed(at_ms) = position.start {
            let facts = tracked.copies.get(cluster).and_then(|facts| facts.as_ref().ok());
            let kept =
                facts.and_then(|it| it.offset_retention_ms).map_or(Duration::MAX, Duration::from_millis);
            let of_offsets = kept.saturating_sub(age(at_ms));
            left = copy
                .retention()
                .await
                .zip(oldest)
                .map(|(kept, oldest)| kept.saturating_sub(oldest).min(of_offsets));
        }
        Restart {
            cluster: cluster.clone(),
            bootstrap: self.shared.clusters.spec(cluster).await.map_or_default(|it| it.bootstrap),
            offsets: position.next.clone(),
            seconds_left: left.map(|left| left.as_secs()),
        }
    }

    /// Returns the end of a remedy for a cluster whose fence may reject reads.
    fn unseal(&self, Tracked { copies, route, .. }: &Tracked, cluster: &ClusterName) -> Option<String> {
        let has_left = *cluster != route.home && route.closing.as_ref() != Some(cluster);
        (has_left && copies.get(cluster)?.as_ref().ok()?.has_seal).then(|| {
            format!(
                ", once the seal is lifted: {}",
                zmsctl!("topic reopen {} --cluster {}", self.topic, cluster)
            )
        })
    }
}

impl HandOver {
    fn with(self, state: State, reason: Reason, detail: String, remedy: String) -> Self {
        Self { state, reason, detail, remedy: Some(remedy), ..self }
    }

    /// Returns the command that dismisses the group.
    pub fn dismissal(&self) -> String {
        zmsctl!("migrate dismiss {} {}", self.topic, self.group).to_string()
    }
}

impl fmt::Display for HandOver {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "plain group {} {}: {}", self.group, self.state, self.detail)
    }
}

impl fmt::Display for State {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::ReadingSource => "is still reading the source",
            Self::Ready => "is ready to restart",
            Self::Moved => "has moved",
            Self::Missed => "has missed records",
            Self::Unknown => "is in an unknown state",
        })
    }
}

impl fmt::Display for Restart {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "on {} with the bootstrap servers {}", self.cluster, self.bootstrap)
    }
}

/// Returns what an owner must check before a restart, because no broker shows it.
fn restart_conditions(to: &ClusterName) -> String {
    format!(
        "If the service also writes topics with the same bootstrap servers, stop it and migrate those \
         to {to} first. A reader that stores its own offsets, as Flink does, must discard them and start \
         from the group's offsets on {to}"
    )
}

/// Returns advice for the partitions that have unread records and no commit. librdkafka commits no partition
/// from which it has read nothing, so a group that starts at the end would never finish them.
fn uncommitted(Tracked { group, copies, .. }: &Tracked, cluster: &ClusterName) -> Option<String> {
    let copy = copies.get(cluster)?.as_ref().ok()?;
    let unread = group.on(cluster)?.unread(copy).into_keys();
    let partitions = first_few(unread.filter(|at| copy.commits.get(*at).is_none_or(Option::is_none)));
    (!partitions.is_empty()).then(|| {
        format!("; it has no commit on partition {partitions}, so it must start at the earliest offset there")
    })
}

fn rounded(seconds: u64) -> String {
    match seconds / 3600 {
        0..2 => format!("{} min", seconds / 60),
        hours @ 2..48 => format!("{hours} hours"),
        hours => format!("{} days", hours / 24),
    }
}
