//! The latest results of the collectors, and their age.

use std::{
    collections::{BTreeMap, HashMap},
    ops::Deref,
    sync::{Arc, OnceLock},
    time::{Duration, Instant},
};

use parking_lot::Mutex;
use serde::Serialize;
use serde_json::{Value, json};
use tokio::sync::watch;
use zms_core::migration::PastOutcome;
use zms_sdk_client::{
    ClusterName, TopicName,
    registry::port::{Session, SessionState},
};
use zms_sdk_operator::migration::{ControllerStatus, FailoverState, hand_over::HandOver};

use super::{details::Details, history::History};
use crate::ops::migration::progress::Wait;
use crate::{
    ops::{
        backlog::failures::Unhandled,
        doctor::finding::Merged,
        migration::{coordinators::Coordinators, drain_job::DrainStatus},
        monitoring::traffic::rows::{GroupRow, TopicRow},
        placement::LoadRow,
        registry::clients::ClientRow,
    },
    time::now_ms,
};

/// The time by which a round may be later than the previous one suggests, before its data counts as stale.
const GRACE: Duration = Duration::from_secs(5);

/// Everything that requests read. No lock is held while the registry or a cluster is queried.
#[derive(Default)]
pub(crate) struct Store {
    pub(crate) registry_address: String,
    pub(crate) session: OnceLock<watch::Receiver<Session>>,
    pub(crate) clusters: Source<Vec<Cluster>>,
    pub(crate) traffic: Source<Traffic>,
    /// By group.
    pub(crate) unhandled: Source<BTreeMap<String, GroupFailures>>,
    pub(crate) clients: Source<Rows<ClientRow>>,
    pub(crate) migrations: Source<Rows<MigrationRow>>,
    /// The last migration of each topic that has none running.
    pub(crate) finished: Mutex<Arc<Rows<FinishedRow>>>,
    /// The unfinished drains, which are read with the migrations.
    pub(crate) drains: Mutex<Arc<Vec<DrainStatus>>>,
    pub(crate) plain_groups: Source<Rows<HandOver>>,
    pub(crate) findings: Source<Rows<Merged>>,
    /// The rows of `zmsctl pool show`.
    pub(crate) pools: Source<Vec<LoadRow>>,
    /// What each running migration waits for, by [`migration_key`].
    pub(crate) blockers: Mutex<HashMap<String, Arc<Blockers>>>,
    pub(crate) controller: Mutex<Arc<Controller>>,
    /// When the controller last published its status.
    pub(crate) controller_seen: Mutex<Option<Instant>>,
    pub(crate) history: Mutex<History>,
    pub(crate) details: Details,
}

impl Store {
    pub(crate) fn new(registry_address: String) -> Self {
        Self { registry_address, ..Self::default() }
    }

    pub(crate) fn is_connected(&self) -> bool {
        self.session.get().is_some_and(|session| session.borrow().state == SessionState::Connected)
    }

    /// The freshness of each source, by its name in JSON and metrics.
    pub(crate) fn freshness(&self) -> BTreeMap<&'static str, Freshness> {
        let (now, is_connected) = (Instant::now(), self.is_connected());
        BTreeMap::from([
            // Probes continue without the registry.
            ("clusters", self.clusters.freshness(now, true)),
            ("traffic", self.traffic.freshness(now, is_connected)),
            ("unhandled", self.unhandled.freshness(now, is_connected)),
            ("clients", self.clients.freshness(now, is_connected)),
            ("migrations", self.migrations.freshness(now, is_connected)),
            ("plainGroups", self.plain_groups.freshness(now, is_connected)),
            ("pools", self.pools.freshness(now, is_connected)),
            ("findings", self.findings.freshness(now, is_connected)),
        ])
    }
}

/// The rows of a table, with the JSON that requests search and sort.
#[derive(Debug)]
pub(crate) struct Rows<T> {
    typed: Vec<T>,
    json: Vec<Value>,
}

impl<T> Rows<T> {
    pub(crate) fn with_json(&self) -> impl Iterator<Item = (&T, &Value)> {
        self.typed.iter().zip(&self.json)
    }
}

