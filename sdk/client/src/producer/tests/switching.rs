use std::sync::atomic::{AtomicBool, AtomicUsize};

use super::*;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn sends_during_switches_all_arrive_in_order() {
    const TASKS: usize = 8;
    const EACH: usize = 1_250;
    let (fixture, producer) =
        orders_on_a_with(ProducerOptions::new().switch_stall(Duration::from_secs(60))).await;
    fixture.pump_forever(Duration::from_millis(1));
    let (finish, pause) = (watch::Sender::new(false), Duration::from_millis(1));
    let senders: Vec<_> = (0..TASKS)
        .map(|key| tokio::spawn(send_numbered(producer.clone(), key, EACH, 25, pause, finish.subscribe())))
        .collect();
    until(|| !fixture.engine.log().is_empty()).await;
    for cluster in ["b", "a", "b"] {
        sleep(Duration::from_millis(10)).await;
        fixture.adopt(route("orders", cluster)).await;
    }
    finish.send_replace(true);
    let mut acknowledged = BTreeMap::<String, usize>::new();
    for sender in senders {
        for cluster in sender.await.unwrap() {
            *acknowledged.entry(cluster).or_default() += 1;
        }
    }
    let mut delivered = BTreeMap::<String, usize>::new();
    for record in fixture.engine.log() {
        *delivered.entry(record.cluster).or_default() += 1;
    }
    assert_numbered_by_key(&fixture.engine);
    assert_eq!(acknowledged, delivered);
    assert_eq!(acknowledged.len(), 2, "the switches fell among the sends");
    assert_eq!(acknowledged.values().sum::<usize>(), TASKS * EACH);
    let stats = fixture.producers.stats();
    assert_eq!((stats.switches, stats.late_switches), (3, 0));
    fixture.assert_everything_returned();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn order_survives_holds_switches_and_failing_clients_in_any_mixture() {
    let (fixture, producer) =
        orders_on_a_with(ProducerOptions::new().switch_stall(Duration::from_secs(60))).await;
    fixture.pump_forever(Duration::from_millis(1));
    let stop = Arc::new(AtomicBool::new(false));
    let results = Arc::new(AtomicUsize::new(0));
    let senders: Vec<_> = (0..4)
        .map(|task: usize| {
            let (producer, stop, results) = (producer.clone(), stop.clone(), results.clone());
            tokio::spawn(async move {
                let mut sent = 0_usize;
                while !stop.load(Ordering::SeqCst) {
                    let results = results.clone();
                    let message = Message::new(sent.to_string()).key(task.to_string());
                    let count = move |_| {
                        results.fetch_add(1, Ordering::SeqCst);
                    };
                    producer.send_with(message, count).await;
                    sent += 1;
                    if sent.is_multiple_of(20) {
                        sleep(Duration::from_millis(1)).await;
                    }
                }
                sent
            })
        })
        .collect();
    for cluster in ["b", "a", "b"] {
        let current = producer.cluster().unwrap();
        fixture.engine.cluster(current.as_str()).fail_clients();
        fixture.adopt(route("orders", cluster)).await;
        fixture.adopt(held("orders", cluster)).await;
        until(|| fixture.producers.stats().held > 0).await;
        fixture.adopt(route("orders", cluster)).await;
        let before = fixture.engine.log().len();
        until(|| fixture.engine.log().len() > before + 100).await;
        let replaced = fixture.producers.stats().replaced_clients;
        fixture.engine.cluster(cluster).fail_clients();
        until(|| fixture.producers.stats().replaced_clients > replaced).await;
    }
    stop.store(true, Ordering::SeqCst);
    let mut sent = 0;
    for sender in senders {
        sent += sender.await.unwrap();
    }
    fixture.producers.close(Duration::from_secs(10)).await;
    assert_eq!(results.load(Ordering::SeqCst), sent, "one result each");
    let mut last = BTreeMap::<Vec<u8>, usize>::new();
    for record in fixture.engine.log() {
        let n: usize = std::str::from_utf8(record.message.payload().unwrap()).unwrap().parse().unwrap();
        let before = last.insert(record.message.key_bytes().unwrap().to_vec(), n);
        assert!(before < Some(n), "{before:?} before {n}");
    }
    assert_eq!(fixture.producers.stats().late_switches, 0);
    fixture.assert_everything_returned();
}

#[tokio::test(start_paused = true)]
async fn a_switch_waits_for_the_reports_of_the_old_cluster() {
    let (fixture, producer) = orders_on_a().await;
    let first = start(&fixture, &producer, "1").await;
    let switching = tokio::spawn(fixture.producers.clone().adopt(Arc::new(route("orders", "b"))));
    until(|| fixture.producers.lookup("orders").unwrap().topic.is_held()).await;
    let second = start(&fixture, &producer, "2").await;
    let third = start(&fixture, &producer, "3").await;
    assert_eq!(fixture.engine.cluster("b").queued(), 0, "nothing overtakes what is on the old cluster");
    fixture.engine.pump();
    switching.await.unwrap();
    fixture.engine.pump();
    assert_eq!(join_all([first, second, third].map(cluster_of)).await, ["a", "b", "b"]);
    assert_eq!(texts(&fixture), ["1", "2", "3"]);
}

#[tokio::test(start_paused = true)]
async fn leaving_a_dead_cluster_takes_a_second_or_two_whatever_the_number_of_topics() {
    let fixture = Fixture::new();
    let names: Vec<_> = (0..20).map(|n| format!("topic-{n}")).collect();
    let mut stuck = Vec::new();
    fixture.engine.cluster("a").dead.store(true, Ordering::SeqCst);
    for name in &names {
        let producer = fixture.producer(name, "a").await;
        stuck.push(start(&fixture, &producer, "stuck").await);
    }
    let started = Instant::now();
    let switches = names.iter().map(|name| fixture.adopt(route(name, "b")));
    join_all(switches).await;
    for name in &names {
        let sent = send(&fixture.producers.lookup(name).unwrap(), "fresh");
        until(|| fixture.engine.cluster("b").queued() > 0).await;
        fixture.assert_delivered([sent], "b").await;
    }
    assert!(started.elapsed() < Duration::from_secs(3), "{:?} of virtual time", started.elapsed());
    let stats = fixture.producers.stats();
    assert_eq!((stats.switches, stats.late_switches, stats.left_behind), (20, 20, 20));
    fixture.producers.close(Duration::from_secs(1)).await;
    for task in stuck {
        let error = task.await.unwrap().unwrap_err();
        assert!(matches!(error, SendError::NotSent { .. } | SendError::Unknown { .. }), "{error}");
        assert_eq!(error.cluster().unwrap().as_str(), "a");
    }
    fixture.assert_everything_returned();
}

#[tokio::test(start_paused = true)]
async fn abandoned_messages_block_neither_later_sends_nor_the_next_switch() {
    let (fixture, producer) = orders_on_a_with(ProducerOptions::new().buffer(8 << 20)).await;
    fixture.engine.cluster("a").dead.store(true, Ordering::SeqCst);
    let big = "x".repeat(1 << 20);
    for _ in 0..3 {
        drop(start(&fixture, &producer, &big).await);
    }
    let waits = start_blocked(&fixture, &producer, &big).await;
    fixture.adopt(route("orders", "b")).await;
    until(|| fixture.engine.cluster("b").queued() == 1).await;
    fixture.assert_delivered([waits], "b").await;
    fixture.adopt(route("orders", "c")).await;
    let stats = fixture.producers.stats();
    assert_eq!((stats.switches, stats.late_switches), (2, 1));
}

#[tokio::test(start_paused = true)]
async fn an_abandoned_client_is_closed_when_its_messages_complete() {
    let (fixture, producer) = orders_on_a().await;
    let a = fixture.engine.cluster("a");
    a.dead.store(true, Ordering::SeqCst);
    let stuck = start(&fixture, &producer, "stuck").await;
    fixture.adopt(route("orders", "b")).await;
    assert_eq!(fixture.producers.stats().late_switches, 1);
    a.dead.store(false, Ordering::SeqCst);
    fixture.assert_delivered([stuck], "a").await;
    until(|| a.closed() == 1).await;
}

#[tokio::test(start_paused = true)]
async fn acked_offsets_are_reset_when_a_topic_returns_to_a_cluster() {
    let (fixture, producer) = orders_on_a().await;
    let on_a = ClusterName::new("a").unwrap();
    producer.topic.acked.on(&on_a).record(0, 100);
    fixture.adopt(route("orders", "b")).await;
    assert_eq!(
        producer.topic.acked.on(&on_a).offsets(),
        [101],
        "a migration from that cluster may still need it"
    );
    // The topic may have been recreated there meanwhile.
    fixture.adopt(route("orders", "a")).await;
    assert_eq!(producer.topic.acked.on(&on_a).offsets(), Vec::<i64>::new());
}

#[tokio::test(start_paused = true)]
async fn old_acked_offsets_are_forgotten() {
    let (_fixture, producer) = orders_on_a().await;
    let acked = producer.topic.acked.on(&ClusterName::new("a").unwrap());
    acked.record(0, 100);
    sleep(Duration::from_secs(60)).await;
    assert_eq!(acked.offsets(), [101]);
    // The topic may have been recreated there meanwhile.
    sleep(Duration::from_secs(300)).await;
    assert_eq!(acked.offsets(), Vec::<i64>::new());
}

#[tokio::test(start_paused = true)]
async fn steady_reports_delay_a_switch_up_to_the_switch_limit() {
    let (fixture, producer) =
        orders_on_a_with(ProducerOptions::new().property("message.timeout.ms", "60000")).await;
    start_numbered(&fixture, &producer, 20).await;
    let started = Instant::now();
    let switching = tokio::spawn(fixture.producers.clone().adopt(Arc::new(route("orders", "b"))));
    let a = fixture.engine.cluster("a");
    while !switching.is_finished() {
        sleep(Duration::from_millis(500)).await;
        a.report_first(&DELIVERED);
        assert!(started.elapsed() < Duration::from_secs(8), "{:?} of virtual time", started.elapsed());
    }
    assert!(started.elapsed() >= Duration::from_secs(5), "{:?} of virtual time", started.elapsed());
    assert_eq!(fixture.producers.stats().late_switches, 1);
}

#[tokio::test(start_paused = true)]
async fn held_sends_go_out_in_order_and_before_new_ones() {
    let (fixture, producer) = held_orders().await;
    let mut tasks = start_numbered(&fixture, &producer, 1_000).await;
    assert_eq!(fixture.producers.stats().held, 1_000);
    fixture.adopt(route("orders", "b")).await;
    tasks.push(start(&fixture, &producer, "1000").await);
    fixture.assert_delivered(tasks, "b").await;
    assert_eq!(texts(&fixture), (0..=1_000).map(|n| n.to_string()).collect::<Vec<_>>());
    fixture.assert_everything_returned();
}

#[tokio::test(start_paused = true)]
async fn a_send_during_the_release_follows_the_held_ones() {
    let (fixture, producer) = held_orders().await;
    start_numbered(&fixture, &producer, 3).await;
    let late = producer.clone();
    let hook = move || late.send_oneway(message("new"));
    *fixture.engine.cluster("a").on_produce.lock() = Some(Box::new(hook));
    fixture.adopt(route("orders", "a")).await;
    fixture.engine.pump();
    assert_eq!(texts(&fixture), ["0", "1", "2", "new"]);
}

#[tokio::test(start_paused = true)]
async fn a_send_held_past_its_deadline_fails_and_returns_the_message() {
    let (fixture, producer) = held_orders().await;
    let error = send(&producer, "late").await.unwrap().unwrap_err();
    assert!(matches!(&error, SendError::Held { reason, waited, .. }
        if reason == "a migration is running" && *waited >= Duration::from_secs(30)));
    assert_eq!(error.outcome(), SendOutcome::NotSent);
    assert!(error.is_retryable());
    assert_eq!(error.into_message(), Some(message("late")));
    fixture.assert_everything_returned();
}

#[tokio::test(start_paused = true)]
async fn a_held_topic_leaves_memory_for_the_others() {
    let fixture = Fixture::with(ProducerOptions::new().buffer(4 << 20));
    let stuck = fixture.producer("stuck", "a").await;
    let lively = fixture.producer("lively", "a").await;
    fixture.adopt(held("stuck", "a")).await;
    for _ in 0..4 {
        stuck.send_oneway(Message::new(vec![0; 1_000_000]));
    }
    let stats = fixture.producers.stats();
    assert_eq!((stats.held, stats.dropped_oneway), (2, 2), "half of the buffer is the most it gets");
    let waiter = start_blocked(&fixture, &stuck, &"x".repeat(1_000_000)).await;
    fixture.deliver(&lively, "on").await;
    let error = waiter.await.unwrap().unwrap_err();
    let SendError::BufferFull { waited, .. } = error else { panic!("{error}") };
    assert!(waited >= Duration::from_secs(10), "{waited:?}");
}

#[tokio::test(start_paused = true)]
async fn adopting_the_same_route_again_changes_nothing() {
    let (fixture, producer) = orders_on_a().await;
    drop(start(&fixture, &producer, "in flight").await);
    fixture.adopt(route("orders", "a")).await;
    fixture.adopt(TopicRoute { changed: ChangeId(2), ..route("orders", "a") }).await;
    assert_eq!(fixture.producers.stats().switches, 0);
    assert_eq!(fixture.engine.opened(), 1);
}

#[tokio::test(start_paused = true)]
async fn an_adoption_finishes_when_its_future_is_dropped() {
    let (fixture, producer) = orders_on_a().await;
    let in_flight = start(&fixture, &producer, "1").await;
    let adoption = fixture.producers.clone().adopt(Arc::new(route("orders", "b")));
    assert!(tokio::time::timeout(Duration::from_millis(100), adoption).await.is_err());
    fixture.assert_delivered([in_flight], "a").await;
    until(|| producer.cluster().unwrap().as_str() == "b").await;
    assert_eq!(fixture.deliver(&producer, "2").await, "b");
}

#[tokio::test(start_paused = true)]
async fn a_failed_client_is_replaced_without_failing_a_send() {
    let (fixture, producer) = orders_on_a().await;
    fixture.engine.cluster("a").fail_clients();
    let tasks: Vec<_> = (0..10).map(|n| send(&producer, &n.to_string())).collect();
    until(|| fixture.engine.cluster("a").queued() == 10).await;
    fixture.assert_delivered(tasks, "a").await;
    assert_eq!(fixture.engine.opened(), 2);
    assert_eq!(fixture.producers.stats().replaced_clients, 1);
    until(|| fixture.engine.cluster("a").closed() == 1).await;
}

#[tokio::test(start_paused = true)]
async fn held_sends_keep_their_order_when_the_client_fails_under_them() {
    let (fixture, producer) = held_orders().await;
    let tasks = start_numbered(&fixture, &producer, 10).await;
    fixture.engine.cluster("a").refuse_next(FailureKind::Fatal, "fenced");
    fixture.adopt(route("orders", "a")).await;
    until(|| fixture.engine.cluster("a").queued() == 10).await;
    fixture.assert_delivered(tasks, "a").await;
    assert_eq!(texts(&fixture), (0..10).map(|n| n.to_string()).collect::<Vec<_>>());
}

#[tokio::test(start_paused = true)]
async fn a_fatal_report_ends_its_own_send_and_has_the_client_replaced() {
    let (fixture, producer) = orders_on_a().await;
    let first = start(&fixture, &producer, "1").await;
    fixture.engine.cluster("a").report_first(&Outcome::Unknown(failure(FailureKind::Fatal, "fenced")));
    let error = first.await.unwrap().unwrap_err();
    assert_eq!(error.outcome(), SendOutcome::Unknown);
    let second = send(&producer, "2");
    until(|| fixture.engine.cluster("a").queued() == 1).await;
    fixture.assert_delivered([second], "a").await;
    assert_eq!(fixture.engine.opened(), 2);
}

#[tokio::test(start_paused = true)]
async fn sends_fail_until_a_client_can_be_opened() {
    let (fixture, producer) = orders_on_a().await;
    *fixture.engine.refuse_open.lock() = Some("no such property: lingr".to_owned());
    fixture.adopt(route("orders", "b")).await;
    let error = producer.send(message("1")).await.unwrap_err();
    assert!(error.to_string().contains("lingr") && error.cluster().unwrap().as_str() == "b", "{error}");
    assert_eq!(error.into_message(), Some(message("1")));
    *fixture.engine.refuse_open.lock() = None;
    until(|| producer.cluster().unwrap().as_str() == "b").await;
    assert_eq!(fixture.deliver(&producer, "2").await, "b");
    fixture.assert_everything_returned();
}

#[tokio::test(start_paused = true)]
async fn settings_that_cannot_work_leave_the_client_of_the_same_cluster_in_use() {
    let (fixture, producer) = orders_on_a().await;
    fixture.adopt(with_setting(route("orders", "a"), "linger", "40s")).await;
    fixture.deliver(&producer, "1").await;
    assert_eq!(fixture.producers.stats().unusable, 1);
}
