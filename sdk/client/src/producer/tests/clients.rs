use super::*;
use crate::producer::clients::MANY_TOPICS;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn many_topics_on_an_unresponsive_cluster_block_few_threads() {
    let fixture = Fixture::new();
    let dead = fixture.engine.cluster("dead");
    *dead.slow_to_warm.lock() = Duration::from_millis(500);
    let mut warming = Vec::new();
    for number in 0..300 {
        let producer = fixture.producer(&format!("topic-{number}"), "dead").await;
        warming.push(tokio::spawn(async move { warm_up(&producer).await }));
    }
    within(Duration::from_secs(120), join_all(warming)).await;
    assert!(dead.warming_most.load(Ordering::SeqCst) <= 4);
    assert!(!dead.warmed().is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_client_with_many_topics_prefetches_metadata_only_for_used_ones() {
    let fixture = Fixture::new();
    let names: Vec<_> = (0..MANY_TOPICS + 2).map(|number| format!("topic-{number}")).collect();
    for name in &names {
        warm_up(&fixture.producer(name, "a").await).await;
    }
    let (a, b) = (fixture.engine.cluster("a"), fixture.engine.cluster("b"));
    assert_eq!(a.warmed(), names[..MANY_TOPICS]);

    fixture.producers.lookup(&names[MANY_TOPICS]).unwrap().send_oneway(message("x"));
    fixture.engine.pump();
    for name in &names {
        fixture.adopt(route(name, "b")).await;
    }
    assert_eq!(b.warmed(), names[..=MANY_TOPICS]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_thousand_topics_on_three_clusters_cost_three_clients() {
    let fixture = Fixture::new();
    let adoptions = (0..1_000).map(|n| fixture.adopt(route(&format!("topic-{n}"), ["a", "b", "c"][n % 3])));
    join_all(adoptions).await;
    assert_eq!(fixture.engine.opened(), 3);
    assert_eq!(fixture.producers.stats().clients, 3);
    for n in 0..1_000 {
        fixture.producers.lookup(&format!("topic-{n}")).unwrap().send_oneway(message("x"));
    }
    fixture.engine.pump();
    assert_eq!(fixture.engine.log().len(), 1_000);
    fixture.assert_everything_returned();
}

#[tokio::test(start_paused = true)]
async fn topics_with_equal_effective_settings_share_a_client() {
    let fixture = Fixture::new();
    fixture.adopt(route("plain", "a")).await;
    fixture.adopt(with_setting(route("same", "a"), "deliveryTimeout", "30s")).await;
    assert_eq!(fixture.engine.opened(), 1);
    fixture.adopt(with_setting(route("other", "a"), "profile", "throughput")).await;
    assert_eq!(fixture.engine.opened(), 2);
}

#[tokio::test(start_paused = true)]
async fn an_unused_client_is_closed_after_the_idle_timeout() {
    let fixture = Fixture::new();
    fixture.adopt(route("orders", "a")).await;
    fixture.adopt(route("orders", "b")).await;
    sleep(Duration::from_secs(50)).await;
    fixture.adopt(route("orders", "a")).await;
    assert_eq!(fixture.engine.opened(), 2, "the first one was still there");
    until(|| fixture.engine.cluster("b").closed() == 1).await;
    assert_eq!(fixture.engine.cluster("a").closed(), 0);
    assert_eq!(fixture.producers.stats().clients, 1);
    fixture.adopt(route("orders", "b")).await;
    assert_eq!(fixture.engine.opened(), 3);
    let producer = fixture.producers.lookup("orders").unwrap();
    fixture.deliver(&producer, "1").await;
}

#[tokio::test(start_paused = true)]
async fn another_bootstrap_of_the_same_cluster_gets_another_client() {
    let (fixture, producer) = orders_on_a().await;
    fixture.adopt(at_address("elsewhere:9092")).await;
    assert_eq!(fixture.engine.opened(), 2);
    fixture.deliver(&producer, "1").await;
    until(|| fixture.engine.cluster("a").closed() == 1).await;
}

#[tokio::test]
async fn a_topic_that_sets_the_default_linger_gets_a_client_that_keeps_it() {
    let fixture = Fixture::new();
    fixture.adopt(route("orders", "a")).await;
    fixture.adopt(with_setting(route("audit", "a"), "linger", "5ms")).await;
    assert_eq!(fixture.engine.opened(), 2);
    assert_eq!(fixture.engine.cluster("a").adaptive_clients.load(Ordering::SeqCst), 1);
}
