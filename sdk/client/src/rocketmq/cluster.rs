//! One client's connections to the name servers and the brokers.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    pin::pin,
    sync::Arc,
    time::Duration,
};

use futures_util::future::{Either, join_all, select, select_ok, try_join_all};
use parking_lot::Mutex;
use tokio::time::timeout;
use zms_core::metadata::name::ClusterName;

use super::{
    RocketMqEngine,
    broker::Broker,
    config::{Security, Settings},
    connection::{Connection, NoticeHandler},
    error::failure,
    layout_store::LayoutStore,
    name_server::{BrokerData, NameServer},
    protocol::{code::request, frame::Request},
    route::Route,
};
use crate::engine::{EngineError, FailureKind, OpenError};

/// The wait for another caller that is opening the same connection.
const SLOT_TIMEOUT: Duration = Duration::from_secs(3);
/// The time after which a ping also asks the name servers for new masters.
const KNOWN_MASTER_TIMEOUT: Duration = Duration::from_millis(250);

/// Locked while the connection is opened.
type Slot = tokio::sync::Mutex<Option<Arc<Connection>>>;

pub(super) struct Cluster {
    pub(super) name: ClusterName,
    pub(super) name_servers: Vec<NameServer>,
    pub(super) layouts: LayoutStore,
    security: Security,
    notices: Option<NoticeHandler>,
    connections: Mutex<HashMap<String, Arc<Slot>>>,
    /// The last known address of each master. A restarted name server lists no broker for up to 30 s.
    masters: Mutex<HashMap<String, String>>,
}

impl Cluster {
    pub(super) fn new(engine: &RocketMqEngine, settings: &Settings<'_>) -> Result<Self, OpenError> {
        Ok(Self {
            name: settings.cluster.name.clone(),
            name_servers: settings.name_servers()?.into_iter().map(NameServer::new).collect(),
            layouts: LayoutStore::new(engine.registry.clone(), &settings.cluster.name),
            security: settings.security()?,
            notices: None,
            connections: Mutex::default(),
            masters: Mutex::default(),
        })
    }

    pub(super) fn with_notices(self, handler: NoticeHandler) -> Self {
        Self { notices: Some(handler), ..self }
    }

    /// Returns the cluster's brokers that have a master, by name.
    ///
    /// Name servers may serve several clusters. An entry that has the name of one, as in ZMS's registry,
    /// stands for its brokers and for those of the topics that this client has looked up.
    pub(super) async fn live_brokers(&self) -> Result<BTreeMap<String, BrokerData>, EngineError> {
        let mut brokers = self.listed_brokers().await?;
        let is_own = |broker: &BrokerData| broker.is_of(self.name.as_str());
        if self.layouts.is_named(brokers.values().any(is_own)).await? {
            let known = self.masters.lock();
            brokers.retain(|name, broker| is_own(broker) || known.contains_key(name));
        }
        brokers.retain(|_, broker| broker.master().is_some());
        self.remember(brokers.values());
        Ok(brokers)
    }

    /// Connects to every live master. Fails if there is none.
    pub(super) async fn all_brokers(&self) -> Result<Vec<Broker>, EngineError> {
        let live = self.live_brokers().await?;
        if live.is_empty() {
            return Err(self.no_broker());
        }
        try_join_all(live.keys().map(|name| self.broker(name))).await
    }

    /// Succeeds if any master responds.
    ///
    /// The name servers decide nothing: they respond while all brokers are down, and clients that know the brokers work
    /// without them. They are asked only for masters that this client does not know yet.
    pub(super) async fn ping(&self) -> Result<(), EngineError> {
        if let Ok(Ok(())) = timeout(KNOWN_MASTER_TIMEOUT, self.ping_known_masters()).await {
            return Ok(());
        }
        let listed = async {
            self.live_brokers().await?;
            self.ping_known_masters().await
        };
        match select(pin!(self.ping_known_masters()), pin!(listed)).await {
            Either::Left((Ok(()), _)) | Either::Right((Ok(()), _)) => Ok(()),
            Either::Left((Err(_), listed)) => listed.await,
            Either::Right((Err(error), known)) => known.await.or(Err(error)),
        }
    }

