//! The behaviour that every engine must have. Each test runs unchanged on Kafka and on `RocketMQ`.

use std::time::{Duration, SystemTime};

use zms_integration_tests::{
    recorder::{Recorder, number_of},
    wait::{TIMEOUT, eventually},
};
use zms_sdk::{
    Delivery, Message, Outcome, RetryPolicy, SendError, Zms,
    consumer::{ConsumeFrom, Exhausted, Ordering, SeekTo},
    producer::{FailureKind, SendOutcome},
};
use zms_sdk_client::engine::{CommittedOffset, NewTopic};

use crate::site::{join, numbered, on_each_engine};

fn now_ms() -> i64 {
    SystemTime::UNIX_EPOCH.elapsed().unwrap().as_millis().try_into().unwrap()
}

#[test]
fn every_part_of_a_message_arrives_where_its_receipt_says() {
    let messages = [
        Message::new("plain").key("order-42").tag("paid"),
        Message::new("").key(""),
        Message::tombstone(vec![0xff, 1, 2]),
        Message::new(vec![0]).header("z", "1").header("a", "").null_header("n").header("z", vec![2, 0xff]),
        Message::new("reserved names").header("DELAY", "18").header("KEYS", "k").header("ZMS_ENVELOPE", "{}"),
        Message::new("dated").timestamp_ms(now_ms() - 60_000).partition(5),
        Message::new("ü".repeat(100_000)),
    ];
    on_each_engine(|site| {
        site.serve(async |zms| {
            // One at a time, and then in batches.
            let mut receipts = Vec::new();
            for message in &messages {
                receipts.push(zms.send(&site.name, message.clone()).await.unwrap());
            }
            let batch = messages.iter().cycle().take(3 * messages.len()).cloned().collect();
            receipts.extend(zms.send_batch(&site.name, batch).await.into_iter().map(Result::unwrap));
            let handled = Recorder::new();
            let _subscription = join(&handled, zms.subscribe(&site.name)).await;
            let all = handled.at_least(receipts.len()).await;
            for (receipt, message) in receipts.iter().zip(messages.iter().cycle()) {
                let found = all
                    .iter()
                    .find(|it| (it.partition(), Some(it.offset())) == (receipt.partition, receipt.offset));
                let (found, copy) = (found.unwrap(), Message::from(found.unwrap()));
                assert_eq!((copy.key_bytes(), copy.headers()), (message.key_bytes(), message.headers()));
                assert!(copy.payload() == message.payload(), "{:?}", message.key_bytes());
                assert_eq!(found.timestamp_ms(), receipt.timestamp_ms);
            }
            assert_eq!(receipts[5].partition, 5);
            assert!(receipts[5].timestamp_ms < Some(now_ms() - 59_000));
        });
    });
}

#[test]
fn each_ordering_handles_every_message_once() {
    const COUNT: usize = 10_000;
    on_each_engine(|site| {
        site.serve(async |zms| {
            site.send(zms, 0..COUNT).await;
            for ordering in [Ordering::Partition, Ordering::Key, Ordering::Unordered] {
                let group = format!("{}-{ordering:?}", site.name);
                let handled = Recorder::new();
                site.operator.done(&["group", "add", &group, "--topic", &site.name]);
                let subscription = join(&handled, zms.subscribe(&group).ordering(ordering).workers(4)).await;
                handled.at_least(COUNT).await;
                subscription.shutdown(TIMEOUT).await.unwrap();
                handled.assert_once(0..COUNT);
                if ordering != Ordering::Unordered {
                    handled.assert_ordered();
                }
            }
        });
    });
}

#[test]
fn members_hand_partitions_over_without_loss_or_repetition() {
    on_each_engine(|site| {
        site.serve(async |zms| {
            let handled = Recorder::new();
            let peer = site.connect().await;
            let first = join(&handled, zms.subscribe(&site.name)).await;
            let (_, second) =
                tokio::join!(site.send(zms, 0..2000), join(&handled, peer.subscribe(&site.name)));
            let has_half = || [&first, &second].iter().all(|member| member.inspect().partitions.len() == 3);
            eventually("each member has three partitions", has_half).await;
            let (_, left) = tokio::join!(site.send(zms, 2000..4000), first.shutdown(TIMEOUT));
            left.unwrap();
            handled.at_least(4000).await;
            second.shutdown(TIMEOUT).await.unwrap();
            site.send(zms, 4000..4100).await;
            let _third = join(&handled, zms.subscribe(&site.name)).await;
            handled.at_least(4100).await;
            handled.assert_once(0..4100);
            handled.assert_ordered();
        });
    });
}

