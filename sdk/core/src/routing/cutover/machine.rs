//! The state machine that places a subscription's clients.

use std::{collections::VecDeque, fmt, mem, sync::Arc, time::Duration};

use super::{
    drain::{
        DrainCondition, DrainMonitor, DrainObstacle, DrainOutcome, DrainTimeouts, GroupOffsets, OffsetsQuery,
    },
    pending::PendingClusters,
    target::{ClientTarget, group_view, is_given_up, is_migrating, route_on},
};
use crate::{
    consumer::commit_metadata::StartTag,
    metadata::name::ClusterName,
    migration::{
        AckPhase, ConsumerParticipant, GroupState, Membership, Phase, Placement, Round, Safeguard, Watch,
        Write, registration::RegistrationData, without,
    },
    routing::{
        history::{End, Loss, Stay, TopicHistory},
        route::GroupRoute,
    },
};

/// After this long without the registry, a member closes its paused secondary. It would not learn of the group's switch,
/// so its partitions on the target must go to members that will. Longer than a session, so that a restart of the registry
/// closes nothing.
const REGISTRY_OUTAGE_TIMEOUT: Duration = Duration::from_secs(60);
/// The delay before a failed secondary is replaced.
const SECONDARY_BACKOFF: Duration = Duration::from_secs(1);
/// How long a consumer on a detour waits for the log to stop growing after it has consumed the initial backlog.
const DETOUR_GRACE: Duration = Duration::from_secs(5);

/// Decides which clusters one subscription's clients are on; see the [module documentation](super).
///
/// The driver reports events with the `handle_` methods and calls [`poll`](Self::poll) between polls of the primary. After
/// each call, it performs everything that [`next_effect`](Self::next_effect) returns. It also keeps a probe running for
/// each of the [`queries`](Self::queries). Times are measured from any fixed instant.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct ConsumerCutover {
    participant: ConsumerParticipant,
    timeouts: DrainTimeouts,
    /// The latest route. During a manual switch it names another cluster than the primary's.
    route: Arc<GroupRoute>,
    primary: ClientTarget,
    is_connected: bool,
    /// Whether the primary's cluster may hold records for this consumer. It does not if the consumer has never consumed.
    must_drain: bool,
    secondary: Option<ClientTarget>,
    secondary_due: Duration,
    /// The id of a failover's source stay, which a reader without a group reads until it has finished it. The
    /// coordinator does not wait for such a reader.
    failover_source: Option<String>,
    pending: PendingClusters,
    /// The drain of the primary's cluster in a manual switch.
    drain: Option<DrainMonitor>,
    detour: Option<Detour>,
    drain_epoch: u32,
    /// Whether a write is in flight.
    is_writing: bool,
    /// The round in which a partition increase pauses the member, and since when.
    fenced: Option<(Round, Duration)>,
    effects: VecDeque<CutoverEffect>,
}

/// Watches the next cluster from outside the group, which saves two rebalances if it has no records to consume.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct Detour {
    target: ClientTarget,
    /// `None` once records were found.
    monitor: Option<DrainMonitor>,
}

/// An instruction from a [`ConsumerCutover`]. Effects must be performed in order.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum CutoverEffect {
    /// Apply a new route and placement to the primary, which stays on its cluster.
    UpdatePrimary {
        /// The route and placement.
        target: ClientTarget,
        /// Whether the client must leave the group and join again, to look up new start offsets.
        rejoin: bool,
    },
    /// Close the primary, and start on this target like a new subscription.
    RestartPrimary(ClientTarget),
    /// Close the primary, and continue on the next cluster of a manual switch.
    SwitchPrimary {
        /// The next cluster.
        target: ClientTarget,
        /// Why the drain of the current cluster has ended.
        outcome: DrainOutcome,
        /// The lag that remains on the current cluster, if known.
        lag: Option<i64>,
        /// Whether the consumer will return to the current cluster.
        returns: bool,
    },
    /// Swap the roles of the two clients. If there is no secondary, open the new primary on this target.
    Promote(ClientTarget),
    /// Open the secondary.
    OpenSecondary(ClientTarget),
    /// Like [`CutoverEffect::UpdatePrimary`], for the secondary.
    UpdateSecondary {
        /// The route and placement.
        target: ClientTarget,
        /// Whether the client must leave the group and join again.
        rejoin: bool,
    },
    /// Let the secondary's handlers finish, commit, and close it.
    CloseSecondary,
    /// Write the member's registration.
    Acknowledge {
        /// The registry session that the data is valid for.
        session: u64,
        /// The registration data.
        data: RegistrationData,
    },
    /// Commit the write, read the route again, and call [`ConsumerCutover::handle_write_finished`].
    Write(Write),
    /// Report that a manual switch to this cluster waits for the primary's cluster to drain.
    ReportSwitchPending(ClusterName),
    /// Report whether a reverted switch has left records on a cluster.
    ReportDetour {
        /// The cluster.
        cluster: ClusterName,
        /// Whether the consumer will visit it.
        has_records: bool,
    },
    /// Report that this subscription will not drain a cluster.
    ReportAbandoned {
        /// The cluster.
        cluster: ClusterName,
        /// The lag that remains there, if known.
        lag: Option<i64>,
        /// The cause.
        cause: AbandonCause,
    },
}

