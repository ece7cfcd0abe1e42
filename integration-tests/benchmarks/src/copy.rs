//! The rate of a history copy beside a plain rdkafka copy loop, between two real clusters.
//!
//! Both sides open their clients within the measured time, and use the same compression, checksums and acknowledgements.
//! The loop has no transactions and no checkpoints.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use clap::Args;
use rdkafka::{
    ClientConfig, Message, Offset, TopicPartitionList,
    consumer::{BaseConsumer, Consumer},
    error::{KafkaError, RDKafkaErrorCode},
    message::{Header, OwnedHeaders},
    producer::{BaseRecord, DefaultProducerContext, Producer, ThreadedProducer},
};
use zms_integration_tests::services::KafkaCluster;
use zms_sdk::{
    TopicName,
    migration::{MigrationOptions, Phase},
    registry::{ZooKeeper, ZooKeeperOptions},
};
use zms_sdk_operator::migration::{CoordinatorConfig, Migrator};

use crate::{
    Failure,
    registry::{Registry, cluster_name},
    settings,
    statistics::{Goal, Range},
};

const TIMEOUT: Duration = Duration::from_secs(60);
const PRODUCER: settings::Settings = &[
    ("enable.idempotence", "true"),
    ("linger.ms", "10"),
    ("compression.type", "lz4"),
    ("delivery.report.only.error", "true"),
];
const CONSUMER: settings::Settings = &[
    ("group.id", "bench-copy"),
    ("enable.auto.commit", "false"),
    ("enable.auto.offset.store", "false"),
    ("check.crcs", "true"),
    ("fetch.queue.backoff.ms", "5"),
    ("fetch.wait.max.ms", "20"),
];

type PlainProducer = ThreadedProducer<DefaultProducerContext>;

#[derive(Args)]
pub(crate) struct CopyArgs {
    /// Runs per side, after one warm-up run.
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u32).range(1..=1000))]
    runs: u32,
    /// Records in the topic.
    #[arg(long, default_value_t = 5_000_000, value_parser = clap::value_parser!(u32).range(1000..))]
    records: u32,
    /// Bytes of each value. Half of them are random.
    #[arg(long, default_value_t = 100)]
    size: u16,
    /// Partitions of the topic.
    #[arg(long, default_value_t = 6, value_parser = clap::value_parser!(i32).range(1..=10_000))]
    partitions: i32,
    /// Milliseconds to each cluster and back.
    #[arg(long, value_name = "MS", value_parser = clap::value_parser!(u64).range(..=10_000))]
    round_trip: Option<u64>,
}

pub(crate) fn run(arguments: &CopyArgs) -> Result<(), Failure> {
    let CopyArgs { runs, records, size, partitions, round_trip } = *arguments;
    println!(
        "# copy records={records} size={size} partitions={partitions} round_trip={}",
        round_trip.unwrap_or(0)
    );
    println!("# rdkafka: {} {}", settings::format(PRODUCER), settings::format(CONSUMER));
    let start = || match round_trip {
        Some(ms) => KafkaCluster::builder().round_trip(Duration::from_millis(ms)).start(),
        None => KafkaCluster::start(1),
    };
    let source = start()?;
    let target = start()?;
    let registry = Registry::start(&[source.bootstrap(), target.bootstrap()])?;
    let runtime = tokio::runtime::Runtime::new()?;
    let mut rates = Vec::new();
    for run in 0..=runs {
        let (topic, plain_topic) = (format!("bench-copy-{run}"), format!("bench-plain-{run}"));
        source.create_topic(&topic, partitions)?;
        target.create_topic(&plain_topic, partitions)?;
        registry.add_topics(&[(topic.clone(), 0)])?;
        fill(&source, &topic, arguments)?;
        let ours = || runtime.block_on(migrate(&registry, &topic));
        let plain = || copy_loop(&source, &topic, &target, &plain_topic, arguments);
        let times = if run % 2 == 0 {
            [ours()?, plain()?]
        } else {
            plain().and_then(|plain| Ok([ours()?, plain]))?
        };
        for copy in [&topic, &plain_topic] {
            let consumer = consumer(&target, copy, partitions)?;
            for _ in 0..records {
                consumer.poll(TIMEOUT).ok_or("the copy is incomplete")??;
            }
            drop(consumer);
            target.delete_topic(copy)?;
        }
        source.delete_topic(&topic)?;
        let [ours, plain] = times.map(|time| f64::from(records) / time.as_secs_f64());
        println!(
            "run={run} zms={ours:.0}/s rdkafka={plain:.0}/s{}",
            if run == 0 { " (warm-up)" } else { "" }
        );
        rates.extend((run > 0).then_some((ours, plain)));
    }
    let (ratio, goal) = (Range::of_ratios(rates).ok_or("nothing was measured")?, Goal::AtLeast(0.8));
    println!(
        "ratio={:.2} ({:.2}..{:.2}) goal={goal} {}",
        ratio.median,
        ratio.min,
        ratio.max,
        goal.verdict(ratio)
    );
    Ok(())
}

