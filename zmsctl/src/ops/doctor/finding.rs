//! The findings of `zmsctl doctor`, and their formatting.

use std::collections::BTreeMap;

use serde::Serialize;

use super::subject::Subject;
use crate::text::{first_few, sanitize};

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Severity {
    /// Something is broken, or will fail when it is needed.
    Error,
    /// Something is at risk, or does not behave as configured.
    Warning,
    /// Informational.
    Note,
}

impl Severity {
    pub(crate) fn as_str(self) -> &'static str {
        match self {
            Self::Error => "error",
            Self::Warning => "warning",
            Self::Note => "note",
        }
    }
}

/// A problem with its impact and its remedy.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(crate) struct Finding {
    pub(crate) severity: Severity,
    pub(crate) subject: Subject,
    pub(crate) found: String,
    pub(crate) meaning: String,
    pub(crate) action: String,
    /// The cluster that the check could not read.
    #[serde(skip)]
    unread_cluster: Option<String>,
    /// Whether this finding says why that cluster cannot be read.
    #[serde(skip)]
    is_cause: bool,
    /// Whether `found` begins with the subject.
    #[serde(skip)]
    names_subject: bool,
    /// Whether it notes that a topic accepts larger messages than its clients or replicas expect.
    #[serde(skip)]
    pub(super) is_about_large_limit: bool,
}

/// A finding that stands for the equal ones of several entries.
#[derive(Debug, Serialize)]
pub(crate) struct Merged {
    #[serde(flatten)]
    pub(crate) finding: Finding,
    pub(crate) subjects: Vec<Subject>,
    /// The kind of the subjects.
    pub(crate) kind: String,
    /// The names of the subjects.
    pub(crate) names: Vec<String>,
}

impl Finding {
    pub(crate) fn error(subject: impl Into<Subject>, found: impl Into<String>) -> Self {
        Self::new(Severity::Error, subject, found)
    }

    pub(crate) fn warning(subject: impl Into<Subject>, found: impl Into<String>) -> Self {
        Self::new(Severity::Warning, subject, found)
    }

    pub(crate) fn note(subject: impl Into<Subject>, found: impl Into<String>) -> Self {
        Self::new(Severity::Note, subject, found)
    }

    fn new(severity: Severity, subject: impl Into<Subject>, found: impl Into<String>) -> Self {
        let (meaning, action) = (String::new(), String::new());
        Self {
            severity,
            subject: subject.into(),
            found: found.into(),
            meaning,
            action,
            unread_cluster: None,
            is_cause: false,
            names_subject: false,
            is_about_large_limit: false,
        }
    }

    pub(crate) fn means(mut self, meaning: impl Into<String>) -> Self {
        self.meaning = meaning.into();
        self
    }

    pub(crate) fn action(mut self, action: impl Into<String>) -> Self {
        self.action = action.into();
        self
    }

    /// Names the cluster that the check could not read. If another finding gives the cause, people see no such
    /// warning.
    pub(crate) fn without_reading(mut self, cluster: &str) -> Self {
        self.unread_cluster = Some(cluster.to_owned());
        self
    }

    /// Marks this finding as the reason why no check can read `cluster`.
    pub(crate) fn cause_for(self, cluster: &str) -> Self {
        Self { is_cause: true, ..self.without_reading(cluster) }
    }

    pub(super) fn naming_its_subject(self) -> Self {
        Self { names_subject: true, ..self }
    }

    pub(super) fn about_large_limit(self) -> Self {
        Self { is_about_large_limit: true, ..self }
    }

