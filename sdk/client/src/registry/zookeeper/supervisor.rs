//! The task that owns the session. It reconnects, publishes the session state and closes the session on shutdown.

use std::{sync::Arc, time::Instant};

use arc_swap::ArcSwapOption;
use futures_util::future::{join_all, select_all};
use parking_lot::Mutex;
use tokio::sync::watch;
use tracing::{debug, info, warn};
use zms_core::text::escaped;
use zookeeper_client::SessionInfo;

use super::{
    connection::{ConnectError, Connection},
    ephemerals::{Ephemerals, Owners},
    error::unavailable,
    options::ZooKeeperOptions,
    reconnect::ReconnectBackoff,
    requests::RequestSender,
};
use crate::registry::{
    listeners::Listeners,
    port::{RegistryError, Session, SessionState},
};

/// The state shared by the client handle and the supervisor.
#[derive(Default)]
pub(super) struct SessionShared {
    /// The current connection, if any.
    pub(super) sender: ArcSwapOption<RequestSender>,
    pub(super) ephemerals: ArcSwapOption<Ephemerals>,
    pub(super) session: watch::Sender<Session>,
    /// The error of the last connection attempt, if it failed.
    pub(super) failure: watch::Sender<Option<RegistryError>>,
    pub(super) listeners: Arc<Listeners>,
}

/// Runs until `stop` is set or its sender is dropped.
pub(super) struct Supervisor {
    options: ZooKeeperOptions,
    shared: Arc<SessionShared>,
    /// The sessions to resume.
    sessions: Vec<SessionInfo>,
    owners: Arc<Mutex<Owners>>,
    epoch: u64,
    backoff: ReconnectBackoff,
}

impl Supervisor {
    pub(super) fn new(options: ZooKeeperOptions, shared: Arc<SessionShared>) -> Self {
        Self {
            options,
            shared,
            sessions: Vec::new(),
            owners: Arc::default(),
            epoch: 0,
            backoff: ReconnectBackoff::default(),
        }
    }

    pub(super) async fn run(mut self, mut stop: watch::Receiver<bool>) {
        loop {
            let mut connections = tokio::select! {
                biased;
                () = stopped(&mut stop) => break,
                connections = self.establish() => connections,
            };
            let since = Instant::now();
            let ephemerals = self.publish(&connections);
            let is_stopped = tokio::select! {
                biased;
                () = stopped(&mut stop) => true,
                () = self.serve(&mut connections, &ephemerals) => false,
            };
            self.withdraw();
            if is_stopped {
                // `Disconnected` would report an outage. `Closed` follows once the sessions have ended.
                self.end_sessions(connections).await;
                break;
            }
            self.shared.session.send_modify(|session| session.state = SessionState::Disconnected);
            warn!(servers = %self.options.connect, "connection to ZooKeeper lost; reconnecting");
            self.sessions = join_all(connections.into_iter().map(Connection::detach)).await;
            self.backoff.connection_ended(since.elapsed());
        }
    }

    /// Adds sessions as they are needed, until a connection is lost.
    async fn serve(&self, connections: &mut Vec<Connection>, ephemerals: &Ephemerals) {
        loop {
            let lost = select_all(connections.iter_mut().map(|connection| Box::pin(connection.lost())));
            let added = tokio::select! {
                biased;
                _ = lost => return,
                added = async { ephemerals.session_needed().await; self.connect(None).await } => added,
            };
            ephemerals
                .senders
                .send_modify(|senders| senders.extend(added.iter().map(|it| it.sender.clone())));
            connections.extend(added);
            self.shared.failure.send_replace(None);
        }
    }

    /// Resumes all sessions. If one has expired, it ends the others and starts a new epoch.
    async fn establish(&mut self) -> Vec<Connection> {
        tokio::time::sleep(self.backoff.next_delay()).await;
        if !self.sessions.is_empty() {
            let resumed = join_all(self.sessions.iter().map(|session| self.connect(Some(session)))).await;
            let resumed: Vec<_> = resumed.into_iter().flatten().collect();
            if resumed.len() == self.sessions.len() {
                return resumed;
            }
            warn!(epoch = self.epoch, "ZooKeeper session expired; starting a new one");
            self.end_sessions(resumed).await;
        }
        self.epoch += 1;
        self.owners = Arc::default();
        Vec::from_iter(self.connect(None).await)
    }

    /// Connects, retrying indefinitely. Returns `None` only if `session` has expired.
    async fn connect(&self, session: Option<&SessionInfo>) -> Option<Connection> {
        let mut backoff = ReconnectBackoff::default();
        loop {
            tokio::time::sleep(backoff.next_delay()).await;
            let listeners = Arc::clone(&self.shared.listeners);
            match Connection::establish(&self.options, session, self.epoch, listeners).await {
                Ok(connection) => return Some(connection),
                Err(ConnectError::SessionExpired) if session.is_some() => return None,
                Err(ConnectError::SessionExpired) => {
                    self.failed(&unavailable("the new session expired immediately"));
                }
                Err(ConnectError::Failed(error)) => self.failed(&error),
            }
        }
    }

    async fn end_sessions(&self, connections: Vec<Connection>) {
        join_all(connections.into_iter().map(|it| it.end_session(self.options.request_timeout))).await;
    }

    /// Records a failed attempt. Only the first of an outage is logged as a warning.
    fn failed(&self, error: &RegistryError) {
        let is_first = self.shared.failure.send_replace(Some(error.clone())).is_none();
        if is_first {
            warn!(error = %escaped(&error), "cannot connect to ZooKeeper; retrying");
        } else {
            debug!(error = %escaped(&error), "cannot connect to ZooKeeper");
        }
    }

    fn publish(&self, connections: &[Connection]) -> Arc<Ephemerals> {
        let senders: Vec<_> = connections.iter().map(|connection| Arc::clone(&connection.sender)).collect();
        self.shared.sender.store(senders.first().cloned());
        let ephemerals = Arc::new(Ephemerals::new(Arc::clone(&self.owners), senders));
        self.shared.ephemerals.store(Some(Arc::clone(&ephemerals)));
        self.shared.failure.send_replace(None);
        self.shared.session.send_modify(|session| {
            session.state = SessionState::Connected;
            session.epoch = self.epoch;
            session.connection += 1;
        });
        info!(servers = %self.options.connect, epoch = self.epoch, "connected to ZooKeeper");
        ephemerals
    }

    fn withdraw(&self) {
        self.shared.sender.store(None);
        if let Some(ephemerals) = self.shared.ephemerals.swap(None) {
            ephemerals.senders.send_replace(Vec::new());
        }
    }
}

/// Publishes `Closed` however the task ends, so that no caller waits forever.
impl Drop for Supervisor {
    fn drop(&mut self) {
        self.withdraw();
        self.shared.session.send_modify(|session| session.state = SessionState::Closed);
    }
}

async fn stopped(stop: &mut watch::Receiver<bool>) {
    // An error means that the handle was dropped without being closed.
    let _ = stop.wait_for(|stop| *stop).await;
}
