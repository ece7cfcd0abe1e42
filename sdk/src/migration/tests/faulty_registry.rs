//! A registry client whose process is killed at one of its writes, or whose transactions have a size limit.

use std::sync::{
    Weak,
    atomic::{AtomicUsize, Ordering},
};

use bytes::Bytes;
use tokio::sync::{Notify, watch};

use crate::registry::{
    MemoryRegistry,
    port::{BoxFuture, ChangeListener, Node, Op, Registry, RegistryError, Session},
};

/// The fatal write neither takes effect nor returns until [`FaultyRegistry::revive`].
#[derive(Debug)]
pub(super) struct FaultyRegistry {
    inner: MemoryRegistry,
    writes_left: AtomicUsize,
    pub(super) died: Notify,
    revived: Notify,
    max_ops: usize,
}

impl FaultyRegistry {
    /// Dies at the first write after `writes` successful ones.
    pub(super) fn after(writes: usize, registry: &MemoryRegistry) -> Self {
        Self {
            inner: registry.connect(),
            writes_left: AtomicUsize::new(writes),
            died: Notify::new(),
            revived: Notify::new(),
            max_ops: usize::MAX,
        }
    }

    /// Never dies, and rejects transactions with more operations than this.
    pub(super) fn limited(max_ops: usize, registry: &MemoryRegistry) -> Self {
        Self { max_ops, ..Self::after(usize::MAX, registry) }
    }

    pub(super) fn revive(&self) {
        self.writes_left.store(usize::MAX, Ordering::SeqCst);
        self.revived.notify_one();
    }
}

impl Registry for FaultyRegistry {
    fn commit(&self, ops: Vec<Op>) -> BoxFuture<'_, Result<(), RegistryError>> {
        if ops.len() > self.max_ops {
            return Box::pin(async { Err(RegistryError::Invalid { reason: "too large".to_owned() }) });
        }
        if ops.iter().all(|op| matches!(op, Op::Check { .. })) {
            return self.inner.commit(ops);
        }
        let lives = |left: usize| left.checked_sub(1);
        if self.writes_left.fetch_update(Ordering::SeqCst, Ordering::SeqCst, lives).is_ok() {
            return self.inner.commit(ops);
        }
        self.died.notify_one();
        Box::pin(async {
            self.revived.notified().await;
            self.inner.commit(ops).await
        })
    }

    fn read<'a>(&'a self, path: &'a str) -> BoxFuture<'a, Result<Option<Node>, RegistryError>> {
        self.inner.read(path)
    }

    fn watch<'a>(&'a self, path: &'a str) -> BoxFuture<'a, Result<Option<Node>, RegistryError>> {
        self.inner.watch(path)
    }

    fn children<'a>(&'a self, path: &'a str) -> BoxFuture<'a, Result<Option<Vec<String>>, RegistryError>> {
        self.inner.children(path)
    }

    fn create<'a>(&'a self, path: &'a str, data: Bytes) -> BoxFuture<'a, Result<(), RegistryError>> {
        self.inner.create(path, data)
    }

    fn set<'a>(
        &'a self,
        path: &'a str,
        data: Bytes,
        version: i32,
    ) -> BoxFuture<'a, Result<i32, RegistryError>> {
        self.inner.set(path, data, version)
    }

    fn delete<'a>(&'a self, path: &'a str, version: i32) -> BoxFuture<'a, Result<(), RegistryError>> {
        self.inner.delete(path, version)
    }

    fn register<'a>(&'a self, path: &'a str, data: Bytes) -> BoxFuture<'a, Result<u64, RegistryError>> {
        self.inner.register(path, data)
    }

    fn unregister<'a>(&'a self, path: &'a str) -> BoxFuture<'a, Result<(), RegistryError>> {
        self.inner.unregister(path)
    }

    fn listen(&self, listener: Weak<dyn ChangeListener>) {
        self.inner.listen(listener);
    }

    fn session(&self) -> watch::Receiver<Session> {
        self.inner.session()
    }

    fn close(&self) -> BoxFuture<'_, ()> {
        self.inner.close()
    }
}
