//! A cluster as it is after some years: services with and without the SDK, jobs, and dead groups.

use std::{
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::SeqCst},
    },
    thread,
    time::Duration,
};

use futures_util::{StreamExt, stream};
use parking_lot::Mutex;
use rdkafka::{
    Message as _,
    admin::{AdminOptions, NewTopic, TopicReplication},
    consumer::{BaseConsumer, CommitMode, Consumer},
    producer::{FutureProducer, FutureRecord},
};
use zms_integration_tests::{
    cli::Repeating,
    deployment::{Deployment, LoadProducer, Pace, Workload},
    guarantees::Check,
    kafka::{REQUEST_TIMEOUT, admin, client, client_with, commit},
    services::KafkaCluster,
    wait::{await_that, block_on},
};
use zms_sdk::{Subscription, Zms, admin::Format};
use zms_sdk_operator::admin::Admin;

/// The topic of the plain producer.
pub(crate) const LOGS: &str = "app.logs-0";
/// The services share one process. If hundreds start at once, the last ones time out waiting for their routes.
const CONCURRENT_STARTS: usize = 20;

pub(crate) struct Estate {
    pub(crate) services: Vec<Service>,
    /// The first reads [`LOGS`].
    pub(crate) readers: Vec<PlainReader>,
    pub(crate) writer: PlainWriter,
    /// Each stopped job has the name of its topic, and one unread record.
    pub(crate) jobs: Vec<String>,
    _zms: Zms,
}

pub(crate) struct Service {
    pub(crate) workload: Workload,
    pub(crate) producer: LoadProducer,
    _member: Subscription,
}

impl Estate {
    /// Builds 40 topics, 25 groups and 30 dead groups, `scale` times. Only the SDK's own are registered.
    pub(crate) fn build(fixture: &Deployment, scale: usize) -> Self {
        let source = fixture.source();
        let names = |name: &str, count| {
            (0..count * scale).map(|number| format!("{name}-{number}")).collect::<Vec<_>>()
        };
        let (orders, logs, jobs) = (names("orders", 20), names("app.logs", 4), names("export", 3));
        let compacted = [names("prices", 1), vec!["_schemas".to_owned()]].concat();
        let idle = names("archive", 11);
        create(source, &[&orders[..], &logs, &jobs, &idle].concat(), "delete");
        create(source, &compacted, "compact");
        // Each job waits seconds for its group, and each commit for its coordinator.
        thread::scope(|scope| {
            for job in &jobs {
                scope.spawn(move || fixture.run_job(source, job, job));
            }
        });
        let plain: FutureProducer = client(source).create().unwrap();
        for topic in [&jobs[..], &compacted, &idle].concat() {
            send(&plain, &topic, "old");
        }
        let dead_groups = names("console-consumer", 30);
        thread::scope(|scope| {
            for groups in dead_groups.chunks(30) {
                scope.spawn(|| {
                    for (number, group) in groups.iter().enumerate() {
                        commit(source, group, &idle[number % 3], 0);
                        commit(source, group, &orders[number % 3], 0);
                    }
                });
            }
        });

        let zms = block_on(Zms::builder().zookeeper(&fixture.operator.registry).without_snapshot().connect())
            .unwrap();
        let registry = Admin::new(Arc::new(fixture.operator.connect()));
        // One group of each 18 reads three topics.
        let groups = orders.chunks(20).flat_map(|all| [&all[..3]].into_iter().chain(all[3..].chunks(1)));
        // The services of a large estate send only at their start. At one message a second, they and the broker
        // would take four fifths of two cores from the commands.
        let pace =
            if scale == 1 { Pace::PerSecond(5) } else { Pace::Sequential { pause: Duration::from_hours(1) } };
        let services = groups.map(|topics| Service::start(&registry, &zms, topics, pace));
        let services = block_on(stream::iter(services).buffered(CONCURRENT_STARTS).collect());
        let readers: Vec<_> = logs.iter().map(|topic| PlainReader::start(source, topic)).collect();
        let writer = PlainWriter::start(source);
        for (reader, topic) in readers.iter().zip(&logs).skip(1) {
            send(&plain, topic, "old");
            await_that("the plain group has read it", || !reader.received().is_empty());
        }
        await_that("the plain producer's group reads", || !readers[0].received().is_empty());
        Self { services, readers, writer, jobs, _zms: zms }
    }
}

