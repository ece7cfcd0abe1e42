//! The harness's admin requests.

use std::future::Future;
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll, Wake, Waker};
use std::thread::{self, Thread};
use std::time::{Duration, Instant};

use rdkafka::admin::{AdminClient, AdminOptions, NewPartitions, NewTopic, TopicReplication};
use rdkafka::client::{Client, DefaultClientContext};
use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::error::KafkaResult;
use rdkafka::metadata::Metadata;
use rdkafka::{ClientConfig, ClientContext};

use super::super::error::ServiceError;

const TIMEOUT: Duration = Duration::from_secs(60);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);
const POLL: Duration = Duration::from_millis(20);

/// Returns `true` if the broker at `address` responds and lists broker `id` in its metadata.
pub(super) fn lists_broker(address: &str, id: i32) -> bool {
    let Ok(client) = config(address).create::<BaseConsumer>() else { return false };
    let result: KafkaResult<Metadata> = client.fetch_metadata(None, REQUEST_TIMEOUT);
    result.is_ok_and(|metadata| metadata.brokers().iter().any(|broker| broker.id() == id))
}

pub(super) fn cluster_id(bootstrap: &str) -> Result<String, ServiceError> {
    let failed = |problem: String| ServiceError::Request { name: format!("Kafka at {bootstrap}"), problem };
    let client: BaseConsumer = config(bootstrap).create().map_err(|error| failed(error.to_string()))?;
    client.fetch_metadata(None, TIMEOUT).map_err(|error| failed(error.to_string()))?;
    client.client().fetch_cluster_id(TIMEOUT).ok_or_else(|| failed("it reports no cluster id".to_owned()))
}

pub(super) fn create_topic(
    bootstrap: &str,
    name: &str,
    partitions: i32,
    replicas: TopicReplication<'_>,
    settings: &[(&str, &str)],
) -> Result<(), ServiceError> {
    let failed = |problem: String| ServiceError::Request { name: format!("Kafka at {bootstrap}"), problem };
    let client: AdminClient<DefaultClientContext> =
        config(bootstrap).create().map_err(|error| failed(error.to_string()))?;

    let mut topic = NewTopic::new(name, partitions, replicas);
    for (key, value) in settings {
        topic = topic.set(key, value);
    }
    let options = AdminOptions::new().request_timeout(Some(TIMEOUT)).operation_timeout(Some(TIMEOUT));
    let results =
        block_on(client.create_topics([&topic], &options)).map_err(|error| failed(error.to_string()))?;
    for result in results {
        result.map_err(|(topic, code)| failed(format!("creating topic `{topic}`: {code}")))?;
    }
    await_brokers(client.inner(), name, partitions).map_err(failed)
}

pub(super) fn delete_topic(bootstrap: &str, name: &str) -> Result<(), ServiceError> {
    let failed = |problem: String| ServiceError::Request { name: format!("Kafka at {bootstrap}"), problem };
    let client: AdminClient<DefaultClientContext> =
        config(bootstrap).create().map_err(|error| failed(error.to_string()))?;
    let options = AdminOptions::new().request_timeout(Some(TIMEOUT)).operation_timeout(Some(TIMEOUT));
    let results =
        block_on(client.delete_topics(&[name], &options)).map_err(|error| failed(error.to_string()))?;
    for result in results {
        result.map_err(|(topic, code)| failed(format!("deleting topic `{topic}`: {code}")))?;
    }
    await_brokers(client.inner(), name, 0).map_err(failed)
}

pub(super) fn partitions(bootstrap: &str, name: &str) -> Result<usize, ServiceError> {
    let failed = |problem: String| ServiceError::Request { name: format!("Kafka at {bootstrap}"), problem };
    let client: BaseConsumer = config(bootstrap).create().map_err(|error| failed(error.to_string()))?;
    let metadata =
        client.fetch_metadata(Some(name), REQUEST_TIMEOUT).map_err(|error| failed(error.to_string()))?;
    let count = metadata.topics().first().map(|topic| topic.partitions().len());
    count.filter(|count| *count > 0).ok_or_else(|| failed(format!("it does not list topic `{name}`")))
}