/// Why a cluster of a manual switch is not drained.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum AbandonCause {
    /// The group was bound to another topic.
    TopicChanged,
    /// The subscription is shutting down.
    Shutdown,
    /// Its records can no longer be read.
    Lost(Loss),
}

impl fmt::Display for AbandonCause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::TopicChanged => f.write_str("the group is bound to another topic"),
            Self::Shutdown => f.write_str("the subscription is shutting down"),
            Self::Lost(loss) => loss.fmt(f),
        }
    }
}

/// The subscription's state at a [`ConsumerCutover::poll`].
#[derive(Debug, Clone, Copy, Default)]
pub struct CutoverStatus {
    /// Whether the application has paused any partition.
    pub is_paused: bool,
    /// How long the registry has been unreachable.
    pub registry_outage: Duration,
}

/// The progress of an open client.
pub trait ClientProgress {
    /// Returns the client's cluster.
    fn cluster(&self) -> &ClusterName;

    /// Returns whether the client has joined, and has committed the start offsets of this migration for its assignment.
    fn has_started(&self, tag: &StartTag) -> bool;

    /// Returns whether the client has committed its assigned partitions up to `offsets`.
    fn has_committed(&self, offsets: &[i64]) -> bool;

    /// Returns the number of assigned partitions.
    fn partition_count(&self) -> usize;
}

impl ConsumerCutover {
    /// Creates the machine. The driver then opens the [`primary`](Self::primary).
    ///
    /// `failover_source` is the stay that the consumer has
    /// [deferred](crate::routing::history::Cursor::deferred).
    pub fn new(
        route: Arc<GroupRoute>,
        membership: Membership,
        timeouts: DrainTimeouts,
        failover_source: Option<&str>,
    ) -> Self {
        let mut machine = Self {
            participant: ConsumerParticipant::new(route.group.clone(), membership),
            timeouts,
            primary: ClientTarget::active(Arc::clone(&route)),
            route,
            is_connected: false,
            must_drain: false,
            secondary: None,
            secondary_due: Duration::ZERO,
            failover_source: failover_source.map(str::to_owned),
            pending: PendingClusters::default(),
            drain: None,
            detour: None,
            drain_epoch: 0,
            is_writing: false,
            fenced: None,
            effects: VecDeque::new(),
        };
        machine.adopt_view();
        machine.primary = machine.target();
        machine
    }

    /// Handles a route. No route of a manual switch may be skipped, since producers may have followed it.
    pub fn handle_route(&mut self, route: Arc<GroupRoute>, membership: Membership) {
        self.participant.set_membership(membership);
        let unfinished = self.unfinished_source(&route);
        let before = mem::replace(&mut self.route, route);
        self.note_failover(&before);
        self.adopt_view();
        self.acknowledge();
        if let Some(source) = unfinished {
            return self.finish_source(source);
        }
        let is_other_topic = self.route.topic != self.primary.route.topic;
        if !is_other_topic {
            self.update_secondary();
        }
        if self.placement().held.is_some() {
            // The route is suspended, and both clients stay where they are.
        } else if is_other_topic {
            self.abandon_pending(AbandonCause::TopicChanged);
            self.close_secondary();
            self.restart_primary();
        } else if self.is_promotion_due() {
            self.promote();
        } else {
            self.add_reverted_switch(&before);
            self.follow_route();
        }
    }

