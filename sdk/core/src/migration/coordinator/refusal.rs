//! Requests that were refused permanently, and the commands that continue a migration after that.

use std::fmt;

use super::{
    Blocker, BrokerAction, BrokerQuery, SafetyOverrides, Warning, blocker::describe_query,
    context::describe_action,
};
use crate::{
    metadata::name::{ClusterName, GroupName, TopicName},
    migration::{Phase, Record},
};

/// A request that was not carried out and would fail again: it is denied, unsupported, invalid or against a policy.
///
/// A timeout is not a refusal, because its outcome is unknown.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Refusal {
    request: Request,
    reason: String,
    is_denied: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
enum Request {
    Query(BrokerQuery),
    Action(BrokerAction),
    /// A [`BrokerQuery::Remainder`] query that a group without members depends on.
    Backlog {
        cluster: ClusterName,
        group: GroupName,
    },
    RegistryWrite,
}

impl Refusal {
    /// A refused query. `reason` is the text of its [`BrokerResponse::Unreadable`](super::BrokerResponse::Unreadable).
    pub fn of_query(query: BrokerQuery, reason: String) -> Self {
        Self { request: Request::Query(query), reason, is_denied: false }
    }

    /// A refused action.
    pub fn of_action(action: BrokerAction, reason: String) -> Self {
        Self { request: Request::Action(action), reason, is_denied: false }
    }

    pub(super) fn of_registry_write(reason: String) -> Self {
        Self { request: Request::RegistryWrite, reason, is_denied: false }
    }

    /// Sets whether the cause is a missing permission, which the message then names.
    #[must_use]
    pub fn denied(self, is_denied: bool) -> Self {
        Self { is_denied, ..self }
    }

    pub(super) fn is_same_request(&self, other: &Self) -> bool {
        match (&self.request, &other.request) {
            // The range changes with every commit of a lagging group.
            (
                Request::Query(BrokerQuery::Remainder { .. }),
                Request::Query(BrokerQuery::Remainder { .. }),
            ) => self.cluster() == other.cluster() && self.reason == other.reason,
            (own, other) => own == other,
        }
    }

    pub(super) fn reason_for(&self, action: &BrokerAction) -> Option<&String> {
        matches!(&self.request, Request::Action(refused) if refused == action).then_some(&self.reason)
    }

    /// Returns the refusal to report if the blocker cannot clear while this request is refused.
    pub(super) fn blocking(&self, blocker: &Blocker) -> Option<Self> {
        let Blocker::BacklogUnchecked { group, cluster, reason, has_members: false } = blocker else {
            return self.causes(blocker).then(|| self.clone());
        };
        let is_cause = matches!(self.request, Request::Query(BrokerQuery::Remainder { .. }))
            && self.cluster() == Some(cluster)
            && self.reason == *reason;
        is_cause.then(|| Self {
            request: Request::Backlog { cluster: cluster.clone(), group: group.clone() },
            ..self.clone()
        })
    }

    fn causes(&self, blocker: &Blocker) -> bool {
        match (&self.request, blocker) {
            (Request::Query(refused), Blocker::NoAnswer { fact: query, reason }) => {
                refused == query && self.reason == *reason
            }
            (Request::Action(action), Blocker::Failed { cluster, what, reason }) => {
                action.cluster() == cluster && describe_action(action) == *what && self.reason == *reason
            }
            _ => false,
        }
    }

    fn cluster(&self) -> Option<&ClusterName> {
        match &self.request {
            Request::Query(query) => Some(query.cluster()),
            Request::Action(action) => Some(action.cluster()),
            Request::Backlog { cluster, .. } => Some(cluster),
            Request::RegistryWrite => None,
        }
    }

    fn group(&self) -> Option<&GroupName> {
        match &self.request {
            Request::Query(BrokerQuery::Committed { group, .. } | BrokerQuery::Members { group, .. })
            | Request::Action(BrokerAction::CommitAsMember { group, .. }) => Some(group),
            _ => None,
        }
    }

