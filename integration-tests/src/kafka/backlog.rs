//! Fills a topic with numbered messages of 1 kB.

use std::{fmt::Write as _, fs, io::Write as _, iter, ops::Range, time::Duration};

use rdkafka::{
    Offset, TopicPartitionList,
    consumer::Consumer,
    error::{KafkaError, RDKafkaErrorCode},
    producer::{BaseProducer, BaseRecord, Producer},
};

use super::{REQUEST_TIMEOUT, client, consumer};
use crate::{
    services::KafkaCluster,
    shape::{Compression, Shape},
    wait::retry,
};

/// Where a payload has its number, in decimal digits.
const NUMBER: Range<usize> = 11..23;
/// The number of distinct payloads. A batch of up to 2 MB repeats none, which would improve its compression.
const PAYLOADS: usize = 2048;
/// A busy broker can take minutes to open the logs of thousands of partitions.
const TIMEOUT: Duration = Duration::from_secs(300);

/// Messages without keys, numbered from 0 in each partition.
///
/// Without compression the payloads are random bytes. With it they are JSON events, which zstd and gzip
/// compress about 12 to 1.
#[derive(Clone, Copy, Debug)]
pub struct Backlog {
    /// The number of partitions that get messages, from partition 0 on. The topic may have more.
    pub partitions: i32,
    /// The messages for each of these partitions.
    pub messages_each: u64,
    /// The producer's codec.
    pub compression: Compression,
    /// The size of the producer's batches before compression, in bytes.
    pub batch_size: usize,
}

impl Backlog {
    /// The size of each payload in bytes.
    pub const MESSAGE_SIZE: usize = 1000;
    /// The default of [`batch_size`](Self::batch_size).
    pub const BATCH_SIZE: usize = 64_000;

    /// Describes a backlog on all partitions of `shape`.
    pub fn new(shape: &Shape, messages_each: u64) -> Self {
        Self {
            partitions: shape.partitions,
            messages_each,
            compression: shape.compression,
            batch_size: Self::BATCH_SIZE,
        }
    }

    /// Returns a random payload of at least `size` bytes that has this number.
    pub fn numbered(number: u64, size: usize) -> Vec<u8> {
        let mut payload = vec![0; size.max(NUMBER.end)];
        fastrand::Rng::with_seed(number).fill(&mut payload);
        write!(&mut payload[NUMBER], "{number:012}").unwrap();
        payload
    }

    /// Returns a message's number within its partition, or `None` if the payload has no number.
    pub fn number_of(payload: &[u8]) -> Option<u64> {
        str::from_utf8(payload.get(NUMBER)?).ok()?.parse().ok()
    }

    /// Returns the number of messages in all partitions.
    pub fn messages(&self) -> u64 {
        self.messages_each * u64::from(self.partitions.unsigned_abs())
    }

    /// Appends the messages to an existing topic that has no other producer, bypassing the proxies. Returns
    /// the bytes that they take in one replica's log, which a consumer has to fetch.
    pub fn fill(&self, cluster: &KafkaCluster, topic: &str) -> u64 {
        let records_before = self.records(cluster, topic);
        let bytes_before = self.stored_bytes(cluster, topic);
        let producer: BaseProducer = client(cluster)
            .set("enable.idempotence", "true")
            .set("compression.type", self.compression.name())
            .set("batch.size", self.batch_size.to_string())
            .set("message.max.bytes", self.batch_size.max(1_000_000).to_string())
            .set("linger.ms", "500")
            .set("delivery.report.only.error", "true")
            .create()
            .unwrap();
        let mut random = fastrand::Rng::with_seed(0);
        let mut payloads: Vec<_> = iter::repeat_with(|| self.payload(&mut random)).take(PAYLOADS).collect();
        for partition in 0..self.partitions {
            for (number, index) in (0..self.messages_each).zip((0..PAYLOADS).cycle()) {
                let payload = &mut payloads[index];
                write!(&mut payload[NUMBER], "{number:012}").unwrap();
                let mut record = BaseRecord::<(), _>::to(topic).partition(partition).payload(&payload[..]);
                while let Err((error, refused)) = producer.send(record) {
                    assert_eq!(error, KafkaError::MessageProduction(RDKafkaErrorCode::QueueFull));
                    producer.poll(Duration::from_millis(10));
                    record = refused;
                }
            }
        }
        producer.flush(TIMEOUT).unwrap();
        let stored = self.records(cluster, topic) - records_before;
        assert_eq!(stored, self.messages(), "{topic} refused messages; do the batches fit its size limit?");
        self.stored_bytes(cluster, topic) - bytes_before
    }

    fn payload(&self, random: &mut fastrand::Rng) -> Vec<u8> {
        if self.compression == Compression::None {
            let mut payload = vec![0; Self::MESSAGE_SIZE];
            random.fill(&mut payload);
            return payload;
        }
        let id: String = iter::repeat_with(|| random.digit(16)).take(138).collect();
        let mut event = format!(r#"{{"number":"000000000000","id":"{id}""#);
        for attribute in 0..25 {
            write!(event, r#","attribute_{attribute}":"unchanged value""#).unwrap();
        }
        format!("{event:width$}}}", width = Self::MESSAGE_SIZE - 1).into_bytes()
    }

    /// Returns the sum of the end offsets, once every leader has opened its log.
    fn records(&self, cluster: &KafkaCluster, topic: &str) -> u64 {
        let reader = consumer(cluster, "backlog");
        let mut ends = TopicPartitionList::new();
        ends.add_partition_range(topic, 0, self.partitions - 1);
        ends.set_all_offsets(Offset::End).unwrap();
        let sum = retry(TIMEOUT, Duration::from_millis(100), || {
            let ends = reader.offsets_for_times(ends.clone(), REQUEST_TIMEOUT)?;
            let offsets = ends.elements().into_iter().map(|end| match end.offset() {
                Offset::Offset(offset) => end.error().map(|()| offset.unsigned_abs()),
                _ => Err(KafkaError::OffsetFetch(RDKafkaErrorCode::LeaderNotAvailable)),
            });
            offsets.sum::<Result<u64, _>>()
        });
        sum.expect("the leaders report their offsets")
    }

    fn stored_bytes(&self, cluster: &KafkaCluster, topic: &str) -> u64 {
        let longest_replica = |partition| {
            let replicas = cluster.brokers().iter().filter_map(|broker| {
                let files = fs::read_dir(broker.log_directory().join(format!("{topic}-{partition}"))).ok()?;
                let segments = files.flatten().filter(|file| file.path().extension() == Some("log".as_ref()));
                Some(segments.map(|segment| segment.metadata().unwrap().len()).sum::<u64>())
            });
            replicas.max()
        };
        (0..self.partitions).filter_map(longest_replica).sum()
    }
}
