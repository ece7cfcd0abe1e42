//! A cache of the children of one znode. Each child is kept until its watch fires, and only the names are listed each time.

use std::{
    collections::{BTreeMap, HashSet},
    fmt,
    sync::{
        Arc, Weak,
        atomic::{AtomicU64, Ordering},
    },
};

use futures_util::{StreamExt, TryStreamExt, stream};
use parking_lot::Mutex;
use zms_sdk_client::registry::port::{BoxFuture, ChangeListener, Node, RegistryError, SharedRegistry};

const CONCURRENT_REQUESTS: usize = 64;

/// The cached form of a child.
pub(super) trait Cached: Clone + fmt::Debug + Send + Sync + Sized {
    /// The path of the parent.
    const PARENT: &'static str;

    /// Converts the child `name` at `path`.
    fn load<'a>(
        registry: &'a SharedRegistry,
        name: &'a str,
        path: &'a str,
        node: Node,
    ) -> BoxFuture<'a, Result<Self, RegistryError>>;

    /// Handles a failed read of a child. By default the whole read fails.
    fn failed(error: RegistryError) -> Result<Self, RegistryError> {
        Err(error)
    }
}

/// The children of `T::PARENT`. The cache can lag by the latency of a watch event.
#[derive(Debug)]
pub(super) struct NodeCache<T> {
    registry: SharedRegistry,
    changed: Arc<Changed>,
    /// The number of refreshes that have begun.
    refreshes: AtomicU64,
    known: tokio::sync::Mutex<Known<T>>,
}

#[derive(Debug)]
struct Known<T> {
    /// The registry connection that the watches belong to.
    connection: u64,
    /// The number of the last refresh that has succeeded on that connection, or 0.
    refresh: u64,
    children: Arc<BTreeMap<String, T>>,
}

impl<T: Cached> NodeCache<T> {
    pub(super) fn new(registry: SharedRegistry) -> Self {
        let changed = Arc::new(Changed::new(T::PARENT));
        registry.listen(Arc::downgrade(&changed) as Weak<dyn ChangeListener>);
        let known = Known { connection: 0, refresh: 0, children: Arc::default() };
        Self { registry, changed, refreshes: AtomicU64::new(0), known: known.into() }
    }

    /// Returns the children by name, from a refresh that began after the call. Concurrent callers share one,
    /// so that migrations do not wait for each other's requests.
    pub(super) async fn read(&self) -> Result<Arc<BTreeMap<String, T>>, RegistryError> {
        let earlier = self.refreshes.load(Ordering::SeqCst);
        let mut known = self.known.lock().await;
        loop {
            let connection = self.connection();
            if known.connection != connection {
                // The watches may have been lost.
                *known = Known { connection, refresh: 0, children: Arc::default() };
            }
            if known.refresh > earlier {
                return Ok(Arc::clone(&known.children));
            }
            let refresh = self.refreshes.fetch_add(1, Ordering::SeqCst) + 1;
            self.refresh(&mut known.children).await?;
            known.refresh = refresh;
        }
    }

    fn connection(&self) -> u64 {
        self.registry.session().borrow().connection
    }

    async fn refresh(&self, known: &mut Arc<BTreeMap<String, T>>) -> Result<(), RegistryError> {
        let names = self.registry.children(T::PARENT).await?.unwrap_or_default();
        let changed = self.changed.take();
        let is_known = |name: &String| known.contains_key(name) && !changed.names.contains(name);
        let stale: Vec<String> = names.iter().filter(|name| !is_known(name)).cloned().collect();
        if stale.is_empty() && names.len() == known.len() {
            changed.complete();
            return Ok(());
        }
        let read = stream::iter(stale).map(|name| async move {
            let child = self.child(&name).await?;
            Ok::<_, RegistryError>((name, child))
        });
        let read: Vec<_> = read.buffered(CONCURRENT_REQUESTS).try_collect().await?;
        changed.complete();
        let known = Arc::make_mut(known);
        for (name, child) in read {
            match child {
                Some(child) => known.insert(name, child),
                None => known.remove(&name),
            };
        }
        let names: HashSet<&String> = names.iter().collect();
        known.retain(|name, _| names.contains(name));
        Ok(())
    }

    async fn child(&self, name: &str) -> Result<Option<T>, RegistryError> {
        let path = format!("{}/{name}", T::PARENT);
        let loaded = match self.registry.watch(&path).await {
            Ok(None) => return Ok(None),
            Ok(Some(node)) => T::load(&self.registry, name, &path, node).await,
            Err(error) => Err(error),
        };
        loaded.or_else(T::failed).map(Some)
    }
}

/// The children that have changed since they were cached.
#[derive(Debug)]
struct Changed {
    parent: &'static str,
    names: Mutex<HashSet<String>>,
}

impl Changed {
    fn new(parent: &'static str) -> Self {
        Self { parent, names: Mutex::default() }
    }

    fn take(&self) -> PendingNames<'_> {
        PendingNames { names: std::mem::take(&mut self.names.lock()), from: self }
    }
}

/// Changed children that are being read. Their watches have fired, so they are put back if the read fails or is
/// cancelled.
struct PendingNames<'a> {
    names: HashSet<String>,
    from: &'a Changed,
}

impl PendingNames<'_> {
    fn complete(mut self) {
        self.names.clear();
    }
}

impl Drop for PendingNames<'_> {
    fn drop(&mut self) {
        self.from.names.lock().extend(self.names.drain());
    }
}

impl ChangeListener for Changed {
    fn changed(&self, path: &str) {
        let name = path.strip_prefix(self.parent).and_then(|name| name.strip_prefix('/'));
        if let Some(name) = name.filter(|name| !name.contains('/')) {
            self.names.lock().insert(name.to_owned());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cancelled_read_keeps_the_changed_names() {
        let changed = Changed::new("/zms/consumergroup");
        changed.changed("/zms/consumergroup/billing");
        drop(changed.take());
        let taken = changed.take();
        assert!(taken.names.contains("billing"));
        taken.complete();
        assert!(changed.take().names.is_empty());
    }
}
