//! The task that owns a producer's records and requests.

use std::{
    collections::{HashMap, HashSet},
    mem,
    sync::Arc,
    thread,
    time::Duration,
};

use futures_util::{FutureExt, StreamExt, future::BoxFuture, stream::FuturesUnordered};
use tokio::time::{Instant, sleep_until};
use zms_core::metadata::name::TopicName;

use super::{
    batch::{Encoder, Limits, Pending, Reporter, SendResult},
    inbox::Inbox,
    linger::LingerPeriods,
    topic::{Outgoing, Topic},
};
use crate::{
    engine::{EngineError, FailureKind, Outcome, Partitioner, RecordBlock, staging},
    rocketmq::{cluster::Cluster, error::failure, names, route::Route},
};

/// The interval at which unused topics are forgotten.
const SWEEP_INTERVAL: Duration = Duration::from_secs(60);
const FIRST_WITH_TIMER: i32 = crate::rocketmq::protocol::release::V5_0_0;

enum Event {
    Route(TopicName, Result<Route, EngineError>),
    Sent(TopicName, usize, SendResult),
}

pub(super) struct Sender {
    cluster: Arc<Cluster>,
    inbox: Arc<Inbox>,
    limits: Limits,
    partitioner: Option<Partitioner>,
    topics: HashMap<TopicName, Topic>,
    /// The topics that have records.
    active: HashSet<TopicName>,
    requests: FuturesUnordered<BoxFuture<'static, Event>>,
    encoder: Encoder,
    reporter: Reporter,
    /// While staging is enabled, when the staged blocks are sent next, and how often there have been none.
    staging: Option<(Instant, u32)>,
    linger: LingerPeriods,
    sweep_at: Instant,
}

impl Sender {
    pub(super) fn new(
        cluster: Arc<Cluster>,
        inbox: Arc<Inbox>,
        limits: Limits,
        partitioner: Option<Partitioner>,
    ) -> Self {
        Self {
            cluster,
            inbox,
            limits,
            partitioner,
            topics: HashMap::new(),
            active: HashSet::new(),
            requests: FuturesUnordered::new(),
            encoder: Encoder::new(),
            reporter: Reporter::default(),
            staging: None,
            linger: LingerPeriods::new(Instant::now()),
            sweep_at: Instant::now(),
        }
    }

    /// Runs until the producer is closed.
    pub(super) async fn run(mut self) {
        let mut blocks = Vec::new();
        loop {
            let now = Instant::now();
            self.send_staged(now);
            let wanted = self.inbox.take(&mut blocks);
            for (name, route) in &wanted.routes {
                if let Some(topic) = self.topics.get_mut(name) {
                    topic.index_queues(route);
                }
            }
            let skips_linger = wanted.adapts_linger && !self.linger.lingers(now);
            if !blocks.is_empty() {
                self.linger.traffic.peak = self.linger.traffic.peak.max(wanted.outstanding);
            }
            for (topic, block) in blocks.drain(..) {
                self.accept(topic, &block, now);
            }
            let next = self.dispatch(now, wanted.is_flushing || skips_linger);
            self.count_reports(now);
            if wanted.close_by.is_some_and(|deadline| deadline <= now || self.active.is_empty()) {
                return;
            }
            let timers = [next, wanted.close_by, self.staging.map(|(at, _)| at)];
            let wake_at = timers.into_iter().flatten().fold(self.sweep_at, Instant::min);
            tokio::select! {
                Some(event) = self.requests.next() => self.handle(event),
                () = self.inbox.changed.notified() => {}
                () = sleep_until(wake_at) => {}
            }
        }
    }

    fn accept(&mut self, name: TopicName, block: &Arc<dyn RecordBlock>, now: Instant) {
        if !self.topics.contains_key(&name) {
            let stored_name = match names::topic(name.as_str()) {
                Ok(stored_name) => stored_name,
                Err(error) => return self.fail(block, &error),
            };
            self.topics.insert(
                name.clone(),
                Topic::new(name.clone(), stored_name, self.limits, self.partitioner.clone()),
            );
        }
        if let Some(topic) = self.topics.get_mut(&name) {
            topic.accept(block, now);
            self.active.insert(name);
        }
    }

