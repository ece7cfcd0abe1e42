//! Test fixtures: a registry that records calls and injects faults, and a sink that records routes.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use tokio::sync::{Notify, Semaphore, watch};
use zms_core::{
    metadata::{
        ChangeId,
        name::{GroupName, TopicName},
    },
    routing::route::TopicRoute,
};

use crate::{
    registry::{
        MemoryRegistry,
        port::{BoxFuture, ChangeListener, Node, Op, Registry, RegistryError, Session, SharedRegistry},
    },
    routing::{Router, RoutingConfig, sink::TopicSink},
};

pub(super) const LIMIT: Duration = Duration::from_secs(120);

/// Waits until `condition` holds; fails the test when it does not in two minutes of virtual time.
pub(super) async fn eventually(what: &str, mut condition: impl FnMut() -> bool) {
    let wait = async {
        while !condition() {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    assert!(tokio::time::timeout(LIMIT, wait).await.is_ok(), "never came: {what}");
}

/// Lets all pending work run, without reaching the periodic re-read.
pub(super) async fn settle() {
    tokio::time::sleep(Duration::from_secs(20)).await;
}

pub(super) fn topic(name: &str) -> TopicName {
    TopicName::new(name).unwrap()
}

pub(super) fn group(name: &str) -> GroupName {
    GroupName::new(name).unwrap()
}

pub(super) fn config() -> RoutingConfig {
    RoutingConfig { addresses: vec!["10.0.0.1".to_owned()], ..RoutingConfig::new("memory", "tests") }
}

/// Writes nodes unconditionally.
pub(super) struct Operator(pub(super) MemoryRegistry);

impl Operator {
    /// Creates a registry with clusters `a` and `b`.
    pub(super) async fn with_clusters() -> Self {
        let operator = Self(MemoryRegistry::new());
        operator.put("/zms/cluster/a", "bootAddr=a:9092\nbrokerType=kafka").await;
        operator.put("/zms/cluster/b", "bootAddr=b:9092\nbrokerType=kafka").await;
        operator.put("/zms/topic", "").await;
        operator.put("/zms/consumergroup", "").await;
        operator
    }

    pub(super) async fn put(&self, path: &str, data: &str) {
        let data = Bytes::copy_from_slice(data.as_bytes());
        match self.0.read(path).await.unwrap() {
            Some(node) => drop(self.0.set(path, data, node.version).await.unwrap()),
            None => self.0.create(path, data).await.unwrap(),
        }
    }

    pub(super) async fn topic_on(&self, name: &str, cluster: &str) {
        self.put(&format!("/zms/topic/{name}"), &format!("clusterName={cluster}\ntype=topic")).await;
    }

    /// Deletes a node with all its children.
    pub(super) async fn delete(&self, path: &str) {
        for child in self.children(path).await {
            self.0.unregister(&format!("{path}/{child}")).await.unwrap();
        }
        let version = self.0.read(path).await.unwrap().expect("to be deleted").version;
        self.0.delete(path, version).await.unwrap();
    }

    pub(super) async fn children(&self, path: &str) -> Vec<String> {
        self.0.children(path).await.unwrap().unwrap_or_default()
    }

    /// Waits until a node has this many children.
    pub(super) async fn wait_for_children(&self, path: &str, number: usize) -> Vec<String> {
        let wait = async {
            loop {
                let children = self.children(path).await;
                if children.len() == number {
                    return children;
                }
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        };
        tokio::time::timeout(LIMIT, wait)
            .await
            .unwrap_or_else(|_| panic!("{path} never had {number} children"))
    }

    /// Connects a client with its own session and fault injection.
    pub(super) fn client(&self) -> Arc<FaultyRegistry> {
        FaultyRegistry::new(self.0.connect())
    }
}

/// A registry wrapper that records calls and injects faults.
#[derive(Debug)]
pub(super) struct FaultyRegistry {
    pub(super) inner: MemoryRegistry,
    calls: Mutex<Vec<String>>,
    stalled: Mutex<BTreeSet<String>>,
    answers: Mutex<BTreeMap<String, Result<Option<Node>, RegistryError>>>,
    expire_at: Mutex<Option<(String, String)>>,
    refuse_registration: AtomicBool,
    lose_events: AtomicBool,
    released: Notify,
    pub(super) under_way: AtomicUsize,
    pub(super) most_under_way: AtomicUsize,
}

impl FaultyRegistry {
    pub(super) fn new(inner: MemoryRegistry) -> Arc<Self> {
        Arc::new(Self {
            inner,
            calls: Mutex::default(),
            stalled: Mutex::default(),
            answers: Mutex::default(),
            expire_at: Mutex::default(),
            refuse_registration: AtomicBool::new(false),
            lose_events: AtomicBool::new(false),
            released: Notify::new(),
            under_way: AtomicUsize::new(0),
            most_under_way: AtomicUsize::new(0),
        })
    }

    pub(super) fn router(self: &Arc<Self>, config: RoutingConfig) -> Arc<Router> {
        Router::start(Arc::clone(self) as SharedRegistry, config)
    }

    /// Returns the calls so far, such as `watch /zms/topic/t`. Omits registration names and unwatched reads of backups.
    pub(super) fn calls(&self) -> Vec<String> {
        self.calls.lock().unwrap().clone()
    }

    pub(super) fn forget_calls(&self) {
        self.calls.lock().unwrap().clear();
    }

    /// Reads of `path` wait until [`FaultyRegistry::release`].
    pub(super) fn stall(&self, path: &str) {
        self.stalled.lock().unwrap().insert(path.to_owned());
    }

    pub(super) fn release(&self) {
        self.stalled.lock().unwrap().clear();
        self.released.notify_waiters();
    }

    /// Makes reads of `path` return `answer`, like a lagging or failing server.
    pub(super) fn answer(&self, path: &str, answer: Result<Option<Node>, RegistryError>) {
        self.answers.lock().unwrap().insert(path.to_owned(), answer);
    }

    pub(super) fn answer_truly(&self) {
        self.answers.lock().unwrap().clear();
    }

    /// The session expires right before the next read of `path`, and reads of `stalled` wait from then on.
    pub(super) fn expire_at(&self, path: &str, stalled: &str) {
        *self.expire_at.lock().unwrap() = Some((path.to_owned(), stalled.to_owned()));
    }

    pub(super) fn refuse_registration(&self, refuse: bool) {
        self.refuse_registration.store(refuse, Ordering::SeqCst);
    }

    /// Drops all events for listeners that are added from now on.
    pub(super) fn lose_events(&self) {
        self.lose_events.store(true, Ordering::SeqCst);
    }

    fn note(&self, call: &str, path: &str) {
        self.calls.lock().unwrap().push(format!("{call} {path}"));
    }

    async fn wait_while_stalled(&self, path: &str) {
        loop {
            let released = self.released.notified();
            if !self.stalled.lock().unwrap().contains(path) {
                return;
            }
            released.await;
        }
    }

    async fn spoilt_read(&self, path: &str) -> Result<Option<Node>, RegistryError> {
        self.note("watch", path);
        let expired = self.expire_at.lock().unwrap().take_if(|(at, _)| at == path);
        if let Some((_, stalled)) = expired {
            self.inner.expire_session();
            self.stall(&stalled);
        }
        self.wait_while_stalled(path).await;
        tokio::task::yield_now().await;
        let read = self.inner.watch(path).await;
        let answer = self.answers.lock().unwrap().get(path).cloned();
        answer.unwrap_or(read)
    }
}

impl Registry for FaultyRegistry {
    fn read<'a>(&'a self, path: &'a str) -> BoxFuture<'a, Result<Option<Node>, RegistryError>> {
        if !path.starts_with(zms_core::metadata::path::SETTINGS) {
            self.note("read", path);
        }
        if let Some(answer) = self.answers.lock().unwrap().get(path).cloned() {
            return Box::pin(async { answer });
        }
        self.inner.read(path)
    }

    fn watch<'a>(&'a self, path: &'a str) -> BoxFuture<'a, Result<Option<Node>, RegistryError>> {
        Box::pin(async move {
            let under_way = self.under_way.fetch_add(1, Ordering::SeqCst) + 1;
            self.most_under_way.fetch_max(under_way, Ordering::SeqCst);
            let answer = self.spoilt_read(path).await;
            self.under_way.fetch_sub(1, Ordering::SeqCst);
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
        self.inner.commit(ops)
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
}

/// Records the adopted routes. It can be made to block or panic.
#[derive(Debug)]
pub(super) struct Sink {
    routes: Mutex<Vec<Arc<TopicRoute>>>,
    permits: Semaphore,
    panics: AtomicBool,
    busy: watch::Sender<bool>,
    given_up: AtomicBool,
    pub(super) waiting: AtomicUsize,
}

impl Sink {
    pub(super) fn new() -> Arc<Self> {
        Self::with_permits(Semaphore::MAX_PERMITS)
    }

    /// Adopts `permits` routes immediately. Each further one waits for a permit.
    pub(super) fn with_permits(permits: usize) -> Arc<Self> {
        Arc::new(Self {
            routes: Mutex::default(),
            permits: Semaphore::new(permits),
            panics: AtomicBool::new(false),
            busy: watch::Sender::new(false),
            given_up: AtomicBool::new(false),
            waiting: AtomicUsize::new(0),
        })
    }

    pub(super) fn permit_one(&self) {
        self.permits.add_permits(1);
    }

    pub(super) fn panic_next(&self) {
        self.panics.store(true, Ordering::SeqCst);
    }

    /// Sets whether the sink has messages in flight.
    pub(super) fn keep_busy(&self, busy: bool) {
        self.busy.send_replace(busy);
    }

    pub(super) fn was_given_up(&self) -> bool {
        self.given_up.load(Ordering::SeqCst)
    }

    pub(super) fn routes(&self) -> Vec<Arc<TopicRoute>> {
        self.routes.lock().unwrap().clone()
    }

    /// Returns the adopted clusters, in order.
    pub(super) fn clusters(&self) -> Vec<String> {
        self.routes().iter().map(|route| route.cluster.name.to_string()).collect()
    }

    pub(super) fn last(&self) -> Arc<TopicRoute> {
        self.routes().pop().expect("a route was adopted")
    }

    pub(super) async fn wait_for_cluster(&self, cluster: &str) {
        let on = || self.clusters().last().is_some_and(|last| last == cluster);
        eventually(&format!("a route to {cluster}"), on).await;
    }
}

impl TopicSink for Sink {
    fn adopt(self: Arc<Self>, route: Arc<TopicRoute>) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            assert!(!self.panics.swap(false, Ordering::SeqCst), "told to panic");
            self.waiting.fetch_add(1, Ordering::SeqCst);
            self.permits.acquire().await.unwrap().forget();
            self.waiting.fetch_sub(1, Ordering::SeqCst);
            self.routes.lock().unwrap().push(route);
        })
    }

    fn abandon(&self, _: &TopicName) {
        self.given_up.store(true, Ordering::SeqCst);
    }

    fn wait_idle(self: Arc<Self>, _: &TopicName) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            self.busy.subscribe().wait_for(|busy| !busy).await.unwrap();
        })
    }
}
