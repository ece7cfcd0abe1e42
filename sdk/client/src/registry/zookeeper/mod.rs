//! The `ZooKeeper` implementation of the registry.
//!
//! A supervisor task maintains one connection at a time, each with its own library client. When a connection is lost,
//! the supervisor drops the client, keeps the session, and resumes it with a new client. We avoid the library's own
//! reconnection because it sleeps for as long as the outage has lasted, loses persistent watches, and queues requests
//! without bound. Watches end with their connection, which is safe because callers re-read everything when
//! [`Session::connection`] changes.
//!
//! A client with thousands of [ephemeral nodes](ephemerals) has several sessions. They reconnect and expire
//! together, so callers see one.

mod acl;
mod addresses;
mod cache;
mod capture;
mod config_keys;
mod connection;
mod credentials;
mod detection;
mod ephemerals;
mod error;
mod grants;
#[cfg(feature = "zookeeper-tls")]
mod handshake;
mod multi;
mod options;
mod placeholders;
mod reconnect;
mod request_size;
mod requests;
mod secure;
mod supervisor;
mod tls;
mod watches;

use std::{
    fmt,
    sync::{Arc, Weak},
    time::Duration,
};

use bytes::Bytes;
use tokio::{sync::watch, time::timeout};
use zms_core::metadata::ChangeId;

pub use self::acl::NodeAcl;
pub(crate) use self::config_keys::KEYS;
pub use self::options::ZooKeeperOptions;
pub use self::secure::{SecureReport, SecureRequest};
pub use self::tls::ZooKeeperTls;
use self::{
    cache::{Part, Response},
    ephemerals::Ephemerals,
    error::unavailable,
    request_size::RequestLimit,
    requests::{RequestSender, node},
    supervisor::{SessionShared, Supervisor},
};
use super::port::{
    AnonymousRights, BoxFuture, ChangeListener, Node, Op, Registry, RegistryError, Right, Session,
    SessionState, SharedRegistry,
};
use crate::util::runtime::background;

/// A client of a `ZooKeeper` ensemble.
///
/// It reconnects and replaces expired sessions in the background. While it is disconnected, calls fail immediately with
/// [`RegistryError::Unavailable`]. A server without a quorum counts as down; sessions are never read-only. New nodes
/// get the ACL of [`ZooKeeperOptions::acl`].
///
/// Server versions 3.4 to 3.9 are supported without configuration. See [`Op::Create`] for a difference on 3.4.
///
/// Dropping the client closes the session in the background. [`Registry::close`] also waits for that.
pub struct ZooKeeper {
    servers: String,
    request_timeout: Duration,
    request_limit: RequestLimit,
    shared: Arc<SessionShared>,
    stop: watch::Sender<bool>,
    is_cached: bool,
}

impl ZooKeeper {
    /// Connects and waits up to [`ZooKeeperOptions::connect_timeout`] for the first session. Dropping the future
    /// cancels the attempt.
    ///
    /// # Errors
    /// Returns [`RegistryError::Unavailable`] on timeout, [`RegistryError::Unauthenticated`] if a server rejects the
    /// credentials, and [`RegistryError::Invalid`] for invalid options.
    pub async fn connect(options: ZooKeeperOptions) -> Result<Self, RegistryError> {
        let limit = options.connect_timeout;
        let registry = Self::start(options)?;
        let outcome = timeout(limit, registry.first_session()).await;
        let error = match outcome {
            Ok(Ok(())) => return Ok(registry),
            Ok(Err(refused)) => refused,
            Err(_) => registry.no_session(limit),
        };
        registry.close().await;
        Err(error)
    }

    /// Starts connecting in the background and returns immediately, so that a process can start while `ZooKeeper` is
    /// down. Use [`Registry::session`] to observe the connection.
    ///
    /// # Errors
    /// Returns [`RegistryError::Invalid`] for invalid options.
    pub fn start(options: ZooKeeperOptions) -> Result<Self, RegistryError> {
        let options = options.checked()?;
        let shared = Arc::new(SessionShared::default());
        let (stop, stopped) = watch::channel(false);
        let registry = Self {
            servers: options.connect.clone(),
            request_timeout: options.request_timeout,
            request_limit: RequestLimit::default(),
            shared: Arc::clone(&shared),
            stop,
            is_cached: false,
        };
        background().spawn(Supervisor::new(options, shared).run(stopped));
        Ok(registry)
    }