    fn fail(&mut self, block: &Arc<dyn RecordBlock>, error: &EngineError) {
        let records =
            (0..block.records().len()).map(|index| Pending::new(Arc::clone(block), index, 0, Instant::now()));
        self.reporter.report(records, |_| Outcome::NotSent(error.clone()));
    }

    /// Starts the lookups and sends that are due, and returns the time of the next one.
    fn dispatch(&mut self, now: Instant, is_flushing: bool) -> Option<Instant> {
        let mut next: Option<Instant> = None;
        self.active.retain(|name| {
            let Some(topic) = self.topics.get_mut(name) else { return false };
            topic.expire(now, &mut self.reporter);
            if topic.begin_lookup(now) {
                self.requests.push(
                    look_up(Arc::clone(&self.cluster), name.clone(), topic.stored_name.clone()).boxed(),
                );
            }
            for outgoing in topic.requests(now, is_flushing, &mut self.encoder, &mut self.reporter) {
                let timeout = self.limits.request_timeout;
                self.requests.push(send(Arc::clone(&self.cluster), name.clone(), outgoing, timeout).boxed());
            }
            next = next.into_iter().chain(topic.next_event(is_flushing)).min();
            !topic.is_idle()
        });
        if now >= self.sweep_at {
            self.topics.retain(|_, topic| !topic.is_expired(now));
            self.sweep_at = now + SWEEP_INTERVAL;
        }
        next
    }

    fn handle(&mut self, event: Event) {
        let (Event::Route(name, _) | Event::Sent(name, ..)) = &event;
        let Some(topic) = self.topics.get_mut(name) else { return };
        match event {
            Event::Route(_, route) => topic.apply_route(route, Instant::now(), &mut self.reporter),
            Event::Sent(name, queue, result) => {
                self.linger.note_batch(name, queue);
                topic.apply_result(queue, result, Instant::now(), &mut self.reporter);
            }
        }
    }

    /// Publishes the number of reported records, and enables staging if it shows that the producer is busy.
    fn count_reports(&mut self, now: Instant) {
        let reported = mem::take(&mut self.reporter.reported);
        if reported > 0 {
            self.linger.traffic.records += reported;
            self.inbox.count_reported(reported);
        }
        if reported >= staging::MIN_REPORTS
            && self.staging.is_none()
            && self.limits.linger >= staging::MIN_LINGER
        {
            self.inbox.staging.enable();
            self.staging = Some((now + staging::INTERVAL, 0));
        }
    }

    fn send_staged(&mut self, now: Instant) {
        let Some((_, idle)) = self.staging.filter(|(due, _)| *due <= now) else { return };
        let idle = if self.inbox.staging.send() { 0 } else { idle + 1 };
        self.staging = (idle < staging::MAX_IDLE_INTERVALS).then_some((now + staging::INTERVAL, idle));
        if self.staging.is_none() {
            self.inbox.staging.disable();
        }
    }
}

impl Drop for Sender {
    /// Purges the remaining records. This also runs after a panic, so that neither a send nor `close` hangs.
    fn drop(&mut self) {
        let untaken = self.inbox.stop_accepting();
        self.topics.values_mut().for_each(|topic| topic.purge(&mut self.reporter));
        for (_, block) in untaken {
            self.fail(&block, &super::closed());
        }
        self.inbox.count_reported(self.reporter.reported);
        self.inbox.staging.disable();
        self.inbox.set_ended(self.reporter.reported, thread::panicking());
    }
}

async fn look_up(cluster: Arc<Cluster>, topic: TopicName, stored_name: String) -> Event {
    Event::Route(topic, cluster.existing_route(&stored_name).await)
}

async fn send(
    cluster: Arc<Cluster>,
    topic: TopicName,
    Outgoing { queue, broker, request, needs_timer }: Outgoing,
    timeout: Duration,
) -> Event {
    let attempt = async {
        let connected = cluster.broker(&broker).await?;
        if needs_timer && !connected.connection.release().await?.is_in(FIRST_WITH_TIMER..) {
            let reason = format!("the message has a delivery time, and {broker} is older than RocketMQ 5");
            return Ok(SendResult::Rejected(failure(FailureKind::Unsupported, reason)));
        }
        Ok(SendResult::of(&broker, connected.connection.request_within(timeout, request).await))
    };
    Event::Sent(topic, queue, attempt.await.unwrap_or_else(SendResult::Retriable))
}
