//! The result of an import.

use std::collections::BTreeMap;

use zms_sdk_client::ClusterName;

use crate::{error::CommandError, ops::problem::Problem};

/// The result for one topic or group.
pub(crate) enum Outcome {
    /// With the topics of a group.
    Added(Vec<String>),
    /// It was already registered on this cluster.
    Registered,
    /// It must not or cannot be registered, for this reason.
    LeftOut(String),
    /// A request failed or was denied, so the import is incomplete.
    Failed(Problem),
}

/// The member count and the lag of a group.
#[derive(Clone, Copy)]
pub(crate) struct Activity {
    pub(crate) members: usize,
    /// The offsets behind its commits, or `None` if the end offsets cannot be read.
    pub(crate) lag: Option<u64>,
}

/// Outcomes by name.
#[derive(Default)]
pub(crate) struct Outcomes(pub(crate) BTreeMap<String, Outcome>);

#[derive(Default)]
pub(crate) struct Report {
    pub(crate) topics: Outcomes,
    pub(crate) groups: Outcomes,
    /// For each group that is registered now.
    pub(crate) activity: BTreeMap<String, Activity>,
    pub(crate) warnings: Vec<String>,
    /// The groups could not be listed.
    pub(crate) failure: Option<Problem>,
}

impl Report {
    pub(crate) fn warn_of_hidden(&mut self, kind: &str, cluster: &ClusterName) {
        self.warnings.push(format!(
            "{cluster} lists only the {kind} that this principal may describe; grant Describe on all {kind} (*) to \
             import the others"
        ));
    }

    pub(crate) fn failure(&self) -> Option<CommandError> {
        let outcomes = self.topics.0.values().chain(self.groups.0.values());
        let mut failed =
            outcomes.filter_map(|it| if let Outcome::Failed(problem) = it { Some(problem) } else { None });
        let first = self.failure.as_ref().or_else(|| failed.next())?;
        let message = format!("the import is incomplete; fix the cause and run it again: {first}");
        Some(CommandError::WithCode { message, code: first.code })
    }
}

impl Outcomes {
    pub(crate) fn added(&self) -> impl Iterator<Item = &str> {
        self.0.iter().filter(|(_, it)| matches!(it, Outcome::Added(_))).map(|(name, _)| name.as_str())
    }

    pub(crate) fn registered(&self) -> impl Iterator<Item = &str> {
        self.0.iter().filter(|(_, it)| matches!(it, Outcome::Registered)).map(|(name, _)| name.as_str())
    }

    pub(crate) fn left_out(&self) -> impl Iterator<Item = (&str, &str)> {
        self.0.iter().filter_map(|(name, outcome)| match outcome {
            Outcome::LeftOut(reason) | Outcome::Failed(Problem { message: reason, .. }) => {
                Some((name.as_str(), reason.as_str()))
            }
            Outcome::Added(_) | Outcome::Registered => None,
        })
    }
}