    /// Handles the state of the primary's client. Call it whenever the client may have been opened or closed.
    pub fn handle_connection(&mut self, is_connected: bool) {
        self.is_connected = is_connected;
        if is_connected {
            self.must_drain = true;
        } else {
            self.stop_draining();
        }
    }

    /// Handles the loss of the secondary.
    pub fn handle_secondary_failure(&mut self, now: Duration) {
        (self.secondary, self.secondary_due) = (None, now + SECONDARY_BACKOFF);
    }

    /// Handles the response to one of the [`queries`](Self::queries): the offsets on each of its clusters, or `None` if it
    /// has failed.
    pub fn handle_offsets(&mut self, now: Duration, query: &OffsetsQuery, offsets: Option<&[GroupOffsets]>) {
        let is_for = |monitor: &DrainMonitor| monitor.query == *query;
        match (&query.condition, offsets) {
            (DrainCondition::CutoverOffsets(watch), Some([from, to])) => self.check_cutover(watch, from, to),
            (DrainCondition::CutoverOffsets(_), _) => {}
            (DrainCondition::StableLogEnd { .. }, _) => {
                let offsets = offsets.and_then(<[_]>::first);
                if self.drain.as_ref().is_some_and(is_for) {
                    self.check_drain(now, offsets);
                } else if self.detour_monitor().is_some_and(is_for) {
                    self.check_detour(now, offsets);
                }
            }
        }
    }

    /// Handles the end of a [`CutoverEffect::Write`], whatever its outcome. A write is never retried: the machine decides
    /// again from the next route and offsets.
    pub fn handle_write_finished(&mut self) {
        self.is_writing = false;
    }

    /// Acknowledges the phase of a running migration once the open clients have done their work for it.
    pub fn handle_progress(&mut self, clients: [Option<&impl ClientProgress>; 2]) {
        self.finish_failover_source(clients);
        let Some(migration) = &self.route.moving else { return };
        let record = &migration.record.value;
        if record.mode.is_grow() {
            // The machine may have been created with this route.
            return self.acknowledge();
        }
        let has_started = || {
            let target = record.to.as_ref().and_then(|to| client_on(clients, to));
            target.zip(record.tag()).is_some_and(|(client, tag)| client.has_started(&tag))
        };
        // A broadcast member answers for every partition.
        let has_consumed = |(cluster, offsets): (&ClusterName, &[i64])| {
            client_on(clients, cluster)
                .is_some_and(|it| it.partition_count() >= offsets.len() && it.has_committed(offsets))
        };
        let has_consumed_all = || migration.draining().is_some_and(has_consumed);
        let unread = self.participant.unread_source();
        let is_broadcast = self.participant.membership() == Membership::Broadcast;
        let phase = match record.phase {
            Phase::Prepare | Phase::Fence if has_started() => AckPhase::Prepare,
            Phase::Drain if is_broadcast && has_started() && has_consumed_all() => AckPhase::Drain,
            Phase::Closing if unread.is_some_and(has_consumed) => AckPhase::Drain,
            Phase::Closing if is_broadcast && has_consumed_all() => AckPhase::Closing,
            _ => return,
        };
        let before = self.placement().clone();
        self.participant.complete(phase, &record.id);
        self.acknowledge();
        if *self.placement() != before {
            self.update_secondary();
            self.follow_route();
        }
    }

    /// Handles the shutdown of the subscription.
    pub fn handle_shutdown(&mut self) {
        self.abandon_pending(AbandonCause::Shutdown);
    }

    /// Opens or closes the secondary, and starts or stops the drain of a manual switch.
    pub fn poll(&mut self, now: Duration, status: CutoverStatus) {
        if self.is_promotion_due() {
            self.promote();
        }
        self.place_secondary(now, status.registry_outage);
        let lost = self.undrained().find_map(|it| Some((it.clone(), self.loss_of(it)?)));
        if let Some((cluster, loss)) = lost {
            self.give_up(&cluster, loss);
        }
        self.start_draining(now);
        self.expire_fence(now);
        if let Some(drain) = self.drain.as_mut().filter(|_| self.route.suspended || status.is_paused) {
            drain.excuse(now);
        }
    }