impl<T: Serialize> From<Vec<T>> for Rows<T> {
    fn from(typed: Vec<T>) -> Self {
        Self { json: typed.iter().map(|row| json!(row)).collect(), typed }
    }
}

impl<T> Default for Rows<T> {
    fn default() -> Self {
        Self { typed: Vec::new(), json: Vec::new() }
    }
}

impl<T> Deref for Rows<T> {
    type Target = [T];

    fn deref(&self) -> &[T] {
        &self.typed
    }
}

/// A running migration. One whose record is unreadable has only a topic, a phase and a description.
#[derive(Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct MigrationRow {
    pub(crate) topic: String,
    pub(crate) id: Option<String>,
    pub(crate) from: Option<String>,
    pub(crate) to: Option<String>,
    pub(crate) mode: Option<String>,
    pub(crate) phase: String,
    pub(crate) phases: Option<Vec<String>>,
    pub(crate) description: String,
    pub(crate) started_at_ms: Option<u64>,
    pub(crate) begun_by: Option<String>,
    pub(crate) coordinators: Coordinators,
    /// The command that continues the migration.
    pub(crate) continuation: String,
}

impl MigrationRow {
    pub(crate) fn key(&self) -> String {
        migration_key(&self.topic, self.id.as_deref().unwrap_or_default(), &self.phase)
    }
}

/// A migration that has ended.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct FinishedRow {
    topic: String,
    from: Option<String>,
    to: Option<String>,
    outcome: &'static str,
    ended_at_ms: u64,
}

impl FinishedRow {
    pub(crate) fn new(
        topic: &TopicName,
        (from, to): (&Option<ClusterName>, &Option<ClusterName>),
        outcome: PastOutcome,
        ended_at_ms: u64,
    ) -> Self {
        let [from, to] = [from, to].map(|cluster| cluster.as_ref().map(ToString::to_string));
        let outcome = if outcome == PastOutcome::Moved { "moved" } else { "aborted" };
        Self { topic: topic.to_string(), from, to, outcome, ended_at_ms }
    }
}

/// Identifies one phase of one migration, because blockers say nothing about another.
pub(crate) fn migration_key(topic: &str, id: &str, phase: &str) -> String {
    format!("{topic} {id} {phase}")
}

/// A cluster and the result of its probes. It has none of the entry's properties, which can hold secrets.
#[derive(Debug, Clone, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Cluster {
    pub(crate) name: String,
    pub(crate) bootstrap: Option<String>,
    pub(crate) state: ClusterState,
    pub(crate) since_ms: u64,
    pub(crate) error: Option<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) enum ClusterState {
    Up,
    /// The last probe has failed.
    Failing,
    /// The probes have failed for `--down-after`.
    Down,
    /// No client can be opened for the entry, or the brokers reject it.
    Unknown,
}

/// The rows of `zmsctl top`.
#[derive(Debug, Default)]
pub(crate) struct Traffic {
    pub(crate) topics: Rows<TopicRow>,
    pub(crate) groups: Rows<GroupRow>,
    /// By cluster.
    pub(crate) totals: BTreeMap<String, Totals>,
    /// The reasons why some values are unknown.
    pub(crate) problems: Vec<String>,
}

/// The sums of a cluster's known values. A sum is `None` if all of its values are unknown.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Totals {
    pub(crate) topics: usize,
    pub(crate) groups: usize,
    pub(crate) rate: Option<f64>,
    pub(crate) lag: Option<f64>,
    /// Whether the sum lacks a value that is unknown.
    pub(crate) is_rate_partial: bool,
    pub(crate) is_lag_partial: bool,
}

/// A group's waiting retries and dead letters.
pub(crate) struct GroupFailures {
    /// The cluster in the group's entry.
    pub(crate) cluster: String,
    pub(crate) figures: Unhandled,
    /// The fields that the group's row gains.
    pub(crate) fields: Value,
}

impl GroupFailures {
    pub(crate) fn new(cluster: &ClusterName, figures: Unhandled) -> Self {
        let mut fields = json!({});
        figures.add_to(&mut fields);
        Self { cluster: cluster.to_string(), figures, fields }
    }
}

