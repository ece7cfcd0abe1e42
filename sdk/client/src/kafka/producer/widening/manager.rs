//! Brings a producer to the width that it has chosen.
//!
//! A further client gets a partition only after it has a producer id, the topic's metadata and a connection
//! to the leader. A client that cannot get those therefore delays no record.

use std::{
    collections::{HashMap, HashSet},
    sync::{Arc, atomic::Ordering},
    thread,
    time::{Duration, Instant},
};

use zms_core::{metadata::name::TopicName, text::escaped};

use super::{
    Shared,
    handover::{Stalls, move_topics},
    lockout::{ClientState, Lockout},
    meter::Meter,
    pacing::LIMIT,
    topic::WideTopic,
};
use crate::{
    engine::{EngineError, FailureKind},
    kafka::{
        admin::identity::IdentityCheck,
        error::{failure, from_code},
        ffi,
        producer::{DROP_GRACE, KafkaProducer, closed},
    },
};

const INTERVAL: Duration = Duration::from_millis(100);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);
/// A new client's first response usually comes from a bootstrap server, and so does not count.
const METADATA_ATTEMPTS: usize = 3;
/// The time between two metadata requests, and the same after a failure, during a stall or without a leader.
const REFRESH: Duration = Duration::from_secs(30);
const QUICK_REFRESH: Duration = Duration::from_secs(1);
/// After an outage, the clients connect one by one within the reconnect backoff and the check of the cluster's
/// id. One that is locked out for longer will not get a place.
const LOCKOUT: Duration = Duration::from_secs(5);
/// The time in which a client that is given up can finish its sends to other brokers. A hold lasts longer.
const LAST_SENDS: Duration = Duration::from_millis(500);
/// The longest time for which a random width stays.
const RANDOM_PERIOD_MS: u64 = 800;
/// The time between two checks for sends that still use the previous topics. A send does not signal its end.
const SEND_POLL_INTERVAL: Duration = Duration::from_micros(200);
/// The time between two checks whether a new client has its producer id.
const PRODUCER_ID_POLL_INTERVAL: Duration = Duration::from_millis(2);

/// The leader of each partition, by topic.
type Leaders = HashMap<TopicName, Vec<Option<i32>>>;

pub(super) struct Manager {
    shared: Arc<Shared>,
    /// The clients after the first. One that is closed keeps its position while a later one is in use.
    further: Vec<FurtherClient>,
    topics: HashMap<TopicName, TopicPlan>,
    /// The number of partitions that have a rank on each broker.
    ranked: HashMap<Option<i32>, usize>,
    stalls: Stalls,
    lockout: Lockout,
    /// The width for which the clients were last prepared.
    width: usize,
    refreshed_at: Instant,
    needs_refresh: bool,
    next_random_width: Instant,
}

struct FurtherClient {
    client: Arc<KafkaProducer>,
    meter: Arc<Meter>,
    /// The number of each topic's partitions that it can send to.
    prepared: HashMap<TopicName, usize>,
    brokers: HashSet<i32>,
}

struct TopicPlan {
    topic: Arc<WideTopic>,
    /// Each partition's place among those that its leader had. The window is that of one broker's connection,
    /// so the clients take turns by this and not by the partition's number.
    ranks: Vec<usize>,
    /// The brokers have reported fewer partitions than before, or none, so librdkafka must decide.
    is_doubtful: bool,
    owners: Vec<usize>,
}

impl Manager {
    pub(super) fn new(shared: Arc<Shared>) -> Self {
        Self {
            shared,
            further: Vec::new(),
            topics: HashMap::new(),
            ranked: HashMap::new(),
            stalls: Stalls::new(),
            lockout: Lockout::default(),
            width: 1,
            refreshed_at: Instant::now(),
            needs_refresh: false,
            next_random_width: Instant::now(),
        }
    }

