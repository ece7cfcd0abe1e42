//! The task that keeps a consumer in its group, and holds the locks of the member's share of the queues.
//!
//! There is no coordinator. Each round reads the route and the members, computes the share, and locks it. A queue changes its
//! owner only after the previous one has committed and unlocked it, or its lock has expired.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    sync::{Arc, Weak},
    time::Duration,
};

use futures_util::future::join_all;
use parking_lot::Mutex;
use tokio::{
    task::JoinSet,
    time::{Instant, sleep, timeout},
};
use tracing::{debug, info, warn};
use zms_core::{backoff::Backoff, text::escaped};

use super::{
    lease::{Lease, Stage},
    retry_queue::{self, FIRST_RETRY_PARTITION},
    shared::Shared,
};
use crate::{
    engine::{EngineError, FailureKind},
    rocketmq::{
        assignor, broker::Broker, connection::Connection, error::failure, group::TopicQueue, route::Route,
    },
};

const ROUND_INTERVAL: Duration = Duration::from_secs(5);
/// After a round that has failed, or has not got all of its locks.
const RETRY_BACKOFF: Backoff = Backoff::new(Duration::from_millis(50), Duration::from_secs(1));
/// Brokers remove a member after 120 s without a heartbeat.
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(20);
/// Keeps an unresponsive broker from delaying the renewal of the other brokers' locks.
const STEP_TIMEOUT: Duration = Duration::from_secs(3);
/// The wait for a lock after which the member logs and reports it, and counts as joined without its
/// partitions.
const SLOW_HANDOVER: Duration = Duration::from_secs(10);
/// The wait for a lock after which the member reports an error. That of a crashed member has expired by then.
const STUCK_HANDOVER: Duration = Duration::from_secs(70);

/// Queues by partition.
type Share = BTreeMap<i32, TopicQueue>;

struct Member {
    shared: Arc<Shared>,
    route: Option<Arc<Route>>,
    /// The connection and the time of each broker's last heartbeat.
    heartbeats: Mutex<HashMap<String, (Weak<Connection>, Instant)>>,
    slaves_joined_at: Option<Instant>,
    slave_heartbeats: JoinSet<Result<(), EngineError>>,
    /// Another topic of the group, and the members of other clients at the time when it was seen.
    foreign_topic: Option<(String, Vec<String>)>,
    share: Share,
    /// Since when the member has lacked locks of its share, and whether that exceeds [`SLOW_HANDOVER`].
    waiting_since: Option<Instant>,
    is_handover_slow: bool,
}

/// Runs until the consumer is closed, and then leaves the group.
pub(super) async fn run(shared: Arc<Shared>) {
    let mut member = Member {
        shared: Arc::clone(&shared),
        route: None,
        heartbeats: Mutex::default(),
        slaves_joined_at: None,
        slave_heartbeats: JoinSet::new(),
        foreign_topic: None,
        share: Share::new(),
        waiting_since: None,
        is_handover_slow: false,
    };
    let mut attempts = 0_u32;
    // A request for locks is not cancelled, because its result would be unknown.
    while !shared.closed.is_cancelled() {
        attempts = if member.round().await { 0 } else { attempts.saturating_add(1) };
        let pause =
            if attempts == 0 { ROUND_INTERVAL } else { RETRY_BACKOFF.delay(attempts, fastrand::u64(..)) };
        tokio::select! {
            () = sleep(pause) => {}
            () = shared.rebalance.notified() => {}
            () = shared.closed.cancelled() => {}
        }
    }
    member.leave().await;
}

async fn step<T>(requests: impl Future<Output = Result<T, EngineError>>) -> Result<T, EngineError> {
    let timed_out = |_| {
        Err(failure(FailureKind::Unreachable, format!("no response from RocketMQ within {STEP_TIMEOUT:?}")))
    };
    timeout(STEP_TIMEOUT, requests).await.unwrap_or_else(timed_out)
}

impl Member {
    /// Returns `true` if the member holds its whole share. Without a new share it renews the previous one.
    async fn round(&mut self) -> bool {
        let closed = self.shared.closed.clone();
        let Some(updated) = closed.run_until_cancelled(self.update_share()).await else { return false };
        let updated = updated.map_err(|error| self.shared.report(error));
        self.unlock_released().await;
        let brokers: BTreeSet<String> =
            self.queues_to_lock().into_values().map(|it| it.queue.broker).collect();
        let locked = join_all(brokers.iter().map(|broker| self.lock(broker))).await;
        locked.into_iter().filter_map(Result::err).for_each(|error| self.shared.report(error));
        self.holds_share() && updated.is_ok()
    }

