//! Prints the results of the preflight checks.

use serde_json::{Value, json};
use zms_sdk::{
    TopicName,
    migration::{Blocker, Check, CheckStatus, Preflight},
};

use super::{messages, options::override_flag};
use crate::output::text::sanitize;

/// The results of one migration's checks, with remedies for the command line.
pub(crate) struct Checklist(pub(crate) Vec<Check>);

impl Checklist {
    pub(crate) fn new(topic: &TopicName, preflight: &Preflight) -> Self {
        let mut checks = preflight.checks.clone();
        // The coordinator's refusals get the same commands as in the output of a running migration.
        for refusal in preflight.survey.refusals.iter().filter(|it| !matches!(it, Blocker::Check(_))) {
            let detail = refusal.to_string();
            if let Some(check) = checks.iter_mut().find(|check| check.detail == detail) {
                check.remedy = messages::remedy(topic, refusal).or(check.remedy.take());
            }
        }
        Self(checks)
    }

    pub(crate) fn value(&self) -> Value {
        let value = |check: &Check| {
            json!({
                "name": check.name,
                "status": check.status.to_string(),
                "detail": check.detail,
                "remedy": check.remedy,
                "overrideFlag": check.risk.and_then(override_flag),
            })
        };
        self.0.iter().map(value).collect()
    }

    /// One line for each result, and one for its remedy.
    pub(super) fn lines(&self) -> Vec<String> {
        let width = self.0.iter().map(|check| check.name.len()).max().unwrap_or(0);
        let mut lines = Vec::new();
        for check in &self.0 {
            let accepted = check.risk.and_then(override_flag).filter(|_| check.status == CheckStatus::Warn);
            let accepted = accepted.map(|flag| format!(" (accepted with {flag})")).unwrap_or_default();
            lines.push(format!(
                "  {:7} {:width$}  {}{accepted}",
                check.status,
                check.name,
                sanitize(&check.detail)
            ));
            lines.extend(
                remedy(check).map(|remedy| format!("  {:7} {:width$}  do: {}", "", "", sanitize(&remedy))),
            );
        }
        lines
    }

    pub(super) fn text(&self) -> String {
        self.text_for("the migration")
    }

    /// Like [`text`](Self::text), for another operation.
    pub(super) fn text_for(&self, subject: &str) -> String {
        format!("Checks:\n{}\n{}", self.lines().join("\n"), self.summary_for(subject))
    }

    /// The summary and the results that did not pass, for one of many topics.
    pub(super) fn brief(mut self, topic: &TopicName) -> String {
        let heading = format!("{topic}: {}", self.summary());
        self.0.retain(|check| check.status != CheckStatus::Pass);
        [vec![heading], self.lines()].concat().join("\n")
    }

    /// Counts the verdicts, and states their consequence.
    pub(super) fn summary(&self) -> String {
        self.summary_for("the migration")
    }

    fn summary_for(&self, subject: &str) -> String {
        let [pass, warn, unknown, block] =
            [CheckStatus::Pass, CheckStatus::Warn, CheckStatus::Unknown, CheckStatus::Block]
                .map(|status| self.0.iter().filter(|check| check.status == status).count());
        let verdict = match (block, unknown, warn) {
            (1.., _, _) => "cannot start",
            (0, 1.., _) => "can start, but the unknown risks have not been ruled out",
            (0, 0, 1..) => "can start, with warnings",
            (0, 0, 0) => "can start",
        };
        format!("{pass} pass, {warn} warn, {unknown} unknown, {block} block: {subject} {verdict}.")
    }
}

/// Returns the remedy of a check, preceded by the flag that overrides it. A command stays at the end, to be copied.
pub(crate) fn remedy(check: &Check) -> Option<String> {
    let remedy = check.remedy.clone()?;
    let flag = check.risk.and_then(override_flag).filter(|_| check.status == CheckStatus::Block);
    Some(match flag.filter(|flag| !remedy.contains(flag)) {
        Some(flag) => format!("accept this with {flag}, or {remedy}"),
        None => remedy,
    })
}
