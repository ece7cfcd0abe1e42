//! Compares the ACLs of a topic on two clusters.

use std::{collections::BTreeSet, fmt};

use super::{BrokerQuery, BrokerResponse, ObservedState, Warning};
use crate::metadata::name::ClusterName;

/// The access control that a cluster applies to a topic.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum TopicAccess {
    /// The brokers have no authorizer, so every client has access.
    Unchecked,
    /// These ACLs apply. Super users have access too, but brokers do not report them.
    Acls(Vec<Acl>),
    /// This kind of cluster cannot report its access control.
    Untold,
}

/// An ACL that matches a topic by name, prefix or wildcard.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Acl {
    /// The principal, host and operation.
    pub right: AclGrant,
    /// `true` for `ALLOW`. A `DENY` takes precedence over every `ALLOW`.
    pub allows: bool,
}

/// The permission of a principal to perform an operation on a topic.
#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct AclGrant {
    /// The principal in Kafka's notation, such as `User:billing`. `User:*` matches all.
    pub principal: String,
    /// The client's address. `*` matches all.
    pub host: String,
    /// The operation.
    pub operation: AclOperation,
}

/// A topic operation that services need.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum AclOperation {
    /// Kafka's `READ`.
    Read,
    /// Kafka's `WRITE`.
    Write,
}

const ANY_PRINCIPAL: &str = "User:*";
const ANY_HOST: &str = "*";

impl AclGrant {
    /// Returns `true` if `other` includes this grant.
    pub fn is_part_of(&self, other: &Self) -> bool {
        self.operation == other.operation
            && (other.principal == ANY_PRINCIPAL || other.principal == self.principal)
            && (other.host == ANY_HOST || other.host == self.host)
    }

    /// Returns `true` if one of `acls` denies this grant.
    pub fn is_denied_by(&self, acls: &[Acl]) -> bool {
        acls.iter().any(|acl| !acl.allows && self.is_part_of(&acl.right))
    }

    fn is_given_by(&self, acls: &[Acl]) -> bool {
        acls.iter().any(|acl| self.is_part_of(&acl.right)) && !self.is_denied_by(acls)
    }
}

impl fmt::Display for AclGrant {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { principal, host, operation } = self;
        let what = match operation {
            AclOperation::Read => "read",
            AclOperation::Write => "write",
        };
        match host.as_str() {
            ANY_HOST => write!(f, "{principal} may {what} from any host"),
            host => write!(f, "{principal} may {what} from host {host}"),
        }
    }
}

/// Returns the grants that the source has and the target lacks, except those that a wider one includes.
fn lost(source: &[Acl], target: &[Acl]) -> Vec<AclGrant> {
    let named: BTreeSet<&AclGrant> = source.iter().chain(target).map(|acl| &acl.right).collect();
    let lost: Vec<&AclGrant> =
        named.into_iter().filter(|right| right.is_given_by(source) && !right.is_given_by(target)).collect();
    let is_widest = |right: &&&AclGrant| !lost.iter().any(|other| other != *right && right.is_part_of(other));
    lost.iter().filter(is_widest).map(|right| (*right).clone()).collect()
}

pub(super) fn access_queries(from: &ClusterName, to: &ClusterName) -> [BrokerQuery; 2] {
    [from, to].map(BrokerQuery::access)
}

