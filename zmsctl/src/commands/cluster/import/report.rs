//! The result of an import.

use std::{collections::BTreeMap, fmt::Write as _};

use serde_json::{Value, json};
use zms_sdk::ClusterName;

use crate::{
    error::CommandError,
    ops::problem::Problem,
    output::{
        print::note,
        view::{View, table},
    },
    text::plural,
};

/// The result for one topic or group.
pub(super) enum Outcome {
    /// With the topics of a group.
    Added(Vec<String>),
    /// It was already registered on this cluster.
    Registered,
    /// It must not or cannot be registered, for this reason.
    LeftOut(String),
    /// A request failed or was denied, so the import is incomplete.
    Failed(Problem),
}

/// Outcomes by name.
#[derive(Default)]
pub(super) struct Outcomes(pub(super) BTreeMap<String, Outcome>);

#[derive(Default)]
pub(super) struct Report {
    pub(super) topics: Outcomes,
    pub(super) groups: Outcomes,
    pub(super) warnings: Vec<String>,
    /// The groups could not be listed.
    pub(super) failure: Option<Problem>,
}

impl Report {
    pub(super) fn warn_of_hidden(&mut self, kind: &str, cluster: &ClusterName) {
        self.warnings.push(format!(
            "{cluster} lists only the {kind} that this principal may describe; grant Describe on all {kind} (*) to \
             import the others"
        ));
    }

    pub(super) fn view(self, cluster: &ClusterName, is_plan: bool) -> View {
        let verb = if is_plan { "to add" } else { "added" };
        let (mut rows, mut summary) = (Vec::new(), String::new());
        for (kind, outcomes) in [("topic", &self.topics), ("group", &self.groups)] {
            let row = |name, result, detail| json!({ "kind": kind, "name": name, "result": result, "detail": detail });
            for (name, outcome) in &outcomes.0 {
                if let Outcome::Added(topics) = outcome {
                    rows.push(row(name.as_str(), verb, topics.join(", ")));
                }
            }
            rows.extend(outcomes.left_out().map(|(name, reason)| row(name, "left out", reason.to_owned())));
            let _ = writeln!(
                summary,
                "{} {verb}, {} already registered, {} left out",
                plural(outcomes.added().count() as u64, kind),
                outcomes.registered().count(),
                outcomes.left_out().count()
            );
        }
        // After a long list of additions, the exceptions stay on the screen.
        rows.sort_by_key(|row| row["result"] != verb);
        let list =
            if rows.is_empty() { String::new() } else { table(&["kind", "name", "result", "detail"], &rows) };
        for warning in &self.warnings {
            note(&format!("warning: {warning}"));
        }
        let value = json!({
            "cluster": cluster.as_str(),
            "plan": is_plan,
            "topics": self.topics.json(),
            "groups": self.groups.json(),
            "warnings": self.warnings,
        });
        View::Report { value, text: list + &summary, failure: self.failure() }
    }

    fn failure(&self) -> Option<CommandError> {
        let outcomes = self.topics.0.values().chain(self.groups.0.values());
        let mut failed =
            outcomes.filter_map(|it| if let Outcome::Failed(problem) = it { Some(problem) } else { None });
        let first = self.failure.as_ref().or_else(|| failed.next())?;
        let message = format!("the import is incomplete; fix the cause and run it again: {first}");
        Some(CommandError::WithCode { message, code: first.code })
    }
}

impl Outcomes {
    pub(super) fn added(&self) -> impl Iterator<Item = &str> {
        self.0.iter().filter(|(_, it)| matches!(it, Outcome::Added(_))).map(|(name, _)| name.as_str())
    }

    fn registered(&self) -> impl Iterator<Item = &str> {
        self.0.iter().filter(|(_, it)| matches!(it, Outcome::Registered)).map(|(name, _)| name.as_str())
    }

    fn left_out(&self) -> impl Iterator<Item = (&str, &str)> {
        self.0.iter().filter_map(|(name, outcome)| match outcome {
            Outcome::LeftOut(reason) | Outcome::Failed(Problem { message: reason, .. }) => {
                Some((name.as_str(), reason.as_str()))
            }
            Outcome::Added(_) | Outcome::Registered => None,
        })
    }

    fn json(&self) -> Value {
        let added = self.0.iter().filter_map(|(name, outcome)| match outcome {
            Outcome::Added(topics) if topics.is_empty() => Some(json!({ "name": name })),
            Outcome::Added(topics) => Some(json!({ "name": name, "topics": topics })),
            _ => None,
        });
        json!({
            "added": added.collect::<Value>(),
            "alreadyRegistered": self.registered().collect::<Value>(),
            "leftOut": self.left_out().map(|(name, reason)| json!({ "name": name, "reason": reason })).collect::<Value>(),
        })
    }
}
