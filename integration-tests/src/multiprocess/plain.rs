//! Plain rdkafka clients that change cluster without a fence: each watches its registry entry, and closes and reopens.
//!
//! They are the peer of `./dev bench migrate`. The producer has the SDK's default settings. Neither waits for its old client
//! to be destroyed.

use std::error::Error;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Weak};
use std::thread;
use std::time::Duration;

use rdkafka::consumer::{BaseConsumer, Consumer as _};
use rdkafka::error::KafkaResult;
use rdkafka::producer::{BaseRecord, DeliveryResult, Producer as _, ProducerContext, ThreadedProducer};
use rdkafka::{ClientConfig, ClientContext, Message as _};
use tokio::sync::{Notify, oneshot, watch};
use zms_core::metadata::path;
use zms_core::verify::{Position, Stream, stamp};
use zms_sdk::registry::{ZooKeeper, ZooKeeperOptions};
use zms_sdk::{GroupName, TopicName};
use zms_sdk_client::registry::port::{ChangeListener, SharedRegistry};
use zms_sdk_operator::admin::Admin;

use super::journal::{Entry, Journal, Span, now};
use super::process::{READY, print_line};
use super::role::{KEYS, ProcessSpec, Role, TICK, sends_due};
use crate::guarantees::Record;
use crate::wait::TIMEOUT;

#[derive(Clone, Default, PartialEq)]
struct Cluster {
    name: String,
    bootstrap: String,
}

#[derive(Default)]
struct Changed(Notify);

impl ChangeListener for Changed {
    fn changed(&self, _: &str) {
        self.0.notify_one();
    }
}

/// Runs [`Role::PlainProduce`] or [`Role::PlainConsume`] on a thread, and tells it the cluster in its entry.
pub(super) async fn run(spec: ProcessSpec, mut stop: oneshot::Receiver<()>) -> Result<(), Box<dyn Error>> {
    let registry: SharedRegistry = Arc::new(ZooKeeper::connect(ZooKeeperOptions::new(&spec.connect)).await?);
    let (admin, changed) = (Admin::new(Arc::clone(&registry)), Arc::new(Changed::default()));
    registry.listen(Arc::downgrade(&changed) as Weak<dyn ChangeListener>);
    let topic = TopicName::new(&spec.topic)?;
    let group = spec.role.group().map(GroupName::new).transpose()?;
    let entry = group.as_ref().map_or_else(|| path::topic(&topic), path::group);
    let read = async || -> Result<Cluster, Box<dyn Error>> {
        registry.watch(&entry).await?;
        let name = match &group {
            Some(group) => admin.group(group).await?.cluster,
            None => admin.topic(&topic).await?.cluster,
        };
        Ok(Cluster { bootstrap: admin.cluster(&name).await?.bootstrap, name: name.to_string() })
    };
    let (route, cluster) = watch::channel(read().await?);
    let (journal, is_stopped) = (Arc::new(Journal::open(&spec.journal)?), Arc::<AtomicBool>::default());
    let client = Client { spec, journal, cluster, is_stopped: Arc::clone(&is_stopped) };
    let mut client = tokio::task::spawn_blocking(move || client.run());
    loop {
        tokio::select! {
            () = changed.0.notified() => drop(route.send_replace(read().await?)),
            _ = &mut stop, if !is_stopped.load(Relaxed) => is_stopped.store(true, Relaxed),
            outcome = &mut client => return Ok(outcome??),
        }
    }
}

struct Client {
    spec: ProcessSpec,
    journal: Arc<Journal>,
    cluster: watch::Receiver<Cluster>,
    is_stopped: Arc<AtomicBool>,
}

impl Client {
    fn run(&self) -> KafkaResult<()> {
        match &self.spec.role {
            Role::PlainProduce { rate } => self.produce(*rate),
            Role::PlainConsume { group } => self.consume(group),
            _ => unreachable!("other roles use the SDK"),
        }
    }