    /// Returns when the producer is closed, or has one client again.
    pub(super) fn run(mut self) {
        let shared = Arc::clone(&self.shared);
        while !shared.is_closed() {
            let width = self.choose_width();
            self.step(width);
            // Both locks are held until the thread has given up its handle. A width that rises later then
            // finds no manager and starts one, instead of waking a thread that is about to end.
            let mut thread = shared.manager.lock();
            let mut pacing = shared.pacing.lock();
            pacing.handle_applied(width, Instant::now());
            let is_narrow = pacing.width() == 1 && self.further.is_empty() && self.topics.is_empty();
            if is_narrow && !shared.is_random.load(Ordering::Relaxed) {
                *thread = None;
                return;
            }
            drop((pacing, thread));
            thread::park_timeout(INTERVAL);
        }
        // The close may not have seen the newest clients. For the others, its own deadline is the earlier
        // one.
        for further in &self.further {
            if further.client.outstanding() == 0 {
                further.client.begin_close(DROP_GRACE);
            }
        }
    }

    fn choose_width(&mut self) -> usize {
        let now = Instant::now();
        let mut pacing = self.shared.pacing.lock();
        if self.shared.is_random.load(Ordering::Relaxed) && now >= self.next_random_width {
            pacing.fix_width(fastrand::usize(1..=LIMIT));
            self.next_random_width = now + Duration::from_millis(fastrand::u64(..RANDOM_PERIOD_MS));
        }
        pacing.handle_time(now);
        pacing.width()
    }

    fn step(&mut self, width: usize) {
        let shared = Arc::clone(&self.shared);
        let cluster = &shared.spec.cluster.name;
        shared.is_wide.store(width > 1, Ordering::Relaxed);
        if width > self.width {
            // Some records of a long queue wait as long as those of a stall, and only a hold tells
            // which it is.
            self.stalls = Stalls::new();
        }
        let has_changed = std::mem::replace(&mut self.width, width) != width;
        if has_changed {
            tracing::info!(%cluster, connections = width, "the producer changes its connections");
        }
        self.stalls.update(&shared);
        let given_up = self.handle_lockout();
        // With one client, librdkafka chooses the partitions, and the manager needs no metadata.
        let is_wide = width > 1;
        let has_new_topics = is_wide && self.add_new_topics();
        if is_wide && (has_new_topics || has_changed || self.is_refresh_due()) {
            self.needs_refresh = false;
            if let Err(error) = self.refresh() {
                tracing::debug!(%cluster, error = %escaped(&error), "cannot prepare a further connection");
                self.needs_refresh = true;
            }
            self.refreshed_at = Instant::now();
        }
        let plan = |plan: &TopicPlan| self.stalls.plan(&plan.topic, &plan.owners, &self.owners(plan));
        let moves: Vec<_> = self.topics.values().filter_map(plan).collect();
        if !moves.is_empty() {
            let close = || given_up.iter().for_each(|position| self.further[position - 1].close(LAST_SENDS));
            for (topic, owners) in move_topics(&shared, moves, &mut self.stalls, close) {
                self.topics.entry(topic).and_modify(|plan| plan.owners = owners);
            }
        }
        self.close_unused();
    }

    /// Falls back to one client while any is locked out. Returns the positions of the further clients that have
    /// not connected for a whole delivery timeout. Their sends fail anyway, and new ones would keep them busy.
    fn handle_lockout(&mut self) -> Vec<usize> {
        let shared = &*self.shared;
        let further = self.further.iter().map(|further| (&further.client, &further.meter));
        let state = |(client, meter): (&Arc<KafkaProducer>, &Arc<Meter>)| ClientState {
            is_stalled: self.stalls.has_client(meter.client),
            has_connection_errors: client.monitor.has_errors() || meter.is_reconnecting(),
            answered_at: meter.answered_at(),
        };
        let clients: Vec<_> =
            [(&shared.first, &shared.first_meter)].into_iter().chain(further).map(state).collect();
        // A partition without a leader stalls any client that has it.
        let is_explained = self.topics.values().any(|plan| plan.topic.has_leaderless());
        let now = Instant::now();
        let locked_out = self.lockout.update(if is_explained { &[] } else { &clients }, now);
        if locked_out >= LOCKOUT {
            if self.width > 1 {
                let cluster = &shared.spec.cluster.name;
                tracing::warn!(%cluster, "some of the producer's connections fail, so it returns to one");
            }
            shared.pacing.lock().handle_lockout(now);
        }
        // Narrowing comes first, because it frees connections for the clients that lack one.
        let has_narrowed = self.width <= 1;
        // Closing a client any earlier would fail sends that can still succeed.
        let have_sends_expired = locked_out >= shared.settings.delivery_timeout;
        // The first client takes over the partitions, which does not help while it is stalled too.
        let can_first_take_over = !clients[0].is_stalled;
        if !(has_narrowed && have_sends_expired && can_first_take_over) {
            return Vec::new();
        }
        let given_up: Vec<_> =
            (1..clients.len()).filter(|position| clients[*position].is_cut_off()).collect();
        for position in &given_up {
            self.stalls.remove_client(*position);
        }
        given_up
    }

