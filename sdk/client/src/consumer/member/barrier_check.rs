//! Finds out, on a background thread, when a group has handled every record before a barrier.

use std::{
    collections::BTreeMap,
    io,
    ops::Range,
    sync::Arc,
    time::{Duration, Instant},
};

use tracing::{debug, warn};
use zms_core::migration::Barrier;

use super::start_offset_lookup::LookupClientFactory;
use crate::{
    consumer::{options::mode::Mode, partition::assigned::AssignedPartitions},
    engine::{ClusterAdmin, EngineError, FailureKind, LogRange, admin_spec::admin_spec},
    util::background::{BackgroundQuery, ResultSender},
};

const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// The bounds of the time between two readings. It is short while the member has just finished its own partitions.
const MIN_INTERVAL: Duration = Duration::from_millis(25);
const MAX_INTERVAL: Duration = Duration::from_secs(1);
/// How long the offsets must be unchanged before the logs are checked for gaps, and the time until the next check.
const GAP_CHECK_DELAY: Duration = Duration::from_millis(500);
const GAP_CHECK_INTERVAL: Duration = Duration::from_secs(10);
/// How long the start and end offsets of the logs are used before they are read again.
const LOG_RANGE_INTERVAL: Duration = Duration::from_secs(10);
/// How long a member waits before it logs the reason.
const WARN_AFTER: Duration = Duration::from_secs(10);

/// The offsets before a barrier that the group has not handled, by partition.
type Remainders = Vec<(i32, Range<i64>)>;

/// Uses its own connections, because a member's requests wait behind its fetches and joins.
pub(super) struct BarrierCheck {
    pub(super) barriers: Vec<Barrier>,
    pub(super) assigned: Arc<AssignedPartitions>,
    pub(super) clients: LookupClientFactory,
    /// A consumer with manual assignment waits only for itself.
    pub(super) mode: Mode,
}

/// The state that one reading passes to the next.
#[derive(Default)]
struct Readings {
    admin: Option<Arc<dyn ClusterAdmin>>,
    /// The range of each partition's log, and when it was read.
    logs: Option<(Vec<LogRange>, Instant)>,
    /// The last remainders, and when to check them for gaps.
    stalled: Option<(Remainders, Instant)>,
}

impl BarrierCheck {
    /// Starts the thread, which sends the id of each barrier once it is passed.
    pub(super) fn start(self) -> io::Result<BackgroundQuery<String>> {
        BackgroundQuery::spawn(
            "zms-barrier",
            self.assigned.shared.wakeup.waker(),
            self.barriers.len(),
            move |results| {
                let mut readings = Readings::default();
                for barrier in &self.barriers {
                    if !self.wait_for(barrier, &mut readings, results) || !results.send(barrier.id.clone()) {
                        return;
                    }
                }
            },
        )
    }

    /// Returns `false` if the check is cancelled.
    fn wait_for(&self, barrier: &Barrier, readings: &mut Readings, results: &ResultSender<String>) -> bool {
        let origin = &self.assigned.origin;
        let (mut due, mut finished_at, mut is_logged) = (Instant::now(), None, false);
        let warn_at = due + WARN_AFTER;
        loop {
            let now = Instant::now();
            if !self.assigned.drain_lag(&barrier.offsets).is_empty() {
                finished_at = None;
            } else if finished_at.is_none() {
                (finished_at, due) = (Some(now), now);
            }
            if now >= due {
                match self.first_remainder(barrier, readings) {
                    Ok(None) => return true,
                    Ok(Some((partition, offsets))) if now >= warn_at && !is_logged => {
                        is_logged = true;
                        warn!(group = %origin.group, topic = %origin.topic, partition, offset = offsets.start, barrier = offsets.end,
                            "partitions were added; newer records wait until the group has handled this partition up to the barrier");
                    }
                    Ok(Some(_)) => {}
                    Err(error) if now >= warn_at => {
                        let reason = format!("cannot check whether the group has reached a barrier: {error}");
                        self.assigned.store_error(Some(EngineError { kind: FailureKind::Other, reason }));
                    }
                    Err(error) => debug!(group = %origin.group, error, "cannot check the barrier; retrying"),
                }
                let interval = finished_at.map_or(MAX_INTERVAL, |at| (at.elapsed() / 10).min(MAX_INTERVAL));
                due = Instant::now() + interval;
            }
            if !results.sleep_until(Instant::now() + MIN_INTERVAL) {
                return false;
            }
        }
    }

