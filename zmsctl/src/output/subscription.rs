//! Prints the messages of a subscription.

use std::{sync::Arc, time::Duration};

use parking_lot::Mutex;
use tokio::{
    sync::Notify,
    time::{Instant, interval, sleep_until},
};
use zms_core::text::escaped;
use zms_sdk_client::{
    Delivery, Outcome, RetryPolicy, Subscriber, Subscription, Zms,
    engine::Record,
    status::{Inspection, PersistentFailureKind, State},
};

use crate::{
    context::{Context, Output},
    error::CommandError,
    ops::LEAVE_UNREAD,
    output::{
        message::{record_json, record_text},
        print::{self, StdoutError, note},
        view::View,
    },
    signal::Interrupt,
    text::plural,
};

/// The time allowed for finishing the handler, committing and leaving the group.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(10);
/// How often the subscription is checked for new problems.
const STATUS_INTERVAL: Duration = Duration::from_secs(2);

/// Prints the messages of a subscription, for `consume` and `topic tail`.
pub(crate) struct Printing {
    /// The group or topic, for error messages.
    pub(crate) subject: String,
    /// The subscription joins a group and commits.
    pub(crate) is_member: bool,
    pub(crate) max: Option<u64>,
    pub(crate) timeout: Option<Duration>,
}

impl Printing {
    pub(crate) async fn run(
        &self,
        context: &Context,
        interrupt: &mut Interrupt,
        subscribe: impl FnOnce(&Zms) -> Subscriber,
    ) -> Result<View, CommandError> {
        let zms = context.zms().await?;
        let printed = self.print(subscribe(&zms), context, interrupt).await;
        let _ = zms.close(SHUTDOWN_TIMEOUT).await;
        printed.map(|()| View::Printed)
    }

    async fn print(
        &self,
        subscriber: Subscriber,
        context: &Context,
        interrupt: &mut Interrupt,
    ) -> Result<(), CommandError> {
        let output = context.output();
        let printer = Arc::new(Printer::new(output, self.max));
        let handler = Arc::clone(&printer);
        let subscriber = subscriber.workers(1).retry(RetryPolicy::new());
        let subscription = subscriber.handle_blocking(move |delivery| handler.print(&delivery)).await?;

        let ended = self.wait_until_done(&subscription, &printer, context.timeout(), interrupt).await;
        let shutdown = subscription.shutdown(SHUTDOWN_TIMEOUT).await;
        let count = plural(printer.state.lock().printed, "message");
        if output == Output::Table {
            note(&format!("{count} printed"));
        }
        ended?;
        printer.outcome()?;
        match shutdown {
            Err(error) if self.is_member => {
                Err(CommandError::Other(format!("{error}; some printed messages will be redelivered")))
            }
            _ => Ok(()),
        }
    }

    async fn wait_until_done(
        &self,
        subscription: &Subscription,
        printer: &Printer,
        join_timeout: Duration,
        interrupt: &mut Interrupt,
    ) -> Result<(), CommandError> {
        let mut status_tick = interval(STATUS_INTERVAL);
        let mut failures = subscription.failures();
        let mut notices = Notices::default();
        let mut is_joining = true;
        loop {
            // Brokers delay the first assignment of an empty group, by 3 s unless configured otherwise.
            let timeout =
                self.timeout.map(|timeout| if is_joining { timeout.max(join_timeout) } else { timeout });
            let idle = timeout.map(|timeout| printer.state.lock().last_activity + timeout);
            tokio::select! {
                Ok(()) = subscription.ready(), if is_joining => {
                    is_joining = false;
                    printer.state.lock().last_activity = Instant::now();
                    if !self.is_member && printer.output == Output::Table {
                        note(&format!("reading {} on cluster {}", self.subject, subscription.inspect().cluster));
                    }
                }
                () = printer.ended.notified() => return Ok(()),
                () = interrupt.received() => return Ok(()),
                () = sleep_until(idle.unwrap_or_else(Instant::now)), if idle.is_some() => {
                    if printer.state.lock().last_activity + timeout.unwrap_or_default() <= Instant::now() {
                        return self.check_joined(&subscription.inspect());
                    }
                }
                Some(failure) = failures.next() => {
                    if self.is_harmless(&failure.reason) {
                        continue;
                    }
                    // The SDK replaces a failed client, and a topic may yet be created. The rest needs an
                    // operator.
                    if failure.kind != PersistentFailureKind::Fatal && failure.kind != PersistentFailureKind::UnknownTopic {
                        let (subject, cluster) = (&self.subject, failure.cluster);
                        let reason = escaped(&failure.reason);
                        return Err(CommandError::Refused(format!("{subject} on cluster {cluster}: {reason}")));
                    }
                }
                _ = status_tick.tick() => {
                    let mut inspection = subscription.inspect();
                    inspection.failure.take_if(|reason| self.is_harmless(reason));
                    notices.update(&inspection);
                }
            }
        }
    }