/// Migrates the topic, and returns the duration of the phase that opens the copier and copies all records.
async fn migrate(registry: &Registry, topic: &str) -> Result<Duration, Failure> {
    let registry = ZooKeeper::connect(ZooKeeperOptions::new(registry.connect_string())).await?;
    let settings =
        CoordinatorConfig { lag: Duration::ZERO, linger: Duration::ZERO, ..CoordinatorConfig::default() };
    let options = MigrationOptions::to(cluster_name(1)?).copy_history();
    let mut run = Migrator::with(Arc::new(registry), settings).start(&TopicName::new(topic)?, options);
    let (mut started, mut took) = (None, None);
    while let Some(progress) = run.changed().await {
        if progress.phase == Phase::Prepare {
            started.get_or_insert_with(Instant::now);
        } else {
            took = took.or(started.map(|started| started.elapsed()));
        }
    }
    run.end().await?;
    Ok(took.ok_or("the copy was not observed")?)
}

fn copy_loop(
    source: &KafkaCluster,
    from: &str,
    target: &KafkaCluster,
    to: &str,
    arguments: &CopyArgs,
) -> Result<Duration, Failure> {
    let started = Instant::now();
    let consumer = consumer(source, from, arguments.partitions)?;
    let producer = producer(target, to)?;
    for _ in 0..arguments.records {
        let message = consumer.poll(TIMEOUT).ok_or("the source has too few records")??;
        let record = BaseRecord {
            key: message.key(),
            payload: message.payload(),
            timestamp: message.timestamp().to_millis(),
            headers: message.headers().map(rdkafka::message::BorrowedHeaders::detach),
            ..BaseRecord::to(to).partition(message.partition())
        };
        send(&producer, record)?;
    }
    producer.flush(TIMEOUT)?;
    Ok(started.elapsed())
}

fn fill(cluster: &KafkaCluster, topic: &str, arguments: &CopyArgs) -> Result<(), Failure> {
    let producer = producer(cluster, topic)?;
    let (mut value, mut random) = (vec![b'x'; arguments.size.into()], fastrand::Rng::with_seed(1));
    for number in 0..arguments.records {
        random.fill(&mut value[..usize::from(arguments.size / 2)]);
        let headers = OwnedHeaders::new().insert(Header { key: "type", value: Some("order") });
        send(
            &producer,
            BaseRecord::to(topic).key(&number.to_be_bytes()[..]).payload(&value[..]).headers(headers),
        )?;
    }
    Ok(producer.flush(TIMEOUT)?)
}

fn send(producer: &PlainProducer, mut record: BaseRecord<'_, [u8], [u8]>) -> Result<(), KafkaError> {
    loop {
        match producer.send(record) {
            Err((KafkaError::MessageProduction(RDKafkaErrorCode::QueueFull), refused)) => record = refused,
            result => return result.map_err(|(error, _)| error),
        }
        std::thread::sleep(Duration::from_millis(1));
    }
}

fn producer(cluster: &KafkaCluster, topic: &str) -> Result<PlainProducer, KafkaError> {
    let producer: PlainProducer = config(cluster, PRODUCER).create()?;
    producer.client().fetch_metadata(Some(topic), TIMEOUT)?;
    Ok(producer)
}

fn consumer(cluster: &KafkaCluster, topic: &str, count: i32) -> Result<BaseConsumer, KafkaError> {
    let consumer: BaseConsumer = config(cluster, CONSUMER).create()?;
    let mut partitions = TopicPartitionList::new();
    partitions.add_partition_range(topic, 0, count - 1);
    partitions.set_all_offsets(Offset::Offset(0))?;
    consumer.assign(&partitions)?;
    Ok(consumer)
}

fn config(cluster: &KafkaCluster, settings: settings::Settings) -> ClientConfig {
    let mut config = ClientConfig::new();
    config.set("bootstrap.servers", cluster.bootstrap());
    settings::set_all(&mut config, settings);
    config
}
