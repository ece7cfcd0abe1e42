//! Checks that producers may write on the target, and that consumers may read there and join their groups.
//!
//! Brokers do not report the principals of their clients. A block therefore needs one of two proofs: the target denies
//! the principal that its registry entry gives to every client, or its ACLs allow the operation to no principal at all.
//! A principal that merely loses an ACL may be unused, so that is a warning.

use futures_util::future::{join, join_all};
use zms_core::{
    metadata::name::{ClusterName, GroupName},
    migration::{
        Acl, AclGrant, AclOperation, BrokerQuery, BrokerResponse, Cause, Check, CheckStatus, Risk,
        TopicAccess,
    },
};
use zms_sdk_client::engine::inspect::ReadAccess;

use super::context::Context;
use crate::migration::text::first_few;

pub(in crate::migration) const NAME: &str = "client-access";
/// A group that only a wildcard ACL matches.
const PROBE_GROUP: &str = "0-zms-access-probe";

/// The evidence about one operation on the target.
enum Verdict {
    Allowed(String),
    Denied(String),
    Unknown(String),
}

struct Target<'a> {
    context: &'a Context<'a>,
    /// The principal of every client, if the cluster's entry determines it.
    principal: Option<String>,
    /// The topic's ACLs, if they can be listed.
    acls: Option<&'a [Acl]>,
}

pub(super) async fn checks(context: &Context<'_>) -> Vec<Check> {
    let cluster = context.target;
    let access = context.ask(BrokerQuery::access(cluster)).await;
    let acls = match &access {
        BrokerResponse::Access(TopicAccess::Unchecked) => {
            return vec![Check::pass(NAME, format!("{cluster} does not enforce ACLs"))];
        }
        BrokerResponse::Access(TopicAccess::Untold) => {
            let detail = format!("the brokers of {cluster} do not report the rights of their clients");
            return vec![Check::pass(NAME, detail).limited("the clients' rights on the target")];
        }
        BrokerResponse::Access(TopicAccess::Acls(acls)) => Some(acls.as_slice()),
        _ => None,
    };
    let principal = context.inspect(cluster, |brokers, _, _| Ok(brokers.shared_principal())).await;
    let target = Target { context, principal: principal.ok().flatten(), acls };
    let groups = join_all(context.state.groups.keys().map(|group| target.consumers(group)));
    let (producers, consumers) = join(target.producers(), groups).await;
    // The coordinator reports a refused listing once, which explains every unknown result here.
    let is_reported = matches!(access, BrokerResponse::Unreadable(_)) && !context.is_forced();
    let checks = std::iter::once(producers).chain(consumers.into_iter().flatten());
    checks.filter(|check| !is_reported || check.status != CheckStatus::Unknown).collect()
}