    /// Removes and returns the oldest effect.
    pub fn next_effect(&mut self) -> Option<CutoverEffect> {
        self.effects.pop_front()
    }

    /// Returns the offsets that the machine is waiting for.
    pub fn queries(&self, clients: [Option<&impl ClientProgress>; 2]) -> Vec<OffsetsQuery> {
        let monitors = self.drain.iter().chain(self.detour_monitor());
        monitors.map(|monitor| monitor.query.clone()).chain(self.cutover_query(clients)).collect()
    }

    /// Returns the latest route.
    pub fn route(&self) -> &Arc<GroupRoute> {
        &self.route
    }

    /// Returns the target of the primary.
    pub fn primary(&self) -> &ClientTarget {
        &self.primary
    }

    /// Returns whether a manual switch is in progress.
    pub fn is_switching(&self) -> bool {
        !self.pending.is_empty()
    }

    /// Returns the id of a failover's source stay that a reader without a group has yet to finish.
    pub fn failover_source(&self) -> Option<&str> {
        self.failover_source.as_deref()
    }

    /// Returns the cluster whose drain does not advance, and why.
    pub fn obstacle(&self, now: Duration) -> Option<(&ClusterName, DrainObstacle)> {
        let mut monitors = self.detour_monitor().into_iter().chain(&self.drain);
        monitors.find_map(|monitor| Some((&monitor.query.clusters.first()?.name, monitor.obstacle(now)?)))
    }

    fn adopt_view(&mut self) {
        let view = group_view(&self.route);
        let source = self.deferred_stay().filter(|_| view.is_none());
        if source.is_none() {
            self.failover_source = None;
        }
        self.participant.set_view(self.route.cluster.name.clone(), view);
        if let Some(source) = source {
            self.participant.add_cluster(source.cluster);
        }
    }

    fn placement(&self) -> &Placement {
        self.participant.standing()
    }

    fn target(&self) -> ClientTarget {
        ClientTarget::new(Arc::clone(&self.route), self.placement())
    }

    fn target_on(&self, cluster: &ClusterName) -> Option<ClientTarget> {
        if *cluster == self.route.cluster.name {
            return Some(self.target());
        }
        Some(ClientTarget::new(route_on(&self.route, cluster)?, self.placement()))
    }

    /// Applies the route to the primary, or queues a manual switch if it names another cluster.
    fn follow_route(&mut self) {
        let target = self.target();
        if self.primary.shares_cluster(&target) {
            if !self.pending.includes(&target) {
                // The drain now ends at the offsets that the log has when the route returns.
                self.drain = None;
            }
            self.pending.return_to(&target);
            let rejoin = mem::replace(&mut self.primary, target.clone()).must_rejoin_for(&target);
            self.effects.push_back(CutoverEffect::UpdatePrimary { target, rejoin });
        } else if self.must_drain {
            self.effects.push_back(CutoverEffect::ReportSwitchPending(target.cluster().clone()));
            self.pending.push(target);
        } else {
            self.restart_primary();
        }
        // Producers may have returned to the detour's cluster, which invalidates what was read there.
        self.detour.take_if(|detour| self.pending.next_detour() != Some(&detour.target));
    }

    fn restart_primary(&mut self) {
        (self.primary, self.must_drain) = (self.target(), false);
        self.handle_connection(false);
        self.effects.push_back(CutoverEffect::RestartPrimary(self.primary.clone()));
    }

    // Migration

    /// Returns whether the route names another cluster, and a migration accounts for the change.
    fn is_promotion_due(&self) -> bool {
        let (current, wanted) = (self.primary.cluster(), &self.route.cluster.name);
        let has_joined = self.secondary.as_ref().is_some_and(|secondary| secondary.cluster() == wanted);
        current != wanted
            && self.placement().held.is_none()
            && (has_joined || self.placement().on(current).is_some())
    }

    fn promote(&mut self) {
        let joined = self.secondary.take_if(|secondary| *secondary.cluster() == self.route.cluster.name);
        self.close_secondary();
        let promoted = joined.unwrap_or_else(|| self.target());
        self.secondary = Some(mem::replace(&mut self.primary, promoted.clone()));
        self.must_drain = true;
        self.pending.return_to(&promoted);
        self.stop_draining();
        self.effects.push_back(CutoverEffect::Promote(promoted));
        self.update_secondary();
    }

