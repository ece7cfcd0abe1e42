//! Lists the registered clients, and whether each takes part in migrations.

use futures_util::future::join_all;
use serde::Serialize;
use serde_json::Value;
use zms_core::migration::PROTO;
use zms_sdk::{
    GroupName, TopicName,
    admin::{Admin, AdminError, LiveClient},
};

use crate::error::CommandError;

/// Registry requests in flight at a time.
const PIPELINED: usize = 64;

#[derive(Debug, Serialize)]
pub(crate) struct ClientRow {
    role: &'static str,
    /// The topic or group.
    of: String,
    ip: Option<String>,
    instance: Option<String>,
    version: Option<String>,
    started: Option<String>,
    pub(crate) moves: &'static str,
    proto: Option<u32>,
    pub(crate) data: Option<Value>,
    node: String,
}

/// Returns one row for each client, producers first.
pub(crate) async fn rows(
    admin: &Admin,
    topics: &[TopicName],
    groups: &[GroupName],
    skips_missing: bool,
) -> Result<Vec<ClientRow>, CommandError> {
    let mut rows = Vec::new();
    for topics in topics.chunks(PIPELINED) {
        for (topic, clients) in topics.iter().zip(join_all(topics.iter().map(|it| admin.producers(it))).await)
        {
            collect(&mut rows, "producer", topic.as_str(), clients, skips_missing)?;
        }
    }
    for groups in groups.chunks(PIPELINED) {
        for (group, clients) in groups.iter().zip(join_all(groups.iter().map(|it| admin.members(it))).await) {
            collect(&mut rows, "member", group.as_str(), clients, skips_missing)?;
        }
    }
    Ok(rows)
}
/// The `migration_support` value of a client that supports the migration protocol.
pub(crate) const TAKES_PART: &str = "takes part";

fn migration_support(client: &LiveClient) -> &'static str {
    match client.proto {
        Some(proto) if proto >= PROTO => TAKES_PART,
        Some(_) => "only follows: old SDK",
        None => "only follows: Java",
    }
}

/// Appends the clients of one entry. `skips_missing` ignores one that was removed concurrently.
fn collect(
    rows: &mut Vec<ClientRow>,
    role: &'static str,
    name: &str,
    clients: Result<Vec<LiveClient>, AdminError>,
    skips_missing: bool,
) -> Result<(), CommandError> {
    let clients = match clients {
        Err(AdminError::Missing { .. }) if skips_missing => Vec::new(),
        clients => clients?,
    };
    rows.extend(clients.into_iter().map(|client| row(role, name, client)));
    Ok(())
}

fn row(role: &'static str, name: &str, client: LiveClient) -> ClientRow {
    let moves = migration_support(&client);
    let LiveClient { node, ip, instance, version, started, proto, data } = client;
    ClientRow { role, of: name.to_owned(), ip, instance, version, started, moves, proto, data, node }
}
