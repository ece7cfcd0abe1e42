//! Assertions on the output of commands.

use serde_json::Value;

/// Asserts that `text` contains `part`, and shows all of `text` if it does not.
#[track_caller]
pub fn assert_contains(text: &str, part: &str) {
    assert!(text.contains(part), "no {part:?} in:\n{text}");
}

/// Asserts that a `doctor` report has such a finding, and that every finding has a meaning and an action.
#[track_caller]
pub fn assert_found(report: &Value, severity: &str, subject: &str, words: &str) {
    let findings = report["findings"].as_array().unwrap();
    let matches = |finding: &&Value| {
        finding["severity"] == severity
            && finding["subject"] == subject
            && finding["found"].as_str().unwrap().contains(words)
    };
    assert!(
        findings.iter().any(|finding| matches(&finding)),
        "no {severity} of {subject} with {words:?}: {report:#}"
    );
    for finding in findings {
        for field in ["meaning", "action"] {
            assert_ne!(finding[field], "", "{finding}");
        }
    }
}

/// Returns the check with this status whose detail contains `words`.
#[track_caller]
pub fn check<'a>(output: &'a Value, status: &str, words: &str) -> &'a Value {
    let mut checks = output["checks"].as_array().unwrap().iter();
    let found =
        checks.find(|check| check["status"] == status && check["detail"].as_str().unwrap().contains(words));
    found.unwrap_or_else(|| panic!("no {status} with {words:?}: {:#}", output["checks"]))
}
