//! A record arrives as it was sent.

use bytes::Bytes;

use super::*;
use crate::kafka::{admin::KafkaAdmin, ffi, tokens::TokenCache};
use crate::message::Header;

#[test]
fn every_part_of_a_message_arrives_unchanged() {
    let cluster = cluster_with("orders", 3);
    let sent = vec![
        Message::new("payload")
            .key("key")
            .header("b", "1")
            .header("a", "2")
            .header("b", "")
            .null_header("none")
            .timestamp_ms(1_700_000_000_123)
            .partition(2),
        Message::tombstone("gone").partition(2),
        Message::new(Bytes::new()).key(Bytes::new()).partition(2),
        Message::new("no key").partition(2),
    ];
    let producer = producer(&cluster, &[]);
    send_all(&*producer, sent.clone());
    assert_eq!(producer.close(TIMEOUT), 0);

    let member = Member::receiving(&cluster, sent.len());
    for (offset, (record, message)) in member.records.iter().zip(&sent).enumerate() {
        assert_eq!((record.partition, record.offset), (2, i64::try_from(offset).unwrap()));
        assert_eq!(record.payload, message.payload);
        assert_eq!(record.key, message.key);
        assert_eq!(record.headers, message.headers);
    }
    assert_eq!(member.records[0].timestamp_ms, Some(1_700_000_000_123));
    assert!(member.records[1].timestamp_ms.is_some(), "the client stamps what has no timestamp");
    member.client.close();
}

#[test]
fn the_smallest_headers_arrive_between_records_without_any() {
    let shapes = [
        Message::new("p"),
        Message::new("p").key("k"),
        Message::new(vec![0; 200]),
        Message::new(""),
        Message::tombstone("k"),
        Message::new("p").null_header(""),
        Message::new("p").header("", ""),
        Message::new("").null_header(""),
    ];
    let pairs = shapes.iter().flat_map(|first| shapes.iter().flat_map(move |second| [first, second]));
    let sent: Vec<_> = pairs.map(|message| message.clone().partition(0)).collect();
    for codec in ["none", "lz4"] {
        let (cluster, producer) = with_producer(1, &[("linger.ms", "50"), ("compression.type", codec)]);
        send_all(&*producer, sent.clone());
        assert_eq!(producer.close(TIMEOUT), 0);

        let member = Member::receiving(&cluster, sent.len());
        let received: Vec<_> =
            member.records.iter().map(|record| (&record.payload, &record.headers)).collect();
        assert_eq!(received, sent.iter().map(|it| (&it.payload, &it.headers)).collect::<Vec<_>>(), "{codec}");
        member.client.close();
    }
}

#[test]
fn batches_are_small_and_a_large_record_is_alone() {
    let full = Records::FULL;
    let small = |count: usize| std::iter::repeat_n(Message::new(vec![b's'; 10]), count);
    let mut sent: Vec<_> = small(full.messages + 5).collect();
    sent.extend((0..4).map(|_| Message::new(vec![b'h'; full.bytes / 2]).key("k")));
    sent.push(Message::new(vec![b'l'; 3 * full.bytes]));
    sent.extend(small(2));
    sent.extend((0..3).map(|_| Message::tombstone("headers").header("h", vec![b'v'; full.bytes])));
    sent.extend(small(2));
    let (cluster, producer) = with_producer(1, &[]);
    send_all(&*producer, sent.iter().cloned().map(|message| message.partition(0)).collect());
    assert_eq!(producer.close(TIMEOUT), 0);

    let mut member = Member::join(&cluster, Listener::passive());
    let (mut polled, mut offsets) = (Vec::new(), Vec::new());
    let deadline = Instant::now() + TIMEOUT;
    while offsets.len() < sent.len() {
        assert!(Instant::now() < deadline, "got {offsets:?}");
        member.client.poll(Duration::from_millis(20), 1000, &mut polled).unwrap();
        for records in polled.drain(..) {
            let before_last: usize = (0..records.len() - 1).map(|index| records.size(index)).sum();
            assert!(records.len() <= full.messages && before_last <= full.bytes);
            for record in records.iter() {
                let message = &sent[offsets.len()];
                assert_eq!(
                    (record.key, record.payload),
                    (message.key.as_deref(), message.payload.as_deref())
                );
                assert_eq!(record.headers.iter().map(Header::from).collect::<Vec<_>>(), message.headers);
                assert!(
                    record.payload.is_none_or(|payload| payload.len() <= full.bytes) || records.len() == 1
                );
                offsets.push(record.offset);
            }
        }
    }
    assert_eq!(offsets, (0..).take(sent.len()).collect::<Vec<i64>>());
    member.client.close();
}

#[test]
fn an_acknowledgement_has_partition_offset_and_timestamp() {
    let (_cluster, producer) = with_producer(2, &[]);
    let outcomes = Outcomes::new();
    produce(&*producer, "orders", Message::new("x").partition(1), outcomes.report(0)).unwrap();
    let outcome = outcomes.next();
    let Outcome::Delivered { partition, offset, timestamp_ms } = outcome else { panic!("{outcome:?}") };
    assert_eq!((partition, offset), (1, Some(0)));
    assert!(timestamp_ms.is_some());
    producer.close(TIMEOUT);
}

#[test]
fn keys_go_to_the_partitions_that_javas_client_chooses() {
    // Kafka's own test vectors of murmur2, as positive numbers modulo the partitions.
    let expected =
        [("21", -973_932_308_i32), ("foobar", -790_332_482), ("a-little-bit-long-string", -985_981_536)];
    let (_cluster, producer) = with_producer(7, &[]);
    for (key, hash) in expected {
        let outcomes = Outcomes::new();
        produce(&*producer, "orders", Message::new("x").key(key), outcomes.report(0)).unwrap();
        let outcome = outcomes.next();
        let Outcome::Delivered { partition, .. } = outcome else { panic!("{outcome:?}") };
        assert_eq!(partition, (hash & 0x7fff_ffff) % 7, "key {key}");
    }
    producer.close(TIMEOUT);
}

#[test]
fn what_the_client_would_change_silently_is_refused() {
    let (_cluster, producer) = with_producer(1, &[]);
    let outcomes = Outcomes::new();
    for message in [Message::new("x").timestamp_ms(0), Message::new("x").partition(-1)] {
        let refused = produce(&*producer, "orders", message, outcomes.report(0)).unwrap_err();
        assert_eq!(refused.kind, FailureKind::Rejected);
    }
    assert_eq!(producer.outstanding(), 0);
    producer.close(TIMEOUT);
}

#[test]
fn a_header_name_that_is_not_text_does_no_harm() {
    let cluster = cluster_with("orders", 1);
    let foreign = KafkaAdmin::open(&spec(&cluster), &TokenCache::default()).unwrap();
    assert!(ffi::send_foreign(foreign.client(), c"orders", b"\xff\xfe"));

    let member = Member::receiving(&cluster, 1);
    let expected = Header { name: "\u{fffd}\u{fffd}".to_owned(), value: Some(Bytes::from_static(b"v")) };
    assert_eq!(member.records[0].headers, [expected]);
    member.client.close();
}
