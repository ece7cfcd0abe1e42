//! The guarantees G5 to G10. Each test runs unchanged on Kafka and on `RocketMQ`.

use std::{cell::Cell, fs, path::Path, time::Duration};

use futures_util::future::join_all;
use zms_integration_tests::{
    recorder::Recorder,
    services::{KafkaCluster, RocketMqCluster, Shared},
    wait::{TIMEOUT, eventually, within_limit},
};
use zms_sdk::{
    Message, Zms,
    consumer::{ConsumeFrom, SeekTo},
};
use zms_sdk_client::engine::CommittedOffset;

use crate::site::{Site, join, numbered, on_each_engine, on_each_version, prepare};

#[test]
fn a_stuck_handler_fills_only_its_queue_and_its_member_stays_in_the_group() {
    const LIMIT: usize = 1 << 20;
    // Longer than the poll interval below, and than the validity of a lock.
    const STUCK_FOR: Duration = Duration::from_secs(35);
    on_each_engine(|site| {
        site.serve(async |zms| {
            let large = Message::new(vec![b'0'; 10_000]).partition(0);
            assert!(zms.send_batch(&site.name, vec![large; 2000]).await.iter().all(Result::is_ok));
            let handled = Recorder::new();
            handled.hold(0, 0);
            let subscriber = zms.subscribe(&site.name).workers(6).max_buffered_bytes(LIMIT);
            let subscriber =
                subscriber.property("session.timeout.ms", "20000").property("max.poll.interval.ms", "20000");
            let subscription = join(&handled, subscriber).await;
            eventually("the handler has been stuck for long", || {
                let view = subscription.inspect();
                assert!(view.buffered_bytes <= 2 * LIMIT, "{} bytes are buffered", view.buffered_bytes);
                view.partitions
                    .iter()
                    .filter_map(|it| it.oldest.as_ref())
                    .any(|oldest| oldest.age > STUCK_FOR)
            })
            .await;
            site.fill(zms, 1, 1..101).await;
            handled.at_least(101).await;
            let counts = subscription.inspect().counts;
            assert_eq!((counts.revocations, counts.losses), (0, 0));
            handled.release_all();
            handled.at_least(2100).await;
        });
    });
}

#[test]
fn a_new_member_is_ready_while_the_last_owner_finishes_its_calls() {
    on_each_engine(|site| {
        site.serve(async |zms| {
            for partition in 0..6 {
                site.fill(zms, partition, 0..1).await;
            }
            let (old, new) = (Recorder::new(), Recorder::new());
            old.hold_all();
            join(&old, zms.subscribe(&site.name).workers(6)).await;
            old.at_least(6).await;
            let builder = Zms::builder().zookeeper(&site.operator.registry).without_snapshot();
            let peer = builder.connect().await.unwrap();
            let member = new.join(peer.subscribe(&site.name)).await;
            assert_eq!(member.inspect().partitions.len(), 0);
            old.release_all();
            eventually("it gets its share", || member.inspect().partitions.len() == 3).await;
            peer.close(TIMEOUT).await.unwrap();
            assert_eq!((old.count(), new.count()), (6, 0));
        });
    });
}

#[test]
fn a_cluster_that_hangs_takes_only_its_share_of_the_buffer_and_delays_no_close() {
    prepare();
    let kafka = KafkaCluster::start(1).unwrap();
    assert_isolated(&Site::new("kafka", &kafka.bootstrap()), || kafka.pause().unwrap());
    on_each_version(|version| {
        let cluster = RocketMqCluster::builder(version).start().unwrap();
        assert_isolated(&Site::on(&cluster), || cluster.brokers()[0].pause().unwrap());
    });
}

fn assert_isolated(site: &Site, hang: impl Fn()) {
    const BUFFER: usize = 4 << 20;
    const SIZE: usize = 32 << 10;
    const COUNT: usize = 400;
    const DEADLINE: Duration = Duration::from_secs(2);
    let other = Shared::unique("other");
    site.operator.done(&["cluster", "add", "a", "--bootstrap", &Shared::get().a().bootstrap()]);
    site.operator.done(&["topic", "create", &other, "--cluster", "a", "--partitions", "1", "--register"]);
    tokio::runtime::Runtime::new().unwrap().block_on(async {
        let builder = Zms::builder().zookeeper(&site.operator.registry).without_snapshot();
        let builder = builder.tune_producer(|it| it.buffer(BUFFER).max_block(Duration::from_millis(500)));
        let zms = builder.connect().await.unwrap();
        let handled = Recorder::new();
        let subscription = join(&handled, zms.subscribe(&site.name)).await;
        site.send(&zms, 0..1).await;
        zms.send(&other, numbered(0)).await.unwrap();
        hang();

        let failed = Cell::new(0);
        let flood = join_all((0..COUNT).map(async |_| {
            zms.send(&site.name, Message::new(vec![b'0'; SIZE])).await.unwrap_err();
            failed.set(failed.get() + 1);
        }));
        let rest = async {
            eventually("the buffer refuses what it cannot hold", || failed.get() >= COUNT - BUFFER / SIZE)
                .await;
            within_limit(DEADLINE * 5, "the other cluster acknowledges", zms.send(&other, numbered(1)))
                .await
                .unwrap();
            assert!(failed.get() < COUNT, "the accepted messages still wait");
            let _ = within_limit(DEADLINE * 2, "the member stops", subscription.shutdown(DEADLINE)).await;
            assert!(within_limit(DEADLINE * 2, "the handle closes", zms.close(DEADLINE)).await.is_err());
        };
        within_limit(TIMEOUT, "every send has an outcome", async { tokio::join!(flood, rest) }).await;
    });
}

