//! Tracks a member's session, and keeps its id through an outage that outlasts the session.
//!
//! The coordinator evicts a member a session after its last heartbeat, and librdkafka leaves the group if it is
//! not polled. The earlier of these times is the [`OwnershipDeadline`], after which no call starts, and the
//! member gives up its partitions. librdkafka would not do that during a rebalance, nor with
//! `group.protocol=consumer`, for which it has no timer.
//!
//! A coordinator that restarts gives every stored member a new session. With the classic protocol, librdkafka
//! forgets its member id when its own session timer expires, and joins as a new member. The rebalance then
//! waits for the old id for a whole session, 45 seconds by default.
//!
//! librdkafka's timer runs only between rebalances. A member whose session is about to expire therefore starts
//! to rejoin, which it does with its id. A coordinator that has really expired the id says so at once.
//!
//! A cooperative member first waits for metadata, and librdkafka does not repeat that request if it fails.
//! The member therefore requests metadata itself until it has asked to join.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use parking_lot::Mutex;

use crate::{
    engine::OwnershipDeadline,
    kafka::{
        config::ClientSettings,
        ffi::{ApiKey, Interceptor, Response},
    },
};

/// A subscription to this topic starts the rebalance. It is replaced before the member joins.
pub(super) const PLACEHOLDER_TOPIC: &str = "zms-probe";

/// The pause between two requests for metadata.
const METADATA_INTERVAL: Duration = Duration::from_secs(1);

/// An idle member commits this often, so it was in touch with its coordinator this long before a commit.
const COMMIT_GAP: Duration = Duration::from_secs(20);

/// A longer time without an answered heartbeat is an error. By default, brokers allow an interval of 15 s.
const MAX_SILENCE: Duration = Duration::from_secs(20);

/// Follows a member's requests, and its way back into the group after an expiry.
pub(super) struct Session {
    /// The member has `group.protocol=consumer`.
    pub(super) broker_assigns: bool,
    pub(super) deadline: Arc<OwnershipDeadline>,
    timeout: Duration,
    /// The part of the timeout for which the member relies on its session.
    pub(super) limit: Duration,
    max_silence: Duration,
    max_poll_interval: Duration,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    timer: Timer,
    /// When the member sent the last request that has restarted its session.
    confirmed_at: Option<Instant>,
    /// The silence since then has been reported.
    is_silence_reported: bool,
    /// When the coordinator last processed a commit.
    committed_at: Option<Instant>,
    /// Set while a commit has no such response. A broker that is not the coordinator also responds to
    /// heartbeats, with an error that only librdkafka sees, so later ones prove nothing.
    doubted_after: Option<Instant>,
    /// When the last poll began that has left no event, and so no revocation, unserved.
    polled_at: Option<Instant>,
    /// The broker that has last responded to a request for the coordinator.
    coordinator: Option<i32>,
    /// The partitions that the listener has lost, but that librdkafka has not revoked yet.
    given_up: Vec<i32>,
    /// The group has rebalanced without revoking those, so the listener would never get them back.
    is_inconsistent: bool,
}

#[derive(Default, Clone, Copy)]
enum Timer {
    /// The coordinator may be silent for long.
    #[default]
    Rebalancing,
    /// `SyncGroup` has a response, which may be an error.
    Synced {
        requested_at: Instant,
    },
    Joined,
    /// The member has not asked to join again.
    Expired {
        last_metadata: Instant,
    },
}

/// The next action of a member that has served its events in a poll.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum SessionStep {
    Deliver,
    RequestMetadata,
    /// Other members may own the partitions before librdkafka has revoked them.
    AwaitRevocation,
    ReplaceClient,
}

impl Session {
    /// Returns `None` if librdkafka refuses the settings.
    pub(super) fn new(settings: &ClientSettings) -> Option<Self> {
        let duration = |property| settings.value(property).map(Duration::from_millis);
        // With `group.protocol=consumer` the brokers set the session, and do not tell it. librdkafka's default
        // is also the shortest that they allow by default.
        let timeout = duration("session.timeout.ms")?;
        // The margin also covers responses with an error, which do not restart librdkafka's timer. A short
        // session has no room for it: a late heartbeat would look like an outage.
        let with_margin = timeout * 4 / 5;
        let two_heartbeats = duration("heartbeat.interval.ms")? * 2;
        let has_room = with_margin >= two_heartbeats;
        Some(Self {
            broker_assigns: settings
                .get("group.protocol")
                .is_some_and(|it| it.eq_ignore_ascii_case("consumer")),
            deadline: Arc::new(OwnershipDeadline::new()),
            timeout,
            limit: if has_room { with_margin } else { timeout },
            max_silence: MAX_SILENCE.max(two_heartbeats),
            max_poll_interval: duration("max.poll.interval.ms")?,
            state: Mutex::default(),
        })
    }

