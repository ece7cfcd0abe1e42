//! Finds out when a reader has caught up.
//!
//! The end offsets that a client knows can be seconds old, so each wait asks the brokers. A reader that has
//! former stays to read does not run this wait before it has finished them.

use std::{
    collections::BTreeSet,
    sync::{Arc, Weak},
    time::{Duration, Instant},
};

use tracing::debug;
use zms_core::{
    migration::{Mode as MigrationMode, Phase},
    routing::{cutover::is_migrating, route::GroupRoute},
    text::escaped,
};

use super::{
    CutoverDriver,
    client::{ClientDriver, ClientState},
    gap_check::GapCheck,
    locate::history_of,
};
use crate::{
    consumer::{
        member::start_offset_lookup::LookupClientFactory,
        options::mode::Mode,
        partition::{assigned::AssignedPartitions, log_ranges::log_ranges, timer::Timer},
        status::inspection::PauseReason,
    },
    engine::{ConsumerClient, EngineError, FailureKind},
    util::background::BackgroundQuery,
};

const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// The fetches pass transaction markers by themselves, so the check is needed only for a compacted end. It
/// opens a client, and would repeat that for as long as a transaction is open.
const GAP_CHECK_DELAY: Duration = Duration::from_secs(2);

/// The wait of one client and one assignment for the offsets at which its partitions ended after a request.
pub(super) struct LogEndWait {
    request: u64,
    client: Weak<AssignedPartitions>,
    revision: u64,
    lookup: BackgroundQuery<LogEnds>,
    ends: Option<LogEnds>,
    gaps: GapCheck,
}

struct LogEnds {
    partitions: Vec<i32>,
    /// By partition, with 0 for those that the reader does not have.
    offsets: Vec<i64>,
}

impl CutoverDriver {
    /// Answers the open requests to catch up, once the reader has.
    pub(super) fn await_log_ends(&mut self, primary: &mut ClientState) {
        let Some(request) = self.client.context.caught_up.open() else { return };
        let Some(client) = primary.shared_assigned().filter(|client| client.has_assignment()) else { return };
        self.log_end_wait.take_if(|wait| !wait.is_for(&client));
        if self.log_end_wait.is_none() {
            self.log_end_wait = LogEndWait::start(request, &self.client, primary.route(), &client);
        }
        let Some(wait) = &mut self.log_end_wait else { return };
        let (request, has_reached) = (wait.request, wait.poll(&self.client, primary, &client));
        if has_reached && self.reads_only_newest_log(primary) {
            self.log_end_wait = None;
            self.client.context.caught_up.answer(request);
            // A later request may be open.
            self.client.context.shared.wakeup.notify();
        }
    }

    /// Returns whether the primary's log is the only one that can have unhandled records.
    fn reads_only_newest_log(&self, primary: &ClientState) -> bool {
        let route = self.machine.route();
        let has_arrived = !self.machine.is_switching()
            && primary.route().cluster.name == route.cluster.name
            && primary.target().placement.handled;
        // A group stays on the source of a migration until all of its members have finished that.
        let is_newest = history_of(route).is_none_or(|(history, current)| current + 1 == history.stays.len());
        let has_older_records = self.machine.failover_source().is_some()
            || !self.client.context.shared.replays.lock().is_empty()
            || self.has_late_records(route);
        has_arrived && is_newest && !has_older_records && !has_unknown_records(route)
    }

    fn has_late_records(&self, route: &GroupRoute) -> bool {
        let Some((cluster, offsets)) = route.moving.as_ref().and_then(|it| it.draining()) else {
            return false;
        };
        let source = self.secondary_partitions().filter(|it| it.origin.cluster == *cluster);
        source.is_some_and(|source| !source.drain_lag(offsets).is_empty())
    }
}

/// Returns whether another cluster may have records of which the route says nothing. Producers can learn of a
/// cutover before the reader does, and a failover has not read its source.
fn has_unknown_records(route: &GroupRoute) -> bool {
    let Some(migration) = route.moving.as_ref().filter(|_| is_migrating(route)) else { return false };
    let record = &migration.record.value;
    let is_cutting_over =
        !record.mode.is_grow() && matches!(record.phase, Phase::Fence | Phase::Cut | Phase::Settle);
    is_cutting_over || record.mode == MigrationMode::Forced
}