fn has_routes(directory: &Path, name: &str) -> bool {
    fs::read_dir(directory).unwrap().flatten().any(|entry| match fs::read_to_string(entry.path()) {
        Ok(text) => {
            ["topic", "consumergroup"].iter().all(|kind| text.contains(&format!("/zms/{kind}/{name}")))
        }
        Err(_) => entry.path().is_dir() && has_routes(&entry.path(), name),
    })
}

#[test]
fn traffic_continues_and_a_service_starts_while_zookeeper_is_down() {
    on_each_engine(|site| {
        // Every new member has to pass the barrier of this increase.
        site.operator.done(&["topic", "grow", &site.name, "--partitions", "7"]);
        let (operator, proxy) = site.operator.via_proxy();
        let snapshots = tempfile::tempdir().unwrap();
        let connect = async || {
            let builder = Zms::builder().zookeeper(&operator.registry).snapshot_directory(snapshots.path());
            builder.offline_grace(Duration::from_millis(500)).connect().await.unwrap()
        };
        tokio::runtime::Runtime::new().unwrap().block_on(async {
            let handled = Recorder::new();
            // The second service has only the snapshot of the first.
            for first in [0, 200] {
                let zms = connect().await;
                let subscription = join(&handled, zms.subscribe(&site.name)).await;
                site.send(&zms, first..first + 100).await;
                eventually("the snapshot is written", || has_routes(snapshots.path(), &site.name)).await;
                proxy.cut();
                site.send(&zms, first + 100..first + 200).await;
                handled.at_least(first + 200).await;
                subscription.shutdown(TIMEOUT).await.unwrap();
                let _ = zms.close(Duration::from_secs(5)).await;
            }
            handled.assert_once(0..400);
            handled.assert_ordered();
        });
    });
}

#[test]
fn records_that_are_passed_over_and_offsets_that_are_reset_are_counted() {
    on_each_engine(|site| {
        site.serve(async |zms| {
            site.fill(zms, 0, 0..10).await;
            assert_eq!(site.admin.log_ranges(&site.topic(), TIMEOUT).unwrap()[0].high, 10);
            let handled = Recorder::new();
            let subscription =
                join(&handled, zms.subscribe(&site.name).consume_from(ConsumeFrom::Latest)).await;
            eventually("the backlog is counted", || subscription.inspect().counts.passed_over_at_start == 10)
                .await;
            subscription.pause();
            site.fill(zms, 0, 10..15).await;
            assert_eq!(site.admin.log_ranges(&site.topic(), TIMEOUT).unwrap()[0].high, 15);
            subscription.seek(0, SeekTo::Offset(15)).await.unwrap();
            assert_eq!(subscription.inspect().counts.passed_over_seek, 5);
            subscription.shutdown(TIMEOUT).await.unwrap();

            // This is the offset of a topic that was deleted and created again.
            let beyond = [CommittedOffset { partition: 0, offset: 1000, metadata: String::new() }];
            site.admin.set_positions(&site.group(), &site.topic(), &beyond, TIMEOUT).unwrap();
            let subscription = join(&handled, zms.subscribe(&site.name)).await;
            handled.at_least(15).await;
            handled.assert_once(0..15);
            assert_eq!(subscription.inspect().counts.offset_resets, 1);
        });
    });
}

#[test]
fn a_pipeline_catches_up_with_each_output_stored_once_and_in_order() {
    const ORDERS: usize = 500;
    on_each_engine(|site| {
        let invoices = format!("{}-invoices", site.name);
        site.create(&invoices, 12);
        site.operator.done(&["group", "add", &invoices, "--topic", &invoices]);
        site.serve(async |zms| {
            site.send(zms, 0..ORDERS).await;
            let output = invoices.clone();
            let stage = zms.subscribe(&site.name).handle_blocking(move |it| it.send(&output, (&it).into()));
            within_limit(TIMEOUT * 2, "the orders are done", stage.await.unwrap().caught_up()).await.unwrap();
            let booked = Recorder::new();
            let booking = join(&booked, zms.subscribe(&invoices)).await;
            within_limit(TIMEOUT, "the invoices are booked", booking.caught_up()).await.unwrap();
            booked.assert_once(0..ORDERS);
            booked.assert_ordered();
            assert!(booked.deliveries().iter().all(|invoice| invoice.id().is_some()));
        });
    });
}