    pub(super) fn confirmed_at(&self) -> Option<Instant> {
        self.state.lock().confirmed_at
    }

    /// Returns when the session was last confirmed, if a member with a session is waiting for a rebalance.
    pub(super) fn confirmed_before_rebalance(&self) -> Option<Instant> {
        let state = self.state.lock();
        state.confirmed_at.filter(|_| matches!(state.timer, Timer::Rebalancing))
    }

    /// Records that the group was still waiting for its members at `requested_at`.
    pub(super) fn on_rebalance_confirmed(&self, requested_at: Instant) {
        let mut state = self.state.lock();
        if matches!(state.timer, Timer::Rebalancing) && !self.is_late(&state, requested_at) {
            state.confirmed_at = state.confirmed_at.max(Some(requested_at));
            self.publish_deadline(&state);
        }
    }

    /// Records the start of a commit. With the classic protocol, librdkafka's own timer ignores failed heartbeats.
    pub(super) fn on_commit(&self, now: Instant) {
        let mut state = self.state.lock();
        if self.broker_assigns && state.doubted_after.is_none() {
            state.doubted_after = state.committed_at.max(now.checked_sub(COMMIT_GAP));
        }
    }

    /// Records that the coordinator has processed a commit, or has changed the assignment.
    pub(super) fn on_coordinator_active(&self, now: Instant) {
        let mut state = self.state.lock();
        (state.committed_at, state.doubted_after) = (Some(now), None);
        self.publish_deadline(&state);
    }

    pub(super) fn is_expired(&self) -> bool {
        matches!(self.state.lock().timer, Timer::Expired { .. })
    }

    pub(super) fn coordinator(&self) -> Option<i32> {
        self.state.lock().coordinator
    }

    /// Records a poll that began at `now` and has found no event. Returns `true` once for each session that is
    /// about to expire, if the member must act on that.
    pub(super) fn on_idle_poll(&self, now: Instant, has_partitions: bool) -> bool {
        let mut state = self.state.lock();
        state.polled_at = Some(now);
        let is_joined = matches!(state.timer, Timer::Joined);
        // While it is joining, the member holds the partitions that a cooperative assignor has left it.
        let has_session = is_joined || (has_partitions && state.confirmed_at.is_some());
        let expires = has_session && self.is_late(&state, now);
        // Without partitions, a rejoin only keeps the id. After a freeze it would race with librdkafka's timer,
        // and librdkafka aborts if the subscription changes while it joins without an id. With partitions it
        // first waits for their revocation, and so for the next poll.
        let can_keep_id = !self.broker_assigns
            && state.confirmed_at.is_some_and(|at| now < at + (self.limit + self.timeout) / 2);
        let must_rejoin = expires && (has_partitions || can_keep_id);
        if expires {
            let requests_metadata = must_rejoin && is_joined && !self.broker_assigns;
            state.timer =
                if requests_metadata { Timer::Expired { last_metadata: now } } else { Timer::Rebalancing };
            (state.confirmed_at, state.doubted_after) = (None, None);
        }
        self.publish_deadline(&state);
        must_rejoin
    }

    /// Returns `true` once for each time that the coordinator leaves the heartbeats unanswered for long.
    pub(super) fn take_silence(&self, now: Instant) -> bool {
        let mut state = self.state.lock();
        let is_silent = matches!(state.timer, Timer::Joined)
            && state.confirmed_at.is_some_and(|at| now >= at + self.max_silence);
        is_silent && !std::mem::replace(&mut state.is_silence_reported, true)
    }

    pub(super) fn next_step(&self, now: Instant) -> SessionStep {
        let state = self.state.lock();
        match state.timer {
            _ if state.is_inconsistent => SessionStep::ReplaceClient,
            Timer::Expired { last_metadata } if now >= last_metadata + METADATA_INTERVAL => {
                SessionStep::RequestMetadata
            }
            _ if state.given_up.is_empty() => SessionStep::Deliver,
            _ => SessionStep::AwaitRevocation,
        }
    }

    /// Records the end of a request for metadata, whatever its result.
    pub(super) fn on_metadata(&self, now: Instant) {
        if let Timer::Expired { last_metadata } = &mut self.state.lock().timer {
            *last_metadata = now;
        }
    }

    /// Gives up the `assigned` partitions. Returns those that the listener still has.
    pub(super) fn give_up(&self, assigned: Vec<i32>) -> Vec<i32> {
        let owned = self.on_revocation(&assigned);
        self.state.lock().given_up = assigned;
        owned
    }