impl LogEndWait {
    /// Returns `None` if there is no thread for the lookup, and the next poll then tries again.
    fn start(
        request: u64,
        driver: &ClientDriver,
        route: &GroupRoute,
        client: &Arc<AssignedPartitions>,
    ) -> Option<Self> {
        let revision = client.revision();
        let wanted = match Mode::of(&driver.options.mode, route).ok()? {
            Mode::Member => {
                client.share.request_check();
                Some(client.states().keys().copied().collect())
            }
            // Such a reader may not have discovered an added partition yet.
            Mode::ManualAssign(assign) => assign.partitions,
        };
        let clients = driver.lookup_clients(route).ok()?;
        let lookup = BackgroundQuery::spawn("zms-ends", client.shared.wakeup.waker(), 1, move |results| {
            let mut retry = Timer::new(Instant::now());
            while results.sleep_until(retry.due()) {
                match LogEnds::read(&clients, wanted.as_ref()) {
                    Ok(ends) => {
                        results.send(ends);
                        return;
                    }
                    // The reader's own client reports the same cause.
                    Err(error) => debug!(error = %escaped(&error), "cannot read the end offsets; retrying"),
                }
                retry.fail(Instant::now());
            }
        });
        let (client, gaps) = (Arc::downgrade(client), GapCheck::new(GAP_CHECK_DELAY));
        Some(Self { request, client, revision, lookup: lookup.ok()?, ends: None, gaps })
    }

    fn is_for(&self, client: &Arc<AssignedPartitions>) -> bool {
        self.client.as_ptr() == Arc::as_ptr(client) && self.revision == client.revision()
    }

    /// Returns `true` if every partition is handled up to its end.
    fn poll(
        &mut self,
        driver: &ClientDriver,
        primary: &mut ClientState,
        client: &AssignedPartitions,
    ) -> bool {
        self.ends = self.ends.take().or_else(|| self.lookup.try_recv().ok());
        let Some(LogEnds { partitions, offsets }) = &self.ends else { return false };
        let shared = &client.shared;
        if shared.gauge.load().messages == 0 && !client.is_held() && !shared.pauses.is_any() {
            primary.track_logs();
            let lag = client.drain_lag(offsets);
            if let Err(error) = self.gaps.poll(driver, client, &primary.route().cluster, lag) {
                debug!(error, "cannot check for a gap at the end of the log");
            }
        }
        // A callback may still supply a lower start offset.
        let has_started = |partition| {
            let states = client.states();
            states
                .get(partition)
                .is_some_and(|it| it.assignment.is_some() && it.paused != Some(PauseReason::Starting))
        };
        partitions.iter().all(has_started) && client.watch_positions(offsets) && client.share.is_final()
    }
}

impl LogEnds {
    /// Blocks. Reads all partitions, unless only some are `wanted`.
    fn read(clients: &LookupClientFactory, wanted: Option<&BTreeSet<i32>>) -> Result<Self, EngineError> {
        let client = Box::new(clients.open()?);
        let ends = Self::read_with(&*client, wanted);
        client.close();
        ends
    }

    fn read_with(client: &impl ConsumerClient, wanted: Option<&BTreeSet<i32>>) -> Result<Self, EngineError> {
        let partitions: Vec<i32> = match wanted {
            Some(wanted) if wanted.is_empty() => {
                return Ok(Self { partitions: Vec::new(), offsets: Vec::new() });
            }
            Some(wanted) => wanted.iter().copied().collect(),
            None => (0..client.partitions(REQUEST_TIMEOUT)?).collect(),
        };
        let (logs, failure) = log_ranges(client, &partitions, REQUEST_TIMEOUT);
        let Some(last) = partitions.last().filter(|_| logs.len() == partitions.len()) else {
            let reason = "the topic or a leader is missing".to_owned();
            return Err(failure.unwrap_or(EngineError { kind: FailureKind::Unreachable, reason }));
        };
        let offsets = (0..=*last).map(|partition| logs.get(&partition).map_or(0, |log| log.high)).collect();
        Ok(Self { partitions, offsets })
    }
}
