//! The limit on the topics of one client.

use super::*;

fn limited_to(topics: usize) -> Fixture {
    Fixture::with(ProducerOptions::new().topics_per_client(topics))
}

/// Routes each topic to `cluster`, and has one message of it delivered there.
async fn use_topics(fixture: &Fixture, topics: &[&str], cluster: &str) {
    for topic in topics {
        let producer = fixture.producer(topic, cluster).await;
        assert_eq!(fixture.deliver(&producer, "x").await, cluster);
    }
}

#[tokio::test(start_paused = true)]
async fn rerouting_thousands_of_topics_costs_one_request_each_and_no_client_exceeds_the_limit() {
    const TOPICS: usize = 2_000;
    let fixture = Fixture::new();
    let names: Vec<_> = (0..TOPICS).map(|number| format!("topic-{number}")).collect();
    for cluster in ["a", "b"] {
        join_all(names.iter().map(|name| fixture.adopt(route(name, cluster)))).await;
        for name in &names {
            fixture.producers.lookup(name).unwrap().send_oneway(message("x"));
        }
        fixture.engine.pump();
        let seen: Vec<_> = fixture.engine.cluster(cluster).topics_by_client().iter().map(Vec::len).collect();
        assert_eq!(seen, [500; 4]);
    }
    assert_eq!(fixture.engine.cluster("b").warmed().len(), TOPICS);
    assert_eq!((fixture.engine.log().len(), fixture.engine.opened()), (2 * TOPICS, 8));
    fixture.assert_everything_returned();

    sleep(Duration::from_secs(60)).await;
    until(|| fixture.engine.cluster("a").closed() == 4).await;
    assert_eq!(fixture.producers.stats().clients, 4);
}

#[tokio::test(start_paused = true)]
async fn a_topic_that_has_left_still_counts_and_returns_to_its_client() {
    let fixture = limited_to(2);
    use_topics(&fixture, &["one", "two"], "a").await;
    use_topics(&fixture, &["one"], "b").await;
    use_topics(&fixture, &["three", "one"], "a").await;
    assert_eq!(fixture.engine.cluster("a").topics_by_client(), [vec!["one", "two"], vec!["three"]]);
}

#[tokio::test(start_paused = true)]
async fn a_new_route_with_the_same_settings_keeps_a_full_client() {
    let fixture = limited_to(2);
    use_topics(&fixture, &["one", "two", "three"], "a").await;
    fixture.adopt(TopicRoute { changed: ChangeId(2), ..route("one", "a") }).await;
    assert_eq!((fixture.engine.opened(), fixture.producers.stats().switches), (2, 0));
}

#[tokio::test(start_paused = true)]
async fn each_client_is_closed_when_its_own_topics_have_left() {
    let fixture = limited_to(2);
    use_topics(&fixture, &["one", "two", "three"], "a").await;
    use_topics(&fixture, &["one", "two"], "b").await;
    let a = fixture.engine.cluster("a");
    sleep(Duration::from_secs(60)).await;
    until(|| a.topics_by_client() == [["three"]]).await;
    use_topics(&fixture, &["one"], "a").await;
    assert_eq!(a.topics_by_client(), [["one", "three"]]);
    assert_eq!((a.closed(), fixture.engine.opened()), (1, 3));
}

#[tokio::test(start_paused = true)]
async fn a_switch_to_a_further_client_waits_for_the_messages_in_flight() {
    let fixture = limited_to(1);
    use_topics(&fixture, &["other"], "b").await;
    let orders = fixture.producer("orders", "a").await;
    let first = start(&fixture, &orders, "1").await;
    let switch = tokio::spawn(fixture.producers.clone().adopt(Arc::new(route("orders", "b"))));
    until(|| orders.topic.is_held()).await;
    let second = start(&fixture, &orders, "2").await;
    assert_eq!(fixture.engine.cluster("b").queued(), 0);
    fixture.assert_delivered([first], "a").await;
    switch.await.unwrap();
    fixture.assert_delivered([second], "b").await;
    assert_eq!(texts(&fixture), ["x", "1", "2"]);
    assert_eq!(fixture.engine.cluster("b").topics_by_client(), [["other"], ["orders"]]);
}

#[tokio::test(start_paused = true)]
async fn a_failed_client_is_replaced_and_the_others_of_its_cluster_stay() {
    let fixture = limited_to(1);
    use_topics(&fixture, &["one", "two"], "a").await;
    let a = fixture.engine.cluster("a");
    fixture.pump_forever(Duration::from_millis(10));
    a.refuse_next(FailureKind::Fatal, "fenced");
    fixture.producers.lookup("one").unwrap().send(message("1")).await.unwrap();
    until(|| a.topics_by_client() == [["two"], ["one"]]).await;
    assert_eq!((a.closed(), fixture.engine.opened()), (1, 3));
}

#[tokio::test(start_paused = true)]
async fn the_clients_of_a_cluster_share_its_account_in_the_buffer() {
    let fixture = limited_to(1);
    for topic in ["one", "two", "three"] {
        fixture.producer(topic, "a").await.send_oneway(message("x"));
    }
    let stats = fixture.producers.stats();
    let [account] = stats.pool.clusters.as_slice() else { panic!("{stats:?}") };
    assert_eq!((stats.clients, account.used), (3, fixture.used_bytes()));
    assert!(account.used > 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_clients_of_a_cluster_share_its_limit_on_metadata_requests() {
    let fixture = limited_to(1);
    let slow = fixture.engine.cluster("slow");
    *slow.slow_to_warm.lock() = Duration::from_millis(50);
    let mut producers = Vec::new();
    for number in 0..12 {
        producers.push(fixture.producer(&format!("topic-{number}"), "slow").await);
    }
    join_all(producers.iter().map(warm_up)).await;
    until(|| slow.warming_most.load(Ordering::SeqCst) > 0).await;
    assert_eq!(fixture.engine.opened(), 12);
    assert!(slow.warming_most.load(Ordering::SeqCst) <= 4);
}

#[test]
fn a_limit_of_zero_is_refused() {
    let error = ProducerOptions::new().topics_per_client(0).build().unwrap_err();
    assert!(error.to_string().contains("topics_per_client"), "{error}");
}