    fn first_remainder(
        &self,
        barrier: &Barrier,
        readings: &mut Readings,
    ) -> Result<Option<(i32, Range<i64>)>, String> {
        let remainders = self.remainders(barrier, readings)?;
        let remainders = self.retained(barrier, remainders, readings)?;
        let now = Instant::now();
        readings.stalled.take_if(|(known, _)| *known != remainders);
        let (_, gap_check) =
            readings.stalled.get_or_insert_with(|| (remainders.clone(), now + GAP_CHECK_DELAY));
        let is_handling = self.assigned.drain_lag(&barrier.offsets).iter().any(|lag| lag.has_in_flight);
        if remainders.is_empty() || now < *gap_check || is_handling {
            return Ok(remainders.into_iter().next());
        }
        let found = self.first_with_records(remainders, self.admin(&mut readings.admin)?);
        if let (Ok(_), Some((_, gap_check))) = (&found, &mut readings.stalled) {
            *gap_check = now + GAP_CHECK_INTERVAL;
        }
        found.map_err(|error| error.to_string())
    }

    fn remainders(&self, barrier: &Barrier, readings: &mut Readings) -> Result<Remainders, String> {
        let (offsets, wanted): (BTreeMap<i32, i64>, _) = match &self.mode {
            Mode::ManualAssign(manual) => (self.assigned.positions(), manual.partitions.as_ref()),
            // The group's commits may be those of a database that has since been restored.
            Mode::Member if self.assigned.stored.is_some() && !self.assigned.has_asked_callbacks() => {
                (BTreeMap::new(), None)
            }
            Mode::Member => {
                let (admin, spec) = (self.admin(&mut readings.admin)?, &self.clients.spec);
                let commits = admin.committed(&spec.group, &spec.topic, REQUEST_TIMEOUT);
                let commits = commits.map_err(|error| error.to_string())?.into_iter();
                let own = self.assigned.stored.iter().flat_map(|_| self.assigned.positions());
                (commits.map(|commit| (commit.partition, commit.offset)).chain(own).collect(), None)
            }
        };
        let remainder = |(partition, index): (i32, usize)| {
            let range = barrier.remainder(index, offsets.get(&partition).copied(), None)?;
            wanted.is_none_or(|wanted| wanted.contains(&partition)).then_some((partition, range))
        };
        Ok((0..).zip(0..barrier.offsets.len()).filter_map(remainder).collect())
    }

    /// Removes the offsets that retention has deleted, and those of a topic that has since been created again.
    fn retained(
        &self,
        barrier: &Barrier,
        remainders: Remainders,
        readings: &mut Readings,
    ) -> Result<Remainders, String> {
        if remainders.is_empty() {
            return Ok(remainders);
        }
        let (logs, _) = match &readings.logs {
            Some(known) if known.1.elapsed() < LOG_RANGE_INTERVAL => known,
            _ => {
                let logs =
                    self.admin(&mut readings.admin)?.log_ranges(&self.clients.spec.topic, REQUEST_TIMEOUT);
                readings.logs.insert((logs.map_err(|error| error.to_string())?, Instant::now()))
            }
        };
        let retained = |(partition, range): (i32, Range<i64>)| {
            let index = usize::try_from(partition).ok()?;
            let log = logs.get(index)?;
            Some((partition, barrier.remainder(index, Some(range.start), Some(&(log.low..log.high)))?))
        };
        Ok(remainders.into_iter().filter_map(retained).collect())
    }

    /// Compaction and transactions leave offsets without a record, which no commit may ever pass.
    fn first_with_records(
        &self,
        remainders: Remainders,
        admin: &dyn ClusterAdmin,
    ) -> Result<Option<(i32, Range<i64>)>, EngineError> {
        for remainder in remainders {
            if admin.has_messages(&self.clients.spec.topic, remainder.clone(), REQUEST_TIMEOUT)? {
                return Ok(Some(remainder));
            }
        }
        Ok(None)
    }

    fn admin<'a>(
        &self,
        admin: &'a mut Option<Arc<dyn ClusterAdmin>>,
    ) -> Result<&'a dyn ClusterAdmin, String> {
        let LookupClientFactory { engine, spec, .. } = &self.clients;
        let open =
            || engine.open_admin(&admin_spec(&spec.cluster, &spec.properties)).map_err(|it| it.to_string());
        let opened = admin.take().map_or_else(open, Ok)?;
        Ok(&**admin.insert(opened))
    }
}
