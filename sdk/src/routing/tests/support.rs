//! Test fixtures: a registry that records calls and injects faults, and a sink that records routes.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use parking_lot::Mutex;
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
    routing::{MigrationWriter, ResolveError, Router, RoutingConfig, TopicLease, sink::TopicSink},
};

pub(super) const LIMIT: Duration = Duration::from_secs(120);

/// Waits until `condition` holds. Fails the test after two minutes of virtual time.
pub(super) async fn eventually(what: &str, mut condition: impl FnMut() -> bool) {
    eventually_async(what, async || condition()).await;
}

pub(super) async fn eventually_async(what: &str, mut condition: impl AsyncFnMut() -> bool) {
    let wait = async {
        while !condition().await {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    assert!(tokio::time::timeout(LIMIT, wait).await.is_ok(), "timed out waiting for {what}");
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

    /// Also creates topic `t` on cluster `a`.
    pub(super) async fn with_topic() -> Self {
        let operator = Self::with_clusters().await;
        operator.topic_on("t", "a").await;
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
        let what = format!("{number} children of {path}");
        eventually_async(&what, async || self.children(path).await.len() == number).await;
        self.children(path).await
    }

    /// Connects a client with its own session and fault injection.
    pub(super) fn client(&self) -> Arc<FaultyRegistry> {
        FaultyRegistry::new(self.0.connect())
    }

    pub(super) async fn service(&self) -> Service {
        Service::start(&self.client(), config()).await.unwrap()
    }
}

/// A process that produces to topic `t`.
pub(super) struct Service {
    pub(super) client: Arc<FaultyRegistry>,
    pub(super) router: Arc<Router>,
    pub(super) sink: Arc<Sink>,
    pub(super) lease: TopicLease,
}

impl Service {
    pub(super) async fn start(
        client: &Arc<FaultyRegistry>,
        config: RoutingConfig,
    ) -> Result<Self, ResolveError> {
        let (router, sink) = (client.router(config), Sink::new());
        let lease = router.topic(&topic("t"), sink.clone()).await?;
        Ok(Self { client: Arc::clone(client), router, sink, lease })
    }
}

/// A registry wrapper that records calls and injects faults.
#[derive(Debug, Default)]
pub(super) struct FaultyRegistry {
    pub(super) inner: MemoryRegistry,
    calls: Mutex<Vec<String>>,
    stalled: Mutex<BTreeSet<String>>,
    answers: Mutex<BTreeMap<String, Result<Option<Node>, RegistryError>>>,
    expire_at: Mutex<Option<(String, String)>>,
    refuse_registration: AtomicBool,
    lose_events: AtomicBool,
    released: Notify,
    in_flight: AtomicUsize,
    pub(super) max_in_flight: AtomicUsize,
}

impl FaultyRegistry {
    pub(super) fn new(inner: MemoryRegistry) -> Arc<Self> {
        Arc::new(Self { inner, ..Self::default() })
    }

    pub(super) fn router(self: &Arc<Self>, config: RoutingConfig) -> Arc<Router> {
        Router::start(Arc::clone(self) as SharedRegistry, config)
    }

    /// Returns the calls so far, such as `watch /zms/topic/t`. Omits registration names and unwatched reads of backups.
    pub(super) fn calls(&self) -> Vec<String> {
        self.calls.lock().clone()
    }

    pub(super) fn forget_calls(&self) {
        self.calls.lock().clear();
    }

    /// Reads of `path` wait until [`FaultyRegistry::release`].
    pub(super) fn stall(&self, path: &str) {
        self.stalled.lock().insert(path.to_owned());
    }

    pub(super) fn release(&self) {
        self.stalled.lock().clear();
        self.released.notify_waiters();
    }

    /// Makes reads of `path` return `answer`, like a lagging or failing server.
    pub(super) fn answer(&self, path: &str, answer: Result<Option<Node>, RegistryError>) {
        self.answers.lock().insert(path.to_owned(), answer);
    }

    pub(super) fn answer_truly(&self) {
        self.answers.lock().clear();
    }

    /// The session expires right before the next read of `path`, and reads of `stalled` wait from then on.
    pub(super) fn expire_at(&self, path: &str, stalled: &str) {
        *self.expire_at.lock() = Some((path.to_owned(), stalled.to_owned()));
    }

    pub(super) fn refuse_registration(&self, refuse: bool) {
        self.refuse_registration.store(refuse, Ordering::SeqCst);
    }

    /// Drops all events for listeners that are added from now on.
    pub(super) fn lose_events(&self) {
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
pub(super) struct Sink {
    writer: Mutex<Option<Arc<dyn MigrationWriter>>>,
    routes: Mutex<Vec<Arc<TopicRoute>>>,
    permits: Semaphore,
    panics: AtomicBool,
    busy: watch::Sender<bool>,
    abandoned: AtomicBool,
    pub(super) waiting: AtomicUsize,
}

impl Sink {
    pub(super) fn new() -> Arc<Self> {
        Self::with_permits(Semaphore::MAX_PERMITS)
    }

    /// Adopts `permits` routes immediately. Each further one waits for a permit.
    pub(super) fn with_permits(permits: usize) -> Arc<Self> {
        Arc::new(Self {
            writer: Mutex::default(),
            routes: Mutex::default(),
            permits: Semaphore::new(permits),
            panics: AtomicBool::new(false),
            busy: watch::Sender::new(false),
            abandoned: AtomicBool::new(false),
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

    pub(super) fn was_abandoned(&self) -> bool {
        self.abandoned.load(Ordering::SeqCst)
    }

    pub(super) fn routes(&self) -> Vec<Arc<TopicRoute>> {
        self.routes.lock().clone()
    }

    /// Returns the adopted clusters, in order.
    pub(super) fn clusters(&self) -> Vec<String> {
        self.routes().iter().map(|route| route.cluster.name.to_string()).collect()
    }

    pub(super) fn last(&self) -> Arc<TopicRoute> {
        self.routes().pop().expect("a route was adopted")
    }

    pub(super) fn writer(&self) -> Arc<dyn MigrationWriter> {
        self.writer.lock().clone().expect("a route was adopted")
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
            self.routes.lock().push(route);
        })
    }

    fn adopt_with_writer(
        self: Arc<Self>,
        route: Arc<TopicRoute>,
        writer: Arc<dyn MigrationWriter>,
    ) -> BoxFuture<'static, ()> {
        *self.writer.lock() = Some(writer);
        self.adopt(route)
    }

    fn abandon(&self, _: &TopicName) {
        self.abandoned.store(true, Ordering::SeqCst);
    }

    fn wait_idle(self: Arc<Self>, _: &TopicName) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            self.busy.subscribe().wait_for(|busy| !busy).await.unwrap();
        })
    }
}
