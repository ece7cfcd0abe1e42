//! One client's connections to the name servers and the brokers.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    pin::pin,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
    time::Duration,
};

use futures_util::future::{Either, join_all, select, select_ok, try_join_all};
use parking_lot::Mutex;
use serde::Deserialize;
use tokio::time::timeout;
use zms_core::metadata::name::ClusterName;

use super::{
    broker::Broker,
    config::{AccessKey, Settings},
    connection::{Connection, NoticeHandler},
    error::failure,
    protocol::{code::request, frame::Request, json},
};
use crate::engine::{EngineError, FailureKind, OpenError};

/// The time after which another name server is tried.
const NAME_SERVER_TIMEOUT: Duration = Duration::from_secs(3);
/// The time that a name server may take while others have responded.
const BROADCAST_TIMEOUT: Duration = Duration::from_secs(1);
/// The time after which a ping also asks the name servers for new masters.
const KNOWN_MASTER_TIMEOUT: Duration = Duration::from_millis(250);

/// Locked while the connection is opened.
type Slot = tokio::sync::Mutex<Option<Arc<Connection>>>;

pub(super) struct Cluster {
    pub(super) name: ClusterName,
    name_servers: Vec<String>,
    /// The name server to try first.
    preferred: AtomicUsize,
    access_key: Option<AccessKey>,
    notices: Option<NoticeHandler>,
    connections: Mutex<HashMap<String, Arc<Slot>>>,
    /// The last known address of each master. A restarted name server lists no broker for up to 30 s.
    masters: Mutex<HashMap<String, String>>,
}

/// A master and its slaves, as a name server lists them.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct BrokerData {
    pub(super) broker_name: String,
    #[serde(default)]
    pub(super) cluster: String,
    /// By broker id. The master's is 0.
    pub(super) broker_addrs: BTreeMap<String, String>,
}

impl BrokerData {
    pub(super) fn master(&self) -> Option<&String> {
        self.broker_addrs.get("0")
    }
}

impl Cluster {
    pub(super) fn new(settings: &Settings<'_>) -> Result<Self, OpenError> {
        Ok(Self {
            name: settings.cluster.name.clone(),
            name_servers: settings.name_servers()?,
            preferred: AtomicUsize::new(0),
            access_key: settings.access_key()?,
            notices: None,
            connections: Mutex::default(),
            masters: Mutex::default(),
        })
    }

    pub(super) fn with_notices(self, handler: NoticeHandler) -> Self {
        Self { notices: Some(handler), ..self }
    }

    /// Runs `requests` against one name server after another, until one responds.
    pub(super) async fn on_name_server<T, F: Future<Output = Result<T, EngineError>>>(
        &self,
        requests: impl Fn(Arc<Connection>) -> F,
    ) -> Result<T, EngineError> {
        let (first, count) = (self.preferred.load(Relaxed), self.name_servers.len());
        let mut index = first;
        loop {
            // Advanced beforehand, because the caller's timeout may cancel this attempt.
            self.preferred.store((index + 1) % count, Relaxed);
            let result = self.on_server(&self.name_servers[index], NAME_SERVER_TIMEOUT, &requests).await;
            if result.is_ok() {
                self.preferred.store(index, Relaxed);
            }
            index = (index + 1) % count;
            if result.is_ok() || index == first {
                return result;
            }
        }
    }

    /// Runs `requests` against all name servers, which do not replicate to one another. Fails if none responds.
    pub(super) async fn on_name_servers<T, F: Future<Output = Result<T, EngineError>>>(
        &self,
        requests: impl Fn(Arc<Connection>) -> F,
    ) -> Result<Vec<T>, EngineError> {
        let each =
            self.name_servers.iter().map(|server| self.on_server(server, BROADCAST_TIMEOUT, &requests));
        let responses: Vec<T> = join_all(each).await.into_iter().flatten().collect();
        if responses.is_empty() { Ok(vec![self.on_name_server(requests).await?]) } else { Ok(responses) }
    }

    async fn on_server<T, F: Future<Output = Result<T, EngineError>>>(
        &self,
        address: &str,
        limit: Duration,
        requests: &impl Fn(Arc<Connection>) -> F,
    ) -> Result<T, EngineError> {
        timeout(limit, async { requests(self.connection(address).await?).await }).await.unwrap_or_else(|_| {
            Err(failure(
                FailureKind::Unreachable,
                format!("no response from name server {address} within {limit:?}"),
            ))
        })
    }

    /// Returns the brokers that have a master, by name.
    pub(super) async fn live_brokers(&self) -> Result<BTreeMap<String, BrokerData>, EngineError> {
        #[derive(Deserialize)]
        #[serde(rename_all = "camelCase")]
        struct ClusterInfo {
            broker_addr_table: BTreeMap<String, BrokerData>,
        }
        let list =
            |server: Arc<Connection>| async move { server.call(Request::new(request::CLUSTER_INFO)).await };
        let mut brokers =
            json::parse::<ClusterInfo>(&self.on_name_server(list).await?.body)?.broker_addr_table;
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

    async fn ping_master(&self, name: &str) -> Result<(), EngineError> {
        // Any topic will do. Brokers report an empty log for one that they lack.
        self.broker(name).await?.log_range("TBW102", 0).await.map(drop)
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
        Ok(Broker { name: name.to_owned(), connection: self.connection(&address).await? })
    }

    pub(super) fn broker_is_down(&self, name: &str) -> EngineError {
        failure(
            FailureKind::Unreachable,
            format!("the name servers of cluster {} list no master for {name}", self.name),
        )
    }

    async fn connection(&self, address: &str) -> Result<Arc<Connection>, EngineError> {
        let slot = Arc::clone(self.connections.lock().entry(address.to_owned()).or_default());
        // Without the timeout, each waiter in turn would spend its own on a dead host.
        let mut slot = timeout(NAME_SERVER_TIMEOUT, slot.lock()).await.map_err(|_| {
            failure(FailureKind::Unreachable, format!("cannot connect to {address}: timed out"))
        })?;
        if let Some(open) = slot.as_ref().filter(|connection| connection.is_open()) {
            return Ok(Arc::clone(open));
        }
        let opened = Connection::open(address, self.access_key.clone(), self.notices.clone()).await?;
        Ok(Arc::clone(slot.insert(Arc::new(opened))))
    }
}