fn create(cluster: &KafkaCluster, topics: &[String], policy: &str) {
    let new = |name| NewTopic::new(name, 1, TopicReplication::Fixed(1)).set("cleanup.policy", policy);
    let topics: Vec<_> = topics.iter().map(|name| new(name.as_str())).collect();
    let options = AdminOptions::new().operation_timeout(Some(REQUEST_TIMEOUT));
    for created in block_on(admin(cluster).create_topics(&topics, &options)).unwrap() {
        created.unwrap();
    }
}

fn send(producer: &FutureProducer, topic: &str, payload: &str) {
    block_on(producer.send(FutureRecord::to(topic).key("key").payload(payload), REQUEST_TIMEOUT)).unwrap();
}

impl Service {
    async fn start(registry: &Admin, zms: &Zms, topics: &[String], pace: Pace) -> Self {
        let cluster = "a".parse().unwrap();
        let names: Vec<_> = topics.iter().map(|topic| topic.parse().unwrap()).collect();
        for topic in &names {
            registry.add_topic(topic, Format::Json, &cluster, |_| ()).await.unwrap();
        }
        let group = format!("billing-{}", topics[0]);
        let add = registry
            .add_group(&group.parse().unwrap(), Format::Json, &names[0], |it| it.set_topics(&names))
            .await;
        add.unwrap();
        let topics: Vec<_> = topics.iter().map(String::as_str).collect();
        let workload = Workload::named(&topics, &group, Check::CLEAN);
        let member = workload.member_with(zms, |subscriber| subscriber).await;
        let load = workload.load(&group).pace(pace);
        Self { producer: load.start(&[zms]).await, workload, _member: member }
    }
}

/// A consumer without the SDK, which commits each record. Its group is named after its topic.
pub(crate) struct PlainReader {
    topic: String,
    received: Arc<Mutex<Vec<String>>>,
    running: Option<Repeating>,
}

impl PlainReader {
    fn start(cluster: &KafkaCluster, topic: &str) -> Self {
        let mut reader = Self { topic: topic.to_owned(), received: Arc::default(), running: None };
        reader.restart(cluster, "earliest");
        reader
    }

    pub(crate) fn restart(&mut self, cluster: &KafkaCluster, reset: &str) {
        self.running = None;
        let group = self.topic.replace("app.logs", "shipper");
        let settings = [("group.id", &*group), ("enable.auto.commit", "false"), ("auto.offset.reset", reset)];
        let consumer: BaseConsumer = client_with(cluster, &settings).create().unwrap();
        consumer.subscribe(&[&self.topic]).unwrap();
        let received = Arc::clone(&self.received);
        self.running = Some(Repeating::every(Duration::from_millis(100), move || {
            while let Some(Ok(record)) = consumer.poll(Duration::ZERO) {
                consumer.commit_message(&record, CommitMode::Sync).unwrap();
                received.lock().push(record.payload_view::<str>().unwrap().unwrap().to_owned());
            }
        }));
    }

    pub(crate) fn received(&self) -> Vec<String> {
        self.received.lock().clone()
    }
}

/// A producer without the SDK, which sends numbers to [`LOGS`].
pub(crate) struct PlainWriter {
    producer: Arc<Mutex<FutureProducer>>,
    acknowledged: Arc<AtomicUsize>,
    failed: Arc<AtomicUsize>,
    running: Repeating,
}

impl PlainWriter {
    fn start(cluster: &KafkaCluster) -> Self {
        let producer: Arc<Mutex<FutureProducer>> = Arc::new(Mutex::new(client(cluster).create().unwrap()));
        let (acknowledged, failed) = (Arc::<AtomicUsize>::default(), Arc::<AtomicUsize>::default());
        let shared = (Arc::clone(&producer), Arc::clone(&acknowledged), Arc::clone(&failed));
        let running = Repeating::every(Duration::from_millis(200), move || {
            let (producer, acknowledged, failed) = &shared;
            let number = acknowledged.load(SeqCst).to_string();
            let sent = block_on(
                producer.lock().send(FutureRecord::to(LOGS).key("key").payload(&number), REQUEST_TIMEOUT),
            );
            if sent.is_ok() { acknowledged } else { failed }.fetch_add(1, SeqCst);
        });
        Self { producer, acknowledged, failed, running }
    }

    pub(crate) fn restart(&self, cluster: &KafkaCluster) {
        *self.producer.lock() = client(cluster).create().unwrap();
    }

    /// Returns the numbers of acknowledged and of failed sends.
    pub(crate) fn stop(self) -> (usize, usize) {
        drop(self.running);
        (self.acknowledged.load(SeqCst), self.failed.load(SeqCst))
    }
}
