//! A registry for unit tests that records calls and injects faults.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
};

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};
use zms_core::metadata::ChangeId;

use super::{
    MemoryRegistry,
    port::{
        AnonymousRights, BoxFuture, ChangeListener, Node, Op, Registry, RegistryError, Right, Session,
        SharedRegistry,
    },
};

/// A registry wrapper that records calls and injects faults.
#[derive(Debug, Default)]
pub struct FaultyRegistry {
    /// The registry that answers the calls.
    pub inner: MemoryRegistry,
    calls: Mutex<Vec<String>>,
    stalled: Mutex<BTreeSet<String>>,
    answers: Mutex<BTreeMap<String, Result<Option<Node>, RegistryError>>>,
    expire_at: Mutex<Option<(String, String)>>,
    refuse_registration: AtomicBool,
    lose_events: AtomicBool,
    released: Notify,
    in_flight: AtomicUsize,
    /// The greatest number of reads that have run at once.
    pub max_in_flight: AtomicUsize,
    /// The transactions that succeed before the fatal one, if there is one.
    writes_left: Mutex<Option<usize>>,
    /// Notified at the fatal transaction.
    pub died: Notify,
    revived: Notify,
    max_ops: Option<usize>,
}

impl FaultyRegistry {
    /// Wraps a session, without any fault.
    pub fn new(inner: MemoryRegistry) -> Arc<Self> {
        Arc::new(Self { inner, ..Self::default() })
    }

    /// Opens a session whose process is killed at the first transaction after `writes` successful ones. That
    /// one neither takes effect nor returns until [`revive`](Self::revive).
    pub fn dying_after(writes: usize, registry: &MemoryRegistry) -> Arc<Self> {
        Arc::new(Self { inner: registry.connect(), writes_left: Mutex::new(Some(writes)), ..Self::default() })
    }

    /// Opens a session that rejects transactions with more operations than this.
    pub fn limited(max_ops: usize, registry: &MemoryRegistry) -> Arc<Self> {
        Arc::new(Self { inner: registry.connect(), max_ops: Some(max_ops), ..Self::default() })
    }

    /// Lets the fatal transaction, and later ones, go ahead.
    pub fn revive(&self) {
        *self.writes_left.lock() = None;
        self.revived.notify_one();
    }

    /// Counts a write, and returns whether it is the fatal one or follows it.
    fn dies_at_write(&self) -> bool {
        let mut writes_left = self.writes_left.lock();
        let dies = *writes_left == Some(0);
        *writes_left = writes_left.map(|left| left.saturating_sub(1));
        dies
    }

    /// Returns the calls so far, such as `watch /zms/topic/t`. Omits registration names and unwatched reads of backups.
    pub fn calls(&self) -> Vec<String> {
        self.calls.lock().clone()
    }

    /// Empties the list of [`calls`](Self::calls).
    pub fn forget_calls(&self) {
        self.calls.lock().clear();
    }

    /// Reads of `path` wait until [`FaultyRegistry::release`].
    pub fn stall(&self, path: &str) {
        self.stalled.lock().insert(path.to_owned());
    }

    /// Ends every [`stall`](Self::stall).
    pub fn release(&self) {
        self.stalled.lock().clear();
        self.released.notify_waiters();
    }

    /// Makes reads of `path` return `answer`, like a lagging or failing server.
    pub fn answer(&self, path: &str, answer: Result<Option<Node>, RegistryError>) {
        self.answers.lock().insert(path.to_owned(), answer);
    }

    /// Withdraws every [`answer`](Self::answer).
    pub fn answer_truly(&self) {
        self.answers.lock().clear();
    }

    /// The session expires right before the next read of `path`, and reads of `stalled` wait from then on.
    pub fn expire_at(&self, path: &str, stalled: &str) {
        *self.expire_at.lock() = Some((path.to_owned(), stalled.to_owned()));
    }

    /// Sets whether registrations fail.
    pub fn refuse_registration(&self, refuse: bool) {
        self.refuse_registration.store(refuse, Ordering::SeqCst);
    }

    /// Drops all events for listeners that are added from now on.
    pub fn lose_events(&self) {
        self.lose_events.store(true, Ordering::SeqCst);
    }

    fn note(&self, call: &str, path: &str) {
        self.calls.lock().push(format!("{call} {path}"));
    }

    async fn wait_while_stalled(&self, path: &str) {
        loop {
            let released = self.released.notified();
            if !self.stalled.lock().contains(path) {
                return;
            }
            released.await;
        }
    }

    async fn faulty_watch(&self, path: &str) -> Result<Option<Node>, RegistryError> {
        self.note("watch", path);
        let expired = self.expire_at.lock().take_if(|(at, _)| at == path);
        if let Some((_, stalled)) = expired {
            self.inner.expire_session();
            self.stall(&stalled);
        }
        self.wait_while_stalled(path).await;
        tokio::task::yield_now().await;
        let read = self.inner.watch(path).await;
        let answer = self.answers.lock().get(path).cloned();
        answer.unwrap_or(read)
    }
}

