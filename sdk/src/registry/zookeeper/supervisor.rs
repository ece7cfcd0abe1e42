//! The task that owns the session. It reconnects, publishes the session state and closes the session on shutdown.

use std::{sync::Arc, time::Instant};

use arc_swap::ArcSwapOption;
use tokio::sync::watch;
use tracing::{debug, info, warn};
use zookeeper_client::SessionInfo;

use super::{
    connection::{ConnectError, Connection},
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
    pub(super) session: watch::Sender<Session>,
    /// The error of the last connection attempt, if it failed.
    pub(super) failure: watch::Sender<Option<RegistryError>>,
    pub(super) listeners: Arc<Listeners>,
}

/// Runs until `stop` is set or its sender is dropped.
pub(super) struct Supervisor {
    options: ZooKeeperOptions,
    shared: Arc<SessionShared>,
    /// The session to resume.
    session: Option<SessionInfo>,
    epoch: u64,
    backoff: ReconnectBackoff,
}

impl Supervisor {
    pub(super) fn new(options: ZooKeeperOptions, shared: Arc<SessionShared>) -> Self {
        Self { options, shared, session: None, epoch: 0, backoff: ReconnectBackoff::default() }
    }

    pub(super) async fn run(mut self, mut stop: watch::Receiver<bool>) {
        loop {
            let mut connection = tokio::select! {
                biased;
                () = stopped(&mut stop) => break,
                connection = self.establish() => connection,
            };
            let since = Instant::now();
            self.publish(&connection);
            let is_stopped = tokio::select! {
                biased;
                () = stopped(&mut stop) => true,
                () = connection.lost() => false,
            };
            self.shared.sender.store(None);
            if is_stopped {
                // `Disconnected` would report an outage. `Closed` follows once the session has ended.
                connection.end_session(self.options.request_timeout).await;
                break;
            }
            self.shared.session.send_modify(|session| session.state = SessionState::Disconnected);
            warn!(servers = %self.options.connect, "connection to ZooKeeper lost; reconnecting");
            self.session = Some(connection.detach().await);
            self.backoff.connection_ended(since.elapsed());
        }
    }

    /// Connects, retrying indefinitely.
    async fn establish(&mut self) -> Connection {
        loop {
            tokio::time::sleep(self.backoff.next_delay()).await;
            let epoch = if self.session.is_some() { self.epoch } else { self.epoch + 1 };
            let listeners = Arc::clone(&self.shared.listeners);
            match Connection::establish(&self.options, self.session.as_ref(), epoch, listeners).await {
                Ok(connection) => {
                    self.epoch = epoch;
                    return connection;
                }
                Err(ConnectError::SessionExpired) => {
                    if self.session.take().is_some() {
                        warn!(epoch = self.epoch, "ZooKeeper session expired; starting a new one");
                    } else {
                        self.failed(&unavailable("the new session expired immediately"));
                    }
                }
                Err(ConnectError::Failed(error)) => self.failed(&error),
            }
        }
    }

    /// Records a failed attempt. Only the first of an outage is logged as a warning.
    fn failed(&self, error: &RegistryError) {
        let is_first = self.shared.failure.send_replace(Some(error.clone())).is_none();
        if is_first {
            warn!(%error, "cannot connect to ZooKeeper; retrying");
        } else {
            debug!(%error, "cannot connect to ZooKeeper");
        }
    }

    fn publish(&self, connection: &Connection) {
        self.shared.sender.store(Some(Arc::clone(&connection.sender)));
        self.shared.failure.send_replace(None);
        self.shared.session.send_modify(|session| {
            session.state = SessionState::Connected;
            session.epoch = self.epoch;
            session.connection += 1;
        });
        info!(servers = %self.options.connect, epoch = self.epoch, "connected to ZooKeeper");
    }
}

/// Publishes `Closed` however the task ends, so that no caller waits forever.
impl Drop for Supervisor {
    fn drop(&mut self) {
        self.shared.sender.store(None);
        self.shared.session.send_modify(|session| session.state = SessionState::Closed);
    }
}

async fn stopped(stop: &mut watch::Receiver<bool>) {
    // An error means that the handle was dropped without being closed.
    let _ = stop.wait_for(|stop| *stop).await;
}