    /// Returns whether there were any.
    fn add_new_topics(&mut self) -> bool {
        let mut names = std::mem::take(&mut *self.shared.new_topics.lock());
        if self.topics.is_empty() {
            // The sends that caused the queue came before the producer was wide, and noted no topic.
            let native = self.shared.first.native.load();
            names.extend(native.iter().flat_map(|native| native.enqueued_topics()));
        }
        names.retain(|name| !self.topics.contains_key(name));
        for name in &names {
            let count = Arc::clone(&self.shared.partition_counts.entry(name.clone()).or_default());
            let topic = Arc::new(WideTopic::new(name.clone(), count));
            self.topics.insert(
                name.clone(),
                TopicPlan { topic, ranks: Vec::new(), is_doubtful: false, owners: Vec::new() },
            );
        }
        if !names.is_empty() {
            self.publish_topics();
        }
        !names.is_empty()
    }

    /// Returns when no send uses the previous topics, and so none can pass a hold.
    fn publish_topics(&self) {
        let topics = self.topics.iter().map(|(name, plan)| (name.clone(), Arc::clone(&plan.topic))).collect();
        let previous = self.shared.topics.swap(Arc::new(topics));
        // The swap has turned each sender's guard into a counted reference.
        while Arc::strong_count(&previous) > 1 {
            thread::sleep(SEND_POLL_INTERVAL);
        }
    }

    fn is_refresh_due(&self) -> bool {
        let is_urgent = || {
            // A stall or a refused record can mean that a leader or the number of partitions has changed.
            let has_stall = !self.stalls.is_empty();
            let is_outdated = |plan: &TopicPlan| plan.topic.is_outdated.load(Ordering::Relaxed);
            self.needs_refresh || has_stall || self.topics.values().any(is_outdated)
        };
        let age = self.refreshed_at.elapsed();
        age >= REFRESH || (age >= QUICK_REFRESH && is_urgent())
    }

    /// Reads the topics' partitions, and prepares each client for its share of them.
    fn refresh(&mut self) -> Result<(), EngineError> {
        if self.topics.is_empty() {
            return Ok(());
        }
        let leaders = read_leaders(&self.shared.first, self.topics.keys(), REQUEST_TIMEOUT)?;
        for (name, plan) in &mut self.topics {
            let leaders = leaders.get(name).map_or(&[][..], Vec::as_slice);
            let count = i32::try_from(leaders.len()).unwrap_or(i32::MAX);
            plan.is_doubtful = count == 0 || plan.topic.partitions.fetch_max(count, Ordering::SeqCst) > count;
            plan.topic.is_outdated.store(false, Ordering::Relaxed);
            let leaderless = (0..).zip(leaders).filter(|(_, leader)| leader.is_none());
            plan.topic.set_leaderless(leaderless.map(|(partition, _)| partition).collect());
            self.needs_refresh |= leaders.contains(&None);
            for leader in leaders.iter().skip(plan.ranks.len()) {
                let ranked = self.ranked.entry(*leader).or_default();
                plan.ranks.push(*ranked);
                *ranked += 1;
            }
        }
        // A client beyond the number of partitions on the fullest broker would get none.
        let needed = self.ranked.values().max().map_or(1, |partitions| self.width.min(*partitions));
        self.open_clients(needed)?;
        let Self { shared, further, topics, width, .. } = self;
        let prepare = |(client, position): (&mut FurtherClient, usize)| {
            let has_share =
                |name: &TopicName| topics[name].ranks.iter().any(|rank| rank % *width == position);
            client.prepare(shared, leaders.iter().filter(|(name, _)| has_share(name)).collect())
        };
        thread::scope(|scope| {
            let start = |client| thread::Builder::new().spawn_scoped(scope, || prepare(client));
            let threads: Vec<_> = further.iter_mut().zip(1..*width).map(start).collect();
            let results = threads.into_iter().map(|thread| {
                let joined = thread.ok().and_then(|thread| thread.join().ok());
                joined.unwrap_or_else(|| Err(failure(FailureKind::Other, "cannot run a thread")))
            });
            results.fold(Ok(()), Result::and)
        })
    }