    /// librdkafka looks up the coordinator of any `group.id`, but a reader that neither joins nor commits
    /// does not need it.
    fn is_harmless(&self, failure: &str) -> bool {
        !self.is_member && failure.contains("GroupAuthorizationFailed")
    }

    /// Fails if the consumer never joined or a partition never started, so that an unreachable cluster does
    /// not look like an idle topic.
    fn check_joined(&self, inspection: &Inspection) -> Result<(), CommandError> {
        let is_stalled =
            inspection.failure.is_some() && inspection.partitions.iter().any(|it| it.position.is_none());
        if inspection.counts.assignments > 0 && !is_stalled {
            return Ok(());
        }
        let cluster = &inspection.cluster;
        let reason = escaped(inspection.failure.as_deref().unwrap_or("timed out waiting for an assignment"));
        let (verb, subject) = (if self.is_member && !is_stalled { "join" } else { "read" }, &self.subject);
        Err(CommandError::Unavailable(format!("cannot {verb} {subject} on cluster {cluster}: {reason}")))
    }
}

/// Prints each problem of the subscription once.
#[derive(Default)]
struct Notices {
    failure: Option<String>,
    idle: bool,
}

impl Notices {
    fn update(&mut self, inspection: &Inspection) {
        if inspection.failure.is_some() && inspection.failure != self.failure {
            self.failure.clone_from(&inspection.failure);
            let failure = inspection.failure.as_deref().unwrap_or_default();
            note(&format!("waiting for cluster {}: {failure}", inspection.cluster));
        }
        let is_unassigned = inspection.state == State::Running && inspection.partitions.is_empty();
        if is_unassigned && !self.idle {
            note("all partitions are assigned to other members; waiting for a rebalance");
        }
        self.idle = is_unassigned;
    }
}

/// Prints deliveries until `max` is reached or stdout fails.
struct Printer {
    output: Output,
    max: Option<u64>,
    state: Mutex<PrinterState>,
    ended: Notify,
}

struct PrinterState {
    printed: u64,
    ended: bool,
    write_error: Option<StdoutError>,
    last_activity: Instant,
}

impl Printer {
    fn new(output: Output, max: Option<u64>) -> Self {
        let state =
            PrinterState { printed: 0, ended: false, write_error: None, last_activity: Instant::now() };
        Self { output, max, state: Mutex::new(state), ended: Notify::new() }
    }

    /// Runs on the subscription's only worker. The line is flushed before the message can be committed.
    fn print(&self, delivery: &Delivery) -> Outcome {
        if self.state.lock().ended {
            return LEAVE_UNREAD;
        }
        // Written outside the lock, so that a slow pipe does not block the command's main loop.
        let record = Record {
            partition: delivery.partition(),
            offset: delivery.offset(),
            timestamp_ms: delivery.timestamp_ms(),
            key: delivery.key(),
            payload: delivery.payload(),
            headers: delivery.stored_headers(),
        };
        let (cluster, topic) = (delivery.cluster(), delivery.topic());
        let line = print::line(
            self.output,
            || record_text(cluster, &record),
            || record_json(cluster, topic, &record),
        );
        let mut state = self.state.lock();
        state.last_activity = Instant::now();
        let outcome = match line {
            Ok(()) => {
                state.printed += 1;
                state.ended = Some(state.printed) == self.max;
                Outcome::Done
            }
            Err(write_error) => {
                state.ended = true;
                state.write_error = Some(write_error);
                LEAVE_UNREAD
            }
        };
        if state.ended {
            self.ended.notify_one();
        }
        outcome
    }

    fn outcome(&self) -> Result<(), CommandError> {
        self.state.lock().write_error.as_ref().map_or(Ok(()), StdoutError::outcome)
    }
}