    /// Returns the source that a broadcast member is still consuming, if `next` ends the migration. A
    /// coordinator does not wait for a member that has lost its session, or that registers after its last read.
    fn unfinished_source(&self, next: &GroupRoute) -> Option<ClientTarget> {
        let record = self.participant.undrained_migration()?;
        let source = record.from.as_ref().filter(|from| self.placement().on(from).is_some())?;
        let group_record = next.moving.as_ref()?.current_part();
        let is_due = !is_migrating(next)
            && next.topic == self.route.topic
            && record.to.as_ref() == Some(&next.cluster.name)
            && group_record.is_none_or(|it| it.value.state != GroupState::Skipped)
            && !self.is_switching()
            && !without(Safeguard::DrainAfterEnd);
        self.target_on(source).filter(|_| is_due)
    }

    /// Leaves the target, and returns to it as in a manual switch once `source` is drained.
    fn finish_source(&mut self, source: ClientTarget) {
        if self.primary.cluster() != source.cluster() {
            self.secondary = Some(mem::replace(&mut self.primary, source.clone()));
            self.effects.push_back(CutoverEffect::Promote(source));
        }
        self.close_secondary();
        self.must_drain = true;
        self.follow_route();
    }

    fn place_secondary(&mut self, now: Duration, registry_outage: Duration) {
        let (placement, current) = (self.participant.standing(), self.primary.cluster());
        // A consumer that is behind on a manual switch must finish that before it takes part in a migration.
        let others = placement
            .guests
            .iter()
            .filter(|other| other.cluster != *current && placement.on(current).is_some());
        let wanted = others.take(1).find(|other| other.handled || registry_outage < REGISTRY_OUTAGE_TIMEOUT);
        let wanted = wanted.map(|other| &other.cluster);
        if self.secondary.as_ref().map(ClientTarget::cluster) == wanted {
            return;
        }
        let target = wanted.filter(|_| now >= self.secondary_due).and_then(|cluster| self.target_on(cluster));
        self.close_secondary();
        self.secondary.clone_from(&target);
        self.effects.extend(target.map(CutoverEffect::OpenSecondary));
    }

    fn update_secondary(&mut self) {
        let Some(secondary) = &self.secondary else { return };
        let cluster = secondary.cluster();
        if self.placement().on(cluster).is_none() && *cluster != self.route.cluster.name {
            // An update would lift its pause and its start rule. On the target of an aborted migration, it would then
            // deliver or commit offsets that the group must skip.
            return self.close_secondary();
        }
        let Some(target) = self.target_on(cluster) else { return };
        let rejoin = secondary.must_rejoin_for(&target);
        self.secondary = Some(target.clone());
        self.effects.push_back(CutoverEffect::UpdateSecondary { target, rejoin });
    }

    fn close_secondary(&mut self) {
        self.effects.extend(self.secondary.take().map(|_| CutoverEffect::CloseSecondary));
    }

    fn acknowledge(&mut self) {
        if let Some(session) = self.participant.update_ack() {
            self.effects
                .push_back(CutoverEffect::Acknowledge { session, data: self.participant.data(session) });
        }
    }

    /// Ends a round of a partition increase at the hold limit. The topic may have no producer that would do so.
    fn expire_fence(&mut self, now: Duration) {
        let Some((round, limit)) = self.participant.fenced_in() else { return self.fenced = None };
        self.fenced.take_if(|(known, _)| *known != round);
        let (_, since) = self.fenced.get_or_insert((round, now));
        if now.saturating_sub(*since) >= limit
            && !self.is_writing
            && let Some(write) = self.participant.end_round(&self.route.topic)
        {
            self.is_writing = true;
            self.effects.push_back(CutoverEffect::Write(write));
        }
    }

    /// A member asks the brokers about its group only after it has finished its own partitions.
    fn cutover_query(&self, clients: [Option<&impl ClientProgress>; 2]) -> Option<OffsetsQuery> {
        let watch = self.participant.watch().filter(|_| !self.is_writing)?;
        client_on(clients, &watch.from).filter(|source| source.has_committed(&watch.drain_to))?;
        let migration = self.route.moving.as_ref()?;
        let clusters = vec![Arc::clone(migration.spec(&watch.from)?), Arc::clone(migration.spec(&watch.to)?)];
        Some(OffsetsQuery { condition: DrainCondition::CutoverOffsets(watch), clusters })
    }

