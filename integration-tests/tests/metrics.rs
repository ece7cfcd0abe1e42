//! The recorded metrics match the documented names, kinds, units and labels.

#![allow(clippy::unwrap_used, reason = "a failure in a helper fails the test")]

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::Write as _,
    sync::{Arc, Mutex},
    time::Duration,
};

use metrics::{
    Counter, CounterFn, Gauge, GaugeFn, Histogram, HistogramFn, Key, KeyName, Metadata, Recorder,
    SharedString, Unit,
};
use zms_integration_tests::{
    documents::assert_current,
    wait::{TIMEOUT, eventually},
};
use zms_sdk::{Delivery, Message, testing::Sandbox};

#[derive(Clone, Default)]
struct TestRecorder(Arc<Mutex<Inner>>);

#[derive(Default)]
struct Inner {
    /// The kind with its unit, and the help text.
    described: BTreeMap<String, (String, String)>,
    /// The value of each series. For a histogram, the number of samples.
    recorded: BTreeMap<(String, BTreeMap<String, String>), f64>,
}

/// One metric with its labels.
struct Series(TestRecorder, (String, BTreeMap<String, String>));

impl Series {
    fn change(&self, change: impl FnOnce(&mut f64)) {
        change(self.0.0.lock().unwrap().recorded.entry(self.1.clone()).or_default());
    }
}

impl CounterFn for Series {
    fn increment(&self, value: u64) {
        self.change(|recorded| *recorded += f64::from(u32::try_from(value).unwrap()));
    }

    /// Keeps the maximum, as the Prometheus recorder does.
    fn absolute(&self, value: u64) {
        self.change(|recorded| *recorded = recorded.max(f64::from(u32::try_from(value).unwrap())));
    }
}

impl GaugeFn for Series {
    fn increment(&self, value: f64) {
        self.change(|recorded| *recorded += value);
    }

    fn decrement(&self, value: f64) {
        self.change(|recorded| *recorded -= value);
    }

    fn set(&self, value: f64) {
        self.change(|recorded| *recorded = value);
    }
}

impl HistogramFn for Series {
    fn record(&self, _: f64) {
        self.change(|recorded| *recorded += 1.0);
    }
}

impl TestRecorder {
    fn describe(&self, name: &KeyName, kind: &str, unit: Option<Unit>, help: &str) {
        let unit = match unit.unwrap() {
            Unit::Count => String::new(),
            unit => format!(", {}", unit.as_str()),
        };
        self.0
            .lock()
            .unwrap()
            .described
            .insert(name.as_str().to_owned(), (format!("{kind}{unit}"), help.to_owned()));
    }

    fn series(&self, key: &Key) -> Arc<Series> {
        let labels = key.labels().map(|label| (label.key().to_owned(), label.value().to_owned())).collect();
        Arc::new(Series(self.clone(), (key.name().to_owned(), labels)))
    }

    /// The sum of a metric's series that have these labels among theirs.
    fn value(&self, name: &str, labels: &[(&str, &str)]) -> f64 {
        let inner = self.0.lock().unwrap();
        let recorded = inner.recorded.iter().filter(|((of, with), _)| {
            of == name && labels.iter().all(|(key, value)| with.get(*key).is_some_and(|it| it == value))
        });
        recorded.map(|(_, value)| *value).sum()
    }
}

impl Recorder for TestRecorder {
    fn describe_counter(&self, name: KeyName, unit: Option<Unit>, help: SharedString) {
        self.describe(&name, "counter", unit, &help);
    }

    fn describe_gauge(&self, name: KeyName, unit: Option<Unit>, help: SharedString) {
        self.describe(&name, "gauge", unit, &help);
    }

    fn describe_histogram(&self, name: KeyName, unit: Option<Unit>, help: SharedString) {
        self.describe(&name, "histogram", unit, &help);
    }

    fn register_counter(&self, key: &Key, _: &Metadata<'_>) -> Counter {
        Counter::from_arc(self.series(key))
    }

    fn register_gauge(&self, key: &Key, _: &Metadata<'_>) -> Gauge {
        Gauge::from_arc(self.series(key))
    }

