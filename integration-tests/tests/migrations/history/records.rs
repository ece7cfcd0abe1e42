//! The fidelity of copied records.

use rdkafka::producer::Producer;
use zms_integration_tests::{
    cli::{Operator, QUICK},
    deployment::Deployment,
    services::Shared,
    wait::{TIMEOUT, await_that},
};

use super::{HistorySteps as _, Record, deployment, deployment_between, producer};

#[test]
fn keys_values_headers_and_timestamps_are_preserved() {
    let fixture = deployment(&[("retention.ms", "-1")]);
    let plain = Record::new(0, "key", "value");
    let headers = [("a", Some("1")), ("a", Some("")), ("b", None), ("", Some("2"))];
    let headers = headers.map(|(name, value)| (name.to_owned(), value.map(Vec::from))).into();
    let mut records = vec![
        Record { key: None, ..plain.clone() },
        Record { value: None, ..plain.clone() },
        Record::new(0, "", ""),
        Record { headers, ..plain.clone() },
        Record { timestamp: Some(1), ..plain.clone() },
        Record { timestamp: None, ..plain.clone() },
    ];
    records.push(Record { partition: 1, ..Record::default() });
    fixture.send(&producer(fixture.source(), &[]), records.clone());
    fixture.copy("--mode strict").wait().expect(0);
    assert_eq!(fixture.read(fixture.target()), records);
}

#[test]
fn aborted_records_are_left_out_and_an_open_transaction_is_awaited() {
    let fixture = deployment(&[]);
    let running = fixture.start_slow_copy("");
    let producer = producer(fixture.source(), &[("transactional.id", &fixture.topic)]);
    producer.init_transactions(TIMEOUT).unwrap();
    producer.begin_transaction().unwrap();
    fixture.send(&producer, [Record::new(0, "key", "aborted"), Record::new(1, "key", "aborted")]);
    producer.abort_transaction(TIMEOUT).unwrap();
    producer.begin_transaction().unwrap();
    fixture.send(&producer, [Record::new(0, "key", "committed")]);
    drop(running);
    let running = fixture.resume(super::FAST);
    fixture.await_copied(1000);
    await_that("the transaction is named", || fixture.status().to_string().contains("open transaction"));
    producer.commit_transaction(TIMEOUT).unwrap();
    running.wait().expect(0);
    fixture.assert_copied(1001);
}

#[test]
fn records_at_the_size_limit_and_records_that_fit_only_compressed_are_copied() {
    let fixture = deployment(&[("max.message.bytes", "20000")]);
    let mut random = fastrand::Rng::with_seed(1);
    let mut noise = |size: usize, highest: u8| (0..size).map(|_| random.u8(..=highest)).collect::<Vec<_>>();
    let single = ("batch.num.messages", "1");
    // The batch header and the record's own fields take 73 bytes.
    fixture.send(&producer(fixture.source(), &[single]), [Record::new(0, "k", noise(20_000 - 73, 255))]);
    let gzip =
        producer(fixture.source(), &[single, ("compression.type", "gzip"), ("message.max.bytes", "9000000")]);
    // lz4 cannot shrink the second value.
    fixture.send(&gzip, [Record::new(0, "k", vec![0; 3_000_000]), Record::new(1, "k", noise(30_000, 15))]);
    fixture.send(&gzip, (0..100).map(|_| Record::new(1, "k", noise(1000, 255))));
    fixture.copy("").wait().expect(0);
    fixture.assert_copied(103);
}

#[test]
fn a_drain_copies_more_topics_than_it_has_copiers_from_the_oldest_release() {
    let (operator, source, target) = (Operator::new(), Shared::oldest(), Shared::get().b());
    for (name, cluster) in [("a", source), ("b", target)] {
        operator.done(&["cluster", "add", name, "--bootstrap", &cluster.bootstrap()]);
    }
    let fixture =
        |_| deployment_between(Operator { registry: operator.registry.clone() }, source, target, &[]);
    let fixtures: Vec<_> = (0..6).map(fixture).collect();
    fixtures[1..].iter().for_each(Deployment::fill);
    let drain = format!("cluster drain a --to b --copy-history --copy-rate 300KiB {QUICK}");
    let ended =
        fixtures[0].background(&format!("{drain} --accept-unregistered-topics --verbose")).wait().expect(0);
    assert!(ended.stderr.contains("of 1000 offsets copied"), "{ended:?}");
    fixtures[0].assert_copied(0);
    fixtures[1..].iter().for_each(|fixture| fixture.assert_copied(1000));
}
