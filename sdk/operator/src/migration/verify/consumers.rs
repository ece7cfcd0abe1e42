//! Checks that a group's consumers are members on the target, and that none is left on the source.

use std::time::Duration;

use futures_util::future::join;
use tokio::time::sleep;
use zms_core::{
    consumer::assignor::MIGRATION_CLIENT_ID,
    metadata::{
        name::{ClusterName, GroupName},
        path,
    },
    migration::{
        BrokerQuery, BrokerResponse, Check, Client, Commit, GroupKind, GroupState, ObservedConsumers, Risk,
        registration::RegistrationName,
    },
    text::plural,
};
use zms_sdk_client::engine::{EngineError, FailureKind, GroupMember};

use super::Migration;
use crate::{
    admin::{
        absent_consumers,
        membership::{describe, java_address},
    },
    migration::text::{ReadError, doctor, member_name},
};

pub(super) const NAME: &str = "consumers";
pub(super) const JAVA_RESTARTS: &str = "java-restarts";

/// The instance name of every ZMS consumer.
const JAVA_INSTANCE: &str = "DEFAULT_CONSUMER";
/// Longer than ZMS's restart delay (1 s) plus the heartbeat interval (3 s), after which a rebalance completes.
const STABLE_FOR: Duration = Duration::from_secs(5);

pub(super) async fn checks(migration: &Migration<'_>, group: &GroupName) -> Vec<Check> {
    let Migration { source, target, .. } = *migration;
    let on_source =
        async { if migration.is_forced() { Ok(None) } else { migration.members(source, group).await } };
    let (on_source, on_target) = join(on_source, migration.members(target, group)).await;
    let group = Group::new(migration, group);
    let members = match on_target {
        Ok(Some(members)) => members,
        Ok(None) => {
            return vec![Check::unknown(
                NAME,
                format!("the engine does not report the members of group {}", group.name),
                "check its consumers manually",
            )];
        }
        Err(error) => return vec![group.unreadable(target, &error, group.had_consumers())],
    };
    let stranded = match on_source {
        Ok(on_source) => group.stranded(&on_source.unwrap_or_default(), &members),
        Err(error) => Some(group.unreadable(source, &error, false)),
    };
    [group.on_target(&members).await].into_iter().chain(stranded).chain(group.shortfall(&members)).collect()
}

impl Migration<'_> {
    /// Returns the registered consumers that join the group. Java consumers do so even in a broadcast group.
    pub(super) fn registrations(&self, group: &GroupName) -> impl Iterator<Item = (&String, &Client)> {
        let is_broadcast = self.state.groups.get(group).is_some_and(|entry| entry.value.broadcast);
        let clients = self.state.members.get(group).into_iter().flatten();
        clients.filter(move |(_, client)| client.as_ref().is_none_or(|data| !data.broadcast && !is_broadcast))
    }

    pub(super) fn java_registrations(&self, group: &GroupName) -> impl Iterator<Item = &str> {
        self.registrations(group).filter(|(_, client)| client.is_none()).map(|(node, _)| node.as_str())
    }

    /// Returns the group's committed offsets on the target, or `None` if they cannot be read.
    pub(super) async fn commits(&self, group: &GroupName) -> Option<Vec<Option<Commit>>> {
        let query = BrokerQuery::committed(self.target, group);
        let BrokerResponse::Committed(commits) = self.ask(query).await else { return None };
        Some(commits)
    }

    /// Returns `None` if the engine does not report members.
    pub(super) async fn members(
        &self,
        cluster: &ClusterName,
        group: &GroupName,
    ) -> Result<Option<Vec<GroupMember>>, EngineError> {
        let (topic, group) = (self.topic.clone(), group.clone());
        let members = self.shared.clusters.query(cluster, move |client, timeout| {
            client.admin().map(|admin| admin.members(&group, &topic, timeout)).transpose()
        });
        Ok(members.await?.map(|members| {
            members.into_iter().filter(|member| member.client_id != MIGRATION_CLIENT_ID).collect()
        }))
    }

    pub(super) async fn ask(&self, query: BrokerQuery) -> BrokerResponse {
        self.shared.clusters.answer(self.topic, query).await
    }
}

/// The registry's view of one group.
struct Group<'a> {
    migration: &'a Migration<'a>,
    name: &'a GroupName,
    registered: Vec<&'a str>,
    /// The registrations of Java consumers.
    java: Vec<&'a str>,
    before_cutover: Option<ObservedConsumers>,
}

impl<'a> Group<'a> {
    fn new(migration: &'a Migration<'a>, name: &'a GroupName) -> Self {
        let group_record = migration.group_record(name).map(|stored| &stored.value);
        // A coordinator of version 0.1.0 stores only the group's kind.
        let by_kind = || {
            (group_record?.kind == GroupKind::Java)
                .then(|| ObservedConsumers::new(vec!["its Java consumers".to_owned()]))
        };
        Self {
            migration,
            name,
            registered: migration.registrations(name).map(|(node, _)| node.as_str()).collect(),
            java: migration.java_registrations(name).collect(),
            before_cutover: group_record
                .and_then(zms_core::migration::GroupRecord::consumers)
                .or_else(by_kind),
        }
    }

