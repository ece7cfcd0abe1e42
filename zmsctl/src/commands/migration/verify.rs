//! `zmsctl migrate verify`, and the report of a migration that failed its verification.

use std::time::Duration;

use serde_json::json;
use zms_sdk::{
    TopicName,
    migration::{Check, CheckStatus, MigrationReport},
};

use super::{failure_topics::Selection, report};
use crate::{
    context::Context, error::CommandError, ops::migration::checklist::Checklist, output::view::View,
    text::sanitize,
};

/// The exit code when a topic has migrated, but its target rejects writes or a consumer has not followed.
pub(super) const UNVERIFIED: u8 = 33;

pub(super) async fn run(
    context: &Context,
    topic: &TopicName,
    timeout: Duration,
) -> Result<View, CommandError> {
    context.admin().await?.topic(topic).await?;
    let migrator = context.migrator().await?.verify_timeout(timeout);
    let mut checks = migrator.verify(topic).await?.ok_or_else(|| {
        CommandError::Refused(format!(
            "{topic} has no completed migration to verify; do: zmsctl migrate status {topic}"
        ))
    })?;
    let selection = Selection::of_last_migration(context, &migrator, topic).await?;
    checks.extend(selection.verify(&migrator, topic).await?);
    let failure =
        checks.iter().any(|check| check.status == CheckStatus::Block).then(|| failure(topic, &checks));
    let checklist = Checklist(checks);
    let value =
        json!({ "topic": topic.as_str(), "verified": failure.is_none(), "checks": checklist.value() });
    Ok(View::Report { value, text: format!("Checks:\n{}\n", checklist.lines().join("\n")), failure })
}

pub(super) fn unverified(report: &MigrationReport, failures: Vec<Check>) -> View {
    let failure = Some(failure(&report.topic, &failures));
    let mut value = json!(report);
    value["unverified"] = Checklist(failures).value();
    View::Report { value, text: report::text(report), failure }
}

fn failure(topic: &TopicName, checks: &[Check]) -> CommandError {
    let mut lines = vec![format!("{topic} has migrated, but failed verification:")];
    for check in checks.iter().filter(|check| check.status == CheckStatus::Block) {
        lines.push(format!("  {}", sanitize(&check.detail)));
        lines.extend(check.remedy.iter().map(|remedy| format!("    do: {}", sanitize(remedy))));
    }
    lines.push(format!("  check again: zmsctl migrate verify {topic}"));
    CommandError::WithCode { message: lines.join("\n"), code: UNVERIFIED }
}