    /// The Kafka ACL operations that the request needs.
    fn rights(&self, topic: &TopicName) -> Option<String> {
        let on_topic = |operations: &str| format!("{operations} on topic {topic}");
        let is_cluster_right = self.reason.contains("ClusterAuthorizationFailed");
        Some(match &self.request {
            Request::RegistryWrite | Request::Query(BrokerQuery::Identity { .. }) => return None,
            Request::Query(BrokerQuery::Access { .. }) => "Describe on the cluster".to_owned(),
            Request::Query(_) if is_cluster_right => "Describe on the cluster".to_owned(),
            Request::Query(BrokerQuery::Topic { .. } | BrokerQuery::Writes { .. }) => {
                on_topic("Describe and DescribeConfigs")
            }
            Request::Query(BrokerQuery::Ends { .. }) => on_topic("Describe"),
            Request::Query(BrokerQuery::Remainder { .. }) | Request::Backlog { .. } => on_topic("Read"),
            Request::Query(BrokerQuery::Members { group, .. }) => format!("Describe on group {group}"),
            Request::Query(BrokerQuery::Committed { group, .. }) => {
                format!("Describe on group {group} and on topic {topic}")
            }
            Request::Action(BrokerAction::CreateTopic { .. }) => on_topic("Create"),
            Request::Action(_) if is_cluster_right => "Alter on the cluster".to_owned(),
            Request::Action(BrokerAction::Close { .. } | BrokerAction::Open { .. }) => {
                on_topic("AlterConfigs")
            }
            Request::Action(BrokerAction::CommitAsMember { group, .. }) => {
                format!("Read on group {group} and on topic {topic}")
            }
        })
    }

    fn describe(&self, topic: &TopicName) -> String {
        let what = match &self.request {
            Request::Query(query) => {
                format!("cluster {} refused a query about {}", query.cluster(), describe_query(query))
            }
            Request::Action(action) => {
                format!("cluster {} refused {}", action.cluster(), describe_action(action))
            }
            Request::Backlog { cluster, group } => {
                format!(
                    "group {group} has no consumer on cluster {cluster}, which refused a query about its backlog"
                )
            }
            Request::RegistryWrite => "the registry refused a write that cannot be split".to_owned(),
        };
        match self.rights(topic).filter(|_| self.is_denied) {
            Some(rights) => format!("{what}: {}; this needs {rights}", self.reason),
            None => format!("{what}: {}", self.reason),
        }
    }
}

/// The checks that an operator has waived for one run.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Default)]
pub(crate) struct Overrides {
    pub(crate) safety: SafetyOverrides,
    pub(crate) without_offsets: Vec<GroupName>,
}

impl Overrides {
    /// Adds the override that avoids a refused request after the cutover.
    fn avoid(&mut self, refusal: &Refusal, record: &Record) -> Option<()> {
        let add = |groups: &mut Vec<GroupName>, group: &GroupName| {
            if !groups.contains(group) {
                groups.push(group.clone());
            }
        };
        let old_cluster = record.tail.as_ref().or(record.from.as_ref())?;
        if refusal.cluster()? != old_cluster {
            add(&mut self.without_offsets, refusal.group()?);
            return Some(());
        }
        match (&record.phase, &refusal.request) {
            (_, Request::Backlog { group, .. })
            | (Phase::Drain, Request::Query(BrokerQuery::Committed { group, .. })) => {
                add(&mut self.safety.skip, group);
            }
            (Phase::Closing, _)
            | (Phase::Drain, Request::Action(_) | Request::Query(BrokerQuery::Writes { .. })) => {
                self.safety.accept_stragglers = true;
            }
            _ => self.safety.source_is_dead = true,
        }
        Some(())
    }
}

/// A command that continues a migration.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) enum Remedy {
    Abort,
    Resume(Overrides),
}

impl Remedy {
    /// Returns the command that gets past these refusals if their cause stays.
    fn avoiding(refusals: &[Refusal], record: &Record, current: &Self) -> Option<Self> {
        if record.phase == Phase::Cut || record.rollback().is_some() {
            // Unlike an abort, a resumed migration can release producers onto the target.
            return (*current == Self::Abort && record.phase == Phase::Cut)
                .then(|| Self::Resume(Overrides::default()));
        }
        if record.phase.is_before_the_flip() {
            return Some(Self::Abort);
        }
        let mut overrides = match current {
            Self::Abort => Overrides::default(),
            Self::Resume(overrides) => overrides.clone(),
        };
        refusals.iter().try_for_each(|refusal| overrides.avoid(refusal, record))?;
        // Together the two would end the migration before consumers have read their backlog.
        if overrides.safety.source_is_dead && record.phase != Phase::Closing {
            overrides.safety.accept_stragglers = false;
        }
        Some(Self::Resume(overrides))
    }