    async fn first_session(&self) -> Result<(), RegistryError> {
        let mut session = self.shared.session.subscribe();
        let mut failure = self.shared.failure.subscribe();
        let is_refused = |failure: &Option<RegistryError>| {
            matches!(failure, Some(RegistryError::Unauthenticated { .. } | RegistryError::Invalid { .. }))
        };
        tokio::select! {
            Ok(_) = session.wait_for(|session| session.state == SessionState::Connected) => Ok(()),
            Ok(refused) = failure.wait_for(is_refused) => Err(refused.clone().unwrap_or(RegistryError::Closed)),
            else => Err(RegistryError::Closed),
        }
    }

    fn no_session(&self, waited: Duration) -> RegistryError {
        let last = match &*self.shared.failure.borrow() {
            Some(RegistryError::Unavailable { reason }) => reason.clone(),
            Some(error) => error.to_string(),
            None => format!("no response from {}", self.servers),
        };
        unavailable(format!("no session within {waited:?}: {last}"))
    }

    fn sender(&self) -> Result<Arc<RequestSender>, RegistryError> {
        self.shared.sender.load_full().ok_or_else(|| self.not_connected())
    }

    async fn read_cached(&self, part: Part, path: &str) -> Result<Option<Arc<Response>>, RegistryError> {
        // A caller that reads thousands of cached nodes must not keep its thread meanwhile.
        tokio::task::coop::consume_budget().await;
        Box::pin(self.with_timeout(self.sender()?.cached(part, path))).await
    }

    fn ephemerals(&self) -> Result<Arc<Ephemerals>, RegistryError> {
        self.shared.ephemerals.load_full().ok_or_else(|| self.not_connected())
    }

    fn not_connected(&self) -> RegistryError {
        if self.shared.session.borrow().state == SessionState::Closed || *self.stop.borrow() {
            return RegistryError::Closed;
        }
        match &*self.shared.failure.borrow() {
            Some(failure) => unavailable(format!("not connected: {failure}")),
            None => unavailable(format!("not connected to {}", self.servers)),
        }
    }

    /// Applies the request timeout. The library has none of its own.
    async fn with_timeout<T>(
        &self,
        call: impl Future<Output = Result<T, RegistryError>>,
    ) -> Result<T, RegistryError> {
        let limit = self.request_timeout;
        timeout(limit, call).await.unwrap_or_else(|_| Err(unavailable(format!("no answer within {limit:?}"))))
    }
}

impl fmt::Debug for ZooKeeper {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ZooKeeper")
            .field("servers", &self.servers)
            .field("session", &*self.shared.session.borrow())
            .finish_non_exhaustive()
    }
}

impl Registry for ZooKeeper {
    fn read<'a>(&'a self, path: &'a str) -> BoxFuture<'a, Result<Option<Node>, RegistryError>> {
        Box::pin(async move {
            if self.is_cached {
                return Ok(self
                    .read_cached(Part::Data, path)
                    .await?
                    .map(|it| node(it.data.clone(), &it.stat)));
            }
            self.with_timeout(self.sender()?.read(path)).await
        })
    }

    fn watch<'a>(&'a self, path: &'a str) -> BoxFuture<'a, Result<Option<Node>, RegistryError>> {
        Box::pin(async move { self.with_timeout(self.sender()?.watch(path)).await })
    }

    fn children<'a>(&'a self, path: &'a str) -> BoxFuture<'a, Result<Option<Vec<String>>, RegistryError>> {
        Box::pin(async move {
            if self.is_cached {
                return Ok(self.read_cached(Part::Children, path).await?.map(|it| it.children.clone()));
            }
            self.with_timeout(self.sender()?.children(path)).await
        })
    }

    fn create<'a>(&'a self, path: &'a str, data: Bytes) -> BoxFuture<'a, Result<(), RegistryError>> {
        Box::pin(async move { self.with_timeout(self.sender()?.create(path, &data)).await })
    }

