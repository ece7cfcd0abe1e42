//! Test fixtures: an operator, a service, and a sink that records routes.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::{Semaphore, watch};
use zms_core::{
    metadata::name::{GroupName, TopicName},
    routing::route::TopicRoute,
};

use crate::{
    registry::{
        MemoryRegistry,
        faulty::FaultyRegistry,
        port::{BoxFuture, Registry, SharedRegistry},
    },
    routing::{MigrationWriter, ResolveError, Router, RoutingConfig, TopicLease, sink::TopicSink},
    util::wait::{eventually, eventually_async},
};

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

impl FaultyRegistry {
    pub(super) fn router(self: &Arc<Self>, config: RoutingConfig) -> Arc<Router> {
        Router::start(Arc::clone(self) as SharedRegistry, config)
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
