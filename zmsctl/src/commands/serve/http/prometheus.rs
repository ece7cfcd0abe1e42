//! Renders the store in Prometheus's text format.
//!
//! An unknown or stale value has no sample, so that an alert never evaluates an old number as a current one.

use std::{collections::BTreeMap, fmt::Write as _};

use serde_json::Value;
use zms_sdk_operator::migration::hand_over::HandOver;

use crate::ops::{
    backlog::failures::Unhandled,
    doctor::finding::Severity,
    monitoring::{
        store::{ClusterState, Controller, GroupFailures, Store},
        traffic::rows::Figures,
    },
};

pub(super) const TYPE: &str = "text/plain; version=0.0.4; charset=utf-8";

type Measure = fn(&Figures) -> Option<f64>;

/// The gauges of topics and of groups: the value, the name's suffix and the help text.
const GAUGES: [(Measure, &str, &str); 4] = [
    (|it| Some(u32::try_from(it.instances?).ok()?.into()), "instances", "Connected clients."),
    (|it| it.rate, "messages_per_second", "Messages sent or handled per second."),
    (|it| it.failures, "failures_per_second", "Failed sends or handler calls per second."),
    (|it| Some(it.p99_ms? / 1000.0), "latency_p99_seconds", "The 99th percentile of the slowest instance."),
];

pub(super) fn render(store: &Store) -> String {
    let mut out = Exposition::default();
    let freshness = store.freshness();
    out.gauge("registry_connected", "1 while ZooKeeper is connected.").sample(&[], store.is_connected());
    let mut gauge =
        out.gauge("source_stale", "1 while a source has no current data. Its metrics are then left out.");
    for (source, freshness) in &freshness {
        gauge.sample(&[("source", source)], freshness.stale);
    }

    let is_current = |source: &str| freshness.get(source).is_some_and(|it| !it.stale);
    if is_current("clusters") {
        let mut gauge = out.gauge("cluster_up", "1 if the last probe found enough brokers to accept writes.");
        for cluster in &*store.clusters.get() {
            gauge.sample(&[("cluster", &cluster.name)], cluster.state == ClusterState::Up);
        }
    }
    if is_current("pools") {
        let mut gauge = out.gauge(
            "cluster_load_ratio",
            "The larger of a pooled cluster's replicas and traffic, by its limit.",
        );
        for row in &*store.pools.get() {
            if let Some((pool, percent)) = row.pool.as_deref().zip(row.load) {
                gauge.sample(&[("pool", pool), ("cluster", &row.cluster)], percent / 100.0);
            }
        }
    }
    if is_current("traffic") {
        let traffic = store.traffic.get();
        let topics: Vec<_> = traffic.topics.iter().map(|row| (&row.topic, &row.figures)).collect();
        let groups: Vec<_> = traffic.groups.iter().map(|row| (&row.group, &row.figures)).collect();
        for (kind, rows) in [("topic", topics), ("group", groups)] {
            for (measure, suffix, help) in GAUGES {
                let mut gauge = out.gauge(&format!("{kind}_{suffix}"), help);
                for (name, figures) in &rows {
                    gauge.of_entry((kind, name), figures, measure(figures));
                }
            }
        }
        let mut gauge = out.gauge(
            "group_lag",
            "Messages that the group has yet to handle, on the clusters that can be read.",
        );
        for row in traffic.groups.iter() {
            gauge.of_entry(("group", &row.group), &row.figures, row.lag_as_f64());
        }
        let mut gauge =
            out.gauge("group_lag_bound", "1 for each lag that is not exact, with its `lagBound`.");
        for row in traffic.groups.iter() {
            if let Some((cluster, bound)) = row.figures.cluster.as_deref().zip(row.lag_bound) {
                let bound = serde_json::json!(bound);
                gauge.sample(&[("group", &row.group), ("cluster", cluster), ("bound", text(&bound))], 1);
            }
        }
    }
    if is_current("unhandled") {
        unhandled(&mut out, &store.unhandled.get());
    }
    if is_current("migrations") {
        let mut gauge = out.gauge("migration_running", "1 for each running migration.");
        for row in store.migrations.get().iter() {
            let [from, to, mode] =
                [&row.from, &row.to, &row.mode].map(|it| it.as_deref().unwrap_or_default());
            gauge.sample(
                &[("topic", &row.topic), ("from", from), ("to", to), ("mode", mode), ("phase", &row.phase)],
                1,
            );
        }
        let mut gauge = out.gauge("migration_coordinators", "The processes that run a migration.");
        for row in store.migrations.get().iter() {
            gauge.sample(
                &[("topic", &row.topic)],
                u32::try_from(row.coordinators.0.len()).unwrap_or(u32::MAX),
            );
        }
    }
    if is_current("plainGroups") {
        plain_groups(&mut out, &store.plain_groups.get());
    }
    if is_current("findings") {
        let (findings, mut gauge) =
            (store.findings.get(), out.gauge("findings", "The findings of zmsctl doctor."));
        for severity in [Severity::Error, Severity::Warning, Severity::Note] {
            let count = findings.iter().filter(|it| it.finding.severity == severity).count();
            gauge.sample(&[("severity", severity.as_str())], u32::try_from(count).unwrap_or(u32::MAX));
        }
    }
    let controller = store.controller.lock().clone();
    failover(&mut out, &controller);
    out.0
}