    async fn update_share(&mut self) -> Result<(), EngineError> {
        match step(self.shared.refresh_route()).await {
            Ok(route) => self.route = Some(route),
            Err(error) if error.kind == FailureKind::Unreachable && self.route.is_some() => {
                debug!(group = self.shared.group, error = %escaped(&error),
                    "cannot refresh the route; using the previous one");
            }
            Err(error) => return Err(error),
        }
        let Some(route) = self.route.clone() else { return Ok(()) };
        self.join_on_slaves(&route);
        let (broker, members) = self.join(&route).await?;
        let name = self.shared.topic_name.clone();
        let (id, topic) = (self.shared.member_id.as_str(), name.as_str());
        let readable = route.readable();
        let own = assignor::share(&readable, &assignor::members_of(&members, topic), id);
        let mut share: Share =
            own.iter().filter_map(|it| Some((*it, self.shared.queue(&route, *it)?))).collect();
        self.shared.set_expects_no_lease(share.is_empty() || self.is_handover_slow);
        let retries = step(self.retry_share(&route, &members)).await;
        // A restarted name server lists no broker for a while, so the queues of an unlisted one stay where they are.
        let is_held =
            |partition: &i32| self.shared.leases.lock().get(partition).is_some_and(|lease| lease.is_valid());
        let stays = |(partition, it): &(i32, TopicQueue)| {
            (!route.listed.contains_key(&it.queue.broker) && is_held(partition))
                || (retries.is_err() && *partition >= FIRST_RETRY_PARTITION)
        };
        share.extend(std::mem::take(&mut self.share).into_iter().filter(stays));
        self.share = share;
        self.share.extend(retries?);
        if assignor::is_inconsistent(&members, topic) {
            let reason = "the group consumes several topics and has members of another client, which assign queues \
                          differently; messages may be handled twice until those members get a group of their own";
            self.shared.report(failure(FailureKind::Unsuited, reason));
        } else {
            self.check_foreign_topics(&broker, &members).await;
        }
        Ok(())
    }

    /// Sends the heartbeats that are due, and returns the first broker that lists this member, with its list.
    async fn join(&self, route: &Route) -> Result<(Broker, BTreeSet<String>), EngineError> {
        let names = route.counts().into_keys();
        let mut joined = join_all(names.map(|name| async move { step(self.heartbeat(&name)).await })).await;
        joined.sort_by_key(|broker| !broker.as_ref().is_ok_and(|it| route.has_master(&it.name)));
        let mut last_error = self.shared.cluster.no_broker();
        for broker in joined {
            let members = match broker {
                Ok(broker) => self.members_on(&broker).await.map(|members| (broker, members)),
                Err(error) => Err(error),
            };
            match members {
                Ok(members) => return Ok(members),
                Err(error) => last_error = error,
            }
        }
        Err(last_error)
    }

    async fn members_on(&self, broker: &Broker) -> Result<BTreeSet<String>, EngineError> {
        let members = step(broker.group(&self.shared.group).member_ids()).await.and_then(|members| {
            let unlisted =
                || failure(FailureKind::Superseded, format!("{} does not list this member", broker.name));
            Some(members).filter(|members| members.contains(&self.shared.member_id)).ok_or_else(unlisted)
        });
        members.inspect_err(|_| drop(self.heartbeats.lock().remove(&broker.name)))
    }

    /// Joins the group on the slaves, which Java members ask for the members as soon as a master is down. A
    /// slave that hangs must not delay the round, so this does not wait.
    fn join_on_slaves(&mut self, route: &Route) {
        let slaves =
            route.listed.iter().flat_map(|(name, it)| it.replicas.slaves().map(move |slave| (name, slave)));
        if self.slaves_joined_at.is_some_and(|at| at.elapsed() < ROUND_INTERVAL) {
            return;
        }
        self.slaves_joined_at = Some(Instant::now());
        self.slave_heartbeats = JoinSet::new();
        for (name, address) in slaves.map(|(name, address)| (name.clone(), address.clone())) {
            let shared = Arc::clone(&self.shared);
            self.slave_heartbeats.spawn(async move {
                let slave = shared.cluster.replica(&name, &address).await?;
                slave.group(&shared.group).heartbeat(&shared.member_id, &shared.topic).await
            });
        }
    }

    /// Connects to the replica that serves a broker's queues.
    async fn reader(&self, name: &str) -> Result<Broker, EngineError> {
        match &self.route {
            Some(route) => self.shared.cluster.reader(route, name).await,
            None => self.shared.cluster.broker(name).await,
        }
    }

