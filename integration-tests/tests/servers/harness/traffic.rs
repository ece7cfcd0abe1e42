//! Tests of the proxies' counts of bytes and requests.

use std::{
    io::{Read, Write},
    net::{Ipv4Addr, TcpListener, TcpStream},
    time::Duration,
};

use rdkafka::{
    Message, Offset, TopicPartitionList,
    consumer::{BaseConsumer, Consumer},
};
use zms_integration_tests::{
    kafka::{self, Backlog},
    proxy::{ApiKey, Counts, Proxy, Traffic},
    resources::HEAVY,
    services::ServiceError,
    shape::{Compression, Shape},
    wait::TIMEOUT,
};

#[test]
fn bytes_of_any_protocol_are_counted_in_each_direction() {
    let traffic = exchange(Proxy::with_round_trip, b"not a Kafka request", b"fine", 5);
    assert_eq!(traffic.total(), Counts { requests: 0, request_bytes: 19, response_bytes: 4 });
}

#[test]
fn a_tls_connection_to_kafka_counts_only_as_bytes() {
    let traffic = exchange(Proxy::for_kafka, b"\x16\x03\x01 a client's hello", b"\x16\x03", 5);
    assert_eq!(traffic.total(), Counts { requests: 0, request_bytes: 20, response_bytes: 2 });
}

#[test]
fn kafka_frames_are_counted_by_api_key_however_reads_divide_them() {
    let unanswered_produce = [0, 0, 0, 10, 0, 0, 0, 3, 0, 0, 0, 7, 0x16, 9];
    let fetch = [0, 0, 0, 8, 0, 1, 0, 4, 0, 0, 0, 8];
    let requests = [&unanswered_produce[..], &fetch].concat();
    for chunk in [1, 5, 13, 100] {
        let traffic = exchange(Proxy::for_kafka, &requests, &[0, 0, 0, 7, 0, 0, 0, 8, 9, 9, 9], chunk);
        assert_eq!(traffic.of(ApiKey::PRODUCE), Counts { requests: 1, request_bytes: 14, response_bytes: 0 });
        assert_eq!(traffic.of(ApiKey::FETCH), Counts { requests: 1, request_bytes: 12, response_bytes: 11 });
        assert_eq!(traffic.total(), Counts { requests: 2, request_bytes: 26, response_bytes: 11 });
    }
}

#[test]
fn a_cluster_counts_what_clients_fetch_but_not_the_fill_or_replication() {
    let _heavy = HEAVY.blocking_lock();
    let shape = Shape { partitions: 4, replicas: 2, compression: Compression::Zstd, ..Shape::default() };
    let cluster = shape.cluster().start().unwrap();
    cluster.create_topic("events", shape.partitions).unwrap();
    let backlog = Backlog::new(&shape, 2000);
    let stored = backlog.fill(&cluster, "events");
    assert!((75..92).contains(&(stored / backlog.messages())), "{stored} bytes are not about a twelfth");
    assert_eq!(cluster.traffic().total(), Counts::default());

    let mut config = kafka::client_with(&cluster, &[("group.id", "reader"), ("enable.auto.commit", "false")]);
    let consumer: BaseConsumer = config.set("bootstrap.servers", cluster.bootstrap()).create().unwrap();
    let mut partitions = TopicPartitionList::new();
    partitions.add_partition_range("events", 0, shape.partitions - 1);
    partitions.set_all_offsets(Offset::Offset(0)).unwrap();
    consumer.assign(&partitions).unwrap();
    for _ in 0..backlog.messages() {
        let message = consumer.poll(TIMEOUT).unwrap().unwrap();
        let payload = message.payload().unwrap();
        assert_eq!(payload.len(), Backlog::MESSAGE_SIZE);
        assert_eq!(Backlog::number_of(payload), Some(message.offset().unsigned_abs()));
        serde_json::from_slice::<serde::de::IgnoredAny>(payload).unwrap();
    }

    let fetches = cluster.traffic().of(ApiKey::FETCH);
    assert!(fetches.requests >= 2, "{fetches:?}");
    assert!(
        (stored..stored + stored / 20).contains(&fetches.response_bytes),
        "{fetches:?} for {stored} bytes"
    );
}

/// Passes the bytes through a new proxy, which gets at most `chunk` of them in each read.
fn exchange(
    start: fn(u16, Duration) -> Result<Proxy, ServiceError>,
    requests: &[u8],
    responses: &[u8],
    chunk: usize,
) -> Traffic {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
    let proxy = start(listener.local_addr().unwrap().port(), Duration::from_millis(1)).unwrap();
    let client = TcpStream::connect(proxy.address()).unwrap();
    let server = listener.accept().unwrap().0;
    for (bytes, mut from, mut to) in [(requests, &client, &server), (responses, &server, &client)] {
        to.set_read_timeout(Some(TIMEOUT)).unwrap();
        for part in bytes.chunks(chunk) {
            from.write_all(part).unwrap();
            to.read_exact(&mut vec![0; part.len()]).unwrap();
        }
    }
    proxy.traffic()
}
