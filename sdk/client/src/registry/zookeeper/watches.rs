//! The watches of one connection, all armed and served by one task.
//!
//! The library sends `removeWatches` for a watcher that is dropped before it fires, and `ZooKeeper` 3.4 answers that request
//! by closing the connection. The task therefore owns every watcher, and every request that returns one, so that cancelling
//! a call drops neither.

use std::{collections::HashSet, sync::Arc};

use futures_util::stream::{FuturesUnordered, StreamExt};
use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot};
use zookeeper_client::{Client, Error, EventType, OneshotWatcher, Stat};

use super::cache::{Cache, Part, Response};
use crate::registry::{listeners::Listeners, path::parent};

/// The limit on requests in flight, and on queued ones. Further callers wait.
const MAX_REQUESTS: usize = 256;

/// The handle through which callers set watches. All watches end with the connection.
pub(super) struct Watches {
    armed: Armed,
    cache: Arc<Cache>,
    requests: mpsc::Sender<WatchRequest>,
}

/// The state of a node when its watch was armed.
pub(super) enum WatchedNode {
    Found(Vec<u8>, Stat),
    Missing,
    /// The watch is armed, but the caller still has to read the node.
    Unread,
    Cached(Arc<Response>),
}

struct WatchRequest {
    /// The task has no client of its own, which would keep the session open.
    client: Client,
    path: String,
    /// Set if the watch serves the cache instead of the listeners.
    part: Option<Part>,
    reply: oneshot::Sender<Result<WatchedNode, Error>>,
}

impl Watches {
    /// Returns the handle and the future of the watch task, which ends with the connection.
    pub(super) fn new(listeners: Arc<Listeners>) -> (Self, impl Future<Output = ()> + Send + 'static) {
        let (requests, queue) = mpsc::channel(MAX_REQUESTS);
        let armed = Armed::default();
        let cache = Arc::<Cache>::default();
        let watch_task = watch_task(queue, armed.clone(), Arc::clone(&cache), listeners);
        (Self { armed, cache, requests }, watch_task)
    }

    /// Sets a watch unless one on `path` is still pending. That includes a watch whose event is in transit: the event
    /// reaches the listeners after this check, so they read the node again.
    pub(super) async fn arm(&self, client: &Client, path: &str) -> Result<WatchedNode, Error> {
        if self.armed.lock().contains(path) {
            return Ok(WatchedNode::Unread);
        }
        self.request(client, path, None).await
    }

    /// Reads a part of a node through the cache. Fails with [`Error::NoNode`] if the node does not exist.
    pub(super) async fn cached(
        &self,
        client: &Client,
        part: Part,
        path: &str,
    ) -> Result<Arc<Response>, Error> {
        if let Some(response) = self.cache.get(client, part, path).await {
            return Ok(response);
        }
        if self.cache.lacks(client, path).await {
            return Err(Error::NoNode);
        }
        if let WatchedNode::Cached(response) = self.request(client, path, Some(part)).await? {
            return Ok(response);
        }
        if let Some(parent) = parent(path) {
            // Without the parent's children, the next call asks again.
            let _ = Box::pin(self.cached(client, Part::Children, parent)).await;
        }
        Err(Error::NoNode)
    }

    async fn request(&self, client: &Client, path: &str, part: Option<Part>) -> Result<WatchedNode, Error> {
        let (reply, response) = oneshot::channel();
        let request = WatchRequest { client: client.clone(), path: path.to_owned(), part, reply };
        self.requests.send(request).await.map_err(|_| Error::ConnectionLoss)?;
        match response.await.unwrap_or(Err(Error::ConnectionLoss)) {
            Err(Error::NoNode) => Ok(WatchedNode::Missing),
            response => response,
        }
    }
}

impl WatchRequest {
    async fn send(&self) -> Result<(WatchedNode, OneshotWatcher), Error> {
        if let Some(part) = self.part {
            let (response, watcher) = part.watch(&self.client, &self.path).await?;
            return Ok((WatchedNode::Cached(Arc::new(response)), watcher));
        }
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

/// The paths whose watch has not fired yet.
type Armed = Arc<Mutex<HashSet<String>>>;

/// Arms watches and passes their events to the listeners. It disarms a path first, so that a listener can arm it again at once.
async fn watch_task(
    mut queue: mpsc::Receiver<WatchRequest>,
    armed: Armed,
    cache: Arc<Cache>,
    listeners: Arc<Listeners>,
) {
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
            Some((response, WatchRequest { path, part, reply, .. })) = in_flight.next() => {
                let node = response.map(|(node, watcher)| {
                    if let (Some(part), WatchedNode::Cached(response)) = (part, &node) {
                        cache.insert(part, &path, Arc::clone(response));
                    } else {
                        armed.lock().insert(path.clone());
                    }
                    watchers.push(async move { (path, part, watcher.changed().await) });
                    node
                });
                // The caller may have been cancelled.
                let _ = reply.send(node);
            }
            Some((path, part, event)) = watchers.next() => {
                if event.event_type == EventType::Session {
                    return;
                }
                if let Some(part) = part {
                    cache.remove(part, &path);
                    continue;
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
