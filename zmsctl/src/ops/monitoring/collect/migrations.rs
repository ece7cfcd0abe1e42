//! Lists the running migrations, and finds what each waits for.
//!
//! The list needs only the registry. Blockers need the brokers, so during a failover each costs a timeout.

use std::{collections::HashSet, sync::Arc};

use futures_util::{StreamExt, future::join_all, stream};
use serde_json::{Value, json};
use tokio::{sync::OnceCell, time::sleep};
use zms_core::{metadata::path, migration::MigrationRecord, zmsctl};
use zms_sdk_client::{ClusterName, TopicName};
use zms_sdk_operator::{
    admin::AdminError,
    migration::{
        MigrationProgress, Migrator,
        presence::{Presences, Subject},
    },
};

use super::{Collectors, Schedule, catch_panic};
use crate::{
    error::CommandError,
    ops::{
        migration::{coordinators::Coordinators, drain_job::DrainStatus, messages, plain_groups, progress},
        monitoring::store::{Blockers, FinishedRow, MigrationRow, Rows, migration_key},
    },
    text::plural,
    time::now_ms,
};

/// Registry requests in flight at a time.
const PIPELINED: usize = 64;

/// Migrations examined at a time. Each occupies a few blocking threads.
const CONCURRENT: usize = 8;

impl Collectors {
    pub(super) async fn list_migrations(&self) {
        self.repeat(&self.store.migrations, Schedule::MIGRATIONS, async || self.migrations().await).await;
    }

    async fn migrations(&self) -> Result<Rows<MigrationRow>, CommandError> {
        let (registry, admin) = (self.registry().await?, self.admin().await?);
        let names = registry.children(path::MIGRATIONS).await.map_err(AdminError::from)?.unwrap_or_default();
        let topics: Vec<_> = names.iter().filter_map(|name| TopicName::new(name).ok()).collect();
        let mut rows = Vec::new();
        let mut finished = Vec::new();
        for topics in topics.chunks(PIPELINED) {
            for (topic, record) in
                topics.iter().zip(join_all(topics.iter().map(|it| admin.migration(it))).await)
            {
                match record {
                    Ok(Some(record)) if record.is_running() => rows.push(row(topic, &record)),
                    Ok(record) => finished.extend(record.and_then(|record| last_finished(topic, &record))),
                    Err(error @ AdminError::Unreadable(_)) => rows.push(MigrationRow {
                        topic: topic.to_string(),
                        phase: "unreadable".to_owned(),
                        description: error.to_string(),
                        ..MigrationRow::default()
                    }),
                    Err(error) => return Err(error.into()),
                }
            }
        }
        let presences = Presences::read(&registry, None).await.map_err(AdminError::from)?;
        for row in &mut rows {
            let Ok(topic) = TopicName::new(&row.topic) else { continue };
            row.continuation = zmsctl!("migrate resume {}", topic).into();
            row.coordinators = Coordinators::of(&presences, Subject::Migration(&topic));
        }
        let drains = DrainStatus::read_all(&admin).await?;
        *self.store.drains.lock() = Arc::new(drains);
        *self.store.finished.lock() = Arc::new(finished.into());
        Ok(rows.into())
    }

    pub(super) async fn find_blockers(&self) {
        // Its Kafka clients are kept only while a migration is running.
        let mut migrator = None;
        loop {
            let running = self.store.migrations.get();
            let keys: HashSet<_> = running.iter().map(MigrationRow::key).collect();
            self.store.blockers.lock().retain(|key, _| keys.contains(key));
            if running.is_empty() {
                migrator = None;
            } else if migrator.is_none() {
                migrator = self.context.migrator().await.ok();
            }
            if let Some(migrator) = &migrator {
                stream::iter(running.iter())
                    .for_each_concurrent(CONCURRENT, |row| self.examine(migrator, row))
                    .await;
            }
            sleep(self.period(Schedule::MIGRATIONS)).await;
        }
    }

    pub(super) async fn follow_plain_groups(&self) {
        let migrator = OnceCell::new();
        let round = async || {
            let migrator = migrator.get_or_try_init(|| self.context.migrator()).await?;
            Ok(Box::pin(plain_groups::all(migrator)).await?.into())
        };
        self.repeat(&self.store.plain_groups, Schedule::PLAIN_GROUPS, round).await;
    }

    /// A failure leaves the last blockers in place, with their time.
    async fn examine(&self, migrator: &Migrator, row: &MigrationRow) {
        let Ok(topic) = TopicName::new(&row.topic) else { return };
        if let Ok(Some(status)) = catch_panic(async { Ok(migrator.status(&topic).await?) }).await {
            let key = migration_key(topic.as_str(), &status.id, &status.phase.to_string());
            let found = Blockers { columns: blockers(&status), waits: progress::own_waits(&status) };
            self.store.blockers.lock().insert(key, Arc::new(found));
        }
    }
}

fn row(topic: &TopicName, record: &MigrationRecord) -> MigrationRow {
    let [from, to] = [&record.from, &record.to].map(|cluster| cluster.as_ref().map(ClusterName::as_str));
    let description =
        messages::describe_phase(&record.mode, &record.phase, from.unwrap_or("?"), to.unwrap_or("?"));
    MigrationRow {
        topic: topic.to_string(),
        id: Some(record.id.clone()),
        from: from.map(str::to_owned),
        to: to.map(str::to_owned),
        mode: Some(record.mode.to_string()),
        phase: record.phase.to_string(),
        phases: Some(messages::phases(&record.mode).iter().map(ToString::to_string).collect()),
        description,
        started_at_ms: Some(record.started_at_ms),
        begun_by: Some(record.coordinator.clone()),
        ..MigrationRow::default()
    }
}

fn last_finished(topic: &TopicName, record: &MigrationRecord) -> Option<FinishedRow> {
    let past = record.topic.past.iter().find(|past| past.id == record.id && record.from != record.to)?;
    Some(FinishedRow::new(topic, (&record.from, &record.to), past.outcome, past.ended_at_ms))
}

/// The lines of `zmsctl migrate status`.
fn blockers(status: &MigrationProgress) -> Value {
    let copy = status.copy().map(|copy| progress::copied(copy.copied, copy.total));
    let acks =
        progress::acks(status).map(|(given, all)| format!("{given} of {} ready", plural(all, "client")));
    let groups =
        status.groups.iter().map(|group| format!("group {} {}", group.name, progress::group(status, group)));
    json!({
        "waitsFor": progress::blockers(status),
        "progress": copy.into_iter().chain(acks).chain(groups).collect::<Vec<_>>(),
        "checkedAtMs": now_ms(),
    })
}