impl Registry for FaultyRegistry {
    fn read<'a>(&'a self, path: &'a str) -> BoxFuture<'a, Result<Option<Node>, RegistryError>> {
        if !path.starts_with(zms_core::metadata::path::SETTINGS) {
            self.note("read", path);
        }
        if let Some(answer) = self.answers.lock().get(path).cloned() {
            return Box::pin(async { answer });
        }
        self.inner.read(path)
    }

    fn watch<'a>(&'a self, path: &'a str) -> BoxFuture<'a, Result<Option<Node>, RegistryError>> {
        Box::pin(async move {
            let in_flight = self.in_flight.fetch_add(1, Ordering::SeqCst) + 1;
            self.max_in_flight.fetch_max(in_flight, Ordering::SeqCst);
            let answer = self.faulty_watch(path).await;
            self.in_flight.fetch_sub(1, Ordering::SeqCst);
            answer
        })
    }

    fn children<'a>(&'a self, path: &'a str) -> BoxFuture<'a, Result<Option<Vec<String>>, RegistryError>> {
        self.inner.children(path)
    }

    fn create<'a>(&'a self, path: &'a str, data: Bytes) -> BoxFuture<'a, Result<(), RegistryError>> {
        self.inner.create(path, data)
    }

    fn created<'a>(&'a self, path: &'a str) -> BoxFuture<'a, Result<Option<ChangeId>, RegistryError>> {
        self.inner.created(path)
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

    fn commit(&self, ops: Vec<Op>) -> BoxFuture<'_, Result<(), RegistryError>> {
        if self.max_ops.is_some_and(|max_ops| ops.len() > max_ops) {
            return Box::pin(async { Err(RegistryError::Invalid { reason: "too large".to_owned() }) });
        }
        let only_checks = ops.iter().all(|op| matches!(op, Op::Check { .. }));
        if only_checks || !self.dies_at_write() {
            return self.inner.commit(ops);
        }
        self.died.notify_one();
        Box::pin(async {
            self.revived.notified().await;
            self.inner.commit(ops).await
        })
    }

    fn register<'a>(&'a self, path: &'a str, data: Bytes) -> BoxFuture<'a, Result<u64, RegistryError>> {
        let parent = path.rsplit_once('/').expect("a path").0;
        self.note("register", parent);
        if self.refuse_registration.load(Ordering::SeqCst) {
            return Box::pin(async move { Err(RegistryError::Denied { path: path.to_owned() }) });
        }
        self.inner.register(path, data)
    }

    fn unregister<'a>(&'a self, path: &'a str) -> BoxFuture<'a, Result<(), RegistryError>> {
        self.note("unregister", path.rsplit_once('/').expect("a path").0);
        Box::pin(async move {
            self.wait_while_stalled("unregister").await;
            self.inner.unregister(path).await
        })
    }

    fn listen(&self, listener: std::sync::Weak<dyn ChangeListener>) {
        if !self.lose_events.load(Ordering::SeqCst) {
            self.inner.listen(listener);
        }
    }

    fn session(&self) -> watch::Receiver<Session> {
        self.inner.session()
    }

    fn close(&self) -> BoxFuture<'_, ()> {
        self.inner.close()
    }

    fn create_like<'a>(&'a self, path: &'a str, model: &'a str) -> BoxFuture<'a, Result<(), RegistryError>> {
        self.inner.create_like(path, model)
    }

    fn restrict_like<'a>(
        &'a self,
        path: &'a str,
        model: &'a str,
    ) -> BoxFuture<'a, Result<(), RegistryError>> {
        self.inner.restrict_like(path, model)
    }

    fn created_at_ms<'a>(&'a self, path: &'a str) -> BoxFuture<'a, Result<Option<u64>, RegistryError>> {
        self.inner.created_at_ms(path)
    }

    fn children_changed<'a>(
        &'a self,
        path: &'a str,
    ) -> BoxFuture<'a, Result<Option<ChangeId>, RegistryError>> {
        self.inner.children_changed(path)
    }

    fn has_had_children<'a>(&'a self, path: &'a str) -> BoxFuture<'a, Result<bool, RegistryError>> {
        self.inner.has_had_children(path)
    }

    fn anonymous_rights<'a>(
        &'a self,
        path: &'a str,
    ) -> BoxFuture<'a, Result<Option<AnonymousRights>, RegistryError>> {
        self.inner.anonymous_rights(path)
    }

    fn grant_anonymous<'a>(
        &'a self,
        path: &'a str,
        rights: &'a [Right],
    ) -> BoxFuture<'a, Result<(), RegistryError>> {
        self.inner.grant_anonymous(path, rights)
    }

    fn let_services_write<'a>(
        &'a self,
        path: &'a str,
        may_write: bool,
    ) -> BoxFuture<'a, Result<(), RegistryError>> {
        self.inner.let_services_write(path, may_write)
    }

    fn cached(&self) -> Option<SharedRegistry> {
        None
    }
}
