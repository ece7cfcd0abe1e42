//! Lists the registered clients, and whether each takes part in migrations.

use futures_util::{StreamExt, future::Either, stream};
use serde::Serialize;
use serde_json::Value;
use zms_core::migration::{PROTO, restore::Stray};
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
    /// Why a change of the registry may not reach the client.
    pub(crate) stray: Option<String>,
    proto: Option<u32>,
    pub(crate) data: Option<Value>,
    node: String,
}

/// Returns one row for each client, producers first. With `is_all`, the clients without an entry follow.
pub(crate) async fn rows(
    admin: &Admin,
    topics: &[TopicName],
    groups: &[GroupName],
    is_all: bool,
) -> Result<Vec<ClientRow>, CommandError> {
    let producers = topics.iter().map(|topic| async move {
        let clients = admin.producers(topic).await?;
        let restored_at_ms = admin.restored_at_ms(&clients, std::slice::from_ref(topic)).await?;
        Ok(rows_of("producer", topic.as_str(), clients, restored_at_ms))
    });
    let members = groups.iter().map(|group| async move {
        let clients = admin.members(group).await?;
        let topics = if clients.iter().any(LiveClient::predates_restores) {
            admin.group_entry(group).await.map_or_default(|entry| entry.topic_names())
        } else {
            Vec::new()
        };
        let restored_at_ms = admin.restored_at_ms(&clients, &topics).await?;
        Ok(rows_of("member", group.as_str(), clients, restored_at_ms))
    });
    let reads: Vec<_> = producers.map(Either::Left).chain(members.map(Either::Right)).collect();
    let mut reads = stream::iter(reads).buffered(PIPELINED);
    let mut rows = Vec::new();
    while let Some(read) = reads.next().await {
        match read {
            // The entry was removed concurrently.
            Err(AdminError::Missing { .. }) if is_all => {}
            read => rows.extend(read?),
        }
    }
    if is_all {
        for client in admin.unlisted_clients().await? {
            let Some(Stray::Keeps(route)) = client.stray(0) else { continue };
            rows.extend(match &route.group {
                Some(group) => rows_of("member", group.as_str(), vec![client], 0),
                None => rows_of("producer", route.topic.as_str(), vec![client], 0),
            });
        }
    }
    Ok(rows)
}

/// The `migration_support` value of a client that supports the migration protocol.
pub(crate) const TAKES_PART: &str = "takes part";

fn migration_support(client: &LiveClient, stray: Option<&Stray>) -> &'static str {
    match (stray, client.proto) {
        (Some(Stray::Keeps(_)), _) => "keeps its route",
        (Some(Stray::CannotTell), _) => "unknown: restart it",
        (None, Some(proto)) if proto >= PROTO => TAKES_PART,
        (None, Some(_)) => "only follows: old SDK",
        (None, None) => "only follows: Java",
    }
}

fn rows_of(role: &'static str, name: &str, clients: Vec<LiveClient>, restored_at_ms: u64) -> Vec<ClientRow> {
    let row = |client: LiveClient| {
        let stray = client.stray(restored_at_ms);
        let (moves, stray) = (migration_support(&client, stray.as_ref()), stray.map(|it| it.to_string()));
        let LiveClient { node, ip, instance, version, started, proto, data } = client;
        ClientRow {
            role,
            of: name.to_owned(),
            ip,
            instance,
            version,
            started,
            moves,
            stray,
            proto,
            data,
            node,
        }
    };
    clients.into_iter().map(row).collect()
}
