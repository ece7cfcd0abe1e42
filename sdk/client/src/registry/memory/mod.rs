//! An in-memory registry with sessions and fault injection, for tests and the sandbox.

mod store;
#[cfg(test)]
mod tests;
mod tree;

use std::{
    fmt,
    sync::{Arc, Weak},
};

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::watch;
use zms_core::metadata::ChangeId;

use self::store::{ClientId, Store, unavailable};
use super::{
    path::check_path,
    port::{
        AnonymousRights, BoxFuture, ChangeListener, Node, Op, Registry, RegistryError, Right, Session,
        SharedRegistry,
    },
};

/// A client of an in-memory registry.
///
/// Clones share one session, and [`MemoryRegistry::connect`] creates another client of the same store. The store lives
/// as long as any client. Watch listeners run on the writer's thread, before the write returns.
///
/// Unlike in `ZooKeeper`, a disconnect always drops all watches. This exposes clients that do not re-read after a
/// reconnect.
///
/// ```
/// # tokio::runtime::Builder::new_current_thread().build()?.block_on(async {
/// use zms_sdk::testing::MemoryRegistry;
/// # use zms_sdk_client::registry::port::Registry;
///
/// let client = MemoryRegistry::new();
/// let operator = client.connect();
/// operator.create("/zms/topic/orders", "clusterName=a".into()).await?;
/// assert_eq!(client.read("/zms/topic/orders").await?.expect("created above").version, 0);
///
/// client.disconnect();
/// assert!(client.read("/zms/topic/orders").await.is_err());
/// # Ok::<(), zms_sdk::registry::RegistryError>(()) })?;
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone)]
pub struct MemoryRegistry {
    client: Arc<Client>,
}

/// A fault to inject with [`MemoryRegistry::fail_next`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fault {
    /// The call has no effect and fails with [`RegistryError::Unavailable`].
    RequestLost,
    /// The call takes effect but fails with [`RegistryError::Unavailable`].
    AnswerLost,
}

impl MemoryRegistry {
    /// Creates an empty store and returns a connected client.
    pub fn new() -> Self {
        let registry = Self::join(&Arc::new(Mutex::new(Store::default())));
        registry.reconnect();
        registry
    }

    /// Connects another client to the same store, with its own session, listeners and faults.
    #[must_use]
    pub fn connect(&self) -> Self {
        let registry = self.connect_offline();
        registry.reconnect();
        registry
    }

    /// Creates another client that has no session until [`MemoryRegistry::reconnect`]. This simulates a start during a
    /// registry outage.
    #[must_use]
    pub fn connect_offline(&self) -> Self {
        Self::join(&self.client.store)
    }

    /// Returns a weak handle to this client.
    #[cfg(feature = "testing")]
    #[doc(hidden)]
    pub fn observed(&self) -> impl Fn() -> Option<Self> + Send + Sync + use<> {
        let client = Arc::downgrade(&self.client);
        move || Some(Self { client: client.upgrade()? })
    }

    /// Returns this client as a trait object.
    pub fn shared(&self) -> SharedRegistry {
        Arc::new(self.clone())
    }

    /// Disconnects this client and drops its watches. Calls fail with [`RegistryError::Unavailable`], but the session
    /// and its ephemeral nodes remain. Does nothing unless the client is connected.
    pub fn disconnect(&self) {
        self.client.store.lock().disconnect(self.client.id);
    }

    /// Reconnects this client, with a new session if the old one has expired. Does nothing if the client is connected
    /// or closed.
    pub fn reconnect(&self) {
        self.client.store.lock().reconnect(self.client.id);
    }

    /// Expires this client's session, which removes its ephemeral nodes and watches. A connected client gets a new
    /// session immediately, and a disconnected one on [`MemoryRegistry::reconnect`].
    pub fn expire_session(&self) {
        self.client.write(Store::expire);
    }

    /// Makes the next call of this client fail. Several faults apply to consecutive calls.
    pub fn fail_next(&self, fault: Fault) {
        self.client.store.lock().client(self.client.id).faults.push_back(fault);
    }

    fn join(store: &Arc<Mutex<Store>>) -> Self {
        let (publish, session) = watch::channel(Session::default());
        let id = store.lock().join(publish);
        Self { client: Arc::new(Client { id, store: Arc::clone(store), session }) }
    }

    /// Runs a call, subject to the connection state and any injected fault.
    fn call<T>(
        &self,
        act: impl FnOnce(&mut Store, ClientId) -> Result<T, RegistryError>,
    ) -> Result<T, RegistryError> {
        let fault = self.client.store.lock().admit(self.client.id)?;
        if fault == Some(Fault::RequestLost) {
            return Err(unavailable("the request was lost"));
        }
        let result = self.client.write(act);
        if fault == Some(Fault::AnswerLost) {
            return Err(unavailable("the response was lost"));
        }
        result
    }
}

impl Default for MemoryRegistry {
    fn default() -> Self {
        Self::new()
    }
}

impl fmt::Debug for MemoryRegistry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("MemoryRegistry")
            .field("session", &*self.client.session.borrow())
            .finish_non_exhaustive()
    }
}

impl Registry for MemoryRegistry {
    fn read<'a>(&'a self, path: &'a str) -> BoxFuture<'a, Result<Option<Node>, RegistryError>> {
        Box::pin(async move { self.call(|store, _| store.read(path)) })
    }

