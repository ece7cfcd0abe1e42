//! Checks that the group has assigned every partition of the member's topic, and makes it rebalance if not.
//!
//! Every member does this, because the group's leader may read another topic or use another client library.

use std::{
    task::Poll,
    time::{Duration, Instant, SystemTime},
};

use crossbeam_channel::TryRecvError;
use tracing::{debug, warn};
use zms_core::{backoff::Backoff, text::escaped};

use super::{REQUEST_TIMEOUT, start_offset_lookup::LookupClientFactory, temporary_member::start_rebalance};
use crate::{
    consumer::{
        options::{client_spec::property, max_poll_interval},
        partition::{
            assigned::AssignedPartitions,
            timer::{Timer, jittered},
        },
        status::health::Cause,
    },
    engine::{AssignmentFaults, ConsumerClient, ConsumerSpec, EngineError, GroupAssignment},
    util::background::BackgroundQuery,
};

/// The most time between two checks. A partition that another tool has added waits for about this long.
const MAX_INTERVAL: Duration = Duration::from_secs(30);
/// The most time from a rebalance to a check, and from a fault to the check that confirms it. It is jittered,
/// so that the other members usually find the first one's repair under way.
const SETTLE_TIME: Duration = Duration::from_secs(3);
/// The health does not mention a revocation that ends within this time.
const SLOW_REVOCATION: Duration = Duration::from_secs(10);
/// A repair that does not help, as with another library's faulty assignor, must not keep the group rebalancing.
const REPAIR_BACKOFF: Backoff = Backoff::new(Duration::from_secs(10), Duration::from_secs(300));
/// The failed checks after which the health says that the assignment is unknown. They take about a minute.
const MAX_FAILURES: u32 = 10;

pub(super) struct AssignmentCheck {
    timer: Timer,
    /// The revision of the member's own assignment at the last poll.
    revision: u64,
    suspicion: Option<Suspicion>,
    /// The repairs since the assignment was last complete.
    repairs: u32,
    repair_due: Instant,
    temporary_member: Option<BackgroundQuery<()>>,
}

/// Faults that every check has found since some time.
struct Suspicion {
    faults: AssignmentFaults,
    since: Instant,
    since_wall: SystemTime,
}

impl AssignmentCheck {
    pub(super) fn new(now: Instant) -> Self {
        let timer = Timer::new(now);
        Self { timer, revision: 0, suspicion: None, repairs: 0, repair_due: now, temporary_member: None }
    }

    /// Brings the next check forward, because the assignment should have changed.
    pub(super) fn expedite(&mut self) {
        self.timer.not_later_than(Instant::now() + jittered(SETTLE_TIME));
    }

    /// `has_errors` says that the health already reports an error of the client.
    pub(super) fn poll(
        &mut self,
        client: &mut dyn ConsumerClient,
        assigned: &AssignedPartitions,
        clients: &LookupClientFactory,
        has_errors: bool,
    ) {
        let now = Instant::now();
        if std::mem::replace(&mut self.revision, assigned.revision()) != self.revision {
            self.suspicion = None;
            self.timer.reset(now + jittered(SETTLE_TIME));
        }
        let awaited_locks = client.awaited_locks();
        let has_all_locks = awaited_locks.as_ref().map(Vec::is_empty);
        if let Some(partitions) = awaited_locks {
            report_locks(assigned, partitions);
        }
        if assigned.share.begin_check(now) {
            self.timer.not_later_than(now);
        }
        if !assigned.has_assignment() || !self.timer.is_due(now) {
            return;
        }
        let Poll::Ready(response) = client.poll_group_assignment() else { return };
        let is_complete = match &response {
            Ok(GroupAssignment::Stable(faults)) => Some(faults.unowned.is_empty()),
            Ok(GroupAssignment::Undescribed) => has_all_locks,
            // A failed request says nothing, so it must not end the wait.
            Ok(GroupAssignment::Rebalancing) | Err(_) => Some(false),
        };
        let is_awaited = assigned.share.end_check(is_complete, now);
        let interval = match response {
            Ok(GroupAssignment::Stable(faults)) if faults.unowned.is_empty() && !faults.has_other_topic => {
                (self.suspicion, self.repairs) = (None, 0);
                *assigned.assignment_problem.lock() = None;
                usual_interval(&clients.spec)
            }
            Ok(GroupAssignment::Stable(faults)) => self.handle_faults(faults, client, assigned, clients),
            // A problem stays in the health until a stable group has shown that it is over.
            Ok(GroupAssignment::Rebalancing | GroupAssignment::Undescribed) => {
                let is_suspected =
                    self.suspicion.take().is_some() || assigned.assignment_problem.lock().is_some();
                if is_suspected { SETTLE_TIME } else { usual_interval(&clients.spec) }
            }
            Err(_) if has_errors => usual_interval(&clients.spec),
            Err(error) => return self.handle_failure(&error, assigned),
        };
        let interval = if is_awaited { interval.min(SETTLE_TIME) } else { interval };
        self.timer.reset(Instant::now() + jittered(interval));
    }

