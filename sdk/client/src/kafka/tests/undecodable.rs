//! Batches that the client cannot decode.

use std::{
    io::{Read, Write},
    net::TcpStream,
};

use rdkafka::{
    message::{Header, OwnedHeaders},
    producer::{BaseProducer, BaseRecord, Producer},
};

use super::*;
use crate::message::MAX_HEADERS;

/// Appends a batch of one invalid record with a wrong checksum to partition 0 of `orders`. The mock checks neither.
pub(super) fn append_garbage(cluster: &MockCluster, codec: u8) {
    let sized = |bytes: &[u8]| [&u32::try_from(bytes.len()).unwrap().to_be_bytes(), bytes].concat();
    let one = &1_i32.to_be_bytes()[..];
    // Leader epoch, format 2, checksum, attributes, offset delta and timestamps, no producer id, record count.
    let batch =
        [&[0; 4][..], &[2], &[0; 4], &[0, codec], &[0; 20], &[0xff; 14], one, b"not a record"].concat();
    let batch = [&[0; 8][..], &sized(&batch)].concat();
    // Produce v3: correlation id, no client id or transaction, acks, timeout, one topic with one partition.
    let request = [
        &[0, 0, 0, 3][..],
        one,
        &[0xff; 4],
        &[0, 1],
        one,
        one,
        b"\0\x06orders",
        one,
        &[0; 4],
        &sized(&batch),
    ]
    .concat();
    let mut broker = TcpStream::connect(cluster.bootstrap()).unwrap();
    broker.write_all(&sized(&request)).unwrap();
    broker.read_exact(&mut [0; 4]).unwrap();
}

#[test]
fn a_partition_stops_at_the_batch_and_keeps_reporting_it_until_a_seek() {
    let unchecked = &[("check.crcs", "false")][..];
    for (codec, properties, cause) in
        [(5, unchecked, "(codec 0x5)"), (4, unchecked, "(codec 0x4)"), (0, &[], "CRC32C")]
    {
        let cluster = filled(1, 3);
        append_garbage(&cluster, codec);
        assert_stop_at_the_fourth_record(&cluster, properties, cause);
    }
}

#[test]
fn a_record_with_too_many_headers_is_neither_sent_nor_delivered_without_them() {
    let (cluster, producer) = with_producer(1, &[]);
    let with_headers =
        |text, count| (0..count).fold(Message::new(text), |message, _| message.header("a", ""));
    let (outcomes, excessive) = (Outcomes::new(), with_headers("3", MAX_HEADERS + 1));
    let refused = produce(&*producer, "orders", excessive, outcomes.report(0)).unwrap_err();
    assert_eq!(refused.kind, FailureKind::Rejected);
    send_all(&*producer, vec![Message::new("0"), Message::new("1"), with_headers("2", MAX_HEADERS)]);

    let plain: BaseProducer =
        rdkafka::ClientConfig::new().set("bootstrap.servers", cluster.bootstrap()).create().unwrap();
    let header = || Header { key: "a", value: Some("") };
    let headers = (0..=MAX_HEADERS).fold(OwnedHeaders::new(), |headers, _| headers.insert(header()));
    assert!(plain.send(BaseRecord::<(), _>::to("orders").payload("3").headers(headers)).is_ok());
    plain.flush(TIMEOUT).unwrap();
    assert_stop_at_the_fourth_record(&cluster, &[], "the headers at offset 3");
}

fn assert_stop_at_the_fourth_record(cluster: &MockCluster, properties: &[(&str, &str)], cause: &str) {
    fill(cluster, 0, 4..6);
    let properties = [properties, &[("fetch.error.backoff.ms", "10")]].concat();
    let mut member = Member::join_with(cluster, Listener::passive(), &properties);

    member.poll_until(cause, |member| member.errors.len() >= 3);
    assert_eq!(member.texts(), ["0", "1", "2"], "{cause}");
    for error in &member.errors {
        assert_eq!(error.kind, FailureKind::Undecodable, "{error}");
        assert!(error.reason.contains("topic orders, partition 0 at offset 3"), "{error}");
        assert!(error.reason.contains(cause), "{error}");
    }

    member.client.seek(0, Start::At(4), TIMEOUT).unwrap();
    member.receive(5);
    assert_eq!(member.texts(), ["0", "1", "2", "4", "5"]);
}
