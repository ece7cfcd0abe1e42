//! The properties that librdkafka knows under several names.
//!
//! A layer of settings overrides another only if both use one name. Otherwise librdkafka gets both values, in
//! the order of a hash map.

/// Each alias, and the name that the SDK uses.
const ALIASES: [(&str, &str); 11] = [
    ("compression.codec", "compression.type"),
    ("delivery.timeout.ms", "message.timeout.ms"),
    ("max.in.flight", "max.in.flight.requests.per.connection"),
    ("max.partition.fetch.bytes", "fetch.message.max.bytes"),
    ("message.send.max.retries", "retries"),
    ("metadata.broker.list", "bootstrap.servers"),
    ("queue.buffering.max.ms", "linger.ms"),
    ("request.required.acks", "acks"),
    ("sasl.mechanisms", "sasl.mechanism"),
    ("sasl.oauthbearer.client.credentials.client.id", "sasl.oauthbearer.client.id"),
    ("sasl.oauthbearer.client.credentials.client.secret", "sasl.oauthbearer.client.secret"),
];

/// The properties of a topic, which librdkafka also accepts with the prefix `topic.`.
const OF_TOPICS: [&str; 8] = [
    "acks",
    "auto.offset.reset",
    "compression.level",
    "compression.type",
    "message.timeout.ms",
    "partitioner",
    "queuing.strategy",
    "request.timeout.ms",
];

/// Returns the name that the SDK uses for a librdkafka property.
pub fn canonical(name: &str) -> &str {
    let of_topic = name.strip_prefix("topic.").map(without_alias).filter(|name| OF_TOPICS.contains(name));
    of_topic.unwrap_or_else(|| without_alias(name))
}

fn without_alias(name: &str) -> &str {
    ALIASES.iter().find(|(alias, _)| *alias == name).map_or(name, |(_, canonical)| canonical)
}
