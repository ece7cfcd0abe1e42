//! Checks a topic end to end, with numbered messages that are called probes.

mod guard;
mod loss_check;
pub(crate) mod tracker;

use std::{sync::Arc, time::Duration};

use parking_lot::Mutex;
use tokio::{
    sync::Semaphore,
    time::{Instant, MissedTickBehavior, interval, sleep},
};
use zms_core::{
    text::escaped,
    verify::{Position, stamp},
    zmsctl,
};
use zms_sdk_client::{
    Delivery, GroupName, Message, Outcome, Producer, Receipt, RetryPolicy, SendError, Subscription,
    TopicName, Zms, producer::SendOutcome,
};
use zms_sdk_operator::admin::{Admin, GroupMeta};

use self::{
    guard::CommitGuard,
    loss_check::LossCheck,
    tracker::{ProbeTracker, Progress, Summary},
};
use crate::{
    context::Context, error::CommandError, exit::Exit, ops::LEAVE_UNREAD, signal::Interrupt, text::plural,
};

/// The maximum number of sends in flight.
const MAX_IN_FLIGHT: usize = 1_000;
pub(crate) const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// While nothing advances, the loss check runs at this interval.
const STALL_INTERVAL: Duration = Duration::from_secs(2);
/// How long to wait for duplicates after the last message.
const DUPLICATE_WAIT: Duration = Duration::from_secs(1);
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(10);

/// The settings of a run, which `zmsctl verify --help` explains.
pub(crate) struct Probes {
    pub(crate) topic: TopicName,
    pub(crate) group: GroupName,
    pub(crate) count: u64,
    pub(crate) rate: Option<u32>,
    pub(crate) keys: u64,
    pub(crate) timeout: Duration,
    pub(crate) force: bool,
}

impl Probes {
    /// Returns the results, and the time from the first send on. `note` receives warnings. The value of
    /// `show_progress` is kept while probes are sent and awaited.
    pub(crate) async fn run<P>(
        &self,
        context: &Context,
        note: fn(&str),
        show_progress: impl FnOnce(&Arc<RunState>) -> P,
    ) -> Result<(Summary, Duration), CommandError> {
        let mut interrupt = Interrupt::install()?;
        let admin = context.admin().await?;
        let group = self.check(&admin, note).await?;
        guard::warn_of_other_groups(&admin, self, note).await;
        let zms = context.zms().await?;
        let mut loss_check = LossCheck::new(&admin, self, context.timeout());
        let measured = self.measure(&zms, &group, &mut loss_check, &mut interrupt, show_progress).await;
        let _ = zms.close(SHUTDOWN_TIMEOUT).await;
        measured
    }

    async fn check(&self, admin: &Admin, note: fn(&str)) -> Result<GroupMeta, CommandError> {
        let (topic, group) = (&self.topic, &self.group);
        admin.topic(topic).await?;
        let meta = admin.group(group).await?;
        if meta.has_several_topics() {
            return Err(CommandError::Refused(format!(
                "group {group} has several topics, whose messages the check would consume; add a dedicated \
                 group with `{}`",
                zmsctl!("group add <group> --topic {}", topic)
            )));
        }
        if meta.topic != *topic {
            let bound = meta.topic;
            return Err(CommandError::Refused(format!(
                "group {group} reads topic {bound}, not {topic}; add a dedicated group with `{}`",
                zmsctl!("group add <group> --topic {}", topic)
            )));
        }
        let members = admin.members(group).await?.len();
        if members > 0 {
            return Err(CommandError::Refused(format!(
                "group {group} has {}, whose messages would be counted as lost; use a dedicated \
                 topic and group, as `zmsctl verify --help` shows",
                plural(members, "other member")
            )));
        }
        if meta.suspend {
            note(&format!(
                "warning: group {group} is suspended; unless it is resumed during this run, its next consumer will \
                 receive the probes"
            ));
        }
        Ok(meta)
    }

    async fn measure<P>(
        &self,
        zms: &Zms,
        group: &GroupMeta,
        loss_check: &mut LossCheck<'_>,
        interrupt: &mut Interrupt,
        show_progress: impl FnOnce(&Arc<RunState>) -> P,
    ) -> Result<(Summary, Duration), CommandError> {
        // A broadcast consumer does not commit the group's offsets.
        let allows_foreign = self.force || group.broadcast;
        let guard = CommitGuard::new(allows_foreign);
        let state = Arc::new(RunState { tracker: Mutex::new(ProbeTracker::new(guard::run_name())), guard });
        let subscription = self.subscribe(zms, group, Arc::clone(&state)).await?;
        self.join(&subscription, interrupt).await?;
        if !allows_foreign && !group.suspend {
            // Reading the backlog first keeps probes out of a topic on which the run will be refused.
            tokio::select! {
                () = loss_check.backlog_read(&subscription) => {}
                () = state.guard.rejected() => {}
                () = interrupt.received() => return Err(unfinished("interrupted; nothing was sent".to_owned())),
            }
            state.guard.check(self, 0)?;
        }

        let started = Instant::now();
        let progress = show_progress(&state);
        let producer = zms.producer(self.topic.as_str()).await?;
        let exchange = async {
            self.send(&producer, &state).await;
            self.wait(&state, loss_check).await;
        };
        tokio::select! {
            () = exchange => {}
            () = state.guard.rejected() => {}
            () = interrupt.received() => {}
        }
        drop(progress);
        let elapsed = started.elapsed();
        // Commits the handled probes, so that the next run does not receive them again.
        let _ = subscription.shutdown(SHUTDOWN_TIMEOUT).await;
        loss_check.run(&state).await;
        let summary = state.tracker.lock().summary();
        if summary.sent < self.count || summary.unfinished > 0 {
            state.guard.check(self, summary.sent)?;
        }
        Ok((summary, elapsed))
    }

