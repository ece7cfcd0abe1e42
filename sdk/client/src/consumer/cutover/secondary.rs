//! Runs the second client of a migration in its own poll loop.

use std::{
    io, mem,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::SeqCst},
    },
    thread,
    time::{Duration, Instant},
};

use crossbeam_channel::{Receiver, RecvTimeoutError, bounded};
use parking_lot::Mutex;
use zms_core::{metadata::name::ClusterName, routing::cutover::ClientTarget};

use super::client::{ClientDriver, ClientState};
use crate::consumer::{
    control::{context::SubscriptionContext, stop::StopDeadline},
    member::close::ClosingClients,
    partition::assigned::AssignedPartitions,
    scheduler::{self, Sleeper, Wakeup},
};

/// How long a secondary may take to close after its handle is dropped.
const DROP_TIMEOUT: Duration = Duration::from_secs(10);

/// The handle of the secondary's poll loop. A stop request on its context makes it commit and leave its cluster.
pub(super) struct SecondaryConsumer {
    pub(super) cluster: ClusterName,
    pub(super) context: Arc<SubscriptionContext>,
    commands: Arc<Mutex<Commands>>,
    exit: Receiver<Exit>,
    has_panicked: Arc<AtomicBool>,
}

/// Tells the primary's poll loop that the secondary's has panicked.
struct PanicGuard {
    has_panicked: Arc<AtomicBool>,
    wakeup: Arc<Wakeup>,
}

impl Drop for PanicGuard {
    fn drop(&mut self) {
        if thread::panicking() {
            self.has_panicked.store(true, SeqCst);
            self.wakeup.notify();
        }
    }
}

/// The commands that the poll loop has not seen yet.
#[derive(Default)]
struct Commands {
    target: Option<ClientTarget>,
    rejoin: bool,
    recall: bool,
}

/// How the secondary's poll loop has ended.
pub(super) enum Exit {
    /// It has handed over its client, and the earlier ones that are still closing.
    Recalled(Box<ClientState>, ClosingClients),
    /// It has closed its client, with this many handlers still running.
    Closed(usize),
}

impl SecondaryConsumer {
    /// Starts the poll loop, which applies `target` before its first poll.
    pub(super) fn start(
        primary: &ClientDriver,
        state: ClientState,
        target: ClientTarget,
    ) -> io::Result<Self> {
        let client = primary.for_secondary(state.route());
        client.adopt(&state);
        let (context, cluster) = (Arc::clone(&client.context), state.route().cluster.name.clone());
        let commands = Arc::new(Mutex::new(Commands { target: Some(target), ..Commands::default() }));
        let (sender, exit) = bounded(1);
        let received = Arc::clone(&commands);
        let has_panicked = Arc::new(AtomicBool::new(false));
        let wakeup = &context.shared.wakeup;
        let guard = PanicGuard { has_panicked: Arc::clone(&has_panicked), wakeup: Arc::clone(wakeup) };
        scheduler::spawn(wakeup, |sleeper| async move {
            let _guard = guard;
            let context = Arc::clone(&client.context);
            let exit = run(client, state, &received, sleeper).await;
            context.seeks.close();
            // If the handle is gone, the result is dropped, and a recalled client closes in the background.
            drop(sender.send(exit));
        })?;
        Ok(Self { cluster, context, commands, exit, has_panicked })
    }

    /// Applies a new route and placement on the same cluster.
    pub(super) fn update(&self, target: ClientTarget, rejoin: bool) {
        let mut commands = self.commands.lock();
        commands.target = Some(target);
        commands.rejoin |= rejoin;
        drop(commands);
        self.context.shared.wakeup.notify();
    }

    /// Asks the poll loop to hand over its client, after it has applied the last update.
    pub(super) fn recall(&self) {
        self.commands.lock().recall = true;
        self.context.shared.wakeup.notify();
    }

    pub(super) fn has_panicked(&self) -> bool {
        self.has_panicked.load(SeqCst)
    }

    /// Waits for the poll loop to end. Returns `None` after `timeout`.
    pub(super) fn wait(&self, timeout: Duration) -> Option<Exit> {
        match self.exit.recv_timeout(timeout) {
            Err(RecvTimeoutError::Timeout) => None,
            result => Some(result.unwrap_or(Exit::Closed(0))),
        }
    }

    /// Waits until `deadline` for the client to close. Returns the number of handlers still running.
    pub(super) fn join(self, deadline: Instant) -> usize {
        match self.wait(deadline.saturating_duration_since(Instant::now())) {
            Some(Exit::Closed(running)) => running,
            Some(Exit::Recalled(..)) | None => 0,
        }
    }
}

impl Drop for SecondaryConsumer {
    /// Stops the poll loop even if the primary's has panicked. An earlier deadline stays in force.
    fn drop(&mut self) {
        self.context.stop.request(StopDeadline::after(DROP_TIMEOUT));
    }
}

async fn run(
    mut client: ClientDriver,
    mut state: ClientState,
    commands: &Mutex<Commands>,
    sleeper: Sleeper,
) -> Exit {
    let mut reported = None;
    while client.context.stop.deadline().is_none() {
        let Commands { target, rejoin, recall } = mem::take(&mut *commands.lock());
        if let Some(ClientTarget { route, placement }) = target {
            let route = client.defer_new_settings(&state, route, false);
            state = client.update(state, ClientTarget { route, placement }, rejoin);
        }
        if recall {
            return Exit::Recalled(Box::new(state), client.closing);
        }
        let route = Arc::clone(state.route());
        state = client.poll(state, &route, false);
        if let Some(route) = client.poll_settings(&state) {
            let target = ClientTarget { route, ..state.target().clone() };
            state = client.update(state, target, false);
        }
        // The primary's poll loop acknowledges this client's assignment and commits.
        let shared = &client.context.shared;
        let progress =
            Some((state.assigned().map(AssignedPartitions::revision), shared.stats.commits.value()));
        if mem::replace(&mut reported, progress) != progress {
            shared.wakeup.notify();
        }
        let due = client.next_poll(&state);
        sleeper.sleep_until(due).await;
    }
    Exit::Closed(client.close(state))
}