    fn register_histogram(&self, key: &Key, _: &Metadata<'_>) -> Histogram {
        Histogram::from_arc(self.series(key))
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn recorded_metrics_match_the_documentation() {
    let sink = TestRecorder::default();
    metrics::set_global_recorder(sink.clone()).ok().unwrap();
    let sandbox = Sandbox::start(["a"]).await.unwrap();
    sandbox.topic("orders", 2, "a").await.unwrap();
    sandbox.group("billing", "orders").await.unwrap();
    let zms = sandbox.builder().metrics_every(Duration::from_millis(100)).connect().await.unwrap();
    let (open, gate) = tokio::sync::watch::channel(false);
    let handler = move |_: Delivery| {
        let mut gate = gate.clone();
        async move { drop(gate.wait_for(|open| *open).await) }
    };
    let billing = zms.subscribe("billing").handle(handler).await.unwrap();
    for order in 0..10 {
        zms.send("orders", Message::new("paid").key(format!("{order}"))).await.unwrap();
    }

    let group = ("messaging.consumer.group.name", "billing");
    let topic = ("messaging.destination.name", "orders");
    let is = |name: &str, labels: &[(&str, &str)], value: f64| {
        (sink.value(name, labels) - value).abs() < f64::EPSILON
    };
    eventually("all were sent", || is("messaging.client.sent.messages", &[topic], 10.0)).await;
    eventually("none is handled", || is("zms.consumer.lag", &[group, topic], 10.0)).await;
    open.send_replace(true);
    eventually("all are handled", || is("zms.consumer.lag", &[group, topic], 0.0)).await;
    eventually("it is counted", || is("messaging.client.consumed.messages", &[group], 10.0)).await;
    eventually("and timed", || is("messaging.process.duration", &[group], 10.0)).await;
    assert!(is("zms.consumer.partitions", &[group], 2.0));
    billing.shutdown(TIMEOUT).await.unwrap();
    eventually("a closed subscription reports zero", || is("zms.consumer.partitions", &[group], 0.0)).await;

    // Counters continue across a new subscription and a second handle.
    let handler = async |_: Delivery| ();
    let billing = zms.subscribe("billing").handle(handler).await.unwrap();
    zms.send("orders", Message::new("paid")).await.unwrap();
    eventually("one more is counted", || is("messaging.client.consumed.messages", &[group], 11.0)).await;
    eventually("and timed", || is("messaging.process.duration", &[group], 11.0)).await;
    billing.shutdown(TIMEOUT).await.unwrap();
    let other = sandbox.builder().metrics_every(Duration::from_millis(100)).connect().await.unwrap();
    other.send("orders", Message::new("paid")).await.unwrap();
    eventually("all sends are counted", || is("messaging.client.sent.messages", &[topic], 12.0)).await;
    other.close(TIMEOUT).await.unwrap();
    zms.close(TIMEOUT).await.unwrap();

    let inner = sink.0.lock().unwrap();
    let mut recorded: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
    for (name, labels) in inner.recorded.keys() {
        recorded.entry(name.clone()).or_default().extend(labels.keys().cloned());
    }
    // No migration runs here.
    recorded.insert(
        "zms.migration.running".to_owned(),
        ["messaging.destination.name", "zms.phase"].map(Into::into).into(),
    );
    assert!(recorded.keys().eq(inner.described.keys()), "{recorded:?}");
    let mut page =
        "# Metrics of a service\n\n| Metric | Kind | Labels | Meaning |\n|---|---|---|---|\n".to_owned();
    for (name, (kind, help)) in &inner.described {
        let labels: Vec<_> = recorded[name].iter().map(|label| format!("`{label}`")).collect();
        writeln!(page, "| `{name}` | {kind} | {} | {help} |", labels.join(", ")).unwrap();
    }
    assert_current("docs/reference/service-metrics.md", &page);

    // Prometheus replaces the dots, and adds a unit or `_total`.
    let rules = include_str!("../../deploy/prometheus/alerts.yml");
    let serve = include_str!("../../docs/reference/serve-metrics.md");
    for word in rules.split(|char: char| !char.is_alphanumeric() && char != '_') {
        let name = word.trim_end_matches("_total").trim_end_matches("_seconds");
        let is_label = recorded.values().flatten().any(|label| label.replace('.', "_") == word);
        if (word.starts_with("zms_") || word.starts_with("messaging_")) && !is_label {
            assert!(recorded.keys().any(|metric| metric.replace('.', "_") == name), "an alert uses {word}");
        }
        assert!(!word.starts_with("zmsctl_") || serve.contains(&format!("`{word}`")), "an alert uses {word}");
    }
}
