//! Which of a topic's clients can use its standby, by their own trials.

use std::collections::{BTreeMap, BTreeSet};

use super::{ClientReport, TrialResult};
use crate::{
    metadata::name::{ClusterName, GroupName},
    migration::registration::{RegistrationData, RegistrationName},
};

/// The number of clients that a description names for each finding.
const NAMED: usize = 3;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
enum Finding {
    Tried(TrialResult),
    Pending,
    TooOld,
}

/// The results of the registered clients' trials of one standby.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Default)]
pub struct StandbyAccess {
    producers: usize,
    /// The number of producers that can use the standby, and of those that are known not to.
    proven: usize,
    failing: usize,
    /// The clients that have not proven it.
    others: BTreeMap<Finding, BTreeSet<String>>,
}

impl StandbyAccess {
    /// Adds the registration of a member of `group`, or else of a producer.
    pub fn add(&mut self, standby: &ClusterName, group: Option<&GroupName>, name: &str, data: &[u8]) {
        let finding = match ClientReport::parse(data).standby {
            Some((cluster, result)) if cluster == *standby => Finding::Tried(result),
            _ if RegistrationData::parse(data).is_some_and(|it| !it.is_outdated()) => Finding::Pending,
            _ => Finding::TooOld,
        };
        let is_proven = finding == Finding::Tried(TrialResult::Usable);
        if group.is_none() {
            self.producers += 1;
            self.proven += usize::from(is_proven);
            self.failing += usize::from(!is_proven && matches!(finding, Finding::Tried(_)));
        }
        if !is_proven {
            let name = RegistrationName::describe(name);
            self.others.entry(finding).or_default().insert(match group {
                Some(group) => format!("consumer {name} of group {group}"),
                None => format!("producer {name}"),
            });
        }
    }

    /// Returns whether more than half of the producers are known not to be able to use the standby.
    pub fn fails_most_producers(&self) -> bool {
        self.failing * 2 > self.producers
    }

    /// Returns whether a client is known not to be able to use the standby.
    pub fn fails_any(&self) -> bool {
        self.others.keys().any(|finding| matches!(finding, Finding::Tried(_)))
    }

    /// Returns whether producers run, and at most half of them have proven the standby.
    pub fn lacks_proof(&self) -> bool {
        self.producers > 0 && self.proven * 2 <= self.producers
    }

    /// Returns whether the result of a client's first trial is still to come.
    pub fn is_pending(&self) -> bool {
        self.others.contains_key(&Finding::Pending)
    }

    /// Names the clients that have not proven the standby, if there are any. Those that fail come first.
    pub fn describe(&self) -> Option<String> {
        let describe = |(finding, clients): (&Finding, &BTreeSet<String>)| {
            let mut names = clients.iter().take(NAMED).cloned().collect::<Vec<_>>().join(", ");
            if clients.len() > NAMED {
                names = format!("{names} and {} more", clients.len() - NAMED);
            }
            match finding {
                Finding::Tried(TrialResult::Unreachable) => format!("{names} cannot reach the standby"),
                Finding::Tried(TrialResult::Denied) => format!("the standby denies access to {names}"),
                Finding::Tried(_) => {
                    format!("{names} cannot use the standby, for a reason in the client's log")
                }
                Finding::Pending => format!("the standby has not been tried yet by {names}"),
                Finding::TooOld => format!("the client library of {names} is too old to try the standby"),
            }
        };
        (!self.others.is_empty()).then(|| self.others.iter().map(describe).collect::<Vec<_>>().join("; "))
    }
}
