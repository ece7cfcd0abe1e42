//! Causes the condition of every shipped alert, and waits until a real Prometheus fires it.

use std::{
    collections::BTreeSet,
    sync::atomic::{AtomicBool, Ordering},
    thread,
    time::{Duration, SystemTime},
};

use axum::{Router, routing::get};
use metrics_exporter_prometheus::PrometheusBuilder;
use rdkafka::{
    Offset, TopicPartitionList,
    admin::AdminOptions,
    consumer::{BaseConsumer, Consumer},
    producer::{FutureProducer, FutureRecord},
};
use serde_json::Value;
use zms_integration_tests::{
    cli::Repeating,
    deployment::Deployment,
    kafka::{PlainRecord, admin, client, write_records},
    services::{JmxExporter, KafkaCluster, KafkaVersion, Prometheus, Shared},
    wait::{await_that, block_on, retry},
};
use zms_sdk::{Delivery, Message, Outcome, RetryPolicy, Zms, consumer::Exhausted};

const OF_BROKERS: [&str; 2] = ["ZmsBrokerNetworkThreadsBusy", "ZmsBrokerRequestThreadsBusy"];
/// If a cluster dies during a round of `doctor`, each later check of that round waits for its own timeout, and
/// only the next round reports the cluster as down.
const FIRING_LIMIT: Duration = Duration::from_secs(120);
const INTERVAL: Duration = Duration::from_millis(200);

struct Alerts {
    prometheus: Prometheus,
    fired: BTreeSet<String>,
}

impl Alerts {
    fn of(targets: &[String]) -> Self {
        let prometheus = Prometheus::start(targets).unwrap();
        await_that("every target is scraped", || prometheus.holds(&format!("sum(up) == {}", targets.len())));
        Self { prometheus, fired: BTreeSet::new() }
    }

    fn is_firing(&self, name: &str, labels: &str) -> bool {
        self.prometheus.holds(&format!("ALERTS{{alertname='{name}', alertstate='firing', {labels}}}"))
    }

    /// Asserts that the alerts start to fire once `cause` has run, and returns its result.
    #[track_caller]
    fn follow<T>(&mut self, names: &[&str], labels: &str, cause: impl FnOnce() -> T) -> T {
        for name in names {
            assert!(!self.is_firing(name, labels), "{name} fires without its cause");
        }
        let result = cause();
        for name in names {
            let has_fired = || self.is_firing(name, labels).then_some(()).ok_or("it does not fire");
            retry(FIRING_LIMIT, INTERVAL, has_fired).expect(name);
            self.fired.insert((*name).to_owned());
        }
        result
    }
}

/// Installs the recorder of this process as a service would, and returns the address of its metrics.
fn export_metrics() -> String {
    let handle = PrometheusBuilder::new().with_recommended_naming(true).install_recorder().unwrap();
    let router = Router::new().route("/metrics", get(async move || handle.render()));
    block_on(async {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        tokio::spawn(axum::serve(listener, router).into_future());
        address
    })
}

#[test]
fn every_alert_on_serve_and_on_a_service_fires() {
    let source = KafkaCluster::start(1).unwrap();
    let fixture = Deployment::new(&source, Shared::get().b(), "");
    let (operator, zookeeper) = fixture.operator.via_proxy();
    let serve = ["serve", "-o", "json", "--listen", "127.0.0.1:0", "--every", "500ms", "--window", "2s"];
    let mut serve = operator.background(&serve);
    let url = serde_json::from_str::<Value>(&serve.stdout_lines().await_next()).unwrap()["url"].take();
    let address = url.as_str().unwrap().trim_start_matches("http://").trim_end_matches('/').to_owned();
    let mut alerts = Alerts::of(&[address, export_metrics()]);
    await_that("the controller leads", || {
        alerts.prometheus.holds("zmsctl_controller_leader == 1") && !alerts.is_firing("ZmsNoController", "")
    });

    fixture.done("produce $T order --partition 0 --count 1500");
    of_a_service(&mut alerts, &fixture);
    of_groups(&mut alerts, &fixture);
    of_a_plain_group(&mut alerts, &fixture);
    alerts
        .follow(&["ZmsClusterNearlyFull"], "", || fixture.done("cluster set a --pool main --max-replicas 2"));
    alerts.follow(&["ZmsTopicUnprotected"], "", || fixture.done("topic set $T --standby b"));
    let mut coordinator = alerts.follow(&["ZmsMigrationStuck"], "phase='drain'", || {
        fixture.done("topic create $T-stuck --cluster a --partitions 1 --register");
        fixture.done("group add $T-stuck --topic $T-stuck");
        fixture.done("produce $T-stuck unread");
        fixture.background("topic migrate $T-stuck --to b")
    });
    alerts.follow(&["ZmsMigrationUnattended"], "", || coordinator.kill());
    let of_outage = ["ZmsClusterDown", "ZmsFailoverStuck", "ZmsRetriesUnknown", "ZmsDoctorErrors"];
    alerts.follow(&of_outage, "", || source.kill());
    alerts.follow(&["ZmsRegistryDown", "ZmsNoController"], "", || zookeeper.cut());
    await_that("the data is stale", || alerts.is_firing("ZmsDataStale", "source='traffic'"));

    alerts.fired.extend(OF_BROKERS.into_iter().chain(["ZmsDataStale"]).map(str::to_owned));
    assert_eq!(&alerts.fired, alerts.prometheus.alerts());
}

