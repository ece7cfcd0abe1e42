//! Journals the phases of a topic's migrations and the committed offsets of its groups.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::task::JoinHandle;
use zms_core::metadata::path;
use zms_core::migration::{Phase, Record};
use zms_sdk::TopicName;
use zms_sdk_client::registry::port::SharedRegistry;

use super::journal::{Entry, Journal, now};
use crate::deployment::{Deployment, OffsetQuery, OffsetWatcher};

const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// Polls the registry and the brokers until it is dropped.
#[derive(Debug)]
pub(super) struct MigrationMonitor {
    seen: Arc<Mutex<Option<Phase>>>,
    task: JoinHandle<()>,
    _watchers: Vec<OffsetWatcher>,
}

impl MigrationMonitor {
    pub(super) fn start(
        deployment: &Deployment,
        topic: &TopicName,
        phases: Arc<Journal>,
        groups: Vec<(Vec<OffsetQuery>, Arc<Journal>)>,
    ) -> Self {
        let watchers = groups.into_iter().map(|(queries, journal)| {
            OffsetWatcher::start(queries, move |cluster, found| {
                journal.append(&Entry::Committed {
                    at: now(),
                    cluster: cluster.to_owned(),
                    partition: found.partition,
                    offset: found.offset,
                    done: found.done.clone(),
                });
            })
        });
        let seen = Arc::new(Mutex::new(None));
        let task = tokio::spawn(poll_phases(
            Arc::clone(deployment.registry()),
            path::migration(topic),
            phases,
            Arc::clone(&seen),
        ));
        Self { seen, task, _watchers: watchers.collect() }
    }

    /// Returns `true` if the last migration has reached or passed `phase`.
    pub(super) fn has_reached(&self, phase: &Phase) -> bool {
        let seen = self.seen.lock();
        seen.as_ref().is_some_and(|seen| rank(seen) >= rank(phase))
    }
}

impl Drop for MigrationMonitor {
    fn drop(&mut self) {
        self.task.abort();
    }
}

async fn poll_phases(
    registry: SharedRegistry,
    path: String,
    journal: Arc<Journal>,
    seen: Arc<Mutex<Option<Phase>>>,
) {
    let mut last = None;
    loop {
        // An unavailable registry is retried on the next poll.
        let found = registry.read(&path).await.ok().flatten();
        let record = found.and_then(|node| Record::parse(&path, &node.data).ok().flatten());
        // A record also exists before the first migration.
        let record = record.filter(|record| record.is_running() || !record.topic.past.is_empty());
        let state = record.map(|record| (record.phase, record.round, record.id));
        if let Some((phase, round, _)) = state.as_ref().filter(|_| state != last) {
            journal.append(&Entry::Entered { at: now(), phase: phase.to_string(), round: *round });
            *seen.lock() = Some(phase.clone());
            last = state;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Orders the phases. [`Phase::Idle`] counts as the end of a migration.
fn rank(phase: &Phase) -> u8 {
    match phase {
        Phase::Init => 0,
        Phase::Prepare => 1,
        Phase::Fence => 2,
        Phase::Cut | Phase::Settle => 3,
        Phase::Drain => 4,
        Phase::Closing => 5,
        Phase::Idle | Phase::Unknown(_) => 6,
    }
}
