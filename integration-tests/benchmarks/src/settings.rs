//! The librdkafka settings that both sides of a comparison run with.
//!
//! Every other property has librdkafka's default on both sides.

use rdkafka::ClientConfig;

use crate::job::Job;

/// Properties by librdkafka's names.
pub(crate) type Settings = &'static [(&'static str, &'static str)];

/// The SDK's `durable` profile. Each side limits unacknowledged messages by its own default: the SDK by its buffer,
/// librdkafka to 100,000 messages.
pub(crate) const PRODUCER: Settings = &[
    ("acks", "all"),
    ("enable.idempotence", "true"),
    ("partitioner", "murmur2_random"),
    ("linger.ms", "5"),
    ("batch.size", "1000000"),
    ("batch.num.messages", "10000"),
    ("compression.type", "none"),
];

/// The equivalent for the Java client, with a buffer as large as the SDK's. Java limits batches by bytes only.
pub(crate) const JAVA_PRODUCER: Settings = &[
    ("acks", "all"),
    ("enable.idempotence", "true"),
    ("linger.ms", "5"),
    ("batch.size", "1000000"),
    ("max.request.size", "2000000"),
    ("compression.type", "none"),
    ("buffer.memory", "33554432"),
];

/// The SDK's `latency` profile.
pub(crate) const LATENCY_PRODUCER: Settings = &[
    ("acks", "all"),
    ("enable.idempotence", "true"),
    ("partitioner", "murmur2_random"),
    ("linger.ms", "0"),
    ("compression.type", "none"),
];

/// The SDK's defaults, with a short backoff. With the default of one second, fetching stalls whenever a partition's
/// queue was full.
pub(crate) const CONSUMER: Settings = &[
    ("auto.offset.reset", "earliest"),
    ("partition.assignment.strategy", "cooperative-sticky"),
    CHECKSUMS,
    BACK_OFF,
];

pub(crate) const CHECKSUMS: (&str, &str) = ("check.crcs", "true");

pub(crate) const BACK_OFF: (&str, &str) = ("fetch.queue.backoff.ms", "10");

/// The mock answers an empty fetch only after the full wait, whereas a real broker answers as soon as a message
/// arrives.
const FETCH_WAIT: (&str, &str) = ("fetch.wait.max.ms", "5");

/// Returns the consumer properties that differ from the SDK's defaults.
pub(crate) fn of_subscribers(mock: bool) -> Settings {
    if mock { &[BACK_OFF, FETCH_WAIT] } else { &[BACK_OFF] }
}

/// The configuration of a producer.
pub(crate) fn producer(job: &Job, settings: Settings) -> ClientConfig {
    let mut config = client(job, settings);
    set_compression(&mut config, job);
    config
}

/// Applies the job's codec, if it has one.
pub(crate) fn set_compression(config: &mut ClientConfig, job: &Job) {
    if let Some(codec) = &job.compression {
        config.set("compression.type", codec);
    }
}

/// The configuration of a consumer.
pub(crate) fn consumer(job: &Job) -> ClientConfig {
    let mut config = client(job, CONSUMER);
    config.set("group.id", &job.group);
    set_all(&mut config, of_subscribers(job.mock));
    config
}

fn client(job: &Job, settings: Settings) -> ClientConfig {
    let mut config = ClientConfig::new();
    config.set("bootstrap.servers", &job.bootstrap);
    set_all(&mut config, settings);
    config
}

pub(crate) fn set_all(config: &mut ClientConfig, settings: Settings) {
    for (property, value) in settings {
        config.set(*property, *value);
    }
}

/// Formats the settings as `acks=all linger.ms=5`.
pub(crate) fn format(settings: Settings) -> String {
    settings.iter().map(|(property, value)| format!("{property}={value}")).collect::<Vec<_>>().join(" ")
}
