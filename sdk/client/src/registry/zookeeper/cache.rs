//! The nodes that one connection has read for [`Registry::cached`](crate::registry::port::Registry::cached).
//!
//! The watch task stores each response, and removes it when its watch fires. A missing node is known from its
//! parent's children, because a watch on a registration that is gone would never fire.

use std::{collections::HashMap, iter::successors, ops::Range, sync::Arc, time::Duration};

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::time::Instant;
use zookeeper_client::{Client, Error, OneshotWatcher, Stat};

use crate::registry::path::parent;

/// The seconds after which a response is checked. A changed ACL causes no event, and can suppress later ones.
const CHECKED_AFTER: Range<u64> = 600..1200;

/// The two parts of a node, which have separate watches.
#[derive(Debug, Clone, Copy)]
pub(super) enum Part {
    Data,
    Children,
}

/// One part of a node. The other is empty, and its fields in `stat` may be outdated.
pub(super) struct Response {
    pub(super) data: Bytes,
    pub(super) children: Vec<String>,
    pub(super) stat: Stat,
}

impl Part {
    pub(super) async fn watch(
        self,
        client: &Client,
        path: &str,
    ) -> Result<(Response, OneshotWatcher), Error> {
        Ok(match self {
            Self::Data => {
                let (data, stat, watcher) = client.get_and_watch_data(path).await?;
                (Response { data: data.into(), children: Vec::new(), stat }, watcher)
            }
            Self::Children => {
                let (mut children, stat, watcher) = client.get_and_watch_children(path).await?;
                children.sort_unstable();
                (Response { data: Bytes::new(), children, stat }, watcher)
            }
        })
    }

    async fn is_unchanged(self, client: &Client, path: &str, known: &Stat) -> bool {
        match self {
            Self::Data => client.get_data(path).await.is_ok_and(|(_, stat)| stat.mzxid == known.mzxid),
            Self::Children => {
                client.get_children(path).await.is_ok_and(|(_, stat)| stat.pzxid == known.pzxid)
            }
        }
    }
}

/// The responses for one [`Part`] by path, each with the time of its next check.
type Responses = HashMap<String, (Arc<Response>, Instant)>;

#[derive(Default)]
pub(super) struct Cache([Mutex<Responses>; 2]);

impl Cache {
    pub(super) fn insert(&self, part: Part, path: &str, response: Arc<Response>) {
        self.0[part as usize].lock().insert(path.to_owned(), (response, next_check()));
    }

    pub(super) fn remove(&self, part: Part, path: &str) {
        self.0[part as usize].lock().remove(path);
    }

    pub(super) async fn get(&self, client: &Client, part: Part, path: &str) -> Option<Arc<Response>> {
        let responses = &self.0[part as usize];
        let (response, due) = responses.lock().get(path).cloned()?;
        if Instant::now() >= due {
            if !part.is_unchanged(client, path, &response.stat).await {
                self.remove(part, path);
                return None;
            }
            responses.lock().get_mut(path)?.1 = next_check();
        }
        Some(response)
    }

    /// Returns whether the nearest ancestor whose children are known shows that a node does not exist.
    pub(super) async fn lacks(&self, client: &Client, path: &str) -> bool {
        let paths: Vec<_> = successors(Some(path), |path| parent(path)).collect();
        for (child, ancestor) in paths.iter().zip(&paths[1..]) {
            if let Some(listed) = self.get(client, Part::Children, ancestor).await {
                let name = child.rsplit('/').next().unwrap_or_default();
                return listed.children.binary_search_by(|it| it.as_str().cmp(name)).is_err();
            }
        }
        false
    }
}

fn next_check() -> Instant {
    Instant::now() + Duration::from_secs(fastrand::u64(CHECKED_AFTER))
}
