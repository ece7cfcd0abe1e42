//! Advances idle partitions over gaps below the offsets that something waits for.
//!
//! Compaction and transactions leave offsets without a record. If only those remain below such an offset, no
//! handled record takes the position there. An engine reports only records, so the check reads the log
//! separately, and only for idle partitions.

use std::{
    ops::Range,
    sync::Arc,
    time::{Duration, Instant},
};

use crossbeam_channel::TryRecvError;
use tracing::warn;
use zms_core::{
    metadata::{ClusterSpec, name::TopicName},
    text::escaped,
};

use super::client::ClientDriver;
use crate::{
    consumer::{partition::assigned::AssignedPartitions, status::inspection::DrainLag},
    engine::{Engine, admin_spec::admin_spec},
    util::background::BackgroundQuery,
};

const GAP_CHECK_TIMEOUT: Duration = Duration::from_secs(5);

/// Offset ranges, by partition.
type Ranges = Vec<(i32, Range<i64>)>;

pub(super) struct GapCheck {
    /// How long a partition must be idle before its log is checked.
    delay: Duration,
    /// The unconsumed ranges of idle partitions, and since when they are unchanged.
    idle: Option<(Ranges, Instant)>,
    /// Returns the ranges that hold no record.
    query: Option<BackgroundQuery<Result<Ranges, String>>>,
}

impl GapCheck {
    pub(super) fn new(delay: Duration) -> Self {
        Self { delay, idle: None, query: None }
    }

    /// Applies the result of a check that has ended, or starts one that is due. Returns why a check has
    /// failed.
    pub(super) fn poll(
        &mut self,
        driver: &ClientDriver,
        client: &AssignedPartitions,
        cluster: &ClusterSpec,
        lag: Vec<DrainLag>,
    ) -> Result<(), String> {
        if let Some(query) = &self.query {
            let gaps = match query.try_recv() {
                Err(TryRecvError::Empty) => return Ok(()),
                result => result.unwrap_or(Ok(Vec::new())),
            };
            self.query = None;
            gaps?.iter().for_each(|(partition, gap)| client.skip_gap(*partition, gap));
        } else if let Some(ranges) = self.idle_ranges(lag) {
            let (engine, topic) = (Arc::clone(&driver.engine), client.origin.topic.clone());
            let cluster = admin_spec(cluster, &driver.options.properties);
            let query = BackgroundQuery::once("zms-gaps", client.shared.wakeup.waker(), move || {
                find_gaps(&*engine, &cluster, &topic, ranges)
            });
            self.query = query
                .inspect_err(
                    |error| warn!(error = %escaped(&error), "cannot start a thread to check for offset gaps"),
                )
                .ok();
        }
        Ok(())
    }

    /// Returns the unconsumed ranges of the partitions that have been idle for long enough.
    fn idle_ranges(&mut self, lag: Vec<DrainLag>) -> Option<Ranges> {
        let idle = lag.into_iter().filter(|lag| !lag.has_in_flight);
        let ranges: Ranges = idle.map(|lag| (lag.partition, lag.position..lag.mark)).collect();
        if self.idle.as_ref().is_none_or(|(known, _)| *known != ranges) {
            self.idle = Some((ranges, Instant::now()));
        }
        Some(self.idle.take_if(|(ranges, since)| !ranges.is_empty() && since.elapsed() >= self.delay)?.0)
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