    fn had_consumers(&self) -> bool {
        self.before_cutover.is_some() || !self.registered.is_empty()
    }

    /// The switch restarts a Java consumer, so one that has gone has probably died of it.
    fn had_java(&self) -> bool {
        let mut names = self.before_cutover.iter().flat_map(|before_cutover| &before_cutover.names);
        self.migration.group_record(self.name).is_some_and(|stored| stored.value.kind == GroupKind::Java)
            || names.any(|name| name.starts_with(JAVA_INSTANCE))
    }

    /// A Java consumer whose registry session has expired is recognized by its `client.id`.
    fn has_java(&self, members: &[GroupMember]) -> bool {
        !self.java.is_empty() || members.iter().any(|member| java_address(member).is_some())
    }

    async fn on_target(&self, members: &[GroupMember]) -> Check {
        let (group, target) = (self.name, self.migration.target);
        if let Some(absent) = absent_consumers(&self.registered, members) {
            let detail =
                format!("group {group} has registered consumers that are not members on {target}: {absent}");
            let check = Check::block(NAME, detail, format!("restart {absent}"));
            return if self.java.is_empty() { check } else { check.unless_accepted(Risk::StrandedConsumers) };
        }
        if members.is_empty() || !(self.had_consumers() || self.has_java(members)) {
            return self.without_members().await;
        }
        let names = if self.java.is_empty() {
            list(members.iter())
        } else {
            self.java.iter().map(|node| describe_registration(node)).collect::<Vec<_>>().join(", ")
        };
        let Some(is_stalled) = self.is_stalled(members).await else {
            let detail = format!("the committed offsets of group {group} on {target} cannot be read");
            return Check::block(NAME, detail, doctor(target)).unless_accepted(Risk::StrandedConsumers);
        };
        let problem = if members.iter().all(|member| member.partitions.is_empty()) {
            "none is assigned a partition of the topic"
        } else if is_stalled {
            "a Java consumer has committed none of the records there"
        } else if !self.stays_stable(members).await {
            "they keep changing"
        } else {
            return Check::pass(
                NAME,
                format!("group {group} has members on {target}: {}", list(members.iter())),
            );
        };
        Check::block(
            NAME,
            format!("group {group} has members on {target}, but {problem}"),
            format!("restart {names}"),
        )
    }

    async fn without_members(&self) -> Check {
        let Migration { target, state, .. } = *self.migration;
        let group = self.name;
        if state.members.get(group).is_some_and(|instances| !instances.is_empty()) {
            return Check::pass(
                NAME,
                format!("group {group} has only broadcast instances, which join no group"),
            );
        }
        let Some(before_cutover) = &self.before_cutover else {
            return Check::pass(NAME, format!("group {group} had no members"));
        };
        let commits = self.migration.commits(group).await;
        let has_joined = before_cutover.reached_target
            || commits.as_ref().is_some_and(|commits| self.has_advanced(commits, |_| true));
        let detail = match commits {
            Some(commits)
                if !has_joined && !self.had_java() && !self.may_have_unread(&commits, |_| true).await =>
            {
                let detail = format!(
                    "the consumers of group {group} stopped before they joined {target}, where no record waits"
                );
                return Check::warn(NAME, detail, "start them again, unless they were stopped on purpose");
            }
            _ if !has_joined => format!("group {group} had members, but none has joined {target}"),
            Some(commits) if !self.may_have_unread(&commits, |_| true).await => {
                return Check::pass(
                    NAME,
                    format!(
                        "group {group} has consumed all of {target}, and its consumers have stopped since"
                    ),
                );
            }
            _ => {
                format!("the consumers of group {group} have stopped before the end of the topic on {target}")
            }
        };
        let remedy = format!("restart {}", before_cutover.names.join(", "));
        if self.migration.group_record(group).is_some_and(|stored| stored.value.state == GroupState::Skipped)
        {
            return Check::warn(NAME, detail, remedy);
        }
        Check::block(NAME, detail, remedy).unless_accepted(Risk::StrandedConsumers)
    }

    /// SDK consumers are members on both clusters until they notice the end of the migration.
    fn stranded(&self, on_source: &[GroupMember], on_target: &[GroupMember]) -> Option<Check> {
        let Migration { source, target, .. } = *self.migration;
        let is_on_both =
            |member: &GroupMember| on_target.iter().any(|other| other.client_id == member.client_id);
        let names =
            list(on_source.iter().filter(|member| !member.partitions.is_empty() && !is_on_both(member)));
        let detail = format!("group {} still has members on {source}: {names}", self.name);
        let check =
            Check::block(NAME, detail, format!("restart {names} with the bootstrap servers of {target}"));
        (!names.is_empty()).then(|| check.unless_accepted(Risk::StrandedConsumers))
    }

