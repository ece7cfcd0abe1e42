//! `zmsctl clients`: lists the registered clients, and whether each takes part in migrations.

use clap::Args;
use futures_util::future::join_all;
use serde_json::{Value, json};
use zms_core::migration::PROTO;
use zms_sdk::{
    GroupName, TopicName,
    admin::{Admin, AdminError, LiveClient},
};

use crate::{
    error::CommandError,
    output::{print::note, view::View},
    text::plural,
};

const COLUMNS: &[&str] = &["role", "of", "ip", "instance", "version", "started", "moves"];

/// Registry requests in flight at a time.
const PIPELINED: usize = 64;

/// Lists the clients of all topics and groups by default.
#[derive(Debug, Args)]
pub(crate) struct ClientsArgs {
    /// List the producers of this topic.
    #[arg(long)]
    topic: Vec<TopicName>,
    /// List the consumers of this group.
    #[arg(long)]
    group: Vec<GroupName>,
}

impl ClientsArgs {
    pub(crate) async fn run(mut self, admin: &Admin) -> Result<View, CommandError> {
        let all = self.topic.is_empty() && self.group.is_empty();
        if all {
            let topics = admin.topics().await?;
            let groups = admin.group_entries().await?;
            self.topic = topics.iter().filter_map(|entry| TopicName::new(&entry.name).ok()).collect();
            self.group = groups.iter().filter_map(|entry| GroupName::new(&entry.name).ok()).collect();
        }
        let rows = rows(admin, &self.topic, &self.group, all).await?;
        let legacy = rows.iter().filter(|row| row["moves"] != TAKES_PART).count() as u64;
        if legacy > 0 {
            note(&format!(
                "{} cannot take part in migrations, which blocks ordered mode; upgrade them, or see \
                 --mode strict and --legacy of `zmsctl topic migrate`",
                plural(legacy, "client")
            ));
        }
        Ok(View::Many { columns: COLUMNS, rows })
    }
}

/// Returns one row for each client, producers first.
pub(crate) async fn rows(
    admin: &Admin,
    topics: &[TopicName],
    groups: &[GroupName],
    skips_missing: bool,
) -> Result<Vec<Value>, CommandError> {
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
const TAKES_PART: &str = "takes part";

fn migration_support(client: &LiveClient) -> &'static str {
    match client.proto {
        Some(proto) if proto >= PROTO => TAKES_PART,
        Some(_) => "only follows: old SDK",
        None => "only follows: Java",
    }
}

/// Appends the clients of one entry. `skips_missing` ignores one that was removed concurrently.
fn collect(
    rows: &mut Vec<Value>,
    role: &str,
    name: &str,
    clients: Result<Vec<LiveClient>, AdminError>,
    skips_missing: bool,
) -> Result<(), CommandError> {
    let clients = match clients {
        Err(AdminError::Missing { .. }) if skips_missing => Vec::new(),
        clients => clients?,
    };
    rows.extend(clients.iter().map(|client| row(role, name, client)));
    Ok(())
}

fn row(role: &str, name: &str, client: &LiveClient) -> Value {
    json!({
        "role": role,
        "of": name,
        "ip": client.ip,
        "instance": client.instance,
        "version": client.version,
        "started": client.started,
        "moves": migration_support(client),
        "proto": client.proto,
        "data": client.data,
        "node": client.node,
    })
}
