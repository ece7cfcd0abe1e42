//! `zmsctl migrate verify`.

use std::time::Duration;

use serde_json::json;
use zms_core::zmsctl;
use zms_sdk_client::TopicName;
use zms_sdk_operator::migration::{CheckStatus, failure_topics::Selection};

use crate::{
    context::Context,
    error::CommandError,
    foreground::{failure_topics::inspection, verify::failure},
    ops::migration::checklist::Checklist,
    output::view::View,
};

pub(crate) async fn run(
    context: &Context,
    topic: &TopicName,
    timeout: Duration,
) -> Result<View, CommandError> {
    context.admin().await?.topic(topic).await?;
    let migrator = context.migrator().await?.verify_timeout(timeout);
    let mut checks = migrator.verify(topic).await?.ok_or_else(|| {
        CommandError::Refused(format!(
            "{topic} has no completed migration to verify; do: {}",
            zmsctl!("migrate status {}", topic)
        ))
    })?;
    let selection = Selection::of_last_migration(&migrator, topic).await?;
    checks.extend(inspection::verify(&selection, &migrator, topic).await?);
    let failure =
        checks.iter().any(|check| check.status == CheckStatus::Block).then(|| failure(topic, &checks));
    let checklist = Checklist(checks);
    let value =
        json!({ "topic": topic.as_str(), "verified": failure.is_none(), "checks": checklist.value() });
    Ok(View::Report { value, text: format!("Checks:\n{}\n", checklist.lines().join("\n")), failure })
}
