//! A topic is deleted and created again under a running producer.

use zms_integration_tests::deployment::{
    CLOSE_TIMEOUT,
    cluster_lease::{ClusterLease, number_of, numbered},
};
use zms_sdk::producer::ProducerOptions;
use zms_sdk::{SendError, TopicName, Zms};

/// Sends 5 messages for each of 6 keys to an empty topic, and checks that each is stored once and in order.
async fn assert_delivers(lease: &ClusterLease, zms: &Zms, topic: &TopicName) {
    let messages: Vec<_> =
        (0..30).map(|number| numbered(&format!("key-{}", number % 6), number, 10)).collect();
    let results = zms.send_batch(topic.as_str(), messages.clone()).await;
    for (result, message) in results.into_iter().zip(messages) {
        // Only messages that were assigned to a removed partition may fail. They are in doubt if the client
        // has already sent a request to that partition's leader.
        if let Err(error) = result {
            assert!(error.to_string().contains("no longer exists"), "{error}");
            assert!(error.is_retryable() || matches!(error, SendError::Unknown { .. }), "{error}");
            zms.send(topic.as_str(), message).await.unwrap();
        }
    }
    let stored: Vec<_> = lease.stored(topic).await.into_values().flatten().collect();
    for key in 0..6 {
        let of_key = stored.iter().filter(|record| record.key == format!("key-{key}"));
        let numbers: Vec<_> = of_key.map(|record| number_of(&record.payload)).collect();
        assert_eq!(numbers, (key..30).step_by(6).collect::<Vec<_>>());
    }
}

fn recreate(lease: &ClusterLease, topic: &TopicName, replicas: &[&[i32]]) {
    tokio::task::block_in_place(|| {
        lease.cluster.delete_topic(topic.as_str()).unwrap();
        lease.cluster.create_topic_on(topic.as_str(), replicas, &[]).unwrap();
    });
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: ./dev test long"]
async fn sends_reach_the_same_leader_another_leader_and_fewer_partitions() {
    let lease = ClusterLease::acquire().await;
    let topic = lease.topic(&[&[1], &[2], &[3]], &[]).await;
    let zms = lease.open(ProducerOptions::new()).await;
    assert_delivers(&lease, &zms, &topic).await;
    let layouts: [&[&[i32]]; 3] = [&[&[1], &[2], &[3]], &[&[2], &[3], &[1]], &[&[3]]];
    for replicas in layouts {
        println!("created again on {replicas:?}");
        recreate(&lease, &topic, replicas);
        assert_delivers(&lease, &zms, &topic).await;
    }
    zms.close(CLOSE_TIMEOUT).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: ./dev test long"]
async fn sends_reach_a_new_leader_with_a_lower_leader_epoch() {
    let lease = ClusterLease::acquire().await;
    let topic = lease.topic(&[&[3], &[1]], &[]).await;
    // The restart raises the leader epoch of partition 0.
    lease
        .control(|cluster| cluster.broker(2).stop().and_then(|()| cluster.broker(2).restart()).unwrap())
        .await;
    let zms = lease.open(ProducerOptions::new()).await;
    assert_delivers(&lease, &zms, &topic).await;
    recreate(&lease, &topic, &[&[2], &[1]]);
    assert_delivers(&lease, &zms, &topic).await;
    zms.close(CLOSE_TIMEOUT).await.unwrap();
}
