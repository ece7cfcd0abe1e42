//! The requests to the name servers.
//!
//! Name servers do not replicate to one another, and one that has just started lists no broker for up to
//! 30 s. Every request therefore goes to all of them, and a broker counts as listed if any of them lists it.

use std::{
    collections::{BTreeMap, BTreeSet, btree_map::Entry},
    sync::Arc,
    time::Duration,
};

use futures_util::{StreamExt, stream::FuturesUnordered};
use parking_lot::Mutex;
use serde::Deserialize;
use tokio::time::{Instant, timeout, timeout_at};

use super::{
    broker::QueueCounts,
    cluster::Cluster,
    connection::Connection,
    error::failure,
    protocol::{
        code::{request, response},
        frame::Request,
        json,
    },
};
use crate::engine::{EngineError, FailureKind};

const TIMEOUT: Duration = Duration::from_secs(3);
/// The time that the other name servers may take after the first has responded.
const GRACE: Duration = Duration::from_millis(500);
/// Requests do not wait for a name server for this long after it has missed the grace period.
const SLOW_FOR: Duration = Duration::from_secs(10);
/// Every broker has this topic, so it lacks the write permission only if the whole broker does.
pub(super) const UNIVERSAL_TOPIC: &str = "SELF_TEST_TOPIC";
const MASTER_ID: &str = "0";

pub(super) struct NameServer {
    address: String,
    slow_since: Mutex<Option<Instant>>,
}

impl NameServer {
    pub(super) fn new(address: String) -> Self {
        Self { address, slow_since: Mutex::default() }
    }

    fn is_slow(&self) -> bool {
        self.slow_since.lock().is_some_and(|since| since.elapsed() < SLOW_FOR)
    }
}

/// A master and its slaves, as the name servers list them.
#[derive(Debug, Clone, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct BrokerData {
    pub(super) broker_name: String,
    pub(super) cluster: Option<String>,
    /// By broker id.
    pub(super) broker_addrs: BTreeMap<String, String>,
}

impl BrokerData {
    pub(super) fn is_of(&self, cluster: &str) -> bool {
        self.cluster.as_deref() == Some(cluster)
    }

    /// Returns the cluster's name for a message.
    pub(super) fn cluster_label(&self) -> &str {
        self.cluster.as_deref().unwrap_or("(unnamed)")
    }

    pub(super) fn master(&self) -> Option<&String> {
        self.broker_addrs.get(MASTER_ID)
    }

    pub(super) fn slaves(&self) -> impl Iterator<Item = &String> {
        self.broker_addrs.values().filter(|address| Some(*address) != self.master())
    }
}

/// A topic on one broker, as the name servers list it.
#[derive(Debug, Clone)]
pub(super) struct ListedBroker {
    pub(super) counts: QueueCounts,
    pub(super) replicas: BrokerData,
    pub(super) restriction: Option<Restriction>,
}

impl ListedBroker {
    /// Returns whether routes show a master, which may be a slave that acts as one.
    pub(super) fn appears_with_master(&self) -> bool {
        self.replicas.master().is_some() || self.restriction == Some(Restriction::ActingMaster)
    }
}

/// Why a broker accepts no writes for any topic.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Restriction {
    /// An operator has wiped its write permission, or set its `brokerPermission`.
    ReadOnly,
    /// The master is down, and routes list a slave in its place.
    ActingMaster,
}

/// A topic's brokers, by name. Some may have only slaves.
pub(super) type Listing = BTreeMap<String, ListedBroker>;

impl Cluster {
    /// Runs `requests` against all name servers, and returns the responses in the order of their addresses.
    /// Fails if none responds.
    pub(super) async fn on_name_servers<T, F: Future<Output = Result<T, EngineError>>>(
        &self,
        requests: impl Fn(Arc<Connection>) -> F,
    ) -> Result<Vec<T>, EngineError> {
        let servers = &self.name_servers;
        let requests = &requests;
        let ask = |index: usize| async move {
            let address = &servers[index].address;
            let result = timeout(TIMEOUT, async { requests(self.connection(address).await?).await }).await;
            let reason = || format!("no response from name server {address} within {TIMEOUT:?}");
            (index, result.unwrap_or_else(|_| Err(failure(FailureKind::Unreachable, reason()))))
        };
        let mut running: FuturesUnordered<_> = (0..servers.len()).map(ask).collect();
        let mut awaited: BTreeSet<usize> = (0..servers.len()).filter(|it| !servers[*it].is_slow()).collect();
        let mut responses = BTreeMap::new();
        let mut errors = Vec::new();
        let mut deadline = None;
        loop {
            let next = match deadline {
                None => running.next().await,
                Some(_) if awaited.is_empty() => None,
                Some(deadline) => timeout_at(deadline, running.next()).await.unwrap_or(None),
            };
            let Some((index, result)) = next else { break };
            awaited.remove(&index);
            match result {
                Ok(response) => {
                    *servers[index].slow_since.lock() = None;
                    deadline.get_or_insert(Instant::now() + GRACE);
                    responses.insert(index, response);
                }
                Err(error) => errors.push(error),
            }
        }
        for index in awaited {
            *servers[index].slow_since.lock() = Some(Instant::now());
        }
        // A refusal says more than a server that is down.
        match errors.into_iter().min_by_key(|error| error.kind == FailureKind::Unreachable) {
            Some(error) if responses.is_empty() => Err(error),
            _ => Ok(responses.into_values().collect()),
        }
    }

