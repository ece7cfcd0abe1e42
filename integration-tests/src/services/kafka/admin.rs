//! The harness's admin requests.

use std::future::Future;
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll, Wake, Waker};
use std::thread::{self, Thread};
use std::time::{Duration, Instant};

use rdkafka::ClientConfig;
use rdkafka::admin::{AdminClient, AdminOptions, NewPartitions, NewTopic, TopicReplication};
use rdkafka::client::DefaultClientContext;
use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::error::KafkaResult;
use rdkafka::metadata::Metadata;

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
    replicas: i32,
    settings: &[(&str, &str)],
) -> Result<(), ServiceError> {
    let failed = |problem: String| ServiceError::Request { name: format!("Kafka at {bootstrap}"), problem };
    let client: AdminClient<DefaultClientContext> =
        config(bootstrap).create().map_err(|error| failed(error.to_string()))?;

    let mut topic = NewTopic::new(name, partitions, TopicReplication::Fixed(replicas));
    for (key, value) in settings {
        topic = topic.set(key, value);
    }
    let options = AdminOptions::new().request_timeout(Some(TIMEOUT)).operation_timeout(Some(TIMEOUT));
    let results =
        block_on(client.create_topics([&topic], &options)).map_err(|error| failed(error.to_string()))?;
    for result in results {
        result.map_err(|(topic, code)| failed(format!("creating topic `{topic}`: {code}")))?;
    }

    let deadline = Instant::now() + TIMEOUT;
    while !has_leaders(&client, name, partitions) {
        if Instant::now() > deadline {
            return Err(failed(format!("topic `{name}` has partitions without a leader after {TIMEOUT:?}")));
        }
        thread::sleep(POLL);
    }
    Ok(())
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

    let deadline = Instant::now() + TIMEOUT;
    while !has_leaders(&client, name, 0) {
        if Instant::now() > deadline {
            return Err(failed(format!("topic `{name}` is still there after {TIMEOUT:?}")));
        }
        thread::sleep(POLL);
    }
    Ok(())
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

/// Returns `true` if exactly `partitions` partitions have leaders. A missing topic has none.
fn has_leaders(client: &AdminClient<DefaultClientContext>, name: &str, partitions: i32) -> bool {
    let Ok(metadata) = client.inner().fetch_metadata(Some(name), REQUEST_TIMEOUT) else { return false };
    let led = |topic: &rdkafka::metadata::MetadataTopic| {
        let led = topic.partitions().iter().filter(|partition| partition.leader() >= 0).count();
        i32::try_from(led).is_ok_and(|led| led == partitions)
    };
    metadata.topics().iter().any(led)
}

fn config(bootstrap: &str) -> ClientConfig {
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