    /// Returns those of the `revoked` partitions that the listener still has.
    pub(super) fn on_revocation(&self, revoked: &[i32]) -> Vec<i32> {
        let given_up = &mut self.state.lock().given_up;
        let owned = revoked.iter().copied().filter(|partition| !given_up.contains(partition)).collect();
        given_up.retain(|partition| !revoked.contains(partition));
        owned
    }

    pub(super) fn on_assignment(&self) {
        let mut state = self.state.lock();
        state.is_inconsistent |= !state.given_up.is_empty();
        self.confirm_sync(&mut state);
    }

    /// Records a response to a request that was sent at `requested_at`. Its error code is unknown.
    fn on_group_response(&self, api: ApiKey, requested_at: Instant) {
        let mut state = self.state.lock();
        match (api, state.timer) {
            (ApiKey::SYNC_GROUP, _) => state.timer = Timer::Synced { requested_at },
            // The response to a late heartbeat may say that the member has been evicted.
            (_, Timer::Joined) if self.is_late(&state, requested_at) => {}
            // A member that joins with the consumer protocol has no partitions yet.
            (_, Timer::Joined) | (ApiKey::CONSUMER_GROUP_HEARTBEAT, _) => {
                self.confirm(&mut state, requested_at);
            }
            _ => {}
        }
    }

    /// Only a successful `SyncGroup` is followed by an assignment or a heartbeat.
    fn confirm_sync(&self, state: &mut State) {
        if let Timer::Synced { requested_at } = state.timer {
            self.confirm(state, requested_at);
        }
    }

    fn confirm(&self, state: &mut State, requested_at: Instant) {
        (state.timer, state.confirmed_at) = (Timer::Joined, Some(requested_at));
        state.is_silence_reported = false;
        self.publish_deadline(state);
    }

    fn is_late(&self, state: &State, time: Instant) -> bool {
        self.session_end(state).is_none_or(|end| time >= end)
    }

    fn session_end(&self, state: &State) -> Option<Instant> {
        let confirmed_at = state.confirmed_at?;
        Some(state.doubted_after.map_or(confirmed_at, |doubted| doubted.min(confirmed_at)) + self.limit)
    }

    fn publish_deadline(&self, state: &State) {
        let session_end = self.session_end(state);
        let poll_due = state.polled_at.map(|at| at + self.max_poll_interval);
        self.deadline.set(session_end.zip(poll_due).map(|(session_end, poll_due)| session_end.min(poll_due)));
    }
}

impl Interceptor for Session {
    fn on_request(&self, api: ApiKey) {
        match api {
            ApiKey::JOIN_GROUP => self.state.lock().timer = Timer::Rebalancing,
            ApiKey::HEARTBEAT => self.confirm_sync(&mut self.state.lock()),
            _ => {}
        }
    }