    fn create_like<'a>(&'a self, path: &'a str, model: &'a str) -> BoxFuture<'a, Result<(), RegistryError>> {
        Box::pin(async move { self.with_timeout(self.sender()?.create_like(path, model)).await })
    }

    fn restrict_like<'a>(
        &'a self,
        path: &'a str,
        model: &'a str,
    ) -> BoxFuture<'a, Result<(), RegistryError>> {
        Box::pin(async move { self.with_timeout(self.sender()?.restrict_like(path, model)).await })
    }

    fn created<'a>(&'a self, path: &'a str) -> BoxFuture<'a, Result<Option<ChangeId>, RegistryError>> {
        Box::pin(async move {
            if self.is_cached {
                return Ok(self.read_cached(Part::Data, path).await?.map(|it| ChangeId(it.stat.czxid)));
            }
            self.with_timeout(self.sender()?.created(path)).await
        })
    }

    fn created_at_ms<'a>(&'a self, path: &'a str) -> BoxFuture<'a, Result<Option<u64>, RegistryError>> {
        Box::pin(async move {
            if self.is_cached {
                return Ok(self
                    .read_cached(Part::Data, path)
                    .await?
                    .and_then(|it| it.stat.ctime.try_into().ok()));
            }
            self.with_timeout(self.sender()?.created_at_ms(path)).await
        })
    }

    fn children_changed<'a>(
        &'a self,
        path: &'a str,
    ) -> BoxFuture<'a, Result<Option<ChangeId>, RegistryError>> {
        Box::pin(async move { self.with_timeout(self.sender()?.children_changed(path)).await })
    }

    fn has_had_children<'a>(&'a self, path: &'a str) -> BoxFuture<'a, Result<bool, RegistryError>> {
        Box::pin(async move {
            if self.is_cached {
                return Ok(self
                    .read_cached(Part::Children, path)
                    .await?
                    .is_some_and(|it| it.stat.cversion != 0));
            }
            self.with_timeout(self.sender()?.has_had_children(path)).await
        })
    }

    fn set<'a>(
        &'a self,
        path: &'a str,
        data: Bytes,
        version: i32,
    ) -> BoxFuture<'a, Result<i32, RegistryError>> {
        Box::pin(async move { self.with_timeout(self.sender()?.set(path, &data, version)).await })
    }

    fn delete<'a>(&'a self, path: &'a str, version: i32) -> BoxFuture<'a, Result<(), RegistryError>> {
        Box::pin(async move { self.with_timeout(self.sender()?.delete(path, version)).await })
    }

    fn commit(&self, ops: Vec<Op>) -> BoxFuture<'_, Result<(), RegistryError>> {
        Box::pin(async move { self.with_timeout(self.sender()?.commit(&ops, &self.request_limit)).await })
    }

    fn register<'a>(&'a self, path: &'a str, data: Bytes) -> BoxFuture<'a, Result<u64, RegistryError>> {
        Box::pin(async move { self.with_timeout(self.ephemerals()?.register(path, &data)).await })
    }

    fn unregister<'a>(&'a self, path: &'a str) -> BoxFuture<'a, Result<(), RegistryError>> {
        Box::pin(async move { self.with_timeout(self.ephemerals()?.unregister(path)).await })
    }

    fn anonymous_rights<'a>(
        &'a self,
        path: &'a str,
    ) -> BoxFuture<'a, Result<Option<AnonymousRights>, RegistryError>> {
        Box::pin(async move { self.with_timeout(acl::anonymous_rights(&self.sender()?.client, path)).await })
    }

    fn grant_anonymous<'a>(
        &'a self,
        path: &'a str,
        rights: &'a [Right],
    ) -> BoxFuture<'a, Result<(), RegistryError>> {
        Box::pin(async move {
            self.with_timeout(acl::grant_anonymous(&self.sender()?.client, path, rights)).await
        })
    }

    fn let_services_write<'a>(
        &'a self,
        path: &'a str,
        may_write: bool,
    ) -> BoxFuture<'a, Result<(), RegistryError>> {
        Box::pin(async move { self.with_timeout(self.sender()?.let_services_write(path, may_write)).await })
    }

    fn cached(&self) -> Option<SharedRegistry> {
        Some(Arc::new(Self {
            servers: self.servers.clone(),
            request_timeout: self.request_timeout,
            request_limit: RequestLimit::default(),
            shared: Arc::clone(&self.shared),
            stop: self.stop.clone(),
            is_cached: true,
        }))
    }

    fn listen(&self, listener: Weak<dyn ChangeListener>) {
        self.shared.listeners.add(listener);
    }

    fn session(&self) -> watch::Receiver<Session> {
        self.shared.session.subscribe()
    }

    /// Waits for calls in flight, plus at most one request timeout. If the client is disconnected, the session expires
    /// on the server instead.
    fn close(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            self.stop.send_replace(true);
            let mut session = self.shared.session.subscribe();
            // The supervisor's timeouts bound this wait. It cannot fail while `self` holds the sender.
            let _ = session.wait_for(|session| session.state == SessionState::Closed).await;
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_client_that_was_started_outside_a_runtime_connects() {
        let server = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let address = server.local_addr().unwrap().to_string();
        let _registry = ZooKeeper::start(ZooKeeperOptions::new(address)).unwrap();
        let (sender, accepted) = std::sync::mpsc::sync_channel(1);
        std::thread::spawn(move || sender.send(server.accept().is_ok()));
        assert_eq!(accepted.recv_timeout(Duration::from_secs(60)), Ok(true));
    }
}