impl Target<'_> {
    async fn producers(&self) -> Check {
        let context = self.context;
        let verdict = match (&self.principal, self.shared_write().await) {
            (Some(principal), Some(true)) => Verdict::Allowed(principal.clone()),
            // A principal that cannot write on the source either is not the one that producers use.
            (Some(principal), Some(false)) if self.may_write(context.source).await != Some(false) => {
                Verdict::Denied(format!("it is denied to {principal}"))
            }
            _ => by_acls(self.acls, AclOperation::Write, !context.state.producers.is_empty()),
        };
        self.result("producers", &format!("Write on topic {}", context.topic), verdict)
    }

    /// Returns `true` if the target has an ACL fence, which the migration will remove and `acls` already omits.
    fn is_fenced(&self) -> bool {
        let record = self.context.state.current();
        record
            .and_then(|record| record.value.write_fence(self.context.target))
            .is_some_and(|fence| fence.acl.is_some())
    }

    async fn may_write(&self, cluster: &ClusterName) -> Option<bool> {
        self.context.topic_on(cluster)?;
        self.context
            .inspect(cluster, |brokers, topic, timeout| brokers.may_write(topic, timeout))
            .await
            .ok()?
    }

    /// Brokers report rights only from Kafka 2.3, and only on existing topics. Otherwise the ACLs decide.
    async fn shared_write(&self) -> Option<bool> {
        let (context, principal) = (self.context, self.principal.as_ref()?);
        // The listed ACLs omit those of the fence, whereas the brokers would apply them.
        if !self.is_fenced()
            && let Some(reported) = self.may_write(context.target).await
        {
            return Some(reported);
        }
        let acls = self.acls?;
        let is_granted =
            |operation| granted(acls, operation).iter().any(|it| [principal, "User:*"].contains(it));
        let everywhere =
            AclGrant { principal: principal.clone(), host: "*".to_owned(), operation: AclOperation::Write };
        if is_granted(AclOperation::Write) && !everywhere.is_denied_by(acls) {
            return Some(true);
        }
        // A super user needs no ACL, and neither does anyone under `allow.everyone.if.no.acl.found`. Both pass this probe.
        if context.may_consume(context.target, PROBE_GROUP).await.ok()? != ReadAccess::Allowed {
            return Some(false);
        }
        if !is_granted(AclOperation::Read) {
            return Some(true);
        }
        // If ACLs explain the access to the group as well, nothing suggests a super user.
        let group =
            context.inspect(context.target, |brokers, _, timeout| brokers.group_acls(PROBE_GROUP, timeout));
        (!group.await.ok()?.is_empty()).then_some(false)
    }

    async fn consumers(&self, group: &GroupName) -> Vec<Check> {
        let context = self.context;
        let (on_topic, on_group) =
            (format!("Read on topic {}", context.topic), format!("Read on group {group}"));
        // Broadcast instances do not join the group.
        let joins = !context.is_broadcast(group);
        if let Some(principal) = &self.principal {
            let denied = match context.may_consume(context.target, group.as_str()).await {
                Ok(ReadAccess::Allowed) => {
                    let allowed =
                        |right: String| self.result("consumers", &right, Verdict::Allowed(principal.clone()));
                    return [on_topic, on_group].map(allowed).into();
                }
                Ok(ReadAccess::TopicDenied) => Some(&on_topic),
                Ok(ReadAccess::GroupDenied) if joins => Some(&on_group),
                _ => None,
            };
            if let Some(right) = denied
                && !self.is_denied_on_source(group).await
            {
                return vec![self.result(
                    "consumers",
                    right,
                    Verdict::Denied(format!("it is denied to {principal}")),
                )];
            }
        }
        let is_running = context.is_running(group);
        let mut checks =
            vec![self.result("consumers", &on_topic, by_acls(self.acls, AclOperation::Read, is_running))];
        if joins {
            checks.push(self.result("consumers", &on_group, self.by_group_acls(group, is_running).await));
        }
        checks
    }

    async fn is_denied_on_source(&self, group: &GroupName) -> bool {
        let context = self.context;
        !context.is_forced()
            && context
                .may_consume(context.source, group.as_str())
                .await
                .is_ok_and(|it| it != ReadAccess::Allowed)
    }

    async fn by_group_acls(&self, group: &GroupName, is_running: bool) -> Verdict {
        let (context, name) = (self.context, group.clone());
        let acls = context
            .inspect(context.target, move |brokers, _, timeout| brokers.group_acls(name.as_str(), timeout));
        // A refused listing looks like an empty one, so it counts only if the topic's ACLs could be listed.
        let acls = acls.await.ok().filter(|_| self.acls.is_some());
        if is_running
            && acls.as_ref().is_some_and(|acls| granted(acls, AclOperation::Read).is_empty())
            && matches!(
                context.may_consume(context.target, group.as_str()).await,
                Ok(ReadAccess::GroupDenied)
            )
        {
            return Verdict::Denied(NO_ACL.to_owned());
        }
        by_acls(acls.as_deref(), AclOperation::Read, is_running)
    }

    fn result(&self, clients: &str, right: &str, verdict: Verdict) -> Check {
        let cluster = self.context.target;
        let need = format!("{clients} need {right} on {cluster}");
        match verdict {
            Verdict::Allowed(principals) => {
                Check::pass(NAME, format!("{right} on {cluster} is allowed to {principals}"))
            }
            Verdict::Denied(reason) => Check::block(
                NAME,
                format!("{need}, but {reason}"),
                format!("grant {right} on {cluster} to the {clients}"),
            )
            .because(Cause::ClientAccess(clients.into()))
            .unless_accepted(Risk::DeniedClients),
            Verdict::Unknown(reason) => Check::unknown(
                NAME,
                format!("{need}; {reason}"),
                format!("confirm that the {clients} have that right"),
            )
            .because(Cause::ClientAccess(clients.into())),
        }
    }
}

const NO_ACL: &str = "no ACL allows it to any principal";

/// Judges an operation of clients whose principals are unknown.
fn by_acls(acls: Option<&[Acl]>, operation: AclOperation, has_clients: bool) -> Verdict {
    let Some(acls) = acls else {
        return Verdict::Unknown(
            "listing the ACLs takes Describe and DescribeConfigs on the cluster".to_owned(),
        );
    };
    let principals = granted(acls, operation);
    if !principals.is_empty() {
        Verdict::Allowed(first_few(principals))
    } else if has_clients && !acls.is_empty() {
        Verdict::Denied(NO_ACL.to_owned())
    } else {
        Verdict::Unknown(format!("{NO_ACL}, which leaves super users and allow.everyone.if.no.acl.found"))
    }
}

/// Returns the principals that an ACL allows the operation from at least one host.
fn granted(acls: &[Acl], operation: AclOperation) -> std::collections::BTreeSet<&str> {
    let allowed = acls.iter().filter(|acl| acl.right.operation == operation && !acl.right.is_denied_by(acls));
    allowed.map(|acl| acl.right.principal.as_str()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn acl(user: &str, operation: AclOperation, allows: bool) -> Acl {
        Acl { right: AclGrant { principal: format!("User:{user}"), host: "*".to_owned(), operation }, allows }
    }

    #[test]
    fn unknown_principals_are_denied_only_if_they_run_and_no_acl_allows_anyone() {
        let write = |acls: &[Acl], has_clients| by_acls(Some(acls), AclOperation::Write, has_clients);
        let (reader, writer) =
            ([acl("billing", AclOperation::Read, true)], acl("web", AclOperation::Write, true));
        assert!(matches!(write(&reader, true), Verdict::Denied(_)));
        assert!(matches!(write(&reader, false), Verdict::Unknown(_)));
        assert!(matches!(write(&[], true), Verdict::Unknown(_)));
        let deny_all = acl("*", AclOperation::Write, false);
        assert!(matches!(write(&[writer.clone(), deny_all], true), Verdict::Denied(_)));
        assert!(matches!(write(&[writer], true), Verdict::Allowed(_)));
    }
}
