//! The JSON responses.

use std::{
    collections::{BTreeMap, HashMap},
    sync::Arc,
    time::{Duration, Instant},
};

use serde_json::{Value, json};
use tokio::time::timeout;
use zms_sdk_client::{GroupName, TopicName};

use super::table::{Query, Row};
use crate::{
    ops::{
        backlog::failures::Figure,
        doctor::finding::Severity,
        migration::{drain_job::DrainStatus, progress},
        monitoring::{
            details::Detail,
            history::Subject,
            store::{Freshness, Rows, Store},
        },
    },
    time::now_ms,
};

/// The number of samples in a row's `trend`.
const TREND: usize = 36;

#[derive(Debug, Clone, Copy)]
pub(super) enum Table {
    Topics,
    Groups,
    Clients,
    Migrations,
    Finished,
    Findings,
    PlainGroups,
}

impl Table {
    pub(super) const ALL: [Self; 7] = [
        Self::Topics,
        Self::Groups,
        Self::Clients,
        Self::Migrations,
        Self::Finished,
        Self::Findings,
        Self::PlainGroups,
    ];

    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Topics => "topics",
            Self::Groups => "groups",
            Self::Clients => "clients",
            Self::Migrations => "migrations",
            Self::Finished => "finished-migrations",
            Self::Findings => "findings",
            Self::PlainGroups => "plain-groups",
        }
    }

    /// No other field is served.
    #[rustfmt::skip]
    fn columns(self) -> &'static [&'static str] {
        match self {
            Self::Topics => &[
                "topic", "cluster", "standby", "failover", "failoverReason", "migration",
                "instances", "rate", "source", "failures", "p50Ms", "p99Ms", "maxMs",
            ],
            Self::Groups => &[
                "group", "topics", "cluster", "instances", "rate", "source", "failures", "p50Ms", "p99Ms", "maxMs", "lag",
                "lagBound", "waitingRetries", "overdueMs", "deadLetters", "lowerBounds", "retryTopic", "retriesSuspended",
                "deadLetterTopics", "countProblems",
            ],
            Self::Clients => &["role", "of", "ip", "instance", "version", "started", "moves"],
            Self::Migrations => &[
                "topic", "id", "from", "to", "mode", "phase", "phases", "description", "startedAtMs", "begunBy",
                "coordinators", "continuation", "waitsFor", "progress", "checkedAtMs",
            ],
            Self::Finished => &["topic", "from", "to", "outcome", "endedAtMs"],
            Self::Findings => &["severity", "subject", "subjects", "kind", "names", "found", "meaning", "action"],
            Self::PlainGroups => &["topic", "group", "state", "cluster", "unread", "restart", "detail", "remedy"],
        }
    }

    /// Returns one page of the table.
    pub(super) fn page(self, store: &Store, query: &str) -> Result<Value, String> {
        let query = Query::parse(query, self.columns())?;
        let (source, (total, (matched, mut rows))) = match self {
            Self::Topics => ("traffic", topics(store, &query)),
            Self::Groups => ("traffic", groups(store, &query)),
            Self::Clients => ("clients", plain(&store.clients.get(), &query)),
            Self::Migrations => ("migrations", migrations(store, &query)),
            Self::Finished => {
                let rows = Arc::clone(&store.finished.lock());
                ("migrations", plain(&rows, &query))
            }
            Self::PlainGroups => ("plainGroups", plain(&store.plain_groups.get(), &query)),
            Self::Findings => ("findings", plain(&store.findings.get(), &query)),
        };
        match self {
            Self::Topics => add_trends(store, Subject::Topic, "topic", &mut rows),
            Self::Groups => add_trends(store, Subject::Group, "group", &mut rows),
            _ => {}
        }
        let freshness = store.freshness().remove(source);
        Ok(
            json!({ "total": total, "matched": matched, "offset": query.offset, "freshness": freshness, "rows": rows }),
        )
    }
}

/// The number of all rows, the number of matching rows, and a page of those.
type Selection = (usize, (usize, Vec<Value>));

fn plain<T>(rows: &Rows<T>, query: &Query) -> Selection {
    (rows.len(), query.select(rows.with_json().map(|(_, json)| Row::plain(json))))
}

fn topics(store: &Store, query: &Query) -> Selection {
    let (traffic, migrations, controller) =
        (store.traffic.get(), store.migrations.get(), store.controller.lock().clone());
    let phases: HashMap<_, _> =
        migrations.iter().map(|row| (&row.topic, json!({ "migration": row.phase }))).collect();
    let standbys: HashMap<_, _> = controller.topics.iter().map(|(topic, row)| (topic, json!(row))).collect();
    let rows = traffic.topics.with_json().map(|(row, json)| {
        // The controller's `cluster` comes first, so that it agrees with `standby`.
        Row([standbys.get(&row.topic), phases.get(&row.topic), Some(json)])
    });
    (traffic.topics.len(), query.select(rows))
}

fn groups(store: &Store, query: &Query) -> Selection {
    let traffic = store.traffic.get();
    let unhandled = store.unhandled.get();
    let rows = traffic
        .groups
        .with_json()
        .map(|(row, json)| Row([Some(json), unhandled.get(&row.group).map(|it| &it.fields), None]));
    (traffic.groups.len(), query.select(rows))
}

fn migrations(store: &Store, query: &Query) -> Selection {
    let (migrations, blockers) = (store.migrations.get(), store.blockers.lock().clone());
    let rows = migrations
        .with_json()
        .map(|(row, json)| Row([Some(json), blockers.get(&row.key()).map(|it| &it.columns), None]));
    (migrations.len(), query.select(rows))
}