    fn watch<'a>(&'a self, path: &'a str) -> BoxFuture<'a, Result<Option<Node>, RegistryError>> {
        Box::pin(async move {
            self.call(|store, id| {
                let node = store.read(path)?;
                store.client(id).armed.insert(path.to_owned());
                Ok(node)
            })
        })
    }

    fn children<'a>(&'a self, path: &'a str) -> BoxFuture<'a, Result<Option<Vec<String>>, RegistryError>> {
        Box::pin(async move {
            check_path(path)?;
            self.call(|store, _| Ok(store.tree.children(path)))
        })
    }

    fn create<'a>(&'a self, path: &'a str, data: Bytes) -> BoxFuture<'a, Result<(), RegistryError>> {
        Box::pin(async move { self.call(|store, _| store.tree.create_with_parents(path, data)) })
    }

    fn created<'a>(&'a self, path: &'a str) -> BoxFuture<'a, Result<Option<ChangeId>, RegistryError>> {
        Box::pin(async move { self.call(|store, _| Ok(store.tree.get(path).map(|entry| entry.created))) })
    }

    fn set<'a>(
        &'a self,
        path: &'a str,
        data: Bytes,
        version: i32,
    ) -> BoxFuture<'a, Result<i32, RegistryError>> {
        let op = Op::Set { path: path.to_owned(), data, version };
        Box::pin(async move { self.call(|store, _| store.tree.commit(&[op]).map(|()| version + 1)) })
    }

    fn delete<'a>(&'a self, path: &'a str, version: i32) -> BoxFuture<'a, Result<(), RegistryError>> {
        self.commit(vec![Op::Delete { path: path.to_owned(), version }])
    }

    fn commit(&self, ops: Vec<Op>) -> BoxFuture<'_, Result<(), RegistryError>> {
        Box::pin(async move { self.call(|store, _| store.tree.commit(&ops)) })
    }

    fn register<'a>(&'a self, path: &'a str, data: Bytes) -> BoxFuture<'a, Result<u64, RegistryError>> {
        Box::pin(async move {
            self.call(|store, id| {
                let client = store.client(id);
                let (owner, epoch) = (client.session, client.publish.borrow().epoch);
                store.tree.register(path, data, owner).map(|()| epoch)
            })
        })
    }

    fn unregister<'a>(&'a self, path: &'a str) -> BoxFuture<'a, Result<(), RegistryError>> {
        Box::pin(async move { self.call(|store, _| store.tree.unregister(path)) })
    }

    fn listen(&self, listener: Weak<dyn ChangeListener>) {
        self.client.store.lock().client(self.client.id).listeners.add(listener);
    }

    fn session(&self) -> watch::Receiver<Session> {
        self.client.session.clone()
    }

    fn close(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move { self.client.write(Store::close) })
    }

    fn create_like<'a>(&'a self, path: &'a str, _: &'a str) -> BoxFuture<'a, Result<(), RegistryError>> {
        self.create(path, Bytes::new())
    }

    fn restrict_like<'a>(&'a self, _: &'a str, _: &'a str) -> BoxFuture<'a, Result<(), RegistryError>> {
        Box::pin(async { Ok(()) })
    }

    fn created_at_ms<'a>(&'a self, _: &'a str) -> BoxFuture<'a, Result<Option<u64>, RegistryError>> {
        Box::pin(async { Ok(None) })
    }

    fn children_changed<'a>(&'a self, _: &'a str) -> BoxFuture<'a, Result<Option<ChangeId>, RegistryError>> {
        Box::pin(async { Ok(None) })
    }

    fn has_had_children<'a>(&'a self, _: &'a str) -> BoxFuture<'a, Result<bool, RegistryError>> {
        Box::pin(async { Ok(false) })
    }

    fn anonymous_rights<'a>(
        &'a self,
        _: &'a str,
    ) -> BoxFuture<'a, Result<Option<AnonymousRights>, RegistryError>> {
        Box::pin(async { Ok(None) })
    }

    fn grant_anonymous<'a>(&'a self, _: &'a str, _: &'a [Right]) -> BoxFuture<'a, Result<(), RegistryError>> {
        Box::pin(async { Err(RegistryError::Invalid { reason: "this registry has no ACLs".to_owned() }) })
    }

    fn let_services_write<'a>(&'a self, _: &'a str, _: bool) -> BoxFuture<'a, Result<(), RegistryError>> {
        Box::pin(async { Ok(()) })
    }

    fn cached(&self) -> Option<SharedRegistry> {
        None
    }
}

/// Closes its session when the last handle is dropped.
struct Client {
    id: ClientId,
    store: Arc<Mutex<Store>>,
    session: watch::Receiver<Session>,
}

impl Client {
    /// Calls listeners after releasing the lock, so that a listener that uses the registry does not deadlock.
    fn write<T>(&self, act: impl FnOnce(&mut Store, ClientId) -> T) -> T {
        let mut store = self.store.lock();
        let result = act(&mut store, self.id);
        let calls = store.fire_watches();
        drop(store);
        for (path, listener) in calls {
            listener.changed(&path);
        }
        result
    }
}

impl Drop for Client {
    fn drop(&mut self) {
        self.write(Store::leave);
    }
}
