//! Checks the retry topic and the dead-letter topics of each group, whether or not a member runs.

use futures_util::{StreamExt, future::join, stream};
use zms_core::{consumer::retry_topic, zmsctl};
use zms_sdk_client::{ClusterName, GroupName, TopicName};
use zms_sdk_operator::admin::{Admin, AdminError, GroupLinks, GroupMeta, Link};

use super::{finding::Finding, retries, snapshot::RegistrySnapshot, subject::Subject};
use crate::{
    context::Context,
    ops::{
        CONCURRENCY,
        failure_topics::links::{
            LinkChoice, Role,
            inspection::{Content, Description, Fault, Inspection},
            reader_fault,
        },
        problem::Problem,
    },
};

/// A group that has such topics.
pub(super) struct LinkedGroup<'a> {
    pub(super) name: GroupName,
    pub(super) entry: &'a GroupMeta,
    pub(super) links: GroupLinks,
}

pub(super) async fn check(context: &Context, admin: &Admin, snapshot: &RegistrySnapshot) -> Vec<Finding> {
    let mut findings = Vec::new();
    let mut groups = Vec::new();
    let reads = snapshot.groups.names().filter_map(|name| selected(name, snapshot));
    let reads: Vec<_> = reads.map(|(name, entry)| read_links(admin, name, entry)).collect();
    for read in stream::iter(reads).buffered(CONCURRENCY).collect::<Vec<_>>().await {
        match read {
            Ok(group) => groups.extend(group),
            Err(finding) => findings.push(finding),
        }
    }
    let check = LinkCheck { inspection: Inspection::new(context, admin), snapshot };
    let checks: Vec<_> = groups.iter().map(|group| check.group(group)).collect();
    let checks = stream::iter(checks).buffered(CONCURRENCY).concat();
    let (set_up, waiting) = join(checks, Box::pin(retries::check(context, admin, snapshot, &groups))).await;
    findings.extend(set_up.into_iter().chain(waiting));
    findings
}

/// Returns a group if it or one of its topics is in scope. A reader's failures belong to the group that it
/// works for.
fn selected<'a>(name: &str, snapshot: &'a RegistrySnapshot) -> Option<(GroupName, &'a GroupMeta)> {
    let entry = snapshot.group(name)?;
    let name = GroupName::new(name).ok()?;
    let is_reader = retry_topic::group_of(name.as_str()).is_some_and(|owner| {
        snapshot.groups.has_node(owner.as_str()) && entry.topic.as_str() == name.as_str()
    });
    let has_topic_in_scope = Role::ALL.into_iter().any(|role| {
        let topic = role.topic_of(entry).cloned().or_else(|| default_topic(role, &name));
        topic.is_some_and(|topic| snapshot.scope.topics.contains(topic.as_str()))
    });
    (!is_reader && (has_topic_in_scope || snapshot.scope.groups.contains(name.as_str())))
        .then_some((name, entry))
}

fn default_topic(role: Role, group: &GroupName) -> Option<TopicName> {
    role.resolve(group, &LinkChoice::Default).ok().flatten()
}

#[expect(clippy::result_large_err, reason = "the caller keeps the finding by value")]
async fn read_links<'a>(
    admin: &Admin,
    name: GroupName,
    entry: &'a GroupMeta,
) -> Result<Option<LinkedGroup<'a>>, Finding> {
    match admin.group_links(&name, entry).await {
        Ok(links) => Ok((links != GroupLinks::default()).then_some(LinkedGroup { name, entry, links })),
        Err(AdminError::Missing { .. }) => Ok(None),
        Err(error) => Err(Finding::warning(
            Subject::new("group", &name),
            format!("its linked topics cannot be read: {error}"),
        )
        .means("its retry and dead-letter topics were not checked")
        .action("fix the cause and run this again")),
    }
}

struct LinkCheck<'a> {
    inspection: Inspection<'a>,
    snapshot: &'a RegistrySnapshot,
}