    fn command(&self, topic: &TopicName) -> String {
        let Self::Resume(Overrides { safety, without_offsets }) = self else {
            return zmsctl!("migrate abort {}", topic).to_string();
        };
        let command = if safety.accept_stragglers {
            zmsctl!("migrate finish {} --accept-stragglers", topic)
        } else {
            zmsctl!("migrate resume {}", topic)
        };
        command
            .flag("--source-is-dead", safety.source_is_dead)
            .each("--skip-group={}", &safety.skip)
            .each("--without-offsets={}", without_offsets)
            .into()
    }

    fn consequence(&self) -> String {
        let Self::Resume(Overrides { safety, without_offsets }) = self else {
            return "keep the topic where it is".to_owned();
        };
        let risks = [
            (safety.accept_stragglers, "unread and late messages on the old cluster may never be consumed"),
            (
                safety.source_is_dead,
                "groups switch at once, order is lost, and only SDK consumers read their backlog",
            ),
            (!safety.skip.is_empty(), "skipped groups may never read their backlog"),
            (
                !without_offsets.is_empty(),
                "groups without offsets may repeat or miss messages on the new cluster",
            ),
        ];
        let risks: Vec<_> = risks.into_iter().filter_map(|(applies, risk)| applies.then_some(risk)).collect();
        if risks.is_empty() {
            return "complete the cutover".to_owned();
        }
        format!("accept that {}", risks.join(", and that "))
    }
}

/// The reason why a coordinator stopped: the refused requests, the state of the migration, and how to continue.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct StoppedMigration {
    topic: TopicName,
    refusals: Vec<Refusal>,
    state: String,
    /// The command to run once the cause is fixed. `None` if no migration is running.
    pub(crate) retry: Option<Remedy>,
    pub(crate) alternative: Option<Remedy>,
}

impl StoppedMigration {
    const LISTED: usize = 5;

    pub(super) fn before_start(topic: &TopicName, refusals: Vec<Refusal>) -> Self {
        let state = "no migration is in progress; fix this and start it again".to_owned();
        Self { topic: topic.clone(), refusals, state, retry: None, alternative: None }
    }

    pub(super) fn new(topic: &TopicName, refusals: Vec<Refusal>, record: &Record, current: Remedy) -> Self {
        let name = |cluster: Option<&ClusterName>| cluster.map_or_default(ToString::to_string);
        let (from, to) = (name(record.from.as_ref()), name(record.to.as_ref()));
        let traffic = match record.phase {
            Phase::Fence | Phase::Cut => "producers are still paused: act now".to_owned(),
            _ if record.rollback().is_some() => {
                format!("{from} is closed for writes, so sends fail: act now")
            }
            Phase::Settle => format!("producers write to {to}, where no group consumes yet"),
            Phase::Drain => {
                format!("producers write to {to}, and groups still on {from} get no new messages")
            }
            Phase::Closing => format!("producers write to {}", name(record.kept())),
            _ => format!("producers write to {from}"),
        };
        let downgrade =
            if record.is_downgraded { format!("; {}", Warning::Downgraded) } else { String::new() };
        Self {
            topic: topic.clone(),
            state: format!("the migration stopped in phase {}; {traffic}{downgrade}", record.phase),
            alternative: Remedy::avoiding(&refusals, record, &current).filter(|remedy| *remedy != current),
            retry: Some(current),
            refusals,
        }
    }

    /// Describes a rollback that has released the producers, but cannot confirm that `source` stayed open.
    pub(super) fn with_unconfirmed_source(self, source: &ClusterName) -> Self {
        let state = format!(
            "the migration stopped in phase prepare; producers write to {source}, where the topic may still be closed for writes"
        );
        Self { state, alternative: Some(Remedy::Abort), ..self }
    }

    /// Returns the message, one statement per line. A line that offers a command ends with it.
    pub fn lines(&self) -> Vec<String> {
        let topic = &self.topic;
        let mut lines: Vec<_> =
            self.refusals.iter().take(Self::LISTED).map(|refusal| refusal.describe(topic)).collect();
        if self.refusals.len() > Self::LISTED {
            lines.push(format!("further refused requests: {}", self.refusals.len() - Self::LISTED));
        }
        lines.push(self.state.clone());
        lines.extend(self.retry.iter().map(|retry| format!("fix this, then run: {}", retry.command(topic))));
        lines.extend(
            self.alternative
                .iter()
                .map(|remedy| format!("or {}: {}", remedy.consequence(), remedy.command(topic))),
        );
        lines
    }
}

impl fmt::Display for StoppedMigration {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.lines().join("; "))
    }
}
