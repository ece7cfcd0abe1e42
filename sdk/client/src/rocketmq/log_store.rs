//! Keeps a topic's [`LogTable`] in the registry and on the name servers, so that it outlives the loss of
//! either.
//!
//! This is a stored format. `/zms/logs/<cluster>/<topic>` and the key `<topic>` in [`NAMESPACE`] hold the
//! table's JSON, under the topic's name on the brokers. A queue is `<broker>/<id>`, or `<broker>/retry/<id>`
//! in the groups' retry topics. The table is no part of the layout, which a deletion of the topic erases.

use std::{
    collections::BTreeMap,
    sync::Arc,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use bytes::Bytes;
use futures_util::future::join;
use tokio::time::timeout;
use zms_core::{consumer::log_table::LogTable, metadata::path::LOGS};

use super::{
    cluster::Cluster,
    connection::Connection,
    consumer::retry_queue,
    error::failure,
    layout::Queue,
    layout_store::{Reliance, unavailable},
    protocol::{
        code::{request, response},
        frame::Request,
    },
    route::Route,
};
use crate::{
    engine::{EngineError, FailureKind},
    registry::port::RegistryError,
};

const NAMESPACE: &str = "ZMS_LOGS";
/// The time that a consumer which knows the table spends on a request to the name servers.
const PATIENCE: Duration = Duration::from_secs(1);

/// The outcome of [`Cluster::sync_logs`] for each store.
pub(super) struct Synced {
    /// Whether the registry's copy was read. A service may lack the right to write it.
    pub(super) has_read_registry: bool,
    /// Whether every name server had the whole table already. Another client can overwrite a new one.
    pub(super) was_on_name_servers: bool,
    pub(super) registry: Result<(), EngineError>,
    pub(super) name_servers: Result<(), EngineError>,
}

impl Cluster {
    /// Adds the stored copies to `table`, and stores the result wherever it differs.
    pub(super) async fn sync_logs(&self, topic: &str, table: &mut LogTable) -> Synced {
        let path = format!("{LOGS}/{}/{topic}", self.name);
        let is_optional = !table.is_empty() && self.layouts.reliance == Reliance::Brief;
        let patience = if is_optional { PATIENCE } else { Duration::MAX };
        let copies = self.on_name_servers(|server| async move { read_copy(&server, topic).await });
        let (mut node, copies) = join(self.read_logs(&path), within(patience, copies)).await;
        copies.iter().flatten().for_each(|copy| table.merge(copy));
        let has_read_registry = node.is_ok();
        let registry = loop {
            let (stored, version) = match node {
                Ok(node) => node,
                Err(error) => break Err(error),
            };
            table.merge(&stored);
            if *table == stored {
                break Ok(());
            }
            match self.layouts.write_node(&path, Bytes::from(encode(table)), version).await {
                Err(RegistryError::Conflict { .. } | RegistryError::Exists { .. }) => {
                    node = self.read_logs(&path).await;
                }
                written => break written.map(drop).map_err(|error| unavailable(&path, &error)),
            }
        };
        let was_on_name_servers = copies.as_ref().is_ok_and(|copies| copies.iter().all(|copy| copy == table));
        let name_servers = match copies {
            Ok(_) if !was_on_name_servers => {
                let put = &about(request::PUT_VALUE, topic).field("value", encode(table));
                let write = self.on_name_servers(|server| async move { server.call(put.clone()).await });
                within(patience, write).await.map(drop)
            }
            copies => copies.map(drop),
        };
        Synced { has_read_registry, was_on_name_servers, registry, name_servers }
    }

    /// Returns the registry's table, with the version of its node if it has one.
    async fn read_logs(&self, path: &str) -> Result<(LogTable, Option<i32>), EngineError> {
        let node = self.layouts.read_node(path, self.layouts.reliance).await;
        let Some(node) = node.map_err(|error| unavailable(path, &error))? else {
            return Ok((LogTable::default(), None));
        };
        // ZooKeeper 3.4 may create a node empty.
        let table =
            if node.data.is_empty() { Ok(LogTable::default()) } else { serde_json::from_slice(&node.data) };
        let invalid = |_| failure(FailureKind::Unsuited, format!("{path} in the registry is invalid"));
        Ok((table.map_err(invalid)?, Some(node.version)))
    }
}

/// Returns the table's name for the queue of each partition, including the first retry queue of each broker.
pub(super) fn queue_names(route: &Route) -> BTreeMap<i32, String> {
    let own = route.partitions().map(|(partition, queue)| (partition, queue_name(queue, false)));
    let retries = route.counts().into_keys().filter_map(|broker| {
        let queue = Queue { broker, id: 0 };
        Some((retry_queue::partition(route, &queue)?, queue_name(&queue, true)))
    });
    own.chain(retries).collect()
}

pub(super) fn queue_name(Queue { broker, id }: &Queue, is_retry: bool) -> String {
    if is_retry { format!("{broker}/retry/{id}") } else { format!("{broker}/{id}") }
}

pub(super) fn now_ms() -> i64 {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    i64::try_from(now.as_millis()).unwrap_or(i64::MAX)
}

async fn read_copy(name_server: &Arc<Connection>, topic: &str) -> Result<LogTable, EngineError> {
    let response = name_server.request(about(request::GET_VALUE, topic)).await?;
    if response.code == response::NOT_FOUND {
        return Ok(LogTable::default());
    }
    serde_json::from_str(&name_server.successful(response)?.field::<String>("value")?).map_err(|_| {
        let reason =
            format!("name server {} has an invalid value for {topic} in {NAMESPACE}", name_server.address);
        failure(FailureKind::Unsuited, reason)
    })
}

fn about(code: i32, topic: &str) -> Request {
    Request::new(code).field("namespace", NAMESPACE).field("key", topic)
}

fn encode(table: &LogTable) -> String {
    serde_json::to_string(table).expect("strings and numbers serialize")
}

pub(super) async fn within<T>(
    limit: Duration,
    requests: impl Future<Output = Result<T, EngineError>>,
) -> Result<T, EngineError> {
    let timed_out = |_| Err(failure(FailureKind::Unreachable, format!("no response within {limit:.1?}")));
    timeout(limit, requests).await.unwrap_or_else(timed_out)
}
