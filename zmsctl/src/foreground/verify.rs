//! The report of a migration that failed its verification.

use serde_json::json;
use zms_core::zmsctl;
use zms_sdk_client::TopicName;
use zms_sdk_operator::migration::{Check, CheckStatus, MigrationReport, hand_over::NEW_PARTITIONS};

use super::report;
use crate::{
    error::CommandError,
    exit::Exit,
    ops::migration::{checklist::Checklist, remedy},
    output::view::View,
    text::sanitize,
};

pub(crate) fn unverified(report: &MigrationReport, failures: Vec<Check>) -> View {
    let failure = Some(failure(&report.topic, &failures));
    let is_growth = is_growth(&failures);
    let mut value = json!(report);
    value["unverified"] = Checklist(failures).value();
    View::Report { value, text: if is_growth { String::new() } else { report::text(report) }, failure }
}

pub(crate) fn failure(topic: &TopicName, checks: &[Check]) -> CommandError {
    let is_growth = is_growth(checks);
    let verb = if is_growth { "grown" } else { "migrated" };
    let mut lines = vec![format!("{topic} has {verb}, but failed verification:")];
    for check in checks.iter().filter(|check| check.status == CheckStatus::Block) {
        lines.push(format!("  {}", sanitize(&check.detail)));
        lines
            .extend(check.remedy.iter().map(|remedy| format!("    do: {}", sanitize(&remedy::text(remedy)))));
    }
    lines.extend((!is_growth).then(|| format!("  check again: {}", zmsctl!("migrate verify {}", topic))));
    CommandError::WithCode { message: lines.join("\n"), code: Exit::Unverified }
}

fn is_growth(checks: &[Check]) -> bool {
    checks.iter().all(|check| check.name == NEW_PARTITIONS)
}
