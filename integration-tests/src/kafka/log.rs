//! Reads a whole topic with the position of each record.

use std::collections::BTreeSet;
use std::error::Error;
use std::time::Duration;

use rdkafka::consumer::{BaseConsumer, Consumer as _};
use rdkafka::error::KafkaError;
use rdkafka::{ClientConfig, Message as _, Offset, TopicPartitionList};

use super::REQUEST_TIMEOUT;
use crate::guarantees::{Log, LogRecord};
use crate::wait::retry;

/// Restarted brokers have this long to catch up.
const PATIENCE: Duration = Duration::from_secs(120);
const RETRY_PAUSE: Duration = Duration::from_millis(500);

/// Reads every partition of a topic to its end, without the records of aborted transactions.
///
/// It first waits until all replicas are in sync. Before that, the high watermark may hide stored records.
///
/// # Errors
/// If the topic is missing, a replica stays out of sync, or a partition cannot be read to its end.
pub fn read_log(bootstrap: &str, topic: &str) -> Log {
    retry(PATIENCE, RETRY_PAUSE, || read_once(bootstrap, topic)).map_err(|error| error.to_string())
}

fn read_once(bootstrap: &str, topic: &str) -> Result<Vec<LogRecord>, Box<dyn Error>> {
    let reader: BaseConsumer = ClientConfig::new()
        .set("bootstrap.servers", bootstrap)
        .set("group.id", "log-reader")
        .set("enable.auto.commit", "false")
        .set("enable.partition.eof", "true")
        .set("auto.offset.reset", "error")
        .set("fetch.wait.max.ms", "10")
        .set("log_level", "0")
        .create()?;
    let mut unread = partitions_in_sync(&reader, topic)?;
    let mut starts = TopicPartitionList::new();
    for partition in &unread {
        starts.add_partition_offset(topic, *partition, Offset::Beginning)?;
    }
    reader.assign(&starts)?;
    let text = |bytes: Option<&[u8]>| String::from_utf8_lossy(bytes.unwrap_or_default()).into_owned();
    let mut records = Vec::new();
    while !unread.is_empty() {
        match reader.poll(REQUEST_TIMEOUT).ok_or_else(|| format!("partitions {unread:?} do not end"))? {
            Ok(record) => records.push(LogRecord {
                partition: record.partition(),
                offset: record.offset(),
                key: text(record.key()),
                payload: text(record.payload()),
            }),
            Err(KafkaError::PartitionEOF(partition)) => _ = unread.remove(&partition),
            Err(error) => return Err(error.into()),
        }
    }
    Ok(records)
}

fn partitions_in_sync(reader: &BaseConsumer, topic: &str) -> Result<BTreeSet<i32>, Box<dyn Error>> {
    let metadata = reader.fetch_metadata(Some(topic), REQUEST_TIMEOUT)?;
    let listed = metadata.topics().iter().find(|it| !it.partitions().is_empty());
    let mut partitions = BTreeSet::new();
    for partition in listed.ok_or("the cluster does not list the topic")?.partitions() {
        if partition.leader() < 0 || partition.isr().len() < partition.replicas().len() {
            return Err(format!("partition {} lacks a leader or an in-sync replica", partition.id()).into());
        }
        partitions.insert(partition.id());
    }
    Ok(partitions)
}