    async fn subscribe(
        &self,
        zms: &Zms,
        group: &GroupMeta,
        state: Arc<RunState>,
    ) -> Result<Subscription, CommandError> {
        // A retry policy from the environment could skip a message that has to stay unread.
        let mut subscriber = zms.subscribe(self.group.as_str()).retry(RetryPolicy::new());
        if group.broadcast {
            // Stays in broadcast mode even if the group's entry changes during the run.
            subscriber = subscriber.broadcast();
        }
        Ok(subscriber.handle(move |delivery| std::future::ready(state.handle(&delivery))).await?)
    }

    async fn join(&self, subscription: &Subscription, interrupt: &mut Interrupt) -> Result<(), CommandError> {
        let group = &self.group;
        tokio::select! {
            ready = subscription.ready() => Ok(ready?),
            () = sleep(self.timeout) => {
                let inspection = subscription.inspect();
                let failure = inspection.failure.as_deref();
                let reason = escaped(failure.unwrap_or("timed out waiting for an assignment"));
                let cluster = inspection.cluster;
                Err(unfinished(format!("cannot join group {group} on cluster {cluster}: {reason}; nothing was sent")))
            }
            () = interrupt.received() => Err(unfinished("interrupted; nothing was sent".to_owned())),
        }
    }

    /// Sends all probes. If the future is dropped, the sends in flight still record their results.
    async fn send(&self, producer: &Producer, state: &Arc<RunState>) {
        let run = state.tracker.lock().run().to_owned();
        let window = Arc::new(Semaphore::new(MAX_IN_FLIGHT));
        let mut pace = self.rate.map(|rate| {
            let mut pace = interval(Duration::from_secs(1) / rate);
            pace.set_missed_tick_behavior(MissedTickBehavior::Burst);
            pace
        });
        for index in 0..self.count {
            if let Some(pace) = &mut pace {
                pace.tick().await;
            }
            // The semaphore is never closed.
            let Ok(permit) = Arc::clone(&window).acquire_owned().await else { return };
            let (key, number) = (format!("key-{}", index % self.keys), index / self.keys);
            state.tracker.lock().sent(&key, number);
            let message = Message::new(stamp(&run, number)).key(key.clone());
            let results = Arc::clone(state);
            let on_sent = move |result| {
                results.on_sent(&key, number, result);
                drop(permit);
            };
            producer.send_with(message, on_sent).await;
        }
    }

    /// Waits until every acknowledged probe is handled or lost, or the timeout expires.
    async fn wait(&self, state: &RunState, loss_check: &mut LossCheck<'_>) {
        let mut seen = state.tracker.lock().progress();
        let (mut advanced, mut acknowledged) = (Instant::now(), Instant::now());
        let mut checked = advanced;
        loop {
            let now = state.tracker.lock().progress();
            if now.in_flight == 0 && now.outstanding == 0 {
                return sleep(DUPLICATE_WAIT).await;
            }
            if now.in_flight > 0 {
                // Each send has its own timeout, so this one starts at the last result.
                acknowledged = Instant::now();
            }
            if now != seen {
                (seen, advanced) = (now, Instant::now());
            }
            if acknowledged.elapsed() >= self.timeout {
                return;
            }
            if advanced.elapsed() >= STALL_INTERVAL && checked.elapsed() >= STALL_INTERVAL {
                loss_check.run(state).await;
                checked = Instant::now();
            }
            sleep(POLL_INTERVAL).await;
        }
    }
}

fn unfinished(message: String) -> CommandError {
    CommandError::WithCode { message, code: Exit::NotConsumed }
}

/// The state that the handler, the send callbacks and the command share.
pub(crate) struct RunState {
    tracker: Mutex<ProbeTracker>,
    guard: CommitGuard,
}

impl RunState {
    pub(crate) fn progress(&self) -> Progress {
        self.tracker.lock().progress()
    }

    fn handle(&self, delivery: &Delivery) -> Outcome {
        if !self.guard.admit(delivery) {
            return LEAVE_UNREAD;
        }
        let position = Position {
            cluster: delivery.cluster().to_string(),
            partition: delivery.partition(),
            offset: delivery.offset(),
        };
        let (key, payload) = (delivery.key().unwrap_or_default(), delivery.payload().unwrap_or_default());
        self.tracker.lock().handled(key, payload, position);
        Outcome::Done
    }

    fn on_sent(&self, key: &str, number: u64, result: Result<Receipt, SendError>) {
        let mut tracker = self.tracker.lock();
        match result {
            Ok(receipt) => {
                let position = Position {
                    cluster: receipt.cluster.to_string(),
                    partition: receipt.partition,
                    // A retry that the broker deduplicated has no offset. Such a probe is never counted as lost.
                    offset: receipt.offset.unwrap_or(i64::MAX),
                };
                tracker.acknowledged(key, number, position);
            }
            Err(error) => {
                let may_have_arrived = error.outcome() == SendOutcome::Unknown;
                tracker.failed(key, number, may_have_arrived, error.to_string());
            }
        }
    }
}
