//! Reports settings that the registered Java clients ignore or interpret differently.

use zms_sdk_client::{GroupName, TopicName};
use zms_sdk_operator::admin::{Admin, AdminError};

use super::{finding::Finding, snapshot::RegistrySnapshot, subject::Subject};
use crate::ops::registry::java::{self, Difference};

pub(super) async fn check(admin: &Admin, snapshot: &RegistrySnapshot) -> Vec<Finding> {
    let mut findings = Vec::new();
    if let Err(error) = collect(admin, snapshot, &mut findings).await {
        findings.push(
            Finding::warning(Subject::registry(), format!("registrations cannot be read: {error}"))
                .means("not all settings were checked against Java clients")
                .action("check that the registry responds and that this identity may read it"),
        );
    }
    findings
}

async fn collect(
    admin: &Admin,
    snapshot: &RegistrySnapshot,
    findings: &mut Vec<Finding>,
) -> Result<(), AdminError> {
    let mut add = |subject: Subject, differences: Vec<Difference>| {
        let finding =
            |it: Difference| Finding::warning(&subject, it.found).means(it.effect).action(it.remedy);
        findings.extend(differences.into_iter().map(finding));
    };
    for name in &snapshot.scope.groups {
        if let (Ok(group), Some(meta)) = (GroupName::new(name), snapshot.group(name))
            && java::affects_group(meta)
        {
            let on_kafka = java::is_on_kafka(admin, &meta.cluster).await;
            add(Subject::new("group", &name), java::of_group(meta, on_kafka, &admin.members(&group).await?));
        }
    }
    for name in &snapshot.scope.topics {
        if let (Ok(topic), Some(meta)) = (TopicName::new(name), snapshot.topic(name))
            && java::affects_topic(meta)
        {
            add(Subject::new("topic", &name), java::of_topic(meta, &admin.producers(&topic).await?));
        }
    }
    Ok(())
}
