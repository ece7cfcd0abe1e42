//! Watches the partitions that a migration is waiting for.

use std::time::{Duration, Instant};

use tracing::warn;
use zms_core::{migration::ActiveMigration, routing::route::GroupRoute};

use super::{client::ClientDriver, gap_check::GapCheck};
use crate::{
    consumer::{partition::assigned::AssignedPartitions, status::inspection::DrainLag},
    engine::{EngineError, FailureKind},
};

/// How long a partition must be idle before its log is checked for a gap. Records that exist arrive sooner.
const GAP_CHECK_DELAY: Duration = Duration::from_millis(300);
/// How long one record may block a migration before it is logged. Most handlers take less.
const WARN_AFTER: Duration = Duration::from_secs(10);

/// Advances partitions over gaps below the cutover offsets, and logs records that block a migration.
pub(super) struct DrainLagMonitor {
    gaps: GapCheck,
    /// The first lagging partition, and when to log it.
    blocker: Option<(DrainLag, Option<Instant>)>,
}

impl Default for DrainLagMonitor {
    fn default() -> Self {
        Self { gaps: GapCheck::new(GAP_CHECK_DELAY), blocker: None }
    }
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
        if let Some(cluster) = migration.spec(cluster)
            && let Err(error) = self.gaps.poll(driver, client, cluster, lag)
        {
            let reason =
                format!("cannot check for unread records below the migration's cutover offset: {error}");
            // The consumer itself still works, so this is not a persistent failure.
            client.store_error(Some(EngineError { kind: FailureKind::Other, reason }));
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
}