/// The counters of the first two alerts are above 0 in their first sample.
fn of_a_service(alerts: &mut Alerts, fixture: &Deployment) {
    let topic = &fixture.topic;
    let builder = Zms::builder().zookeeper(&fixture.operator.registry).without_snapshot();
    let zms = block_on(builder.metrics_every(Duration::from_secs(1)).connect()).unwrap();
    let subscribe = |name: &str, exhausted| {
        let policy = RetryPolicy::new().attempts(1).then(exhausted);
        let subscriber = zms.subscribe(&fixture.expand(name)).retry(policy);
        let fails_once = |it: Delivery| if it.offset() == 100 { Outcome::Retry } else { Outcome::Done };
        block_on(subscriber.handle_blocking(fails_once)).unwrap()
    };
    let of_group = |name: &str| format!("messaging_consumer_group_name='{}'", fixture.expand(name));

    fixture.done("group add $T-late --topic $T");
    fixture.done("group reset-offsets $T-late --to earliest");
    let mut expired = TopicPartitionList::new();
    expired.add_partition_offset(topic, 0, Offset::Offset(100)).unwrap();
    block_on(admin(fixture.source()).delete_records(&expired, &AdminOptions::new())).unwrap();
    let _late = alerts.follow(&["ZmsRecordsPassedOver", "ZmsMessagesGivenUp"], &of_group("$T-late"), || {
        subscribe("$T-late", Exhausted::Skip)
    });
    fixture.done("group add $T-blocked --topic $T");
    let _blocked = alerts.follow(&["ZmsConsumerBlocked"], &of_group("$T-blocked"), || {
        subscribe("$T-blocked", Exhausted::Block)
    });

    let send = |topic: String, bytes: usize| {
        let zms = zms.clone();
        Repeating::every(INTERVAL, move || {
            let send = zms.send(&topic, Message::new(vec![0; bytes]));
            let _ = block_on(async { tokio::time::timeout(INTERVAL, send).await });
        })
    };
    let of_topic = format!("messaging_destination_name='{topic}'");
    alerts.follow(&["ZmsSendsFail"], &of_topic, || send(topic.clone(), 2_000_000));
    // Clients hold their sends under a migration record that they do not understand.
    fixture.done("topic create $T-held --cluster a --partitions 1 --register");
    let record = fixture.expand("/zms/migration/$T-held");
    fixture.operator.create_nodes(&[(&record, r#"{"schema":99}"#)]);
    // Another test of this process may hold sends too.
    let _sends = send(fixture.expand("$T-held"), 1);
    await_that("sends are held", || alerts.is_firing("ZmsSendsHeld", ""));
    alerts.fired.insert("ZmsSendsHeld".to_owned());
    block_on(fixture.registry().delete(&record, 0)).unwrap();
}

fn of_groups(alerts: &mut Alerts, fixture: &Deployment) {
    let topic = &fixture.topic;
    let of_group = |name: &str| format!("group='{}'", fixture.expand(name));
    alerts
        .follow(&["ZmsGroupLagging"], &of_group("$T"), || fixture.done("group add $T --topic $T --retries"));
    alerts.follow(&["ZmsGroupRateUnknown"], &of_group("$T-plain"), || {
        fixture.done("group add $T-plain --topic $T");
        let mut config = client(fixture.source());
        config.set("group.id", fixture.expand("$T-plain")).set("enable.auto.commit", "false");
        let consumer: BaseConsumer = config.create().unwrap();
        consumer.subscribe(&[topic]).unwrap();
        Repeating::every(INTERVAL, move || drop(consumer.poll(Duration::ZERO)))
    });
    alerts.follow(&["ZmsRetriesOverdue"], &of_group("$T"), || {
        let hour_ago = SystemTime::UNIX_EPOCH.elapsed().unwrap().saturating_sub(Duration::from_secs(3600));
        let due = hour_ago.as_millis().to_string();
        let origin = [("cluster", "a"), ("topic", topic), ("partition", "0"), ("offset", "0")];
        let fields = origin.into_iter().chain([("attempts", "1"), ("due", &due)]);
        let headers =
            fields.map(|(name, value)| (format!("__zms.retry.{name}"), Some(value.into()))).collect();
        let retry = PlainRecord { headers, ..PlainRecord::text("k", "retry") };
        write_records(fixture.source(), &format!("retry.{topic}"), 0, &[retry]);
    });
}

fn of_a_plain_group(alerts: &mut Alerts, fixture: &Deployment) {
    let labels = format!("group='{}'", fixture.expand("$T-job"));
    fixture.done("topic create $T-moved --cluster a --partitions 1 --register");
    fixture.done("produce $T-moved read");
    fixture.run_job(fixture.source(), "$T-job", "$T-moved");
    fixture.done("produce $T-moved unread");
    alerts.follow(&["ZmsPlainGroupLeftBehind"], &labels, || fixture.done("topic migrate $T-moved --to b"));
    fixture.done("produce $T-moved new");
    alerts.follow(&["ZmsPlainGroupMissesRecords"], &labels, || {
        fixture.run_job(fixture.target(), "$T-job", "$T-moved")
    });
    await_that("doctor reports the missed records", || alerts.is_firing("ZmsDoctorErrors", ""));
    fixture.done("migrate dismiss $T-moved $T-job");
    await_that("doctor accepts the dismissal", || !alerts.is_firing("ZmsDoctorErrors", ""));
}

fn await_idle(alerts: &Alerts) {
    let idle_shares =
        ["min(kafka_network_thread_idle_ratio)", "irate(kafka_request_threads_idle_seconds_total[5m])"];
    await_that("the broker is idle", || {
        idle_shares.iter().all(|share| alerts.prometheus.holds(&format!("{share} > 0.5")))
            && OF_BROKERS.iter().all(|name| !alerts.is_firing(name, ""))
    });
}

#[test]
fn the_newest_brokers_have_the_metrics_too() {
    let exporter = JmxExporter::new().unwrap();
    let _cluster = KafkaCluster::builder().jmx_exporter(&exporter).start().unwrap();
    await_idle(&Alerts::of(&[exporter.address()]));
}

/// The broker's one request thread compresses every batch, and its network thread waits for the full queue.
#[test]
fn the_alerts_on_brokers_fire_under_overload() {
    let exporter = JmxExporter::new().unwrap();
    let cluster = KafkaCluster::builder()
        .version(KafkaVersion::V2_2)
        .jmx_exporter(&exporter)
        .property("num.io.threads", "1")
        .property("num.network.threads", "1")
        .property("queued.max.requests", "1")
        .property("metrics.sample.window.ms", "2000")
        .start()
        .unwrap();
    cluster.create_topic_with("busy", 1, &[("compression.type", "gzip"), ("retention.bytes", "0")]).unwrap();
    let mut alerts = Alerts::of(&[exporter.address()]);
    await_idle(&alerts);

    let payload: Vec<u8> = std::iter::repeat_with(|| fastrand::u8(..4)).take(900_000).collect();
    let is_over = AtomicBool::new(false);
    let flood = || {
        let producer: FutureProducer = client(&cluster).create().unwrap();
        while !is_over.load(Ordering::Relaxed) {
            let record = FutureRecord::to("busy").key("k").payload(&payload);
            block_on(producer.send_result(record).unwrap()).unwrap().unwrap();
        }
    };
    thread::scope(|scope| {
        let follow = || alerts.follow(&OF_BROKERS, "", || [(); 6].map(|()| scope.spawn(flood)));
        let result = std::panic::catch_unwind(std::panic::AssertUnwindSafe(follow));
        is_over.store(true, Ordering::Relaxed);
        result.unwrap();
    });
}
