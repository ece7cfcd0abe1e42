//! Who may use a topic on two clusters, by their ACLs.

use std::{collections::BTreeSet, fmt};

use super::{BrokerQuery, BrokerResponse, ObservedState, Warning};
use crate::metadata::name::ClusterName;

/// Who may read and write a topic on a cluster.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum TopicAccess {
    /// Everybody: its brokers check nobody.
    Unchecked,
    /// Whom these ACLs let, and super users, whom no cluster names.
    Acls(Vec<Acl>),
    /// Nobody can tell: this kind of cluster has no answer.
    Untold,
}

/// An ACL that concerns a topic, whether it names the topic, a prefix of it, or all topics.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Acl {
    /// What it is about.
    pub right: AclGrant,
    /// It allows this; else it denies it, whatever others allow.
    pub allows: bool,
}

/// Somebody's right at a topic.
#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct AclGrant {
    /// Who, as Kafka writes it: `User:billing`; `User:*` is everybody.
    pub principal: String,
    /// The address that he comes from; `*` is any.
    pub host: String,
    /// What he does.
    pub operation: AclOperation,
}

/// What services do with a topic.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum AclOperation {
    /// Kafka's `READ`.
    Read,
    /// Kafka's `WRITE`.
    Write,
}

const EVERYBODY: &str = "User:*";
const ANYWHERE: &str = "*";

impl AclGrant {
    /// Returns `true` if `other` includes this right.
    pub fn is_part_of(&self, other: &Self) -> bool {
        self.operation == other.operation
            && (other.principal == EVERYBODY || other.principal == self.principal)
            && (other.host == ANYWHERE || other.host == self.host)
    }

    fn is_given_by(&self, acls: &[Acl]) -> bool {
        let mut about = acls.iter().filter(|acl| self.is_part_of(&acl.right)).peekable();
        about.peek().is_some() && about.all(|acl| acl.allows)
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
            ANYWHERE => write!(f, "{principal} may {what} from any host"),
            host => write!(f, "{principal} may {what} from host {host}"),
        }
    }
}

/// Rights that the source gives and the target does not, the widest of each.
fn lost(source: &[Acl], target: &[Acl]) -> Vec<AclGrant> {
    let named: BTreeSet<&AclGrant> = source.iter().chain(target).map(|acl| &acl.right).collect();
    let lost: Vec<&AclGrant> =
        named.into_iter().filter(|right| right.is_given_by(source) && !right.is_given_by(target)).collect();
    let is_widest = |right: &&&AclGrant| !lost.iter().any(|other| other != *right && right.is_part_of(other));
    lost.iter().filter(is_widest).map(|right| (*right).clone()).collect()
}

/// The questions by which [`ObservedState::warnings_of_access`] goes.
pub(super) fn facts_of_access(from: &ClusterName, to: &ClusterName) -> [BrokerQuery; 2] {
    [from, to].map(|cluster| BrokerQuery::Access { cluster: cluster.clone() })
}

impl ObservedState {
    /// Who may use the topic on `from` and not on `to`; `None` as long as not both were asked.
    pub(super) fn warnings_of_access(&self, from: &ClusterName, to: &ClusterName) -> Option<Vec<Warning>> {
        let [source, target] = facts_of_access(from, to).map(|fact| self.facts.get(&fact));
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

    /// `+User:a@* write`: allowed; with `-` denied.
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
    fn who_has_the_same_right_or_a_wider_one_loses_nothing() {
        let source = ["+User:a@10.0.0.1 write", "+User:b@* read"];
        assert_eq!(lost_between(&source, &source), [""; 0]);
        assert_eq!(lost_between(&source, &["+User:*@* write", "+User:*@* read"]), [""; 0]);
    }

    #[test]
    fn who_has_none_a_narrower_one_or_another_is_named() {
        let source = ["+User:a@* write", "+User:b@* read"];
        let lost = ["User:a may write from any host", "User:b may read from any host"];
        assert_eq!(lost_between(&source, &[]), lost);
        assert_eq!(lost_between(&source, &["+User:a@10.0.0.1 write", "+User:b@* write"]), lost);
    }

    #[test]
    fn a_denial_counts_more_than_what_is_allowed() {
        let all = ["+User:*@* write"];
        let all_but_one = ["+User:*@* write", "-User:a@* write"];
        assert_eq!(lost_between(&all, &all_but_one), ["User:a may write from any host"]);
        assert_eq!(lost_between(&all_but_one, &all), [""; 0]);
        assert_eq!(lost_between(&all_but_one, &all_but_one), [""; 0]);
    }

    #[test]
    fn who_is_among_others_that_lose_it_is_not_named_again() {
        let source = ["+User:*@* read", "+User:a@* read", "+User:a@10.0.0.1 read"];
        assert_eq!(lost_between(&source, &[]), ["User:* may read from any host"]);
    }

    fn warnings(source: BrokerResponse, target: BrokerResponse) -> Vec<String> {
        let [from, to] = ["a", "b"].map(|name| ClusterName::new(name).unwrap());
        let mut world = ObservedState::default();
        assert_eq!(world.warnings_of_access(&from, &to), None);
        world.facts.extend(facts_of_access(&from, &to).into_iter().zip([source, target]));
        world.warnings_of_access(&from, &to).unwrap().iter().map(ToString::to_string).collect()
    }

    #[test]
    fn nothing_is_said_where_the_target_checks_nobody() {
        let refused = || BrokerResponse::Unreadable("refused".to_owned());
        let acls = || BrokerResponse::Access(TopicAccess::Acls(vec![acl("+User:a@* write")]));
        for source in [BrokerResponse::Access(TopicAccess::Unchecked), refused(), acls()] {
            assert_eq!(warnings(source, BrokerResponse::Access(TopicAccess::Unchecked)), [""; 0]);
        }
        assert_eq!(warnings(acls(), refused()), ["who may use the topic on cluster b is not known: refused"]);
        assert_eq!(warnings(BrokerResponse::Access(TopicAccess::Unchecked), acls()).len(), 1);
    }
}