    async fn ping_known_masters(&self) -> Result<(), EngineError> {
        let names: Vec<_> = self.masters.lock().keys().cloned().collect();
        if names.is_empty() {
            return Err(self.no_broker());
        }
        select_ok(names.iter().map(|name| Box::pin(self.ping_master(name)))).await.map(drop)
    }

    /// Returns the known masters that respond within `patience`.
    pub(super) async fn responding_masters(&self, patience: Duration) -> BTreeSet<String> {
        let names: Vec<_> = self.masters.lock().keys().cloned().collect();
        let ask = async |name: String| {
            timeout(patience, self.ping_master(&name)).await.ok()?.ok()?;
            Some(name)
        };
        join_all(names.into_iter().map(ask)).await.into_iter().flatten().collect()
    }

    /// Sends a heartbeat without a group, which needs a valid access key but no right.
    pub(super) async fn ping_master(&self, name: &str) -> Result<(), EngineError> {
        let heartbeat = r#"{"clientID":"zms","consumerDataSet":[],"producerDataSet":[]}"#;
        self.broker(name)
            .await?
            .connection
            .call(Request::new(request::HEARTBEAT).body(heartbeat))
            .await
            .map(drop)
    }

    pub(super) fn no_broker(&self) -> EngineError {
        failure(FailureKind::Unreachable, format!("the name servers of cluster {} list no broker", self.name))
    }

    pub(super) fn remember<'a>(&self, brokers: impl IntoIterator<Item = &'a BrokerData>) {
        let masters =
            brokers.into_iter().filter_map(|it| Some((it.broker_name.clone(), it.master()?.clone())));
        self.masters.lock().extend(masters);
    }

    /// Connects to a broker's master at its last known address.
    pub(super) async fn broker(&self, name: &str) -> Result<Broker, EngineError> {
        let address = self.masters.lock().get(name).cloned();
        let address = address.ok_or_else(|| self.broker_is_down(name))?;
        self.replica(name, &address).await
    }

    /// Connects to the replica that consumers read: the master, or else the first slave, as in the Java client.
    pub(super) async fn reader(&self, route: &Route, name: &str) -> Result<Broker, EngineError> {
        // A name server that has just started may list the slave before its master.
        let known = self.masters.lock().get(name).cloned();
        let has_master = route.has_master(name) || known.is_some_and(|address| self.is_responsive(&address));
        match route.listed.get(name).and_then(|broker| broker.replicas.slaves().next()) {
            Some(slave) if !has_master => self.replica(name, slave).await,
            _ => self.broker(name).await,
        }
    }

    pub(super) async fn replica(&self, name: &str, address: &str) -> Result<Broker, EngineError> {
        Ok(Broker { name: name.to_owned(), connection: self.connection(address).await? })
    }

    pub(super) fn broker_is_down(&self, name: &str) -> EngineError {
        failure(
            FailureKind::Unreachable,
            format!("the name servers of cluster {} list no master for {name}", self.name),
        )
    }

    /// Returns whether this client has an open connection on which the server has responded.
    pub(super) fn is_responsive(&self, address: &str) -> bool {
        let slot = self.connections.lock().get(address).cloned();
        slot.is_some_and(|slot| {
            slot.try_lock().is_ok_and(|it| it.as_deref().is_some_and(Connection::is_responsive))
        })
    }

    pub(super) async fn connection(&self, address: &str) -> Result<Arc<Connection>, EngineError> {
        let slot = Arc::clone(self.connections.lock().entry(address.to_owned()).or_default());
        // Without the timeout, each waiter in turn would spend its own on a dead host.
        let mut slot = timeout(SLOT_TIMEOUT, slot.lock()).await.map_err(|_| {
            failure(FailureKind::Unreachable, format!("cannot connect to {address}: timed out"))
        })?;
        if let Some(open) = slot.as_ref().filter(|connection| connection.is_open()) {
            return Ok(Arc::clone(open));
        }
        let opened = Connection::open(address, &self.security, self.notices.clone()).await?;
        Ok(Arc::clone(slot.insert(Arc::new(opened))))
    }
}