fn add_trends(store: &Store, subject: Subject, key: &str, rows: &mut [Value]) {
    let history = store.history.lock();
    for row in rows {
        row["trend"] = json!(history.trend(subject, row[key].as_str().unwrap_or_default(), TREND));
    }
}

/// Returns the state of the registry, the clusters and the controller, and the size of each table.
pub(super) fn status(store: &Store) -> Value {
    let (traffic, findings, controller) =
        (store.traffic.get(), store.findings.get(), store.controller.lock().clone());
    let (clusters, pools) = (store.clusters.get(), store.pools.get());
    let clusters = clusters.iter().map(|cluster| {
        let mut value = json!(cluster);
        value["totals"] = json!(traffic.totals.get(&cluster.name).copied().unwrap_or_default());
        value["placement"] = json!(pools.iter().find(|row| row.cluster == cluster.name));
        value
    });
    let mut status = json!(controller.status);
    if let Some(fields) = status.as_object_mut() {
        fields.shift_remove("topics");
    }
    let mut failover = BTreeMap::<_, usize>::new();
    for topic in controller.topics.values() {
        *failover.entry(topic.state_name()).or_default() += 1;
    }
    let found = |severity| findings.iter().filter(|it| it.finding.severity == severity).count();
    let unhandled = store.unhandled.get();
    let letters = unhandled.values().map(|group| &group.figures.dead_letters);
    json!({
        "version": env!("CARGO_PKG_VERSION"),
        "nowMs": now_ms(),
        "registry": { "address": store.registry_address, "connected": store.is_connected() },
        "freshness": store.freshness(),
        "clusters": clusters.collect::<Vec<_>>(),
        "counts": {
            "topics": traffic.topics.len(),
            "groups": traffic.groups.len(),
            "clients": store.clients.get().len(),
            "migrations": store.migrations.get().len(),
            "errors": found(Severity::Error),
            "warnings": found(Severity::Warning),
            "notes": found(Severity::Note),
        },
        "deadLetters": {
            "count": letters.clone().filter_map(Figure::value).sum::<u64>(),
            "isExact": letters.clone().all(Figure::is_exact),
        },
        "drains": drains(store),
        "problems": traffic.problems,
        "failover": failover,
        "controller": status,
    })
}

/// Returns each unfinished drain, with what its migrations wait for.
fn drains(store: &Store) -> Vec<Value> {
    let (drains, migrations) = (Arc::clone(&store.drains.lock()), store.migrations.get());
    let blockers = store.blockers.lock().clone();
    let describe = |drain: &DrainStatus| {
        let mut waits = Vec::new();
        for row in migrations.iter().filter(|row| drain.running.contains(&row.topic)) {
            let own = blockers.get(&row.key()).into_iter().flat_map(|found| &found.waits);
            waits.extend(own.map(|wait| (&*row.topic, wait.clone())));
        }
        let mut value = json!(drain);
        value["counts"] = json!(drain.counts());
        value["waitsFor"] = json!(progress::first_waits(&waits));
        value
    };
    drains.iter().map(describe).collect()
}

/// Returns the history of one topic, group or cluster, or of all clusters.
pub(super) fn history(store: &Store, query: &str) -> Result<Value, String> {
    let parameters: Vec<_> = form_urlencoded::parse(query.as_bytes()).collect();
    let (subject, name) = match &parameters[..] {
        [] => (Subject::Cluster, None),
        [(key, name)] if key == "cluster" => (Subject::Cluster, Some(&**name)),
        [(key, name)] if key == "topic" => (Subject::Topic, Some(&**name)),
        [(key, name)] if key == "group" => (Subject::Group, Some(&**name)),
        _ => return Err("expected at most one of the parameters cluster, topic and group".to_owned()),
    };
    Ok(store.history.lock().json(subject, name))
}

/// The paths that [`detail`] answers.
pub(super) const DETAILS: [&str; 3] = ["partitions", "lag", "dead-letters"];

/// How long a request waits for the first read of a detail.
const FIRST_READ: Duration = Duration::from_secs(3);

/// Returns the last result for one topic or group, and keeps it collected. `data` is null until a read succeeds.
pub(super) async fn detail(store: &Store, path: &str, query: &str) -> Result<Value, String> {
    let parameters: BTreeMap<_, _> = form_urlencoded::parse(query.as_bytes()).collect();
    let keys: Vec<&str> = parameters.keys().map(|key| &**key).collect();
    let topic = || TopicName::new(&*parameters["topic"]).map_err(|error| error.to_string());
    let group = || GroupName::new(&*parameters["group"]).map_err(|error| error.to_string());
    let detail = match (path, &keys[..]) {
        ("partitions", ["topic"]) => Detail::Partitions(topic()?),
        ("lag", ["group"]) => Detail::Lag(group()?),
        ("dead-letters", ["group"]) => Detail::DeadLetters(group()?, None),
        ("dead-letters", ["group", "topic"]) => Detail::DeadLetters(group()?, Some(topic()?)),
        ("partitions", _) => return Err("expected the parameter topic".to_owned()),
        _ => return Err("expected the parameter group".to_owned()),
    };
    let Some(source) = store.details.watch(detail) else {
        let error =
            Some("too many topics and groups are open; this one is read when another closes".to_owned());
        let freshness = Freshness { updated_at_ms: None, age_ms: None, stale: true, error };
        return Ok(json!({ "freshness": freshness, "data": null }));
    };
    let _ = timeout(FIRST_READ, source.first_round()).await;
    let freshness = source.freshness(Instant::now(), store.is_connected());
    Ok(json!({ "freshness": freshness, "data": *source.get() }))
}
