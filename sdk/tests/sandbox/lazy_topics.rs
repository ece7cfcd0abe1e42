//! More topics than are followed from the start: those beyond a hundred are looked up, and followed from their first message on.

use std::time::Duration;

use zms_sdk::{
    ClusterName, Message, Producer, SendError, TopicName, Zms,
    admin::{Format, Safety},
    producer::{ProducerOptions, Profile},
    testing::Sandbox,
};

use crate::common::{until, within};

const FOLLOWED: usize = 100;

fn name(number: usize) -> String {
    format!("topic-{number}")
}

/// So many topics more than are followed, all on `a`, with their producers; those of the further ones.
async fn further(sandbox: &Sandbox, zms: &Zms, more: usize) -> Vec<Producer> {
    let mut producers = Vec::new();
    for number in 0..FOLLOWED + more {
        sandbox.topic(&name(number), 1, "a").await.unwrap();
        producers.push(within("a producer", zms.producer(&name(number))).await.unwrap());
    }
    assert!(producers[..FOLLOWED].iter().all(|producer| producer.cluster().is_some()));
    producers.split_off(FOLLOWED)
}

async fn registered(sandbox: &Sandbox, producer: &Producer) -> usize {
    sandbox.admin().producers(producer.topic()).await.unwrap().len()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_further_topic_is_followed_from_its_first_message_on() {
    let sandbox = Sandbox::start(["a", "b"]).await.unwrap();
    let zms = sandbox.connect().await.unwrap();
    let further = further(&sandbox, &zms, 6).await;
    let [sent, tried, one_way, by_hand, planned, unused] = &further[..] else { unreachable!() };
    assert_eq!(zms.status().topics, FOLLOWED);
    for producer in &further {
        within("nothing to wait for", producer.flush()).await;
        assert_eq!((producer.cluster(), producer.in_flight()), (None, 0));
        assert_eq!(registered(&sandbox, producer).await, 0);
    }

    let receipt = within("a first message", sent.send(Message::new("one"))).await.unwrap();
    assert_eq!((receipt.cluster.as_str(), receipt.offset), ("a", Some(0)));
    assert_eq!(sent.cluster().unwrap().as_str(), "a");
    assert_eq!(registered(&sandbox, sent).await, 1);

    // Nothing that never waits is refused for that, and all keeps its order.
    let sendings: Vec<_> = (0..10).map(|_| tried.try_send(Message::new("one").key("k")).unwrap()).collect();
    for (offset, sending) in (0..).zip(sendings) {
        assert_eq!(within("its report", sending).await.unwrap().offset, Some(offset));
    }
    one_way.send_oneway(Message::new("one"));
    within("its report", one_way.flush()).await;
    let receipt = within("the next one", zms.send(one_way.topic().as_str(), Message::new("two"))).await;
    assert_eq!(receipt.unwrap().offset, Some(1));

    // Where it is by then, however it got there.
    sandbox.switch_topic(by_hand.topic().as_str(), "b").await.unwrap();
    within("the move", sandbox.migrate(planned.topic().as_str(), "b")).await.unwrap();
    for producer in [by_hand, planned] {
        let receipt = within("a first message", producer.send(Message::new("one"))).await.unwrap();
        assert_eq!(receipt.cluster.as_str(), "b");
    }
    assert_eq!((unused.cluster(), zms.status().topics), (None, FOLLOWED + 5));

    zms.close(Duration::from_secs(30)).await.unwrap();
    let late = within("a refusal", unused.send(Message::new("late"))).await;
    assert!(matches!(late, Err(SendError::Closed { .. })), "{late:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_first_message_is_sent_also_while_the_registry_is_away() {
    let sandbox = Sandbox::start(["a"]).await.unwrap();
    let directory = tempfile::tempdir().unwrap();
    let builder = sandbox.builder().snapshot_directory(directory.path());
    let zms = builder.offline_grace(Duration::from_millis(100)).connect().await.unwrap();
    let further = further(&sandbox, &zms, 1).await;
    sandbox.registry_down();
    let receipt = within("a first message", further[0].send(Message::new("one"))).await.unwrap();
    assert_eq!(receipt.cluster.as_str(), "a");
    sandbox.registry_up();
    until("it is followed", || zms.status().routes_from_snapshot == 0).await;
    assert_eq!(registered(&sandbox, &further[0]).await, 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn messages_to_a_further_topic_that_has_gone_say_so_and_wait_for_its_return() {
    let sandbox = Sandbox::start(["a"]).await.unwrap();
    let options = ProducerOptions::new().profile(Profile::Latency).property("request.timeout.ms", "1000");
    let options = options.property("message.timeout.ms", "5000");
    let builder = sandbox.builder().producer(options).resolve_timeout(Duration::from_secs(1));
    let zms = builder.connect().await.unwrap();
    let further = further(&sandbox, &zms, 1).await;
    let topic: &TopicName = further[0].topic();
    sandbox.admin().remove_topic(topic, Safety::Checked).await.unwrap();
    let lost = within("an answer", further[0].send(Message::new("one"))).await.unwrap_err();
    assert!(
        matches!(lost, SendError::Held { .. }) && lost.to_string().contains("not in the registry"),
        "{lost}"
    );

    let cluster = ClusterName::new("a").unwrap();
    sandbox.admin().add_topic(topic, Format::Json, &cluster, |_| ()).await.unwrap();
    let receipt = loop {
        // It is looked for less and less often.
        if let Ok(receipt) = within("an answer", further[0].send(Message::new("two"))).await {
            break receipt;
        }
    };
    assert_eq!(receipt.offset, Some(0));
}

#[test]
fn a_first_message_after_the_runtime_has_gone_ends() {
    let runtime =
        || tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build().unwrap();
    let (outer, inner) = (runtime(), runtime());
    let sandbox = outer.block_on(Sandbox::start(["a"])).unwrap();
    let (_zms, further) = inner.block_on(async {
        let zms = sandbox.connect().await.unwrap();
        let further = further(&sandbox, &zms, 1).await;
        (zms, further)
    });
    inner.shutdown_background();
    let late = outer.block_on(within("an answer", further[0].send(Message::new("late"))));
    assert!(matches!(late, Err(SendError::Closed { .. })), "{late:?}");
}