/// Only the groups that have a retry topic or a dead-letter topic get samples.
fn unhandled(out: &mut Exposition, groups: &BTreeMap<String, GroupFailures>) {
    let retries: fn(&Unhandled) -> bool = Unhandled::may_have_retries;
    let letters: fn(&Unhandled) -> bool = Unhandled::may_have_dead_letters;
    let mut gauge =
        |name, help, applies: fn(&Unhandled) -> bool, value: fn(&GroupFailures) -> Option<f64>| {
            let mut gauge = out.gauge(name, help);
            for (name, group) in groups.iter().filter(|(_, group)| applies(&group.figures)) {
                if let Some(value) = value(group) {
                    gauge.sample(&[("group", name), ("cluster", &group.cluster)], value);
                }
            }
        };
    gauge("group_waiting_retries", "Messages that wait in the group's retry topic.", retries, |it| {
        it.fields["waitingRetries"].as_f64()
    });
    gauge(
        "group_retry_overdue_seconds",
        "The time since the most overdue retry was due, or 0. A lower bound if many wait.",
        retries,
        |it| Some(it.fields["overdueMs"].as_f64()? / 1000.0),
    );
    gauge(
        "group_retries_suspended",
        "1 if the group or its retry topic's reader is suspended.",
        retries,
        |it| Some(it.figures.retries.is_suspended.into()),
    );
    gauge(
        "group_retries_unknown",
        "1 if some retries or their due times could not be read.",
        retries,
        |it| Some(it.figures.retries.overdue_ms.failure().is_some().into()),
    );
    gauge(
        "group_dead_letters",
        "Dead letters that have not been replayed. A lower bound in a large topic.",
        letters,
        |it| it.fields["deadLetters"].as_f64(),
    );
    gauge("group_dead_letters_unknown", "1 if some dead letters could not be read.", letters, |it| {
        Some(it.figures.dead_letters.failure().is_some().into())
    });
}

fn plain_groups(out: &mut Exposition, states: &[HandOver]) {
    let mut gauge = out
        .gauge("plain_group", "1 for each group without the SDK whose topic has migrated, with its state.");
    for HandOver { topic, group, state, .. } in states {
        gauge.sample(
            &[("topic", topic.as_str()), ("group", group), ("state", text(&serde_json::json!(state)))],
            1,
        );
    }
    let mut gauge = out
        .gauge("plain_group_time_left_seconds", "The time in which the group must restart to miss nothing.");
    for HandOver { topic, group, restart, .. } in states {
        if let Some(seconds) = restart.as_ref().and_then(|it| it.seconds_left) {
            gauge.sample(
                &[("topic", topic.as_str()), ("group", group)],
                u32::try_from(seconds).unwrap_or(u32::MAX),
            );
        }
    }
}

fn failover(out: &mut Exposition, controller: &Controller) {
    let Some(status) = &controller.status else { return };
    out.gauge("controller_leader", "1 if this process is the elected failover controller.")
        .sample(&[], status.is_leader);
    if status.registry_error.is_some() {
        return;
    }
    let mut gauge = out.gauge("topic_failover", "1 for each topic that has a standby, with its state.");
    for (topic, row) in &controller.topics {
        let standby = row.standby.as_deref().unwrap_or_default();
        gauge.sample(
            &[
                ("topic", topic),
                ("cluster", &row.cluster),
                ("standby", standby),
                ("state", &row.state_name()),
            ],
            1,
        );
    }
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

#[derive(Default)]
struct Exposition(String);

struct Gauge<'a> {
    out: &'a mut String,
    name: String,
}

impl Exposition {
    fn gauge(&mut self, name: &str, help: &str) -> Gauge<'_> {
        let name = format!("zmsctl_{name}");
        // Writing to a string cannot fail.
        let _ = writeln!(self.0, "# HELP {name} {help}\n# TYPE {name} gauge");
        Gauge { out: &mut self.0, name }
    }
}