    fn on_response(&self, response: &Response<'_>) {
        if !matches!(response.api, ApiKey::SYNC_GROUP | ApiKey::HEARTBEAT | ApiKey::CONSUMER_GROUP_HEARTBEAT)
        {
            return;
        }
        self.state.lock().coordinator =
            response.broker().rsplit_once('/').and_then(|(_, id)| id.parse().ok());
        // A process that was frozen reads its responses late, so their arrival proves nothing.
        if let Some(requested_at) = Instant::now().checked_sub(response.round_trip) {
            self.on_group_response(response.api, requested_at);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIMIT: Duration = Duration::from_secs(8);
    const MAX_POLL_INTERVAL: Duration = Duration::from_secs(20);

    /// Returns a session that has just got its first assignment, and the time of that.
    fn joined(broker_assigns: bool) -> (Session, Instant) {
        let session = Session {
            broker_assigns,
            deadline: Arc::new(OwnershipDeadline::new()),
            timeout: LIMIT * 5 / 4,
            limit: LIMIT,
            max_silence: LIMIT / 2,
            max_poll_interval: MAX_POLL_INTERVAL,
            state: Mutex::default(),
        };
        let now = Instant::now();
        assert!(!session.on_idle_poll(now, true) && session.deadline.has_passed(now));
        let api = if broker_assigns { ApiKey::CONSUMER_GROUP_HEARTBEAT } else { ApiKey::SYNC_GROUP };
        session.on_group_response(api, now);
        session.on_assignment();
        assert!(!session.deadline.has_passed(now));
        (session, now)
    }

    /// Returns a session that has given up partitions 0 and 1, and the time of its expiry.
    fn expired() -> (Session, Instant) {
        let (session, joined) = joined(false);
        assert!(!session.on_idle_poll(joined + LIMIT / 2, true));
        assert!(session.on_idle_poll(joined + LIMIT, true));
        assert!(!session.on_idle_poll(joined + LIMIT * 2, true));
        assert_eq!(session.give_up(vec![0, 1]), [0, 1]);
        (session, joined + LIMIT)
    }

    #[test]
    fn a_heartbeat_after_a_freeze_does_not_revive_the_session() {
        for (broker_assigns, api) in [(false, ApiKey::HEARTBEAT), (true, ApiKey::CONSUMER_GROUP_HEARTBEAT)] {
            let (session, at) = joined(broker_assigns);
            session.on_group_response(api, at + LIMIT / 2);
            assert!(!session.deadline.has_passed(at + LIMIT));
            session.on_group_response(api, at + LIMIT * 2);
            assert!(session.deadline.has_passed(at + LIMIT * 2));
            assert!(session.on_idle_poll(at + LIMIT * 2, true));
        }
    }

    #[test]
    fn a_member_without_partitions_rejoins_only_ahead_of_librdkafka() {
        for (silence, rejoins) in [(LIMIT, true), (LIMIT * 2, false)] {
            let (session, at) = joined(false);
            assert_eq!(session.on_idle_poll(at + silence, false), rejoins);
            assert_eq!(session.next_step(at + LIMIT * 3) == SessionStep::RequestMetadata, rejoins);
        }
    }

    #[test]
    fn each_silence_of_the_coordinator_is_reported_once() {
        let (session, at) = joined(true);
        assert!(!session.take_silence(at + LIMIT / 4));
        assert!(session.take_silence(at + LIMIT / 2) && !session.take_silence(at + LIMIT / 2));
        session.on_group_response(ApiKey::CONSUMER_GROUP_HEARTBEAT, at + LIMIT / 2);
        assert!(!session.take_silence(at + LIMIT / 2) && session.take_silence(at + LIMIT));
    }

    #[test]
    fn heartbeats_do_not_replace_polls() {
        let (session, at) = joined(false);
        for beat in 1..6 {
            session.on_group_response(ApiKey::HEARTBEAT, at + LIMIT / 2 * beat);
        }
        assert!(session.deadline.has_passed(at + MAX_POLL_INTERVAL));
        assert!(!session.on_idle_poll(at + MAX_POLL_INTERVAL, true));
        assert!(!session.deadline.has_passed(at + MAX_POLL_INTERVAL));
    }

    #[test]
    fn a_long_rebalance_keeps_the_session_only_while_the_coordinator_confirms_it() {
        let (session, at) = joined(false);
        session.on_request(ApiKey::JOIN_GROUP);
        session.on_rebalance_confirmed(at + LIMIT / 2);
        assert!(!session.on_idle_poll(at + LIMIT, true) && !session.deadline.has_passed(at + LIMIT));
        assert!(session.on_idle_poll(at + LIMIT * 2, true), "the member gives up its partitions");
        assert!(!session.on_idle_poll(at + LIMIT * 2, true) && !session.is_expired());
    }

    #[test]
    fn heartbeats_prove_nothing_while_a_commit_fails() {
        for recovers in [false, true] {
            let (session, at) = joined(true);
            session.on_coordinator_active(at);
            session.on_commit(at + LIMIT / 4);
            session.on_group_response(ApiKey::CONSUMER_GROUP_HEARTBEAT, at + LIMIT / 2);
            if recovers {
                session.on_coordinator_active(at + LIMIT / 2);
            }
            assert_eq!(session.on_idle_poll(at + LIMIT, true), !recovers);
        }
    }

    #[test]
    fn a_member_requests_metadata_until_it_asks_to_join() {
        let (session, at) = expired();
        assert_eq!(session.next_step(at + METADATA_INTERVAL), SessionStep::RequestMetadata);
        session.on_metadata(at + METADATA_INTERVAL);
        assert_eq!(session.next_step(at + METADATA_INTERVAL), SessionStep::AwaitRevocation);
        assert_eq!(session.next_step(at + LIMIT), SessionStep::RequestMetadata);
        session.on_request(ApiKey::JOIN_GROUP);
        assert_eq!(session.next_step(at + LIMIT), SessionStep::AwaitRevocation);
    }

    #[test]
    fn the_listener_loses_a_partition_only_once() {
        let (session, at) = expired();
        assert_eq!(session.on_revocation(&[0, 1, 2]), [2]);
        session.on_assignment();
        assert_eq!(session.next_step(at), SessionStep::Deliver);
    }

    #[test]
    fn a_client_that_keeps_a_partition_after_giving_it_up_is_replaced() {
        let (session, at) = expired();
        session.on_revocation(&[0]);
        session.on_assignment();
        assert_eq!(session.next_step(at), SessionStep::ReplaceClient);
    }
}