    fn check_cutover(&mut self, watch: &Watch, from: &GroupOffsets, to: &GroupOffsets) {
        let rule = self.placement().on(&watch.to).and_then(|target| target.start.as_ref());
        let is_void = |tag: &StartTag| rule.is_some_and(|rule| rule.voids(tag));
        let from: Vec<_> = (0..).take(watch.drain_to.len()).map(|it| from.get(&it)?.committed).collect();
        let valid =
            |partition| to.get(&partition).filter(|it| !it.tag.as_ref().is_some_and(is_void))?.committed;
        let to: Vec<_> = (0..).take(watch.start_at.len()).map(valid).collect();
        if let Some(write) = self.participant.group_switch(watch, &from, &to).filter(|_| !self.is_writing) {
            self.is_writing = true;
            self.effects.push_back(CutoverEffect::Write(write));
        }
    }

    // Failover of a reader without a group

    fn note_failover(&mut self, before: &GroupRoute) {
        let has_left = before.cluster.name != self.route.cluster.name && before.topic == self.route.topic;
        let is_source = |stay: &Stay| stay.end == End::Failover && stay.cluster == *self.primary.cluster();
        if has_left && let Some(source) = stays(&self.route).into_iter().find(is_source) {
            self.failover_source = Some(source.id);
        }
    }

    fn deferred_stay(&self) -> Option<Stay> {
        let id = self.failover_source.as_ref()?;
        stays(&self.route).into_iter().find(|stay| stay.id == *id && stay.cluster != self.route.cluster.name)
    }

    fn finish_failover_source(&mut self, clients: [Option<&impl ClientProgress>; 2]) {
        let Some(source) = self.deferred_stay() else { return };
        let client = client_on(clients, &source.cluster).filter(|client| client.partition_count() > 0);
        let is_finished = client.zip(source.end.offsets()).is_some_and(|(it, ends)| it.has_committed(ends));
        if !is_finished && let Some(loss) = source.loss {
            let (cluster, cause) = (source.cluster, AbandonCause::Lost(loss));
            self.effects.push_back(CutoverEffect::ReportAbandoned { cluster, lag: None, cause });
        }
        if is_finished || source.loss.is_some() {
            self.failover_source = None;
            self.adopt_view();
        }
    }

    // Manual switch

    /// Queues the cluster that producers have just returned from, even if the consumer's route never named
    /// it.
    fn add_reverted_switch(&mut self, before: &GroupRoute) {
        let last_switch =
            |route: &GroupRoute| route.moving.as_ref()?.history.as_ref()?.switches.last().cloned();
        let switch = last_switch(&self.route).filter(|switch| last_switch(before).as_ref() != Some(switch));
        let is_here =
            |cluster: &ClusterName| cluster == self.primary.cluster() && *cluster == self.route.cluster.name;
        if let Some(other) = switch.filter(|it| is_here(&it.to)).and_then(|it| self.target_on(&it.from))
            && !self.pending.includes(&other)
        {
            self.pending.push(other);
        }
    }

    /// Returns the clusters that the consumer is waiting to have drained.
    fn undrained(&self) -> impl Iterator<Item = &ClusterName> {
        let primary = self.is_switching().then(|| self.primary.cluster());
        let detour = self.pending.next_detour().map(ClientTarget::cluster);
        primary.into_iter().chain(detour).filter(|cluster| **cluster != self.route.cluster.name)
    }

    fn loss_of(&self, cluster: &ClusterName) -> Option<Loss> {
        let is_removed = self.route.moving.as_ref().is_some_and(|it| it.removed.contains(cluster));
        is_given_up(&self.route).then_some(Loss::GivenUp).or(is_removed.then_some(Loss::Removed))
    }

    /// Stops waiting for `cluster`, which is the primary's or that of the next detour.
    pub(crate) fn give_up(&mut self, cluster: &ClusterName, loss: Loss) {
        if cluster == self.primary.cluster() {
            return self.switch_primary(DrainOutcome::Lost(loss));
        }
        let lag = self.detour.take().and_then(|detour| detour.monitor?.lag());
        let (cluster, cause) = (cluster.clone(), AbandonCause::Lost(loss));
        self.effects.push_back(CutoverEffect::ReportAbandoned { cluster, lag, cause });
        self.pending.skip_next(&self.primary);
    }