pub(super) fn add_partitions(bootstrap: &str, name: &str, total: usize) -> Result<(), ServiceError> {
    let failed = |problem: String| ServiceError::Request { name: format!("Kafka at {bootstrap}"), problem };
    let client: AdminClient<DefaultClientContext> =
        config(bootstrap).create().map_err(|error| failed(error.to_string()))?;
    let options = AdminOptions::new().request_timeout(Some(TIMEOUT)).operation_timeout(Some(TIMEOUT));
    let results = block_on(client.create_partitions([&NewPartitions::new(name, total)], &options));
    for result in results.map_err(|error| failed(error.to_string()))? {
        result.map_err(|(topic, code)| failed(format!("adding partitions to `{topic}`: {code}")))?;
    }
    Ok(())
}

/// Waits until every live broker lists exactly `partitions` partitions, all with leaders. A missing topic has none.
///
/// Each broker applies the controller's changes at its own pace. One that lags still acknowledges writes to a deleted
/// topic, and tells clients about its leaders.
fn await_brokers(client: &Client<impl ClientContext>, name: &str, partitions: i32) -> Result<(), String> {
    let agree = || {
        let Ok(first) = client.fetch_metadata(Some(name), REQUEST_TIMEOUT) else { return false };
        has_leaders(&first, partitions)
            && first.brokers().iter().all(|broker| {
                let address = format!("{}:{}", broker.host(), broker.port());
                is_from(&first, &address)
                    || metadata_from(&address, name).is_some_and(|own| has_leaders(&own, partitions))
            })
    };
    let deadline = Instant::now() + TIMEOUT;
    while !agree() {
        if Instant::now() > deadline {
            return Err(format!(
                "not every broker lists {partitions} partitions of `{name}` after {TIMEOUT:?}"
            ));
        }
        thread::sleep(POLL);
    }
    Ok(())
}

/// Asks the broker at `address`. librdkafka chooses the broker, but a new client nearly always knows only that one.
fn metadata_from(address: &str, name: &str) -> Option<Metadata> {
    let client: BaseConsumer = config(address).create().ok()?;
    client.fetch_metadata(Some(name), REQUEST_TIMEOUT).ok().filter(|metadata| is_from(metadata, address))
}

/// librdkafka names a broker `host:port/id`.
fn is_from(metadata: &Metadata, address: &str) -> bool {
    metadata.orig_broker_name().split('/').next() == Some(address)
}

fn has_leaders(metadata: &Metadata, partitions: i32) -> bool {
    metadata.topics().iter().any(|topic| {
        i32::try_from(topic.partitions().len()) == Ok(partitions)
            && topic.partitions().iter().all(|partition| partition.leader() >= 0)
    })
}

fn config(bootstrap: &str) -> ClientConfig {
    // This is a test program's first client, so the SDK would be too late to keep OpenSSL from freeing its
    // state at exit, while librdkafka threads still use it.
    #[cfg(feature = "ssl")]
    openssl_sys::init();
    let mut config = ClientConfig::new();
    config.set("bootstrap.servers", bootstrap).set("allow.auto.create.topics", "false").set("log_level", "0");
    config
}

/// Blocks on a future that another thread completes. Works with or without an async runtime.
fn block_on<T>(future: impl Future<Output = T>) -> T {
    struct Unpark(Thread);
    impl Wake for Unpark {
        fn wake(self: Arc<Self>) {
            self.0.unpark();
        }
    }
    let waker = Waker::from(Arc::new(Unpark(thread::current())));
    let mut future = pin!(future);
    loop {
        match future.as_mut().poll(&mut Context::from_waker(&waker)) {
            Poll::Ready(value) => return value,
            Poll::Pending => thread::park(),
        }
    }
}