    /// Returns the time until the next check.
    fn handle_faults(
        &mut self,
        faults: AssignmentFaults,
        client: &dyn ConsumerClient,
        assigned: &AssignedPartitions,
        clients: &LookupClientFactory,
    ) -> Duration {
        let Some(suspicion) = self.suspicion.as_ref().filter(|known| known.faults == faults) else {
            self.suspicion = Some(Suspicion { faults, since: Instant::now(), since_wall: SystemTime::now() });
            return SETTLE_TIME;
        };
        let waited = suspicion.since.elapsed();
        // An owner commits its start offset at once, so nobody can be revoking a partition without one.
        let had_owners = || {
            let commits = client.committed(&faults.unowned, REQUEST_TIMEOUT).ok();
            commits.is_none_or(|commits| commits.len() == faults.unowned.len())
        };
        // A rebalance would make all members wait for that revocation, and would not shorten it.
        let awaits_revocation = faults.may_be_revoking
            && !faults.has_other_topic
            && waited < max_poll_interval(&clients.spec.properties)
            && had_owners();
        if !faults.unowned.is_empty() && (!awaits_revocation || waited >= SLOW_REVOCATION) {
            let reason = if awaits_revocation {
                "the group has given them to no member, and their last owner may still be finishing its calls"
            } else {
                "the group has given them to no member"
            };
            let (partitions, since) = (faults.unowned.clone(), suspicion.since_wall);
            *assigned.assignment_problem.lock() =
                Some(Cause::NoProgress { partitions, reason: reason.to_owned(), since });
        }
        if !awaits_revocation {
            self.repair(&faults, clients);
        }
        SLOW_REVOCATION
    }

    fn repair(&mut self, faults: &AssignmentFaults, clients: &LookupClientFactory) {
        let is_running = |member: &BackgroundQuery<()>| member.try_recv() == Err(TryRecvError::Empty);
        if Instant::now() < self.repair_due || self.temporary_member.as_ref().is_some_and(is_running) {
            return;
        }
        let ConsumerSpec { group, cluster, topic, .. } = &clients.spec;
        warn!(%group, cluster = %cluster.name, %topic, unowned = ?faults.unowned, faults.has_other_topic,
              "the group's assignment is wrong; starting a rebalance");
        self.temporary_member = start_rebalance(clients);
        self.repairs = self.repairs.saturating_add(1);
        self.repair_due = Instant::now() + REPAIR_BACKOFF.delay(self.repairs, u64::MAX);
    }

    fn handle_failure(&mut self, error: &EngineError, assigned: &AssignedPartitions) {
        debug!(group = %assigned.origin.group, error = %escaped(&error),
            "cannot check the group's assignment");
        self.timer.fail(Instant::now());
        if self.timer.failures() == MAX_FAILURES {
            let reason = format!("cannot check that every partition has an owner: {error}");
            warn!(group = %assigned.origin.group, "{}", escaped(&reason));
            assigned
                .assignment_problem
                .lock()
                .get_or_insert(Cause::Broker { reason, since: SystemTime::now() });
        }
    }
}

/// Names the partitions whose locks a former member still holds, or ends that report.
fn report_locks(assigned: &AssignedPartitions, partitions: Vec<i32>) {
    const REASON: &str = "a former member still holds their locks; those of a crashed one expire after 60 s";
    let mut problem = assigned.assignment_problem.lock();
    *problem = (!partitions.is_empty()).then(|| {
        let since =
            if let Some(Cause::NoProgress { since, .. }) = *problem { since } else { SystemTime::now() };
        Cause::NoProgress { partitions, reason: REASON.to_owned(), since }
    });
}

/// A service that refreshes its metadata often wants added partitions to be found as soon.
fn usual_interval(spec: &ConsumerSpec) -> Duration {
    let configured = property(spec, "topic.metadata.refresh.interval.ms").and_then(|ms| ms.parse().ok());
    configured
        .filter(|ms| *ms > 0)
        .map_or(MAX_INTERVAL, Duration::from_millis)
        .clamp(SETTLE_TIME, MAX_INTERVAL)
}