    fn produce(&self, rate: u64) -> KafkaResult<()> {
        let mut producer = self.open_producer()?;
        let (start, mut reopened_at) = (now(), Duration::ZERO);
        print_line(READY);
        for tick in (1..).take_while(|_| !self.is_stopped.load(Relaxed)) {
            let due = start + TICK * tick;
            thread::sleep(due.saturating_sub(now()));
            if producer.context().cluster != *self.cluster.borrow() {
                flush(&producer);
                let old = std::mem::replace(&mut producer, self.open_producer()?);
                thread::spawn(move || drop(old));
                reopened_at = now();
            }
            for index in sends_due(rate, tick - 1)..sends_due(rate, tick) {
                // A send that was due during the switch has waited for it.
                let called = if due < reopened_at { due } else { now() };
                let stream =
                    Stream { producer: self.spec.name.clone(), key: format!("key-{}", index % KEYS) };
                let (key, payload) = (stream.key.clone(), stamp(&self.spec.name, index / KEYS));
                let sent = Box::new(Sent { called, stream, number: index / KEYS });
                producer.context().in_flight.fetch_add(1, Relaxed);
                let record =
                    BaseRecord::with_opaque_to(&self.spec.topic, sent).key(&key).payload(&payload[..]);
                producer.send(record).map_err(|(error, _)| error)?;
            }
        }
        flush(&producer);
        Ok(())
    }

    fn open_producer(&self) -> KafkaResult<ThreadedProducer<Reports>> {
        let cluster = self.cluster.borrow().clone();
        let mut config = client_config(&cluster);
        config.set("enable.idempotence", "true").set("linger.ms", "5").set("message.timeout.ms", "30000");
        let reports = Reports { cluster, journal: Arc::clone(&self.journal), in_flight: AtomicU64::new(0) };
        let producer: ThreadedProducer<_> = config.create_with_context(reports)?;
        // librdkafka requests a producer id after 500 ms, or at the first metadata response while a leader is connected.
        producer.client().fetch_watermarks(&self.spec.topic, 0, TIMEOUT)?;
        producer.client().fetch_metadata(Some(&self.spec.topic), TIMEOUT)?;
        Ok(producer)
    }

    fn consume(&self, group: &str) -> KafkaResult<()> {
        let (mut cluster, mut consumer) = self.open_consumer(group)?;
        print_line(READY);
        while !self.is_stopped.load(Relaxed) {
            if cluster != *self.cluster.borrow() {
                let old = consumer;
                // This commits the offsets of the messages that it has returned.
                thread::spawn(move || drop(old));
                (cluster, consumer) = self.open_consumer(group)?;
            }
            let Some(Ok(message)) = consumer.poll(TICK) else { continue };
            let began = now();
            let at = Position {
                cluster: cluster.name.clone(),
                partition: message.partition(),
                offset: message.offset(),
            };
            let record = Record::read(message.payload().unwrap_or_default(), message.key(), at);
            let record = record.expect("only numbered messages are sent");
            self.journal.append(&Entry::Handled { span: Span::since(began), record });
        }
        Ok(())
    }

    fn open_consumer(&self, group: &str) -> KafkaResult<(Cluster, BaseConsumer)> {
        let cluster = self.cluster.borrow().clone();
        let consumer: BaseConsumer =
            client_config(&cluster).set("group.id", group).set("auto.offset.reset", "earliest").create()?;
        consumer.subscribe(&[&self.spec.topic])?;
        Ok((cluster, consumer))
    }
}

fn client_config(cluster: &Cluster) -> ClientConfig {
    let mut config = ClientConfig::new();
    config.set("bootstrap.servers", &cluster.bootstrap).set("log_level", "0");
    config
}

/// Waits for every delivery report. rdkafka's `flush` would round the wait up to its poll interval of 100 ms.
fn flush(producer: &ThreadedProducer<Reports>) {
    while producer.context().in_flight.load(Relaxed) > 0 {
        thread::sleep(Duration::from_micros(200));
    }
}

struct Sent {
    called: Duration,
    stream: Stream,
    number: u64,
}

/// Journals a producer's delivery reports.
struct Reports {
    cluster: Cluster,
    journal: Arc<Journal>,
    in_flight: AtomicU64,
}

impl ClientContext for Reports {}

impl ProducerContext for Reports {
    type DeliveryOpaque = Box<Sent>;

    fn delivery(&self, result: &DeliveryResult<'_>, sent: Box<Sent>) {
        let Sent { called, stream, number } = *sent;
        let span = Span::since(called);
        self.journal.append(&match result {
            Ok(message) => {
                let cluster = self.cluster.name.clone();
                let at = Position { cluster, partition: message.partition(), offset: message.offset() };
                Entry::Acknowledged { span, record: Record { stream, number, at } }
            }
            Err((error, _)) => Entry::Failed {
                span,
                outcome: "unknown".to_owned(),
                number,
                stream,
                error: error.to_string(),
            },
        });
        self.in_flight.fetch_sub(1, Relaxed);
    }
}