impl Gauge<'_> {
    fn sample(&mut self, labels: &[(&str, &str)], value: impl Into<f64>) {
        self.out.push_str(&self.name);
        for (index, (label, text)) in labels.iter().enumerate() {
            let text = text.replace('\\', r"\\").replace('"', "\\\"").replace('\n', r"\n");
            let _ = write!(self.out, "{}{label}=\"{text}\"", if index == 0 { '{' } else { ',' });
        }
        let _ = writeln!(self.out, "{} {}", if labels.is_empty() { "" } else { "}" }, value.into());
    }

    /// Leaves out names that are only reported, because anyone can write to the statistics topics.
    fn of_entry(&mut self, name: (&str, &str), figures: &Figures, value: Option<f64>) {
        if let Some((cluster, value)) = figures.cluster.as_deref().zip(value) {
            self.sample(&[name, ("cluster", cluster)], value);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::{sync::Arc, time::Duration};

    use zms_integration_tests::documents::assert_current;
    use zms_sdk_client::registry::{MemoryRegistry, port::Registry};
    use zms_sdk_operator::migration::{ControllerStatus, FailoverState};

    use super::*;
    use crate::ops::{
        backlog::lag::Bound,
        monitoring::{
            store::{Cluster, FailoverRow, MigrationRow, Traffic},
            traffic::rows::{GroupRow, TopicRow},
        },
        placement::LoadRow,
    };

    #[test]
    fn the_reference_of_metrics_is_current() {
        let store = Store::default();
        let registry = MemoryRegistry::new();
        store.session.get_or_init(|| registry.session());
        let one = Some(1.0);
        let figures = Figures {
            cluster: Some("a".to_owned()),
            instances: Some(1),
            rate: one,
            failures: one,
            p99_ms: one,
            ..Figures::default()
        };
        let topics = vec![TopicRow { figures: figures.clone(), ..TopicRow::default() }].into();
        let groups =
            vec![GroupRow { figures, lag: Some(1), lag_bound: Some(Bound::AtMost), ..GroupRow::default() }]
                .into();
        let cluster = Cluster {
            name: "a".to_owned(),
            bootstrap: None,
            state: ClusterState::Up,
            since_ms: 0,
            error: None,
        };
        let next_in = Duration::from_secs(3600);
        store.clusters.publish(vec![cluster], next_in);
        store.traffic.publish(Traffic { topics, groups, ..Traffic::default() }, next_in);
        let mut figures = Unhandled::default();
        figures.retries.topic = "retry.g".parse().ok();
        figures.dead_letter_topics.push("dlq.g".parse().unwrap());
        let failures = GroupFailures::new(&"a".parse().unwrap(), figures);
        store.unhandled.publish([("g".to_owned(), failures)].into(), next_in);
        store.migrations.publish(vec![MigrationRow::default()].into(), next_in);
        store.findings.publish(Vec::new().into(), next_in);
        store.pools.publish(
            vec![LoadRow { pool: Some("main".to_owned()), load: Some(1.0), ..LoadRow::default() }],
            next_in,
        );
        *store.controller.lock() = leading_controller();

        store.plain_groups.publish(vec![ready_group()].into(), Duration::from_secs(60));
        let mut page =
            "# Metrics of zmsctl serve\n\nAll are gauges. An unknown or stale value has no sample.\n\n\
                        | Metric | Labels | Meaning |\n|---|---|---|\n"
                .to_owned();
        for metric in render(&store).split("# HELP ").skip(1) {
            let lines: Vec<_> = metric.lines().collect();
            let (name, help) = lines[0].split_once(' ').unwrap();
            let labels = lines[2]
                .split(['{', ','])
                .filter_map(|label| Some(format!("`{}`", label.split_once('=')?.0)));
            writeln!(page, "| `{name}` | {} | {help} |", labels.collect::<Vec<_>>().join(", ")).unwrap();
        }
        assert_current("docs/reference/serve-metrics.md", &page);
    }

    fn ready_group() -> HandOver {
        use zms_sdk_operator::migration::hand_over::{Reason, Restart, State};
        let cluster = "b".parse().unwrap();
        HandOver {
            topic: "orders".parse().unwrap(),
            group: "lake".to_owned(),
            state: State::Ready,
            reason: Reason::HasFinished,
            cluster: "a".parse().unwrap(),
            members: Vec::new(),
            drained: true,
            unread: Some(0),
            restart: Some(Restart {
                cluster,
                bootstrap: String::new(),
                offsets: vec![0],
                seconds_left: Some(60),
            }),
            detail: String::new(),
            remedy: None,
            steps: Vec::new(),
        }
    }

    fn leading_controller() -> Arc<Controller> {
        let mut status = ControllerStatus::default();
        status.is_leader = true;
        let row = FailoverRow {
            cluster: "a".to_owned(),
            standby: Some("b".to_owned()),
            failover: FailoverState::Protected,
            failover_reason: None,
        };
        Arc::new(Controller { status: Some(status), topics: [("orders".to_owned(), row)].into() })
    }

    #[test]
    fn a_label_cannot_end_its_value_or_its_line() {
        let mut out = Exposition::default();
        out.gauge("lag", "Help.").sample(&[("group", "a\"} 1\nup{x=\"\\"), ("cluster", "订单")], 2.5);
        assert_eq!(out.0.lines().nth(2), Some(r#"zmsctl_lag{group="a\"} 1\nup{x=\"\\",cluster="订单"} 2.5"#));
        assert_eq!(out.0.lines().count(), 3);
    }

    #[test]
    fn the_controller_has_metrics_once_it_has_a_status() {
        let store = Store::default();
        assert!(!render(&store).contains("controller_leader"));
        *store.controller.lock() = leading_controller();
        let metrics = render(&store);
        assert!(metrics.contains("\nzmsctl_controller_leader 1\n"), "{metrics}");
        let sample = r#"zmsctl_topic_failover{topic="orders",cluster="a",standby="b",state="protected"} 1"#;
        assert!(metrics.contains(sample), "{metrics}");
    }
}
