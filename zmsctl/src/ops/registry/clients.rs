//! Lists the registered clients, and whether each takes part in migrations.

use futures_util::{StreamExt, future::Either, stream};
use serde::Serialize;
use serde_json::Value;
use zms_core::migration::PROTO;
use zms_sdk_client::{GroupName, TopicName};
use zms_sdk_operator::admin::{Admin, AdminError, LiveClient};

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
        Ok(rows_of("producer", topic.as_str(), clients))
    });
    let members = groups.iter().map(|group| async move {
        let clients = admin.members(group).await?;
        Ok(rows_of("member", group.as_str(), clients))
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
            let Some(route) = client.kept_route() else { continue };
            rows.extend(match &route.group {
                Some(group) => rows_of("member", group.as_str(), vec![client]),
                None => rows_of("producer", route.topic.as_str(), vec![client]),
            });
        }
    }
    Ok(rows)
}

/// The `migration_support` value of one of ZMS's Java clients.
pub(crate) const JAVA: &str = "only follows: Java";
/// The `migration_support` value of a client that is older than release 0.1.5.
pub(crate) const OUTDATED: &str = "too old: upgrade it";

fn migration_support(client: &LiveClient, keeps_route: bool) -> &'static str {
    match client.proto {
        _ if keeps_route => "keeps its route",
        Some(PROTO..) => "takes part",
        Some(_) => OUTDATED,
        None => JAVA,
    }
}

fn rows_of(role: &'static str, name: &str, clients: Vec<LiveClient>) -> Vec<ClientRow> {
    let row = |client: LiveClient| {
        let stray = client.kept_route().map(|route| route.to_string());
        let moves = migration_support(&client, stray.is_some());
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