    /// Formats this finding once for all of `subjects`, of which its own is the first.
    fn text(&self, subjects: &[&Subject]) -> String {
        let shown =
            [&self.subject.to_string(), &self.found, &self.meaning, &self.action].map(|text| sanitize(text));
        let [subject, found, meaning, action] = shown;
        let severity = self.severity.as_str();
        if subjects.len() == 1 {
            let prefix = if self.names_subject { String::new() } else { format!("{subject}: ") };
            return format!("{severity:<8} {prefix}{found}\n         {meaning}\n         do: {action}\n");
        }
        let kind = &self.subject.kind;
        let names: Vec<&str> = subjects.iter().map(|subject| subject.name.as_str()).collect();
        let names =
            sanitize(&if self.severity == Severity::Note { first_few(&names) } else { names.join(", ") });
        format!(
            "{severity:<8} each of {} {kind}s: {found}\n         {kind}s: {names}\n         {meaning}\n         \
             do, for {subject} and likewise for the others: {action}\n",
            subjects.len()
        )
    }
}

/// Formats findings in order, merging those that say the same about several entries of one kind.
pub(crate) fn list(findings: &[Finding]) -> String {
    merge(findings).iter().map(|(finding, subjects)| finding.text(subjects) + "\n").collect()
}

/// Merges findings as [`list`] does.
pub(crate) fn merged(findings: &[Finding]) -> Vec<Merged> {
    let owned = |(finding, subjects): (&Finding, Vec<&Subject>)| Merged {
        finding: finding.clone(),
        kind: finding.subject.kind.clone(),
        names: subjects.iter().map(|subject| subject.name.clone()).collect(),
        subjects: subjects.into_iter().cloned().collect(),
    };
    merge(findings).into_iter().map(owned).collect()
}

/// Counts the findings of a severity as [`list`] prints them.
pub(crate) fn count_listed(findings: &[Finding], severity: Severity) -> u64 {
    merge(findings).iter().filter(|(finding, _)| finding.severity == severity).count() as u64
}

/// Returns the first of each set of equal findings, with the subjects of the set.
fn merge(findings: &[Finding]) -> Vec<(&Finding, Vec<&Subject>)> {
    let mut merged: Vec<(&Finding, Vec<&Subject>)> = Vec::new();
    let mut indexes = BTreeMap::new();
    let causes = findings.iter().filter(|finding| finding.is_cause);
    let down: Vec<_> = causes.filter_map(|finding| finding.unread_cluster.as_ref()).collect();
    let repeats_outage = |finding: &Finding| {
        finding.severity != Severity::Error
            && !finding.is_cause
            && finding.unread_cluster.as_ref().is_some_and(|it| down.contains(&it))
    };
    for finding in findings.iter().filter(|finding| !repeats_outage(finding)) {
        let key = (finding.severity, &finding.subject.kind, sanitize(&finding.found), &finding.meaning);
        let index = *indexes.entry(key).or_insert_with(|| {
            merged.push((finding, Vec::new()));
            merged.len() - 1
        });
        let (_, subjects) = &mut merged[index];
        if subjects.last() != Some(&&finding.subject) {
            subjects.push(&finding.subject);
        }
    }
    merged
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn equal_findings_are_listed_once_and_errors_name_every_entry() {
        let errors =
            (0..7).map(|number| Finding::error(Subject::new("group", &format!("g{number}")), "has no topic"));
        let notes = (0..200).map(|number| {
            Finding::note(Subject::new("topic", &format!("t{number}")), "has a single replica")
        });
        let findings: Vec<_> =
            errors.chain(notes).chain([Finding::note(Subject::new("topic", &"x"), "is closed")]).collect();
        let text = list(&findings);
        assert_eq!(text.lines().count(), 14, "{text}");
        assert_eq!(
            [Severity::Error, Severity::Note].map(|severity| count_listed(&findings, severity)),
            [1, 2]
        );
        for expected in [
            "groups: g0, g1, g2, g3, g4, g5, g6\n",
            "each of 200 topics: has a single replica\n",
            "topics: t0, t1, t2, t3, t4 and 195 more\n",
            "topic x: is closed\n",
        ] {
            assert!(text.contains(expected), "{text}");
        }
    }
}
