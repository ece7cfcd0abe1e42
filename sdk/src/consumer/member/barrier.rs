//! Applies the barriers of partition increases to one client, and makes it find the added partitions.
//!
//! [`ConsumerBarriers`] decides how far each partition may be consumed. Records beyond that are fetched again later, so a
//! waiting member buffers nothing.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use crossbeam_channel::TryRecvError;
use tracing::{debug, warn};
use zms_core::{
    migration::{ActiveMigration, Barrier, ConsumerBarriers},
    routing::route::GroupRoute,
};

use super::{REQUEST_TIMEOUT, barrier_check::BarrierCheck};
use crate::{
    consumer::partition::{assigned::AssignedPartitions, timer::Timer},
    engine::ConsumerClient,
    util::{background::BackgroundQuery, clock::unix_ms},
};

/// The delays after which a successful refresh is repeated. A broker with stale metadata may have answered the request
/// that the client compares with its subscription, or that of the group's leader.
const REFRESH_REPEATS: [Duration; 3] =
    [Duration::from_secs(1), Duration::from_secs(4), Duration::from_secs(10)];
/// The refreshes after which the group has had the time to assign the partitions.
const REFRESHES_BEFORE_REJOIN: usize = 2;
/// The failures after which the client's periodic refresh takes over. They take over a minute.
const MAX_REFRESH_FAILURES: u32 = 12;

pub(super) struct BarrierGate {
    pub(super) barriers: ConsumerBarriers,
    /// The migration state that `barriers` has adopted.
    migration: Option<Arc<ActiveMigration>>,
    /// The id of the last finished increase. `None` before the first route.
    last_growth: Option<String>,
    /// Sends the id of each barrier that the group has passed.
    check: Option<BackgroundQuery<String>>,
    check_retry: Timer,
    refresh: Option<Refresh>,
    /// The group's leader may subscribe only to another topic. It then ignores the added partitions, and the coordinator
    /// starts no rebalance for another member that joins again with the same subscription.
    pub(super) may_lack_leader: bool,
    /// The added partitions have no owner, so the member must leave the group and join again.
    pub(super) must_rejoin: bool,
}

struct Refresh {
    partitions: usize,
    successes: usize,
    timer: Timer,
}

impl BarrierGate {
    pub(super) fn new(now: Instant) -> Self {
        Self {
            barriers: ConsumerBarriers::default(),
            migration: None,
            last_growth: None,
            check: None,
            check_retry: Timer::new(now),
            refresh: None,
            may_lack_leader: false,
            must_rejoin: false,
        }
    }

    /// Applies the latest route and the results of the check, which `new_check` creates if one is needed. Returns `true` if
    /// the limits may have changed.
    pub(super) fn update(
        &mut self,
        latest: &GroupRoute,
        assigned: &AssignedPartitions,
        new_check: impl FnOnce(Vec<Barrier>) -> BarrierCheck,
    ) -> bool {
        let is_known = self.migration.as_ref().map(Arc::as_ptr) == latest.moving.as_ref().map(Arc::as_ptr);
        let mut has_changed =
            (!is_known || self.last_growth.is_none()) && latest.topic == assigned.origin.topic;
        if has_changed {
            self.adopt(latest, assigned);
        }
        while let Some(check) = &self.check {
            match check.try_recv() {
                Ok(id) => {
                    self.barriers.pass(&id);
                    has_changed = true;
                }
                Err(TryRecvError::Empty) => break,
                Err(TryRecvError::Disconnected) => self.check = None,
            }
        }
        if self.check.is_none()
            && !self.barriers.pending().is_empty()
            && self.check_retry.is_due(Instant::now())
        {
            self.check = new_check(self.barriers.pending().to_vec())
                .start()
                .inspect_err(|error| warn!(%error, "cannot start a thread to read the group's offsets"))
                .ok();
            self.check_retry.fail(Instant::now());
        }
        has_changed
    }

    fn adopt(&mut self, latest: &GroupRoute, assigned: &AssignedPartitions) {
        self.migration.clone_from(&latest.moving);
        let record = latest.moving.as_ref().map(|migration| &migration.record.value);
        let ids = |barriers: &ConsumerBarriers| -> Vec<String> {
            barriers.pending().iter().map(|barrier| barrier.id.clone()).collect()
        };
        let checked = ids(&self.barriers);
        self.barriers.adopt(record, &assigned.origin.cluster);
        if checked != ids(&self.barriers) {
            self.check = None;
            self.check_retry.reset(Instant::now());
        }

        let growth = record.and_then(|record| record.last_growth_on(&assigned.origin.cluster));
        let known = self.last_growth.replace(growth.as_ref().map(|it| it.id.clone()).unwrap_or_default());
        // A client that opens long after the increase finds the partitions by itself.
        let is_new =
            |growth: &Barrier| known.map_or_else(|| growth.is_recent(unix_ms()), |id| id != growth.id);
        if let Some(Barrier { partitions, .. }) = growth.filter(is_new) {
            self.refresh = Some(Refresh { partitions, successes: 0, timer: Timer::new(Instant::now()) });
        }
    }

    /// Makes the client pick up added partitions, which it would otherwise do only after minutes.
    pub(super) fn refresh_partitions(&mut self, client: &mut dyn ConsumerClient) {
        let Some(refresh) = self.refresh.as_mut().filter(|it| it.timer.is_due(Instant::now())) else {
            return;
        };
        let outcome = client.partitions(REQUEST_TIMEOUT).and_then(|count| {
            let has_all = usize::try_from(count).is_ok_and(|count| count >= refresh.partitions);
            if has_all && self.may_lack_leader && refresh.successes >= REFRESHES_BEFORE_REJOIN {
                // An owner commits its start offset at once.
                self.must_rejoin = client.committed(&[count - 1], REQUEST_TIMEOUT)?.is_empty();
            }
            if has_all { client.refresh_partitions(REQUEST_TIMEOUT).map(|()| true) } else { Ok(false) }
        });
        match (outcome, REFRESH_REPEATS.get(refresh.successes)) {
            (Ok(true), Some(delay)) => {
                refresh.successes += 1;
                refresh.timer.reset(Instant::now() + *delay);
            }
            (Ok(true), None) => self.refresh = None,
            (outcome, _) => {
                debug!(?outcome, refresh.partitions, "the client does not know the added partitions yet");
                refresh.timer.fail(Instant::now());
                self.refresh.take_if(|refresh| refresh.timer.failures() >= MAX_REFRESH_FAILURES);
            }
        }
    }
}

/// Returns the offset from which the records of `partition` must not be delivered yet.
pub(super) fn limit(barriers: &ConsumerBarriers, partition: i32) -> Option<i64> {
    barriers.limit(usize::try_from(partition).ok()?)
}