    async fn heartbeat(&self, name: &str) -> Result<Broker, EngineError> {
        let Shared { group, topic, member_id, .. } = &*self.shared;
        let broker = self.reader(name).await?;
        let connection = Arc::downgrade(&broker.connection);
        // A broker removes a member when its connection closes.
        let last =
            self.heartbeats.lock().get(name).filter(|(on, _)| on.ptr_eq(&connection)).map(|(_, at)| *at);
        if last.is_none_or(|last| last.elapsed() >= HEARTBEAT_INTERVAL) {
            if last.is_none() {
                broker.group(group).ensure(topic).await?;
            }
            broker.group(group).heartbeat(member_id, topic).await?;
            self.heartbeats.lock().insert(name.to_owned(), (connection, Instant::now()));
        }
        Ok(broker)
    }

    /// Returns this member's part of the queues to which Java consumers send their failed messages. A queue that has never had
    /// a record is left out, so that a group without Java consumers sees only its topic's partitions.
    async fn retry_share(&self, route: &Route, members: &BTreeSet<String>) -> Result<Share, EngineError> {
        let Shared { cluster, retry_topic: topic, member_id, .. } = &*self.shared;
        let queues = cluster.live_queues(topic).await?;
        let members: Vec<_> = members.iter().map(String::as_str).collect();
        let mut share = Share::new();
        for queue in assignor::share(&queues, &members, member_id) {
            let Some(partition) = retry_queue::partition(route, queue) else { continue };
            let queue = TopicQueue { topic: topic.clone(), queue: queue.clone() };
            if self.share.contains_key(&partition)
                || self
                    .reader(&queue.queue.broker)
                    .await?
                    .consumed_range(self.shared.pull(&queue))
                    .await?
                    .high
                    > 0
            {
                share.insert(partition, queue);
            }
        }
        Ok(share)
    }

    /// Reports members of another client that consume another topic. Each heartbeat replaces the group's topics on the broker,
    /// so those members' topics show only between their heartbeat and the next one of an SDK member.
    async fn check_foreign_topics(&mut self, broker: &Broker, members: &BTreeSet<String>) {
        let Shared { group, topic, retry_topic, .. } = &*self.shared;
        let foreign: Vec<_> = members.iter().filter(|it| assignor::split(it).1.is_none()).cloned().collect();
        self.foreign_topic.take_if(|(_, seen_with)| *seen_with != foreign);
        if !foreign.is_empty()
            && self.foreign_topic.is_none()
            && let Ok(connections) = step(broker.group(group).connections()).await
        {
            let mut announced = connections.subscription_table.unwrap_or_default().into_keys();
            let other = announced.find(|it| it != topic && it != retry_topic);
            self.foreign_topic = other.map(|other| (other, foreign));
        }
        if let Some((other, _)) = &self.foreign_topic {
            let reason = format!(
                "the group has members of another client, and consumes topic {other} too; some queues stay unread until \
                 those members get a group of their own"
            );
            self.shared.report(failure(FailureKind::Unsuited, reason));
        }
    }

    /// Withdraws the leases that are lost or no longer in the share, and removes those that the listener has given up.
    async fn unlock_released(&self) {
        let leases: Vec<_> = self.shared.leases.lock().values().cloned().collect();
        for lease in leases.iter().filter(|it| !it.is_valid() || !self.share.contains_key(&it.partition)) {
            lease.withdraw();
            self.shared.signal.notify();
        }
        let released = leases.iter().filter(|lease| lease.stage() == Stage::Released);
        join_all(released.map(|lease| async {
            match step(self.end_lease(lease)).await {
                // The reset must be committed before the partition starts again.
                Err(error) if lease.pending_reset().is_some() => return self.shared.report(error),
                Err(error) => {
                    debug!(group = self.shared.group, error = %escaped(&error),
                        "cannot unlock a queue; its lock will expire");
                }
                Ok(()) => {}
            }
            self.shared.leases.lock().remove(&lease.partition);
        }))
        .await;
    }

    async fn end_lease(&self, lease: &Lease) -> Result<(), EngineError> {
        let Shared { cluster, group, member_id, commit_order, progress, .. } = &*self.shared;
        let TopicQueue { topic, queue } = &lease.queue;
        drop(commit_order.turn(lease.partition).await);
        let queues = std::slice::from_ref(&lease.queue);
        if lease.pending_reset().is_some() || lease.is_valid() && !self.share.contains_key(&lease.partition) {
            progress.forget(lease.partition);
        }
        let broker = match lease.pending_reset() {
            Some(_) => self.reader(&queue.broker).await?,
            None => cluster.replica(&queue.broker, &lease.broker.connection.address).await?,
        };
        if let Some(offset) = lease.pending_reset() {
            if broker.group(group).lock(member_id, queues).await?.is_empty() {
                let partition = lease.partition;
                warn!(
                    group,
                    partition, offset, "cannot apply an offset reset, because another member has the queue"
                );
                return Ok(());
            }
            info!(
                group,
                partition = lease.partition,
                offset,
                "the group's offset was reset through the brokers"
            );
            broker.group(group).commit(topic, queue.id, offset).await?;
        }
        broker.group(group).unlock(member_id, queues).await
    }