#[test]
fn a_new_group_starts_at_the_end_and_seeks_by_time() {
    on_each_engine(|site| {
        site.serve(async |zms| {
            let send = async |number| zms.send(&site.name, numbered(number).partition(2)).await.unwrap();
            for number in 0..5 {
                send(number).await;
            }
            // This also waits until the brokers show the records.
            assert_eq!(site.admin.log_ranges(&site.topic(), TIMEOUT).unwrap()[2].high, 5);
            let between = now_ms() + 1;
            eventually("the clock advances", || now_ms() > between).await;
            let handled = Recorder::new();
            let subscription =
                join(&handled, zms.subscribe(&site.name).consume_from(ConsumeFrom::Latest)).await;
            send(5).await;
            handled.at_least(1).await;
            assert_eq!(subscription.seek(2, SeekTo::Timestamp(between)).await.unwrap(), 5);
            handled.at_least(2).await;
            assert_eq!(subscription.seek(2, SeekTo::Offset(3)).await.unwrap(), 3);
            handled.at_least(5).await;
            assert_eq!(handled.numbers(), [5, 5, 3, 4, 5]);
            let after_all = site.admin.offsets_for_times(&site.topic(), now_ms() + 60_000, TIMEOUT).unwrap();
            assert!(
                after_all.len() == 6 && after_all.iter().all(|(_, offset)| offset.is_none()),
                "{after_all:?}"
            );
        });
    });
}

#[test]
fn failed_messages_are_retried_and_then_dead_lettered() {
    on_each_engine(|site| {
        let letters = format!("dlq.{}", site.name);
        site.create(&letters, 1);
        site.serve(async |zms| {
            zms.send(&site.name, numbered(7).tag("another")).await.unwrap();
            site.send(zms, 0..20).await;
            let policy =
                RetryPolicy::new().attempts(3).backoff(Duration::from_millis(1), Duration::from_millis(5));
            let handler = |delivery: Delivery| {
                let fails = number_of(&delivery) == 7 || delivery.attempt() < 2;
                if fails { Err("not now") } else { Ok(Outcome::Done) }
            };
            let subscriber =
                zms.subscribe(&site.name).tags(["paid"]).retry(policy.then(Exhausted::DeadLetter));
            let subscription = subscriber.handle_blocking(handler).await.unwrap();
            let committed = || site.admin.committed(&site.group(), &site.topic(), TIMEOUT).unwrap();
            eventually("all is committed", || committed().iter().map(|it| it.offset).sum::<i64>() == 21)
                .await;
            subscription.shutdown(TIMEOUT).await.unwrap();
        });
        let listed = site.operator.run(&["dlq", "list", &site.name, "-o", "json"]).expect(0).json_lines();
        assert!(listed.len() == 1 && listed[0]["payload"] == "7", "{listed:?}");
    });
}

#[test]
fn every_broadcast_instance_gets_every_message_and_a_named_one_resumes() {
    on_each_engine(|site| {
        site.serve(async |zms| {
            let unnamed = Recorder::new();
            let named = Recorder::new();
            let peer = site.connect().await;
            let _unnamed = join(&unnamed, peer.subscribe(&site.name).broadcast()).await;
            for numbers in [0..100, 100..200] {
                site.send(zms, numbers.clone()).await;
                let subscription =
                    join(&named, zms.subscribe(&site.name).broadcast().instance_id("pod-1")).await;
                named.at_least(numbers.end).await;
                subscription.shutdown(TIMEOUT).await.unwrap();
            }
            unnamed.at_least(200).await;
            named.assert_once(0..200);
            unnamed.assert_once(0..200);
        });
    });
}

#[test]
fn a_group_consumes_several_topics() {
    on_each_engine(|site| {
        let (other, group) = (format!("{}-refunds", site.name), format!("{}-both", site.name));
        site.create(&other, 3);
        site.operator.done(&["group", "add", &group, "--topic", &site.name, "--topic", &other]);
        site.serve(async |zms| {
            let handled = Recorder::new();
            let peer = site.connect().await;
            let _members =
                [join(&handled, zms.subscribe(&group)).await, join(&handled, peer.subscribe(&group)).await];
            site.send(zms, 0..100).await;
            assert!(
                zms.send_batch(&other, (100..200).map(numbered).collect()).await.iter().all(Result::is_ok)
            );
            handled.at_least(200).await;
            handled.assert_once(0..200);
        });
    });
}

#[test]
fn a_delay_is_applied_or_refused_as_the_capabilities_say() {
    on_each_engine(|site| {
        site.serve(async |zms| {
            let sent = zms.send(&site.name, numbered(16).delay_level(2)).await;
            if !site.admin.capabilities().delay_levels {
                assert!(
                    matches!(sent, Err(SendError::NotSent { kind: FailureKind::Unsupported, .. })),
                    "{sent:?}"
                );
                return;
            }
            let receipt = sent.unwrap();
            let too_late = zms.send(&site.name, numbered(0).delay_level(19)).await;
            assert!(
                matches!(too_late, Err(SendError::NotSent { kind: FailureKind::Rejected, .. })),
                "{too_late:?}"
            );
            let handled = Recorder::new();
            let _subscription = join(&handled, zms.subscribe(&site.name)).await;
            let delivery = handled.at_least(1).await.remove(0);
            assert_eq!((delivery.partition(), None), (receipt.partition, receipt.offset));
            assert_eq!(Message::from(&delivery), numbered(16));
            // The broker stores the message again when its 5 s have passed.
            let found = site
                .admin
                .offsets_for_times(&site.topic(), receipt.timestamp_ms.unwrap() + 4000, TIMEOUT)
                .unwrap();
            assert!(found.contains(&(receipt.partition, Some(0))), "{found:?}");
        });
    });
}