    /// Opens the clients that are missing among the first `count`, after one check of the cluster's id.
    fn open_clients(&mut self, count: usize) -> Result<(), EngineError> {
        let is_missing =
            |position: &usize| self.further.get(position - 1).is_none_or(FurtherClient::is_closed);
        let missing: Vec<_> = (1..count).filter(is_missing).collect();
        if missing.is_empty() {
            return Ok(());
        }
        let Shared { spec, tokens, .. } = &*self.shared;
        let identity = IdentityCheck::begin(&spec.cluster, &spec.properties, tokens)
            .map_err(|error| failure(FailureKind::Other, error.to_string()))?
            .map(|check| check.share());
        missing.into_iter().try_for_each(|position| self.open_client(position, identity.as_ref()))
    }

    fn open_client(&mut self, position: usize, identity: Option<&IdentityCheck>) -> Result<(), EngineError> {
        let shared = &*self.shared;
        let meter = Meter::new(position, Arc::clone(&shared.pacing));
        let opened = KafkaProducer::open(
            &shared.spec,
            &shared.tokens,
            shared.partitioner.clone(),
            Arc::clone(&meter) as _,
            || Ok(identity.map(IdentityCheck::share)),
        );
        let client = Arc::new(opened.map_err(|error| failure(FailureKind::Other, error.to_string()))?);
        if let Some(expiration) = shared.producer_expiration.get() {
            client.set_producer_expiration(*expiration);
        }
        meter.attach(shared.this.clone(), &client);
        if shared.adapts_linger.load(Ordering::Relaxed) {
            client.start_linger().map_err(|error| failure(FailureKind::Other, error.to_string()))?;
        }
        let client = FurtherClient { client, meter, prepared: HashMap::new(), brokers: HashSet::new() };
        match self.further.get_mut(position - 1) {
            Some(closed) => *closed = client,
            None => self.further.push(client),
        }
        self.publish_clients();
        Ok(())
    }

    fn publish_clients(&self) {
        let further = self.further.iter().map(|further| &further.client);
        let clients = [&self.shared.first].into_iter().chain(further).cloned().collect();
        self.shared.clients.store(Arc::new(clients));
    }

    /// Returns the client that each partition should have, or none if that is always the first.
    fn owners(&self, plan: &TopicPlan) -> Vec<usize> {
        let owner = |(partition, rank): (usize, &usize)| {
            let position = rank % self.width;
            let client = position.checked_sub(1).and_then(|at| self.further.get(at));
            let prepared = client.and_then(|client| client.prepared.get(&plan.topic.name));
            if prepared.is_some_and(|count| partition < *count) { position } else { 0 }
        };
        let owners: Vec<_> = plan.ranks.iter().enumerate().map(owner).collect();
        if plan.is_doubtful || owners.iter().all(|owner| *owner == 0) { Vec::new() } else { owners }
    }

    fn close_unused(&mut self) {
        if self.further.len() >= self.width {
            let used: HashSet<_> = self.topics.values().flat_map(|plan| &plan.owners).copied().collect();
            // The connections of any of them may be the ones that a stalled client lacks.
            let is_unused = |further: &FurtherClient| !used.contains(&further.meter.client);
            for further in &mut self.further[self.width - 1..] {
                if is_unused(further) && !further.is_closed() {
                    further.close(DROP_GRACE);
                }
            }
            // Owners are positions, so only the clients at the end can be removed.
            while self.further.pop_if(|last| last.is_closed() && is_unused(last)).is_some() {}
            self.publish_clients();
        }
        // Without its topics, the producer sends directly to the first client, and this thread can end.
        let has_one_client = self.width == 1 && self.further.is_empty();
        if has_one_client && !self.topics.is_empty() {
            self.topics.clear();
            self.ranked.clear();
            self.shared.new_topics.lock().clear();
            self.publish_topics();
        }
    }
}

