//! A consumer with default settings works off a backlog that exceeds its memory limit.

use std::time::Duration;

use zms_integration_tests::{
    backlog_group::MemberProgram, kafka::Backlog, recorder::Recorder, services::RocketMqVersion,
    wait::eventually,
};
use zms_sdk::Message;

use crate::site::{Site, prepare, shared};

const QUEUES: u8 = 200;

#[test]
fn a_wide_backlog_of_small_and_large_records_is_handled_within_the_budget() {
    prepare();
    let program = MemberProgram::of_this_test();
    let site = Site::on(shared(RocketMqVersion::Current));
    let name = format!("{}-wide", site.name);
    site.create(&name, QUEUES.into());
    site.operator.done(&["group", "add", &name, "--topic", &name]);
    // The large records exceed a queue's share, and follow records that give no warning of them.
    let sizes = [[10_000; 20].as_slice(), &[300_000; 5]].concat();
    let total = u64::from(QUEUES) * sizes.len() as u64;
    site.serve(async |zms| {
        for (number, size) in (0..).zip(sizes) {
            let payload = Backlog::numbered(number, size);
            let messages = (0..QUEUES).map(|queue| Message::new(payload.clone()).partition(queue.into()));
            assert!(zms.send_batch(&name, messages.collect()).await.iter().all(Result::is_ok));
        }
        let mut members = program.start(&site.operator.registry, &name, Duration::from_millis(40));
        members.await_handled(total).await;
        assert_eq!(members.finish(), total);
    });
}

/// The broker limits the responses for small records by their number, and the others by their size.
#[test]
fn a_deep_backlog_keeps_its_order_while_the_responses_vary_in_length() {
    prepare();
    let program = MemberProgram::of_this_test();
    let site = Site::on(shared(RocketMqVersion::Current));
    let name = format!("{}-deep", site.name);
    site.create(&name, 1);
    site.operator.done(&["group", "add", &name, "--topic", &name]);
    let sizes = [[100; 1000].as_slice(), &[20_000; 50], &[100; 77], &[200_000; 3]].concat().repeat(3);
    let total = sizes.len() as u64;
    site.serve(async |zms| {
        let messages = (0..).zip(sizes).map(|(number, size)| Message::new(Backlog::numbered(number, size)));
        assert!(zms.send_batch(&name, messages.collect()).await.iter().all(Result::is_ok));
        let mut members = program.start(&site.operator.registry, &name, Duration::ZERO);
        members.await_handled(total).await;
        assert_eq!(members.handled(), total);
    });
}

#[test]
fn the_lag_of_a_queue_that_waits_for_memory_follows_its_log() {
    prepare();
    let site = Site::on(shared(RocketMqVersion::Current));
    site.serve(async |zms| {
        let handled = Recorder::new();
        handled.hold(0, 0);
        let subscription = handled.join(zms.subscribe(&site.name).max_buffered_bytes(2 << 20)).await;
        for round in 1..=2 {
            let messages =
                (0..400).map(|number| Message::new(Backlog::numbered(number, 10_000)).partition(0));
            assert!(zms.send_batch(&site.name, messages.collect()).await.iter().all(Result::is_ok));
            let lag = || subscription.inspect().partitions[0].lag();
            eventually("the lag is current", || lag() == Some(round * 400)).await;
        }
        handled.release_all();
    });
}