/// The failover controller's status.
#[derive(Debug, Default)]
pub(crate) struct Controller {
    /// The status without its topics. It is `None` until the controller has reported.
    pub(crate) status: Option<ControllerStatus>,
    /// The topics that have a standby.
    pub(crate) topics: BTreeMap<String, FailoverRow>,
}

/// The fields that the controller adds to a topic's row.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct FailoverRow {
    pub(crate) cluster: String,
    pub(crate) standby: Option<String>,
    pub(crate) failover: FailoverState,
    pub(crate) failover_reason: Option<String>,
}

impl FailoverRow {
    /// Returns the state as JSON spells it.
    pub(crate) fn state_name(&self) -> String {
        serde_json::json!(self.failover).as_str().unwrap_or_default().to_owned()
    }
}

/// The last successful result of one collector.
#[derive(Default)]
pub(crate) struct Source<T> {
    state: Mutex<SourceState<T>>,
    has_run: watch::Sender<bool>,
}

#[derive(Default)]
struct SourceState<T> {
    data: Arc<T>,
    update: Option<Update>,
    error: Option<String>,
}

#[derive(Clone, Copy)]
struct Update {
    at: Instant,
    unix_ms: u64,
    stale_after: Duration,
}

/// How far a source can be trusted.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Freshness {
    /// `None` until the first round has succeeded.
    pub(crate) updated_at_ms: Option<u64>,
    pub(crate) age_ms: Option<u64>,
    pub(crate) stale: bool,
    pub(crate) error: Option<String>,
}

impl<T> Source<T> {
    pub(crate) fn get(&self) -> Arc<T> {
        Arc::clone(&self.state.lock().data)
    }

    /// The error of the last round, if it has failed.
    pub(crate) fn error(&self) -> Option<String> {
        self.state.lock().error.clone()
    }

    /// `next_in` is the expected time until the next result.
    pub(crate) fn publish(&self, data: T, next_in: Duration) {
        let update = Update { at: Instant::now(), unix_ms: now_ms(), stale_after: next_in * 2 + GRACE };
        let state = SourceState { data: Arc::new(data), update: Some(update), error: None };
        // The old data is freed after the lock is released.
        let _old = std::mem::replace(&mut *self.state.lock(), state);
        self.has_run.send_replace(true);
    }

    /// Keeps the data, and marks it as stale.
    pub(crate) fn fail(&self, error: String) {
        self.state.lock().error = Some(error);
        self.has_run.send_replace(true);
    }

    /// Waits until a round has ended, with or without success.
    pub(crate) async fn first_round(&self) {
        let _ = self.has_run.subscribe().wait_for(|has_run| *has_run).await;
    }

    pub(crate) fn freshness(&self, now: Instant, is_reachable: bool) -> Freshness {
        let state = self.state.lock();
        let age = |update: Update| now.saturating_duration_since(update.at);
        let is_current = state.update.is_some_and(|update| age(update) <= update.stale_after);
        Freshness {
            updated_at_ms: state.update.map(|update| update.unix_ms),
            age_ms: state.update.and_then(|update| age(update).as_millis().try_into().ok()),
            stale: !is_current || !is_reachable || state.error.is_some(),
            error: state.error.clone(),
        }
    }
}

/// What one migration waits for.
#[derive(Debug)]
pub(crate) struct Blockers {
    /// The columns that the migration's row gets.
    pub(crate) columns: Value,
    /// The same blockers with their causes, by which a drain folds them.
    pub(crate) waits: Vec<Wait>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn data_is_stale_when_it_is_missing_late_or_cannot_be_refreshed() {
        let (source, period) = (Source::<u8>::default(), Duration::from_secs(10));
        let is_stale = |after, is_reachable| source.freshness(Instant::now() + after, is_reachable).stale;
        assert!(is_stale(Duration::ZERO, true));
        source.publish(7, period);
        assert!(!is_stale(period * 2, true));
        assert!(is_stale(period * 3, true));
        assert!(is_stale(Duration::ZERO, false));
        source.fail("timed out".to_owned());
        assert!(is_stale(Duration::ZERO, true));
        assert_eq!(*source.get(), 7);
        source.publish(8, period);
        assert!(!is_stale(Duration::ZERO, true));
    }
}
