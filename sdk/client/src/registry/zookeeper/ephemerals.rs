//! Spreads ephemeral nodes over several sessions.
//!
//! The end of a session is one transaction that lists the paths of all its nodes. Servers write it whatever
//! its size, but cannot read more than 2 MiB back, and then neither serve nor start (ZOOKEEPER-4306).

use std::{collections::HashMap, sync::Arc};

use parking_lot::Mutex;
use tokio::sync::{Notify, watch};

use super::{
    error::{translate, unavailable},
    requests::RequestSender,
};
use crate::registry::port::RegistryError;

/// The most bytes of paths in one session: half of the default `jute.maxbuffer`.
const SESSION_BYTES: usize = 512 * 1024;
/// The transaction also holds the length of each path.
const PATH_OVERHEAD: usize = 4;

/// The session of each node that may exist in one epoch.
#[derive(Default)]
pub(super) struct Owners {
    sessions: HashMap<String, usize>,
    bytes: Vec<usize>,
}

impl Owners {
    fn assign(&mut self, path: &str, size: usize) -> usize {
        *self.sessions.entry(path.to_owned()).or_insert_with(|| {
            let free = self.bytes.iter().position(|used| *used == 0 || used + size <= SESSION_BYTES);
            let session = free.unwrap_or(self.bytes.len());
            self.bytes.resize(self.bytes.len().max(session + 1), 0);
            self.bytes[session] += size;
            session
        })
    }

    fn release(&mut self, path: &str, size: usize) {
        if let Some(session) = self.sessions.remove(path) {
            self.bytes[session] -= size;
        }
    }
}

/// Registers nodes while all sessions are connected. The first session also serves every other request.
pub(super) struct Ephemerals {
    owners: Arc<Mutex<Owners>>,
    /// Empty once a connection has ended.
    pub(super) senders: watch::Sender<Vec<Arc<RequestSender>>>,
    demand: Notify,
}

impl Ephemerals {
    pub(super) fn new(owners: Arc<Mutex<Owners>>, senders: Vec<Arc<RequestSender>>) -> Self {
        Self { owners, senders: watch::Sender::new(senders), demand: Notify::new() }
    }

    pub(super) async fn register(&self, path: &str, data: &[u8]) -> Result<u64, RegistryError> {
        let first = self.sender(0).await?;
        let session = self.owners.lock().assign(path, size(&first, path));
        self.demand.notify_one();
        let epoch = self.sender(session).await?.register(path, data).await?;
        if session > 0 {
            // A client must read what was written before it registered, but its first session may use a
            // server that lags.
            first.client.sync("/").await.map_err(|error| translate(path, error))?;
        }
        Ok(epoch)
    }

    /// Uses the node's own session, so that the request follows a creation that is still in flight.
    pub(super) async fn unregister(&self, path: &str) -> Result<(), RegistryError> {
        let session = self.owners.lock().sessions.get(path).copied().unwrap_or(0);
        let sender = self.sender(session).await?;
        sender.unregister(path).await?;
        self.owners.lock().release(path, size(&sender, path));
        Ok(())
    }

    /// Waits until a node needs a session that does not exist yet.
    pub(super) async fn session_needed(&self) {
        while self.owners.lock().bytes.len() <= self.senders.borrow().len() {
            self.demand.notified().await;
        }
    }

    async fn sender(&self, session: usize) -> Result<Arc<RequestSender>, RegistryError> {
        let mut senders = self.senders.subscribe();
        let senders = senders.wait_for(|senders| senders.is_empty() || senders.len() > session).await;
        senders
            .ok()
            .and_then(|it| it.get(session).cloned())
            .ok_or_else(|| unavailable("the connection was lost"))
    }
}

fn size(sender: &RequestSender, path: &str) -> usize {
    sender.client.path().len() + path.len() + PATH_OVERHEAD
}