#[test]
fn undeliverable_messages_fail_alone_and_are_certainly_not_stored() {
    on_each_engine(|site| {
        let missing = format!("{}-missing", site.name);
        site.operator.done(&["topic", "add", &missing, "--cluster", "r"]);
        site.serve(async |zms| {
            let noise: Vec<u8> = std::iter::repeat_with(|| fastrand::u8(..)).take(2_000_000).collect();
            let messages = vec![numbered(0), numbered(1).partition(6), Message::new(noise), numbered(16)];
            let mut results = zms.send_batch(&site.name, messages).await;
            results.push(zms.send(&missing, numbered(2)).await);
            let outcomes: Vec<_> =
                results.iter().map(|it| it.as_ref().err().map(SendError::outcome)).collect();
            let not_sent = Some(SendOutcome::NotSent);
            assert_eq!(outcomes, [None, not_sent, not_sent, None, not_sent], "{results:?}");
            assert!(
                matches!(results[4], Err(SendError::NotSent { kind: FailureKind::UnknownTopic, .. })),
                "{results:?}"
            );
        });
        let logs = site.admin.log_ranges(&site.topic(), TIMEOUT).unwrap();
        assert_eq!(logs.iter().map(|log| log.high).sum::<i64>(), 2);
        assert_eq!(
            site.admin.topic(&missing.parse().unwrap(), TIMEOUT).unwrap(),
            None,
            "a send creates no topic"
        );
    });
}

#[test]
fn the_admin_client_sets_offsets_only_for_an_empty_group() {
    on_each_engine(|site| {
        let (admin, topic, group) = (&site.admin, site.topic(), site.group());
        let again = NewTopic { topic: topic.clone(), partitions: 1, replication: None, settings: [].into() };
        assert!(admin.create_topic(&again, TIMEOUT).is_err());
        assert_eq!(admin.topic(&topic, TIMEOUT).unwrap().unwrap().partitions, 6);
        site.serve(async |zms| {
            for number in 0..3 {
                zms.send(&site.name, numbered(number).partition(4)).await.unwrap();
            }
            assert_eq!(admin.committed(&group, &topic, TIMEOUT).unwrap(), []);
            let offsets = [(0, 0), (4, 2)].map(|(partition, offset)| CommittedOffset {
                partition,
                offset,
                metadata: String::new(),
            });
            admin.set_positions(&group, &topic, &offsets, TIMEOUT).unwrap();
            assert_eq!(admin.committed(&group, &topic, TIMEOUT).unwrap(), offsets);
            let handled = Recorder::new();
            let _subscription = join(&handled, zms.subscribe(&site.name)).await;
            handled.at_least(1).await;
            handled.assert_once([2]);
            assert_eq!(site.shares(), [6]);
            assert_eq!(
                admin.set_positions(&group, &topic, &offsets, TIMEOUT).unwrap_err().kind,
                FailureKind::Superseded
            );
        });
    });
}

#[test]
fn the_second_member_of_a_new_group_skips_the_backlog_too() {
    on_each_engine(|site| {
        site.serve(async |zms| {
            site.send(zms, 0..100).await;
            site.admin.log_ranges(&site.topic(), TIMEOUT).unwrap();
            let handled = Recorder::new();
            let peer = site.connect().await;
            let subscribe =
                |zms| join(&handled, Zms::subscribe(zms, &site.name).consume_from(ConsumeFrom::Latest));
            let _members = tokio::join!(subscribe(zms), subscribe(&peer));
            let committed = || site.admin.committed(&site.group(), &site.topic(), TIMEOUT).unwrap();
            eventually("every partition has started", || committed().len() == 6).await;
            site.send(zms, 100..200).await;
            handled.at_least(100).await;
            handled.assert_once(100..200);
        });
    });
}

#[test]
fn keys_keep_their_order_when_a_topic_with_a_backlog_grows() {
    on_each_engine(|site| {
        site.serve(async |zms| {
            let handled = Recorder::new();
            let _subscription = join(&handled, zms.subscribe(&site.name).workers(9)).await;
            let before = site.send(zms, 0..1).await[0].partition;
            handled.hold(before, 1);
            site.send(zms, 1..1000).await;
            let grow = || site.operator.done(&["topic", "grow", &site.name, "--partitions", "9"]);
            tokio::task::block_in_place(grow);
            let receipts = site.send(zms, 1000..2000).await;
            assert!(receipts.iter().any(|receipt| receipt.partition >= 6));
            handled.release_all();
            handled.at_least(2000).await;
            handled.assert_once(0..2000);
            handled.assert_ordered();
            let later = site.send(zms, 1000..2000).await;
            assert!(later.iter().zip(&receipts).all(|(one, other)| one.partition == other.partition));
        });
    });
}