    /// Returns the brokers of all clusters that the name servers serve, by name.
    pub(super) async fn listed_brokers(&self) -> Result<BTreeMap<String, BrokerData>, EngineError> {
        #[derive(Deserialize)]
        #[serde(rename_all = "camelCase")]
        struct ClusterInfo {
            broker_addr_table: BTreeMap<String, BrokerData>,
        }
        let list = |server: Arc<Connection>| async move {
            Ok(json::parse::<ClusterInfo>(&server.call(Request::new(request::CLUSTER_INFO)).await?.body)?)
        };
        let mut brokers = BTreeMap::new();
        for (name, broker) in
            self.on_name_servers(list).await?.into_iter().flat_map(|it| it.broker_addr_table)
        {
            match brokers.entry(name) {
                Entry::Vacant(entry) => drop(entry.insert(broker)),
                Entry::Occupied(mut entry) => self.merge_replicas(entry.get_mut(), broker),
            }
        }
        Ok(brokers)
    }

    /// Returns the listing of a topic on each name server that responds.
    pub(super) async fn listings(&self, topic: &str) -> Result<Vec<Listing>, EngineError> {
        self.on_name_servers(|server| async move { list_topic(&server, topic).await }).await
    }

    /// Returns the brokers that accept writes for no topic.
    pub(super) async fn read_only_brokers(&self) -> Result<BTreeSet<String>, EngineError> {
        let listed = self.merge(self.listings(UNIVERSAL_TOPIC).await?).into_iter();
        Ok(listed.filter(|(_, broker)| broker.counts.writable() == 0).map(|(name, _)| name).collect())
    }

    /// Finds out why brokers accept no writes. An acting master is then listed as the slave that it is.
    pub(super) async fn add_restrictions(&self, listed: &mut Listing) -> Result<(), EngineError> {
        if listed.values().all(|broker| broker.counts.writable() > 0) {
            return Ok(());
        }
        let mut read_only = self.read_only_brokers().await?;
        read_only.retain(|name| listed.get(name).is_some_and(|broker| broker.counts.writable() == 0));
        if read_only.is_empty() {
            return Ok(());
        }
        // Unlike a route, this list has the real broker ids.
        let mut actual = self.listed_brokers().await?;
        for (name, broker) in listed.iter_mut().filter(|(name, _)| read_only.contains(*name)) {
            let slaves =
                actual.remove(name).filter(|it| it.master().is_none() && broker.replicas.master().is_some());
            broker.restriction =
                Some(if slaves.is_some() { Restriction::ActingMaster } else { Restriction::ReadOnly });
            if let Some(slaves) = slaves {
                broker.replicas = slaves;
            }
        }
        Ok(())
    }

    /// Combines the listings of one topic. Where they differ, the one with a master and more queues applies.
    pub(super) fn merge(&self, listings: impl IntoIterator<Item = Listing>) -> Listing {
        let rank =
            |it: &ListedBroker| (it.replicas.master().is_some(), it.counts.total(), it.counts.writable());
        let mut merged = Listing::new();
        for (name, broker) in listings.into_iter().flatten() {
            match merged.entry(name) {
                Entry::Vacant(entry) => drop(entry.insert(broker)),
                Entry::Occupied(mut entry) => {
                    let known = entry.get_mut();
                    if rank(&broker) > rank(known) {
                        known.counts = broker.counts;
                    }
                    self.merge_replicas(&mut known.replicas, broker.replicas);
                }
            }
        }
        merged
    }

    /// Of two masters this keeps one that responds, and otherwise either, so that retries find the right one.
    fn merge_replicas(&self, known: &mut BrokerData, other: BrokerData) {
        for (id, address) in other.broker_addrs {
            let kept = known.broker_addrs.entry(id).or_insert_with(|| address.clone());
            if *kept != address
                && !self.is_responsive(kept)
                && (self.is_responsive(&address) || fastrand::bool())
            {
                *kept = address;
            }
        }
    }
}

/// Asks one name server for a topic's brokers.
pub(super) async fn list_topic(name_server: &Connection, topic: &str) -> Result<Listing, EngineError> {
    #[derive(Deserialize)]
    #[serde(rename_all = "camelCase")]
    struct RouteData {
        broker_datas: Vec<BrokerData>,
        queue_datas: Vec<QueueData>,
    }
    #[derive(Deserialize)]
    #[serde(rename_all = "camelCase")]
    struct QueueData {
        broker_name: String,
        read_queue_nums: i32,
        write_queue_nums: i32,
        perm: i32,
    }
    let response = name_server.request(Request::new(request::ROUTE).field("topic", topic)).await?;
    if response.code == response::NO_TOPIC {
        return Ok(Listing::new());
    }
    let route: RouteData = json::parse(&name_server.successful(response)?.body)?;
    let listed = route.queue_datas.into_iter().filter_map(|data| {
        let replicas = route.broker_datas.iter().find(|it| it.broker_name == data.broker_name)?.clone();
        let counts = QueueCounts::new(data.read_queue_nums, data.write_queue_nums, data.perm);
        Some((data.broker_name, ListedBroker { counts, replicas, restriction: None }))
    });
    Ok(listed.collect())
}