impl ObservedState {
    /// Returns warnings about principals that lose access on `to`, or `None` until both clusters have been queried.
    pub(super) fn access_warnings(&self, from: &ClusterName, to: &ClusterName) -> Option<Vec<Warning>> {
        let [source, target] = access_queries(from, to).map(|query| self.facts.get(&query));
        let (source, target) = (source?, target?);
        if matches!(target, BrokerResponse::Access(TopicAccess::Unchecked)) {
            return Some(Vec::new());
        }
        let unknown =
            [(from, source), (to, target)].into_iter().filter_map(|(cluster, answer)| match answer {
                BrokerResponse::Unreadable(reason) => {
                    Some(Warning::UnknownAccess { cluster: cluster.clone(), reason: reason.clone() })
                }
                _ => None,
            });
        let mut found: Vec<Warning> = unknown.collect();
        match (source, target) {
            (
                BrokerResponse::Access(TopicAccess::Acls(source)),
                BrokerResponse::Access(TopicAccess::Acls(target)),
            ) => {
                found.extend(lost(source, target).into_iter().map(|right| Warning::AccessLost { right }));
            }
            (
                BrokerResponse::Access(TopicAccess::Unchecked),
                BrokerResponse::Access(TopicAccess::Acls(_)),
            ) => {
                found.push(Warning::AccessChecked { cluster: to.clone() });
            }
            _ => {}
        }
        Some(found)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Parses `+User:a@* write`, where `+` allows and `-` denies.
    fn acl(text: &str) -> Acl {
        let (sign, right) = text.split_at(1);
        let (who, what) = right.split_once(' ').unwrap();
        let (principal, host) = who.split_once('@').unwrap();
        let operation = if what == "read" { AclOperation::Read } else { AclOperation::Write };
        let right = AclGrant { principal: principal.to_owned(), host: host.to_owned(), operation };
        Acl { right, allows: sign == "+" }
    }

    fn lost_between(source: &[&str], target: &[&str]) -> Vec<String> {
        let acls = |texts: &[&str]| texts.iter().map(|text| acl(text)).collect::<Vec<_>>();
        lost(&acls(source), &acls(target)).iter().map(ToString::to_string).collect()
    }

    #[test]
    fn an_equal_or_wider_grant_is_not_reported() {
        let source = ["+User:a@10.0.0.1 write", "+User:b@* read"];
        assert_eq!(lost_between(&source, &source), [""; 0]);
        assert_eq!(lost_between(&source, &["+User:*@* write", "+User:*@* read"]), [""; 0]);
    }

    #[test]
    fn a_missing_narrower_or_different_grant_is_reported() {
        let source = ["+User:a@* write", "+User:b@* read"];
        let lost = ["User:a may write from any host", "User:b may read from any host"];
        assert_eq!(lost_between(&source, &[]), lost);
        assert_eq!(lost_between(&source, &["+User:a@10.0.0.1 write", "+User:b@* write"]), lost);
    }

    #[test]
    fn deny_takes_precedence_over_allow() {
        let all = ["+User:*@* write"];
        let all_but_one = ["+User:*@* write", "-User:a@* write"];
        assert_eq!(lost_between(&all, &all_but_one), ["User:a may write from any host"]);
        assert_eq!(lost_between(&all_but_one, &all), [""; 0]);
        assert_eq!(lost_between(&all_but_one, &all_but_one), [""; 0]);
    }

    #[test]
    fn only_the_widest_lost_grant_is_reported() {
        let source = ["+User:*@* read", "+User:a@* read", "+User:a@10.0.0.1 read"];
        assert_eq!(lost_between(&source, &[]), ["User:* may read from any host"]);
    }

    fn warnings(source: BrokerResponse, target: BrokerResponse) -> Vec<String> {
        let [from, to] = ["a", "b"].map(|name| ClusterName::new(name).unwrap());
        let mut state = ObservedState::default();
        assert_eq!(state.access_warnings(&from, &to), None);
        state.facts.extend(access_queries(&from, &to).into_iter().zip([source, target]));
        state.access_warnings(&from, &to).unwrap().iter().map(ToString::to_string).collect()
    }

    #[test]
    fn a_target_without_an_authorizer_causes_no_warning() {
        let refused = || BrokerResponse::Unreadable("refused".to_owned());
        let acls = || BrokerResponse::Access(TopicAccess::Acls(vec![acl("+User:a@* write")]));
        for source in [BrokerResponse::Access(TopicAccess::Unchecked), refused(), acls()] {
            assert_eq!(warnings(source, BrokerResponse::Access(TopicAccess::Unchecked)), [""; 0]);
        }
        assert_eq!(warnings(acls(), refused()), ["cannot read the topic's ACLs on cluster b: refused"]);
        assert_eq!(warnings(BrokerResponse::Access(TopicAccess::Unchecked), acls()).len(), 1);
    }
}
