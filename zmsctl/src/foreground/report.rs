//! The final report of a migration.

use std::time::Duration;

use serde_json::json;
use zms_core::zmsctl;
use zms_sdk_operator::migration::{MigrationOutcome, MigrationReport};

use crate::{
    error::CommandError,
    exit::Exit,
    output::view::View,
    text::{plural, sanitize},
};

/// Returns the report, which is a failure unless the outcome is the expected one.
pub(crate) fn view(report: &MigrationReport, is_expected: bool) -> View {
    let failure =
        (!is_expected).then(|| CommandError::WithCode { message: summary(report), code: Exit::NotOnTarget });
    View::Report { value: json!(report), text: text(report), failure }
}

/// Describes the outcome in one sentence.
pub(crate) fn summary(report: &MigrationReport) -> String {
    let topic = &report.topic;
    match &report.ending {
        MigrationOutcome::Moved(to) => format!("{topic} is on {to}"),
        MigrationOutcome::Aborted(None) => format!("{topic} was not migrated: the migration was aborted"),
        MigrationOutcome::Aborted(Some(conflict)) => {
            format!("{topic} was not migrated: {}", sanitize(conflict))
        }
        MigrationOutcome::NothingToDo => {
            format!(
                "no migration of {topic} is in progress; {} lists past ones",
                zmsctl!("migrate history {}", topic)
            )
        }
    }
}

/// Formats the report. It covers only what this run of the coordinator observed.
pub(crate) fn text(report: &MigrationReport) -> String {
    let mut lines = vec![summary(report)];
    if report.ending != MigrationOutcome::NothingToDo {
        let mut line = |name: &str, value: String| lines.push(format!("  {name:18} {value}"));
        line("took", seconds(report.took));
        if report.rounds > 0 {
            line("producers paused", pauses(report));
        }
        for followed in report.followed.iter().filter(|it| !report.skipped.contains(&it.group)) {
            let after = seconds(followed.after);
            line(
                "group followed",
                format!("{} after {after}; newer messages were delayed until then", followed.group),
            );
        }
        for group in &report.skipped {
            line("group skipped", format!("{group}: its backlog on the old cluster stays unread"));
        }
    }
    lines.push(String::new());
    lines.join("\n")
}

pub(super) fn pauses(report: &MigrationReport) -> String {
    let times = plural(report.rounds, "time");
    if report.is_hold_measured() {
        format!("{times}, {} at most", seconds(report.longest_hold))
    } else {
        format!(
            "{times}; a pause was not measured, because the registry was unavailable or it began before this run"
        )
    }
}

/// Formats a duration as `0.21 s`.
pub(super) fn seconds(duration: Duration) -> String {
    format!("{:.2} s", duration.as_secs_f64())
}

/// Returns the final report of an increase, which is a failure unless the outcome is the expected one.
/// The report of a partition increase.
pub(super) fn of_growth(report: &MigrationReport, is_expected: bool) -> View {
    let topic = &report.topic;
    let (outcome, reason, summary) = match &report.ending {
        MigrationOutcome::Moved(cluster) => {
            ("grown", None, format!("the partitions of {topic} were added on {cluster}"))
        }
        MigrationOutcome::NothingToDo => ("unchanged", None, format!("{topic} has these partitions already")),
        MigrationOutcome::Aborted(reason) => {
            let cause = reason.as_deref().map_or_else(|| "the increase was aborted".to_owned(), sanitize);
            ("aborted", reason.as_ref(), format!("{topic} has not grown: {cause}"))
        }
    };
    let mut lines = vec![summary.clone()];
    if report.ending != MigrationOutcome::NothingToDo {
        lines.push(format!("  took            {}", seconds(report.took)));
        lines.extend((report.rounds > 0).then(|| format!("  clients paused  {}", pauses(report))));
    }
    if let MigrationOutcome::Moved(_) = report.ending {
        lines.push(
            "Each group of SDK consumers handles its earlier messages before any newer one.".to_owned(),
        );
    }
    let all = json!(report);
    let value = json!({
        "topic": topic.as_str(),
        "outcome": outcome,
        "reason": reason,
        "rounds": report.rounds,
        "longestHold": all["longestHold"],
        "holdMeasured": all["holdMeasured"],
        "took": all["took"],
    });
    let failure =
        (!is_expected).then_some(CommandError::WithCode { message: summary, code: Exit::NotOnTarget });
    View::Report { value, text: lines.join("\n") + "\n", failure }
}