    /// Returns the queues of the share without a lease, and those whose lease is in use.
    fn queues_to_lock(&self) -> Share {
        let leases = self.shared.leases.lock();
        let mut queues = self.share.clone();
        queues.retain(|partition, _| !leases.contains_key(partition));
        let in_use = leases.values().filter(|lease| lease.stage() != Stage::Released && lease.is_valid());
        queues.extend(in_use.map(|lease| (lease.partition, lease.queue.clone())));
        queues
    }

    async fn lock(&self, name: &str) -> Result<(), EngineError> {
        let broker = step(self.reader(name)).await?;
        let mut wanted = self.queues_to_lock();
        wanted.retain(|_, it| it.queue.broker == name);
        let (queues, requested_at) = (wanted.values().cloned().collect::<Vec<_>>(), Instant::now());
        let locked = step(broker.group(&self.shared.group).lock(&self.shared.member_id, &queues)).await?;
        let mut new = Vec::new();
        for (partition, queue) in wanted {
            let is_locked = locked.contains(&queue);
            match self.shared.leases.lock().get(&partition) {
                Some(lease) if !is_locked => lease.renew(None),
                Some(lease) if Arc::ptr_eq(&lease.broker.connection, &broker.connection) => {
                    lease.renew(Some(requested_at));
                }
                // Another replica serves the queue now. The member commits on the previous one first.
                Some(lease) => lease.withdraw(),
                None if is_locked => new.push(Lease::new(partition, queue, broker.clone(), requested_at)),
                None => {}
            }
        }
        let offered = join_all(new.into_iter().map(|lease| self.offer(lease))).await;
        self.shared.signal.notify();
        offered.into_iter().collect()
    }

    /// Passes a new lease to the polling thread. A refused commit only causes repetitions, so it is not awaited.
    async fn offer(&self, lease: Lease) -> Result<(), EngineError> {
        let Shared { progress, leases, group, .. } = &*self.shared;
        match step(progress.carry_over(lease.partition, &lease.broker, self.shared.pull(&lease.queue))).await
        {
            Err(error) if error.kind == FailureKind::Unreachable => return Err(error),
            Err(error) => {
                debug!(group, error = %escaped(&error), "cannot repeat the last commit on another replica");
            }
            Ok(()) => {}
        }
        leases.lock().insert(lease.partition, Arc::new(lease));
        Ok(())
    }

    fn holds_share(&mut self) -> bool {
        let leases = self.shared.leases.lock();
        let missing = self.share.keys().filter(|it| leases.get(it).is_none_or(|lease| !lease.is_valid()));
        let partitions: Vec<_> = missing.copied().collect();
        drop(leases);
        if partitions.is_empty() {
            (self.waiting_since, self.is_handover_slow) = (None, false);
            self.shared.awaited_locks.lock().clear();
            return true;
        }
        let waited = self.waiting_since.get_or_insert_with(Instant::now).elapsed();
        if waited >= SLOW_HANDOVER && !std::mem::replace(&mut self.is_handover_slow, true) {
            info!(
                group = self.shared.group,
                ?partitions,
                "waiting for locks; those of a crashed member expire after 60 s"
            );
        }
        if self.is_handover_slow {
            self.shared.awaited_locks.lock().clone_from(&partitions);
        }
        if waited >= STUCK_HANDOVER {
            let reason = format!(
                "the member cannot lock its partitions {partitions:?}; unless their last owner is still \
                 finishing its calls, they have no owner"
            );
            self.shared.report(failure(FailureKind::Other, reason));
        }
        false
    }

    /// Unlocks first, so that the members that the broker notifies can take over at once.
    async fn leave(mut self) {
        self.slave_heartbeats.abort_all();
        let Shared { cluster, group, member_id, .. } = &*self.shared;
        let leases = std::mem::take(&mut *self.shared.leases.lock());
        for lease in leases.values() {
            lease.renew(None);
        }
        join_all(leases.values().map(|lease| step(self.end_lease(lease)))).await;
        let slaves = self.route.iter().flat_map(|route| route.listed.values());
        let slaves = slaves.flat_map(|it| {
            it.replicas.slaves().map(|slave| (it.replicas.broker_name.clone(), slave.clone()))
        });
        let joined = self.heartbeats.into_inner().into_iter();
        let joined =
            joined.filter_map(|(name, (connection, _))| Some((name, connection.upgrade()?.address.clone())));
        let replicas: BTreeSet<_> =
            joined.chain(slaves).filter(|(_, address)| cluster.is_responsive(address)).collect();
        join_all(replicas.into_iter().map(|(name, address)| {
            step(async move { cluster.replica(&name, &address).await?.group(group).leave(member_id).await })
        }))
        .await;
    }
}