    fn start_draining(&mut self, now: Duration) {
        // A migration that began after the route returned needs the member here. The detour waits for its end.
        let is_needed_here = self.pending.includes(&self.primary)
            && *self.primary.cluster() == self.route.cluster.name
            && is_migrating(&self.route);
        if !self.is_connected || self.pending.is_empty() || is_needed_here {
            return self.stop_draining();
        }
        let mut monitor = |target: &ClientTarget| {
            self.drain_epoch = self.drain_epoch.wrapping_add(1);
            DrainMonitor::new(now, &target.route.cluster, self.drain_epoch, self.timeouts)
        };
        self.drain.get_or_insert_with(|| monitor(&self.primary));
        if let Some(target) = self.pending.next_detour() {
            self.detour
                .get_or_insert_with(|| Detour { target: target.clone(), monitor: Some(monitor(target)) });
        }
    }

    fn stop_draining(&mut self) {
        (self.drain, self.detour) = (None, None);
    }

    fn detour_monitor(&self) -> Option<&DrainMonitor> {
        self.detour.as_ref()?.monitor.as_ref()
    }

    fn check_drain(&mut self, now: Duration, offsets: Option<&GroupOffsets>) {
        let Some(drain) = &mut self.drain else { return };
        // Producers keep sending to a cluster that the route has returned to, so its log end may never be stable.
        let grace = if self.pending.includes(&self.primary) {
            Some(Duration::ZERO)
        } else {
            self.pending.is_on_detour().then_some(DETOUR_GRACE)
        };
        let outcome = drain.observe(now, offsets).or_else(|| drain.caught_up(now, grace?));
        let has_records = self.detour.as_ref().is_some_and(|detour| detour.monitor.is_none());
        if let Some(outcome) = outcome.filter(|_| self.pending.next_detour().is_none() || has_records) {
            self.switch_primary(outcome);
        }
    }

    fn check_detour(&mut self, now: Duration, offsets: Option<&GroupOffsets>) {
        let Some(Detour { target, monitor: slot }) = &mut self.detour else { return };
        let Some(monitor) = slot else { return };
        let mut offsets = offsets.cloned();
        for partition in offsets.iter_mut().flat_map(GroupOffsets::values_mut) {
            // The consumer would reset an offset beyond the log end, so that offset says nothing about this log.
            partition.committed.take_if(|offset| partition.log.as_ref().is_some_and(|log| *offset > log.end));
        }
        let (outcome, lag) = (monitor.observe(now, offsets.as_ref()), monitor.lag());
        let has_records = lag > Some(0);
        if outcome.is_none() && !has_records {
            return;
        }
        self.effects
            .push_back(CutoverEffect::ReportDetour { cluster: target.cluster().clone(), has_records });
        if has_records {
            *slot = None;
        } else {
            self.detour = None;
            self.pending.skip_next(&self.primary);
        }
    }

    fn switch_primary(&mut self, outcome: DrainOutcome) {
        let Some(target) = self.pending.pop() else { return };
        let (lag, returns) =
            (self.drain.as_ref().and_then(DrainMonitor::lag), self.pending.includes(&self.primary));
        (self.primary, self.must_drain) = (target.clone(), true);
        self.handle_connection(false);
        self.effects.push_back(CutoverEffect::SwitchPrimary { target, outcome, lag, returns });
    }

    fn abandon_pending(&mut self, cause: AbandonCause) {
        for target in self.pending.abandon(&self.primary) {
            let lag = self.drain.as_ref().filter(|_| target == self.primary).and_then(DrainMonitor::lag);
            if lag != Some(0) {
                let cluster = target.cluster().clone();
                self.effects.push_back(CutoverEffect::ReportAbandoned { cluster, lag, cause });
            }
        }
    }
}

/// The retention does not matter here, because a client on the cluster finds out what is left.
fn stays(route: &GroupRoute) -> Vec<Stay> {
    route.moving.as_ref().map_or_default(|migration| TopicHistory::new(migration, 0).stays)
}

fn client_on<'a, C: ClientProgress>(clients: [Option<&'a C>; 2], cluster: &ClusterName) -> Option<&'a C> {
    clients.into_iter().flatten().find(|client| client.cluster() == cluster)
}
