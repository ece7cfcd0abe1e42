//! Finds the Java clients that a migration may have left on its source.

use futures_util::{StreamExt, stream};
use zms_sdk_client::TopicName;
use zms_sdk_operator::{admin::Format, migration::Check};

use super::{finding::Finding, snapshot::RegistrySnapshot, subject::Subject};
use crate::ops::migration::remedy;
use crate::{context::Context, error::CommandError, ops::CONCURRENCY};

pub(super) async fn check(
    context: &Context,
    snapshot: &RegistrySnapshot,
) -> Result<Vec<Finding>, CommandError> {
    let migrator = &context.migrator().await?;
    let moved = snapshot.records().filter(|(name, record)| {
        snapshot.topic(name).is_some_and(|entry| entry.format() == Format::Properties)
            && !record.is_running()
            && record.to.is_some()
    });
    let topics: Vec<_> = moved.filter_map(|(name, _)| TopicName::new(name).ok()).collect();
    let checks = stream::iter(topics).map(|topic| async move {
        let finding = |check: Check| {
            Finding::warning(Subject::new("topic", &topic), &check.detail)
                .means("the sends of such a producer fail or reach no group, and such a consumer receives nothing")
                .action(remedy::of(&check))
        };
        Ok(migrator.check_java_clients(&topic).await?.into_iter().map(finding).collect())
    });
    let results: Vec<Result<Vec<_>, CommandError>> = checks.buffered(CONCURRENCY).collect().await;
    Ok(results.into_iter().collect::<Result<Vec<_>, _>>()?.into_iter().flatten().collect())
}
