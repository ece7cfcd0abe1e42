//! Reports the clients that are too old for a migration or a growth.

use futures_util::{StreamExt, stream};
use zms_core::migration::{PROTO, registration::RegistrationName};
use zms_sdk_client::{GroupName, TopicName};
use zms_sdk_operator::admin::{Admin, LiveClient};

use super::{finding::Finding, snapshot::RegistrySnapshot, subject::Subject};
use crate::{ops::CONCURRENCY, text::first_few};

/// The check for a restore reads the same registrations, and reports those that cannot be read.
pub(super) async fn check(admin: &Admin, snapshot: &RegistrySnapshot) -> Vec<Finding> {
    let topics = stream::iter(&snapshot.scope.topics).map(async |name| {
        let producers = admin.producers(&TopicName::new(name).ok()?).await.ok()?;
        finding(Subject::new("topic", name), &producers)
    });
    let groups = stream::iter(&snapshot.scope.groups).map(async |name| {
        let members = admin.members(&GroupName::new(name).ok()?).await.ok()?;
        finding(Subject::new("group", name), &members)
    });
    let findings: Vec<_> = topics.buffered(CONCURRENCY).chain(groups.buffered(CONCURRENCY)).collect().await;
    findings.into_iter().flatten().collect()
}

fn finding(subject: Subject, clients: &[LiveClient]) -> Option<Finding> {
    let outdated = clients.iter().filter(|client| client.proto.is_some_and(|proto| proto < PROTO));
    let names: Vec<_> = outdated.map(|client| RegistrationName::describe(&client.node)).collect();
    let names = first_few(&names.iter().map(String::as_str).collect::<Vec<_>>());
    (!names.is_empty()).then(|| {
        Finding::warning(subject, format!("has clients with an SDK older than 0.1.5: {names}"))
            .means("its topics can fail over, but neither migrate nor grow")
            .action("upgrade those clients")
    })
}
