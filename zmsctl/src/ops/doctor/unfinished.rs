//! Reports the migrations and drains that have not ended, and whether a process runs them.

use zms_core::{migration::Record, zmsctl};
use zms_sdk_client::TopicName;
use zms_sdk_operator::{
    admin::{Admin, AdminError},
    migration::presence::{Presences, Subject},
};

use super::{finding::Finding, snapshot::RegistrySnapshot, subject};
use crate::{
    error::CommandError,
    ops::migration::{coordinators::Coordinators, drain_job::DrainStatus},
    time,
};

pub(super) async fn check(admin: &Admin, snapshot: &RegistrySnapshot) -> Result<Vec<Finding>, CommandError> {
    let presences = Presences::read(admin.registry(), None).await.map_err(AdminError::from)?;
    let mut findings = Vec::new();
    for (topic, record) in snapshot.records().filter(|(_, record)| record.is_running()) {
        let Ok(topic) = TopicName::new(topic) else { continue };
        findings.push(migration(&topic, record, &Coordinators::of(&presences, Subject::Migration(&topic))));
    }
    let drains = DrainStatus::read_all(admin).await?.into_iter();
    let stopped = drains
        .filter(|drain| drain.coordinators.is_empty() && snapshot.scope.clusters.contains(&drain.cluster));
    findings.extend(stopped.map(|drain| {
        let found =
            format!("has an unfinished drain ({}); {}", drain.counts(), drain.coordinators.describe());
        Finding::warning(subject::Subject::new("cluster", &drain.cluster), found)
            .means("its remaining topics do not migrate")
            .action(format!("`{}` continues it with its stored options", drain.continuation))
    }));
    Ok(findings)
}

fn migration(topic: &TopicName, record: &Record, coordinators: &Coordinators) -> Finding {
    let started = match record.started_at_ms {
        0 => "at an unknown time".to_owned(),
        started => format!("{} ago", time::since(started)),
    };
    let what = if record.mode.is_grow() { "partition increase" } else { "migration" };
    let found = format!(
        "has an unfinished {what} in phase {}, started {started}; {}",
        record.phase,
        coordinators.describe()
    );
    let meaning = if record.failed_over_to().is_some() {
        "the topic is on its new cluster; unread messages on the old one wait until it is back, and a controller \
         or a command then ends the migration"
    } else if coordinators.is_empty() {
        "it does not advance; until it ends, groups may not receive new messages"
    } else {
        "until it ends, groups may not receive new messages"
    };
    let status = format!("`{}` shows what it waits for", zmsctl!("migrate status {}", topic));
    let action = if coordinators.is_empty() {
        format!("`{}`; {status}", zmsctl!("migrate resume {}", topic))
    } else {
        format!("let that command continue; {status}")
    };
    Finding::warning(subject::Subject::new("topic", &topic), found).means(meaning).action(action)
}