impl LinkCheck<'_> {
    async fn group(&self, group: &LinkedGroup<'_>) -> Vec<Finding> {
        let mut sources = Vec::new();
        for view in group.entry.per_topic() {
            // The check of the topic itself reports a failure.
            sources.extend(self.inspection.describe(&view.topic, &view.cluster).await.ok().flatten());
        }
        let retries = group.links.retries.iter().map(|link| (Role::Retries, link));
        let mut findings = Vec::new();
        for (role, link) in
            retries.chain(group.links.dead_letters.iter().map(|link| (Role::DeadLetters, link)))
        {
            findings.extend(Box::pin(self.link(&CheckedLink { group, role, link }, &sources)).await);
        }
        findings
    }

    async fn link(&self, subject: &CheckedLink<'_>, sources: &[Description]) -> Vec<Finding> {
        let CheckedLink { role, link, .. } = *subject;
        let topic = &link.topic;
        let Some(entry) = self.snapshot.topic(topic.as_str()) else {
            let state = if self.snapshot.topics.has_node(topic.as_str()) {
                "has no readable entry"
            } else {
                "is not in the registry"
            };
            if !link.is_confirmed {
                return Vec::new();
            }
            let unusable = subject.unusable(&format!("its {role} {topic} {state}"));
            return subject.unstored().into_iter().chain([unusable]).collect();
        };
        let cluster = &entry.cluster;
        let found = self.inspection.describe(topic, cluster).await;
        if role == Role::Retries && !link.is_confirmed {
            let content = match &found {
                Ok(Some(_)) => self.inspection.content(role, topic, cluster).await,
                Ok(None) => Ok(Content::Empty),
                Err(problem) => Err(problem.clone()),
            };
            match content {
                Ok(Content::Failures) => {}
                Ok(Content::Other) => return Vec::new(),
                Ok(Content::Empty) => return vec![subject.unconfirmed()],
                Err(problem) => return vec![subject.unknown(cluster, &problem)],
            }
        }
        let mut findings = Vec::from_iter(subject.unstored());
        findings.extend(self.entry_fault(subject));
        match found {
            Ok(Some(found)) => {
                findings.extend(found.faults(role, sources).into_iter().map(|it| subject.unsuitable(it)));
            }
            // The check of the topic reports it.
            Ok(None) if self.snapshot.scope.topics.contains(topic.as_str()) => {}
            Ok(None) => findings
                .push(subject.unusable(&format!("its {role} {topic} does not exist on cluster {cluster}"))),
            Err(problem) => findings.push(subject.unknown(cluster, &problem)),
        }
        findings
    }

    /// Finds the faults in the entries of the group and its reader, which a forced edit or another tool can
    /// cause.
    fn entry_fault(&self, subject: &CheckedLink<'_>) -> Option<Finding> {
        let CheckedLink { group, role, link } = *subject;
        let topic = &link.topic;
        let is_stored = link.is_in_entry;
        let unlink = format!("`{}`", role.unlink_command(&group.name));
        if is_stored && group.entry.for_topic(topic).is_some() {
            let finding = Finding::error(subject.name(), format!("consumes its own {role} {topic}"));
            return Some(finding.means("it receives its failed messages again as new ones").action(unlink));
        }
        if role != Role::Retries {
            return None;
        }
        if group.entry.broadcast {
            let found = format!("is a broadcast group, and has the retry topic {topic}");
            let finding = if is_stored { Finding::error } else { Finding::warning }(subject.name(), found);
            let resume = zmsctl!("group set {} --broadcast false", group.name).to_string();
            return Some(
                finding.means("no member reads that topic").action(format!("`{resume}`, or {unlink}")),
            );
        }
        let Some(reader) = self.snapshot.group(topic.as_str()) else {
            return Some(
                subject
                    .unusable(&format!("group {topic}, which reads its retries, is missing or unreadable")),
            );
        };
        let fault = reader_fault(topic, reader)?;
        Some(
            subject
                .unusable(&fault)
                .action(format!("`{}`", zmsctl!("group set {} --topic {} --broadcast false", topic, topic))),
        )
    }
}

/// One link of a group, and the findings about it.
#[derive(Clone, Copy)]
struct CheckedLink<'a> {
    group: &'a LinkedGroup<'a>,
    role: Role,
    link: &'a Link,
}

impl CheckedLink<'_> {
    fn name(&self) -> Subject {
        Subject::new("group", &self.group.name)
    }

    fn command(&self) -> String {
        format!("`{}`", self.role.command(&self.group.name, &self.link.topic))
    }

    fn unusable(&self, found: &str) -> Finding {
        let finding = if self.link.is_in_entry { Finding::error } else { Finding::warning };
        finding(self.name(), found)
            .means(match self.role {
                Role::Retries => "its members cannot use the retry topic, and no waiting retry is handled",
                Role::DeadLetters => "a message that is to be dead-lettered blocks its partition",
            })
            .action(self.command())
    }

    fn unsuitable(&self, fault: Fault) -> Finding {
        let found = format!("its {} {} {}", self.role, self.link.topic, fault.found);
        if fault.loses_messages {
            Finding::error(self.name(), found).means("failed messages can be lost").action(fault.remedy)
        } else {
            Finding::warning(self.name(), found)
                .means("failed messages can hold up others")
                .action(fault.remedy)
        }
    }

    fn unknown(&self, cluster: &ClusterName, problem: &Problem) -> Finding {
        Finding::warning(
            self.name(),
            format!("its {} {} cannot be checked: {problem}", self.role, self.link.topic),
        )
        .without_reading(cluster.as_str())
        .means("its settings may lose failed messages")
        .action("fix the cause and run this again")
    }

    fn unconfirmed(&self) -> Finding {
        Finding::note(
            self.name(),
            format!("may have the retry topic {}, which its entry does not name", self.link.topic),
        )
        .means("the topic is empty, so it may be unused or belong to an application")
        .action(format!("{}, if it is for the group's retries", self.command()))
    }

    /// Reports a link that the entry lacks.
    fn unstored(&self) -> Option<Finding> {
        let Self { group, role, link } = *self;
        let topic = &link.topic;
        if link.is_in_entry {
            return None;
        }
        if let Some(stored) = role.topic_of(group.entry) {
            return Some(
                Finding::warning(
                    self.name(),
                    format!("has a member with the {role} {topic}, but its entry names {stored}"),
                )
                .means(format!("once that member stops, no command knows that {topic} belongs to the group"))
                .action(format!(
                    "remove the topic from the service's retry policy and restart it, or {}",
                    self.command()
                )),
            );
        }
        let found = format!("has the {role} {topic}, which its entry does not name");
        let finding = match role {
            Role::Retries => Finding::warning(self.name(), found).means(
                "a member without the retry option leaves the waiting retries unread, and the topic stays behind in a \
                 migration",
            ),
            Role::DeadLetters if default_topic(role, &group.name).as_ref() == Some(topic) => {
                Finding::note(self.name(), found).means("commands find the topic only by its name, and it stays behind in a migration")
            }
            Role::DeadLetters => Finding::warning(self.name(), found)
                .means("it stays behind in a migration, and while the group is stopped, failovers and the count of its dead \
                     letters miss it"),
        };
        Some(finding.action(self.command()))
    }
}