    /// A Java consumer has no registration while it restarts, so a slow restart looks like a scale-down.
    fn shortfall(&self, members: &[GroupMember]) -> Option<Check> {
        let awaited = self.migration.group_record(self.name)?.value.awaited_java_consumers();
        let present = members.iter().filter_map(java_address).count().max(self.java.len());
        (present < awaited).then(|| {
            Check::warn(
                JAVA_RESTARTS,
                format!(
                    "only {present} of {} of group {} came back after its switch",
                    plural(awaited, "Java consumer"),
                    self.name
                ),
                "restart the others, unless they were stopped on purpose",
            )
        })
    }

    /// A Java consumer that lost its workers in the restart stays a member until its first record arrives. Returns `None`
    /// if the committed offsets cannot be read.
    async fn is_stalled(&self, members: &[GroupMember]) -> Option<bool> {
        let migration = self.migration;
        if !self.has_java(members)
            || migration.state.groups.get(self.name).is_some_and(|entry| entry.value.suspend)
        {
            return Some(false);
        }
        let commits = migration.commits(self.name).await?;
        if !self.has_advanced(&commits, |_| true) {
            return Some(self.may_have_unread(&commits, |_| true).await);
        }
        for member in members.iter().filter(|member| java_address(member).is_some()) {
            let owns = |partition| member.partitions.iter().any(|own| usize::try_from(*own) == Ok(partition));
            if !self.has_advanced(&commits, owns) && self.may_have_unread(&commits, owns).await {
                return Some(true);
            }
        }
        Some(false)
    }

    /// Returns `false` if a group with Java consumers changes within [`STABLE_FOR`]. A single reading misses a consumer that
    /// is still restarting, and credits one that is about to die with the commits of its partitions' previous owner.
    async fn stays_stable(&self, members: &[GroupMember]) -> bool {
        let Migration { shared, target, state, .. } = *self.migration;
        let mut before_cutover = self.before_cutover.iter().flat_map(|before_cutover| &before_cutover.names);
        if !self.has_java(members) && !before_cutover.any(|name| name.starts_with(JAVA_INSTANCE)) {
            return true;
        }
        sleep(STABLE_FOR).await;
        let is_known =
            |node: &String| state.members.get(self.name).is_some_and(|known| known.contains_key(node));
        let registrations = shared.registry.children(&path::group(self.name)).await;
        let current = self.migration.members(target, self.name).await.ok().flatten().unwrap_or_default();
        registrations.is_ok_and(|nodes| nodes.iter().flatten().all(is_known))
            && members.iter().all(|member| current.contains(member))
    }

    /// Returns `false` only if the target confirms that no record follows the committed offsets.
    async fn may_have_unread(&self, commits: &[Option<Commit>], includes: impl Fn(usize) -> bool) -> bool {
        let migration = self.migration;
        let BrokerResponse::Ends(ends) = migration.ask(BrokerQuery::ends(migration.target)).await else {
            return true;
        };
        for (partition, (commit, ends)) in commits.iter().zip(ends).enumerate() {
            let from = ends.unread(commit.as_ref().map(|commit| commit.offset)).start;
            let to = ends.stable;
            let unread = BrokerQuery::Remainder { cluster: migration.target.clone(), partition, from, to };
            if includes(partition)
                && from < to
                && migration.ask(unread).await != BrokerResponse::Remainder(false)
            {
                return true;
            }
        }
        false
    }

    /// Whether a consumer has committed since the group's latest switch. The start offsets carry a migration's tag.
    fn has_advanced(&self, commits: &[Option<Commit>], includes: impl Fn(usize) -> bool) -> bool {
        let starts =
            self.migration.group_record(self.name).map_or_default(|stored| stored.value.resume_offsets());
        commits.iter().enumerate().filter(|(partition, _)| includes(*partition)).any(|(partition, commit)| {
            commit
                .as_ref()
                .is_some_and(|commit| commit.tag.is_none() && Some(&commit.offset) > starts.get(partition))
        })
    }

    fn unreadable(&self, cluster: &ClusterName, error: &EngineError, is_required: bool) -> Check {
        let remedy = match error.kind {
            FailureKind::Denied => format!("grant Describe on group {} on {cluster}", self.name),
            _ => doctor(cluster),
        };
        let check = match (is_required, error.is_withheld()) {
            (true, _) => Check::block,
            (false, true) => Check::unknown,
            (false, false) => Check::unread,
        };
        check(
            NAME,
            format!("the members of group {} on {cluster} cannot be read: {error}", self.name),
            remedy,
        )
    }
}

pub(super) fn describe_registration(node: &str) -> String {
    describe(&RegistrationName::parse(node))
}

pub(super) fn describe_member(member: &GroupMember) -> String {
    member_name(&member.client_id, &member.host)
}

fn list<'a>(members: impl Iterator<Item = &'a GroupMember>) -> String {
    members.map(describe_member).collect::<Vec<_>>().join(", ")
}
