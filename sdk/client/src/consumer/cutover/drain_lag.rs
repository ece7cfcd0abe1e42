//! Watches the partitions that a migration is waiting for.

use std::{
    ops::Range,
    sync::Arc,
    time::{Duration, Instant},
};

use crossbeam_channel::TryRecvError;
use tracing::warn;
use zms_core::{
    metadata::{ClusterSpec, name::TopicName},
    migration::ActiveMigration,
    routing::route::GroupRoute,
    text::escaped,
};

use super::client::ClientDriver;
use crate::{
    consumer::{partition::assigned::AssignedPartitions, status::inspection::DrainLag},
    engine::{Engine, EngineError, FailureKind, admin_spec::admin_spec},
    util::background::BackgroundQuery,
};

/// How long a partition must be idle before its log is checked for a gap. Records that exist arrive sooner.
const GAP_CHECK_DELAY: Duration = Duration::from_millis(300);
const GAP_CHECK_TIMEOUT: Duration = Duration::from_secs(5);
/// How long one record may block a migration before it is logged. Most handlers take less.
const WARN_AFTER: Duration = Duration::from_secs(10);

/// Offset ranges, by partition.
type Ranges = Vec<(i32, Range<i64>)>;

/// Advances partitions over gaps below the cutover offsets, and logs records that block a migration.
///
/// Compaction and transactions leave offsets without a record. If only those remain below the cutover offset,
/// no handled record takes the committed offset there. An engine reports only records, so the monitor reads
/// the log separately, and only for idle partitions.
#[derive(Default)]
pub(super) struct DrainLagMonitor {
    /// The unconsumed ranges of idle partitions, and since when they are unchanged.
    idle: Option<(Ranges, Instant)>,
    /// Returns the ranges that hold no record.
    gap_check: Option<BackgroundQuery<Result<Ranges, String>>>,
    /// The first lagging partition, and when to log it.
    blocker: Option<(DrainLag, Option<Instant>)>,
}

impl DrainLagMonitor {
    pub(super) fn poll(
        &mut self,
        driver: &ClientDriver,
        route: &GroupRoute,
        clients: [Option<&AssignedPartitions>; 2],
    ) {
        let Some(migration) = &route.moving else { return };
        let Some((cluster, offsets)) = migration.draining() else { return };
        let Some(client) = clients.into_iter().flatten().find(|it| it.origin.cluster == *cluster) else {
            return;
        };
        let lag = client.drain_lag(offsets);
        self.warn_if_blocked(route, migration, lag.first());
        if self.finish_gap_check(client) {
            let ranges = self.idle_ranges(lag);
            let Some((ranges, cluster)) = ranges.zip(migration.spec(cluster)) else { return };
            let (engine, cluster, topic) = (
                Arc::clone(&driver.engine),
                admin_spec(cluster, &driver.options.properties),
                client.origin.topic.clone(),
            );
            let check = BackgroundQuery::once("zms-gaps", client.shared.wakeup.waker(), move || {
                find_gaps(&*engine, &cluster, &topic, ranges)
            });
            self.gap_check = check
                .inspect_err(
                    |error| warn!(error = %escaped(&error), "cannot start a thread to check for offset gaps"),
                )
                .ok();
        }
    }

    fn warn_if_blocked(&mut self, route: &GroupRoute, migration: &ActiveMigration, first: Option<&DrainLag>) {
        self.blocker.take_if(|(known, _)| Some(&*known) != first);
        let Some(lag) = first else { return };
        let (_, due) = self.blocker.get_or_insert_with(|| (lag.clone(), Some(Instant::now() + WARN_AFTER)));
        if due.take_if(|due| Instant::now() >= *due).is_some() {
            let record = &migration.record.value;
            warn!(group = %route.group, topic = %route.topic, id = record.id, phase = %record.phase,
                  partition = lag.partition, offset = lag.position, mark = lag.mark, suspended = route.suspended,
                  "the migration is waiting for this record to be handled; inspect() shows why it is not");
        }
    }

    /// Applies the result of the gap check. Returns `false` while it is running.
    fn finish_gap_check(&mut self, client: &AssignedPartitions) -> bool {
        match self.gap_check.as_ref().map(BackgroundQuery::try_recv) {
            Some(Err(TryRecvError::Empty)) => return false,
            Some(Ok(Ok(gaps))) => {
                for (partition, gap) in gaps {
                    client.skip_gap(partition, &gap);
                }
            }
            Some(Ok(Err(error))) => {
                let reason =
                    format!("cannot check for unread records below the migration's cutover offset: {error}");
                // The consumer itself still works, so this is not a persistent failure.
                client.store_error(Some(EngineError { kind: FailureKind::Other, reason }));
            }
            Some(Err(TryRecvError::Disconnected)) | None => {}
        }
        self.gap_check = None;
        true
    }

    /// Returns the unconsumed ranges of the partitions that have been idle for [`GAP_CHECK_DELAY`].
    fn idle_ranges(&mut self, lag: Vec<DrainLag>) -> Option<Ranges> {
        let idle = lag.into_iter().filter(|lag| !lag.has_in_flight);
        let ranges: Ranges = idle.map(|lag| (lag.partition, lag.position..lag.mark)).collect();
        if self.idle.as_ref().is_none_or(|(known, _)| *known != ranges) {
            self.idle = Some((ranges, Instant::now()));
        }
        Some(self.idle.take_if(|(ranges, since)| !ranges.is_empty() && since.elapsed() >= GAP_CHECK_DELAY)?.0)
    }
}

/// Returns the ranges that hold no record. Fails only if it finds none and a request has failed.
fn find_gaps(
    engine: &dyn Engine,
    cluster: &ClusterSpec,
    topic: &TopicName,
    mut ranges: Ranges,
) -> Result<Ranges, String> {
    let admin = engine.open_admin(cluster).map_err(|error| error.to_string())?;
    let mut failure = None;
    ranges.retain(|(partition, range)| {
        let has_records = admin.has_messages(topic, (*partition, range.clone()), GAP_CHECK_TIMEOUT);
        has_records.map_err(|error| failure = Some(error.to_string())) == Ok(false)
    });
    failure.filter(|_| ranges.is_empty()).map_or(Ok(ranges), Err)
}
