//! The watches of one connection, all armed and served by one task.
//!
//! The library sends `removeWatches` for a watcher that is dropped before it fires, and `ZooKeeper` 3.4 answers that request
//! by closing the connection. The task therefore owns every watcher, and every request that returns one, so that cancelling
//! a call drops neither.

use std::{
    collections::HashSet,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use futures_util::stream::{FuturesUnordered, StreamExt};
use tokio::sync::{mpsc, oneshot};
use zookeeper_client::{Client, Error, EventType, OneshotWatcher, Stat};

use crate::registry::listeners::Listeners;

/// The limit on requests in flight, and on queued ones. Further callers wait.
const MAX_REQUESTS: usize = 64;

/// The side of the callers. Bookkeeping ends with the connection: callers read again after it.
pub(super) struct Watches {
    armed: Armed,
    requests: mpsc::Sender<WatchRequest>,
}

/// The state of a node when its watch was armed.
pub(super) enum WatchedNode {
    Found(Vec<u8>, Stat),
    Missing,
    /// The watch is armed, but the caller still has to read the node.
    Unread,
}

struct WatchRequest {
    /// The task has no client of its own, which would keep the session open.
    client: Client,
    path: String,
    reply: oneshot::Sender<Result<WatchedNode, Error>>,
}

impl Watches {
    /// The callers' side, and the task's future. The future ends when its connection's events do.
    pub(super) fn new(listeners: Arc<Listeners>) -> (Self, impl Future<Output = ()> + Send + 'static) {
        let (requests, queue) = mpsc::channel(MAX_REQUESTS);
        let armed = Armed::default();
        let pump = pump(queue, armed.clone(), listeners);
        (Self { armed, requests }, pump)
    }

    /// Arms a watch unless an event for `path` is still to come. An event that is on its way counts: it reaches the
    /// listeners after this check, so they read the node again.
    pub(super) async fn arm(&self, client: &Client, path: &str) -> Result<WatchedNode, Error> {
        if self.armed.lock().contains(path) {
            return Ok(WatchedNode::Unread);
        }
        let (reply, response) = oneshot::channel();
        let request = WatchRequest { client: client.clone(), path: path.to_owned(), reply };
        self.requests.send(request).await.map_err(|_| Error::ConnectionLoss)?;
        response.await.unwrap_or(Err(Error::ConnectionLoss))
    }
}

impl WatchRequest {
    async fn send(&self) -> Result<(WatchedNode, OneshotWatcher), Error> {
        match self.client.get_and_watch_data(&self.path).await {
            Ok((data, stat, watcher)) => Ok((WatchedNode::Found(data, stat), watcher)),
            Err(Error::NoNode) => {
                // The node may be created between the two requests.
                let (stat, watcher) = self.client.check_and_watch_stat(&self.path).await?;
                Ok((stat.map_or(WatchedNode::Missing, |_| WatchedNode::Unread), watcher))
            }
            Err(error) => Err(error),
        }
    }
}

/// Paths with a watcher that has not fired; bounded by the paths that callers ask for.
#[derive(Clone, Default)]
struct Armed(Arc<Mutex<HashSet<String>>>);

impl Armed {
    fn lock(&self) -> MutexGuard<'_, HashSet<String>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Arms watches and passes their events to the listeners. It disarms a path first, so that a listener can arm it again at once.
async fn pump(mut queue: mpsc::Receiver<WatchRequest>, armed: Armed, listeners: Arc<Listeners>) {
    let mut watchers = FuturesUnordered::new();
    let mut in_flight = FuturesUnordered::new();
    let mut is_open = true;
    // Requests hold clients. After the last client is gone, dropping a watcher sends nothing.
    while is_open || !in_flight.is_empty() {
        tokio::select! {
            request = queue.recv(), if is_open && in_flight.len() < MAX_REQUESTS => match request {
                Some(request) => in_flight.push(async move { (request.send().await, request) }),
                None => is_open = false,
            },
            Some((response, WatchRequest { path, reply, .. })) = in_flight.next() => {
                let node = response.map(|(node, watcher)| {
                    armed.lock().insert(path.clone());
                    watchers.push(async move { (path, watcher.changed().await) });
                    node
                });
                // The caller may have been cancelled.
                let _ = reply.send(node);
            }
            Some((path, event)) = watchers.next() => {
                if event.event_type == EventType::Session {
                    return;
                }
                // Concurrent callers leave several watchers on one path, which fire together.
                let was_armed = armed.lock().remove(&path);
                if was_armed {
                    for listener in listeners.live() {
                        listener.changed(&path);
                    }
                }
            }
        }
    }
}
