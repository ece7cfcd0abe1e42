//! Lazy topics: beyond the first hundred, a topic is only looked up, and is watched from its first message on.

use std::time::Duration;

use zms_integration_tests::wait::{eventually, eventually_some, within};
use zms_sdk::{
    ClusterName, Message, Producer, ResolveError, SendError, TopicName, Zms,
    admin::{Format, Safety},
    producer::{ProducerOptions, Profile},
    testing::Sandbox,
};

const WATCHED: usize = 100;

fn name(number: usize) -> String {
    format!("topic-{number}")
}

/// Creates producers for `WATCHED + more` topics on `a`, and returns those of the lazy topics.
async fn lazy(sandbox: &Sandbox, zms: &Zms, more: usize) -> Vec<Producer> {
    let mut producers = Vec::new();
    for number in 0..WATCHED + more {
        sandbox.topic(&name(number), 1, "a").await.unwrap();
        let resolved = async || match zms.producer(&name(number)).await {
            // A stalled thread can outlast a test's short resolve timeout.
            Err(ResolveError::RegistryUnavailable { .. }) => None,
            result => Some(result.unwrap()),
        };
        producers.push(eventually_some("a producer", resolved).await);
    }
    assert!(producers[..WATCHED].iter().all(|producer| producer.cluster().is_some()));
    producers.split_off(WATCHED)
}

async fn registered(sandbox: &Sandbox, producer: &Producer) -> usize {
    sandbox.admin().inner().producers(producer.topic()).await.unwrap().len()
}

#[tokio::test(flavor = "multi_thread")]
async fn lazy_topic_is_watched_from_its_first_message() {
    let sandbox = Sandbox::start(["a", "b"]).await.unwrap();
    let zms = sandbox.connect().await.unwrap();
    let lazy = lazy(&sandbox, &zms, 6).await;
    let [sent, tried, one_way, switched, migrated, unused] = &lazy[..] else { unreachable!() };
    assert_eq!(zms.status().topics, WATCHED);
    for producer in &lazy {
        within("nothing to wait for", producer.flush()).await;
        assert_eq!((producer.cluster(), producer.in_flight()), (None, 0));
        assert_eq!(registered(&sandbox, producer).await, 0);
    }

    let receipt = within("a first message", sent.send(Message::new("one"))).await.unwrap();
    assert_eq!((receipt.cluster.as_str(), receipt.offset), ("a", Some(0)));
    assert_eq!(sent.cluster().unwrap().as_str(), "a");
    assert_eq!(registered(&sandbox, sent).await, 1);

    // Non-blocking sends are accepted too, and keep their order.
    let sendings: Vec<_> = (0..10).map(|_| tried.try_send(Message::new("one").key("k")).unwrap()).collect();
    for (offset, sending) in (0..).zip(sendings) {
        assert_eq!(within("its report", sending).await.unwrap().offset, Some(offset));
    }
    one_way.send_oneway(Message::new("one"));
    within("its report", one_way.flush()).await;
    let receipt = within("the next one", zms.send(one_way.topic().as_str(), Message::new("two"))).await;
    assert_eq!(receipt.unwrap().offset, Some(1));

    // The first message goes to the current cluster, after a manual switch or a migration.
    sandbox.switch_topic(switched.topic().as_str(), "b").await.unwrap();
    within("the migration", sandbox.migrate(migrated.topic().as_str(), "b")).await.unwrap();
    for producer in [switched, migrated] {
        let receipt = within("a first message", producer.send(Message::new("one"))).await.unwrap();
        assert_eq!(receipt.cluster.as_str(), "b");
    }
    assert_eq!((unused.cluster(), zms.status().topics), (None, WATCHED + 5));

    zms.close(Duration::from_secs(30)).await.unwrap();
    let late = within("an error", unused.send(Message::new("late"))).await;
    assert!(matches!(late, Err(SendError::Closed { .. })), "{late:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn first_message_is_sent_during_a_registry_outage() {
    let sandbox = Sandbox::start(["a"]).await.unwrap();
    let directory = tempfile::tempdir().unwrap();
    let builder = sandbox.builder().snapshot_directory(directory.path());
    let zms = builder.offline_grace(Duration::from_millis(100)).connect().await.unwrap();
    let lazy = lazy(&sandbox, &zms, 1).await;
    sandbox.registry_down();
    let receipt = within("a first message", lazy[0].send(Message::new("one"))).await.unwrap();
    assert_eq!(receipt.cluster.as_str(), "a");
    // The status counts a route once the producer has adopted it, which can be after the first receipt.
    eventually("the route is the snapshot's", || zms.status().routes_from_snapshot == 1).await;
    sandbox.registry_up();
    eventually("the topic is watched", || zms.status().routes_from_snapshot == 0).await;
    assert_eq!(registered(&sandbox, &lazy[0]).await, 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn sends_to_a_removed_lazy_topic_fail_until_it_returns() {
    let sandbox = Sandbox::start(["a"]).await.unwrap();
    let options = ProducerOptions::new().profile(Profile::Latency).property("request.timeout.ms", "1000");
    let options = options.property("message.timeout.ms", "5000");
    let builder = sandbox.builder().producer(options).resolve_timeout(Duration::from_secs(1));
    let zms = builder.connect().await.unwrap();
    let lazy = lazy(&sandbox, &zms, 1).await;
    let topic: &TopicName = lazy[0].topic();
    sandbox.admin().remove_topic(topic, Safety::Checked).await.unwrap();
    let lost = within("an answer", lazy[0].send(Message::new("one"))).await.unwrap_err();
    assert!(
        matches!(lost, SendError::Held { .. }) && lost.to_string().contains("not in the registry"),
        "{lost}"
    );

    let cluster = ClusterName::new("a").unwrap();
    sandbox.admin().add_topic(topic, Format::Json, &cluster, |_| ()).await.unwrap();
    // The lookup is retried with backoff.
    let receipt = eventually_some("a receipt", async || lazy[0].send(Message::new("two")).await.ok()).await;
    assert_eq!(receipt.offset, Some(0));
}

#[test]
fn first_message_is_sent_after_the_runtime_has_gone() {
    let runtime =
        || tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build().unwrap();
    let (outer, inner) = (runtime(), runtime());
    let sandbox = outer.block_on(Sandbox::start(["a"])).unwrap();
    let (_zms, lazy) = inner.block_on(async {
        let zms = sandbox.connect().await.unwrap();
        let lazy = lazy(&sandbox, &zms, 1).await;
        (zms, lazy)
    });
    inner.shutdown_background();
    let late = outer.block_on(within("an answer", lazy[0].send(Message::new("late"))));
    assert_eq!(late.unwrap().offset, Some(0));
}
