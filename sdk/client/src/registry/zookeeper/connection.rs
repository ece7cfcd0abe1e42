//! The lifecycle of one connection and its background tasks.

use std::{sync::Arc, time::Duration};

use tokio::{task::JoinHandle, time::timeout};
use zookeeper_client::{Error, SessionInfo, SessionState, StateWatcher};

use super::{
    capture::capture,
    error::{translate, unavailable},
    options::ZooKeeperOptions,
    requests::RequestSender,
    watches::Watches,
};
use crate::registry::{listeners::Listeners, port::RegistryError};

/// One connection of one session.
pub(super) struct Connection {
    pub(super) sender: Arc<RequestSender>,
    session: SessionInfo,
    states: StateWatcher,
    tasks: Tasks,
}

/// An error from a connection attempt.
pub(super) enum ConnectError {
    /// The session to resume has expired.
    SessionExpired,
    Failed(RegistryError),
}

impl Connection {
    /// Connects, and resumes `session` or starts a new one. Syncs with the leader before it returns, because the new
    /// server may lag behind the previous one.
    pub(super) async fn establish(
        options: &ZooKeeperOptions,
        session: Option<&SessionInfo>,
        epoch: u64,
        listeners: Arc<Listeners>,
    ) -> Result<Self, ConnectError> {
        let credentials = options.credentials.read().await.map_err(ConnectError::Failed)?;
        let (client, library) = capture(options.connect(&credentials, session)).await;
        let mut tasks = Tasks { library, watch_task: None };
        let client = client?;
        let states = client.state_watcher();
        let session = client.session().clone();

        let synced = timeout(options.request_timeout, client.sync("/")).await;
        if let Err(error) = synced.unwrap_or(Err(Error::Timeout)) {
            tasks.abort().await;
            return Err(ConnectError::new(options, error));
        }
        let (watches, watch_task) = Watches::new(listeners);
        tasks.watch_task = Some(tokio::spawn(watch_task));
        let sender = Arc::new(RequestSender::new(client, epoch, watches, options));
        Ok(Self { sender, session, states, tasks })
    }

    /// Waits until the connection is lost, the session expires or the watch task ends.
    pub(super) async fn lost(&mut self) {
        // The library may reconnect by itself before we notice, so any state change means that events may have been
        // missed.
        if self.states.peek_state() != SessionState::SyncConnected {
            return;
        }
        let Some(watch_task) = &mut self.tasks.watch_task else { return };
        tokio::select! {
            _ = self.states.changed() => {}
            _ = watch_task => self.tasks.watch_task = None,
        }
    }

    /// Drops the connection but keeps the session, and returns what is needed to resume it.
    pub(super) async fn detach(mut self) -> SessionInfo {
        self.tasks.abort().await;
        self.session
    }

    /// Closes the session, waiting at most `limit`. If that fails, the session expires on the server.
    pub(super) async fn end_session(self, limit: Duration) {
        let Self { sender, mut tasks, .. } = self;
        // The library closes the session when the last client handle is dropped; requests in flight hold handles too.
        // The watch task keeps its watchers until then, because on 3.4 removing one would close the connection and
        // leave the session open.
        drop(sender);
        let library = std::mem::take(&mut tasks.library);
        let stops: Vec<_> = library.iter().map(JoinHandle::abort_handle).collect();
        let ended = async {
            for task in library {
                // An error means that the task panicked, so it has ended too.
                let _ = task.await;
            }
        };
        let has_ended = timeout(limit, ended).await.is_ok();
        tasks.stop_watch_task().await;
        if !has_ended {
            stops.iter().for_each(tokio::task::AbortHandle::abort);
        }
    }
}

impl ConnectError {
    pub(super) fn new(options: &ZooKeeperOptions, error: Error) -> Self {
        let hint = if options.credentials.sasl.is_some() {
            " (older servers also close the connection for a wrong SASL password)"
        } else {
            ""
        };
        Self::Failed(match error {
            Error::SessionExpired => return Self::SessionExpired,
            Error::AuthFailed => options.credentials.refused(),
            Error::NoHosts => {
                unavailable(format!("no ZooKeeper can be reached at {}{hint}", options.connect))
            }
            Error::Timeout => unavailable(format!("no response from {}", options.connect)),
            error => translate("/", error),
        })
    }
}

struct Tasks {
    /// The client library's tasks. Aborting them drops the connection but keeps the session.
    library: Vec<JoinHandle<()>>,
    watch_task: Option<JoinHandle<()>>,
}

impl Tasks {
    async fn abort(&mut self) {
        self.stop_watch_task().await;
        for task in std::mem::take(&mut self.library) {
            task.abort();
            // Wait for the task: if the client were dropped first, the task would close the session.
            let _ = task.await;
        }
    }

    /// Must run before the library's tasks are stopped, because a watcher panics if it is polled without them.
    async fn stop_watch_task(&mut self) {
        if let Some(watch_task) = self.watch_task.take() {
            watch_task.abort();
            let _ = watch_task.await;
        }
    }
}

impl Drop for Tasks {
    fn drop(&mut self) {
        self.watch_task.iter().chain(&self.library).for_each(JoinHandle::abort);
    }
}