impl FurtherClient {
    fn is_closed(&self) -> bool {
        self.client.closed.load(Ordering::SeqCst)
    }

    fn close(&mut self, timeout: Duration) {
        self.prepared.clear();
        self.client.begin_close(timeout);
    }

    fn prepare(
        &mut self,
        shared: &Shared,
        mut topics: Vec<(&TopicName, &Vec<Option<i32>>)>,
    ) -> Result<(), EngineError> {
        topics.retain(|(name, leaders)| self.prepared.get(*name).is_none_or(|count| *count < leaders.len()));
        if topics.is_empty() {
            return Ok(());
        }
        let own = read_leaders(&self.client, topics.iter().map(|(name, _)| *name), REQUEST_TIMEOUT)?;
        for (name, leaders) in &own {
            // A request about one of its partitions is enough to connect to a broker.
            let mut unmet = HashMap::new();
            for (partition, leader) in (0..).zip(leaders) {
                if let Some(broker) = leader.filter(|broker| !self.brokers.contains(broker)) {
                    unmet.insert(broker, partition);
                }
            }
            if !unmet.is_empty() {
                let partitions: Vec<_> = unmet.values().copied().collect();
                self.client.connect_to_leaders(name, &partitions, REQUEST_TIMEOUT)?;
                self.brokers.extend(unmet.into_keys());
            }
        }
        let deadline = Instant::now() + REQUEST_TIMEOUT;
        while shared.settings.is_idempotent && !self.meter.has_producer_id() {
            if shared.is_closed() || Instant::now() >= deadline {
                return Err(failure(FailureKind::Unreachable, "no broker has given it a producer id"));
            }
            thread::sleep(PRODUCER_ID_POLL_INTERVAL);
        }
        self.prepared.extend(own.into_iter().map(|(name, leaders)| (name, leaders.len())));
        Ok(())
    }
}

/// Has a client fetch the metadata of `topics` in one request. A topic with an error is left out.
fn read_leaders<'a>(
    client: &KafkaProducer,
    topics: impl Iterator<Item = &'a TopicName>,
    timeout: Duration,
) -> Result<Leaders, EngineError> {
    let native = client.native.load_full().ok_or_else(closed)?;
    let topics: Vec<_> = topics.collect();
    // librdkafka forgets the metadata of a topic that has no handle.
    topics.iter().try_for_each(|topic| native.keep_topic(topic)).map_err(from_code)?;
    let names: Vec<_> = topics.iter().map(ToString::to_string).collect();
    let request = |_| ffi::placements(native.client(), &names, timeout).transpose();
    let placements = (0..METADATA_ATTEMPTS).find_map(request).transpose().map_err(from_code)?;
    let placements =
        placements.ok_or_else(|| failure(FailureKind::Unreachable, "a fenced broker has responded"))?;
    let leaders = |topic: &TopicName| {
        let partitions = placements.get(topic.as_str())?;
        native.set_partition_count(topic, i32::try_from(partitions.len()).ok()?);
        Some((topic.clone(), partitions.iter().map(|partition| partition.leader).collect()))
    };
    Ok(topics.into_iter().filter_map(leaders).collect())
}

#[cfg(all(test, feature = "testing"))]
mod tests {
    use super::*;
    use crate::{
        engine::ProducerSpec,
        kafka::{producer::WideProducer, tests::spec, tokens::TokenCache},
        testing::MockCluster,
    };

    #[test]
    fn a_new_client_reads_the_leaders_in_its_first_call() {
        let cluster = MockCluster::start(1).unwrap();
        cluster.create_topic("orders", 2).unwrap();
        let topic = TopicName::new("orders").unwrap();
        let spec =
            ProducerSpec { cluster: spec(&cluster), client_id: "new".to_owned(), properties: Vec::new() };
        for _ in 0..20 {
            let producer = WideProducer::open(&spec, &TokenCache::default(), None).unwrap();
            let leaders = read_leaders(&producer.0.first, [&topic].into_iter(), Duration::from_secs(60));
            assert_eq!(leaders.unwrap()[&topic], [Some(1); 2]);
        }
    }
}
