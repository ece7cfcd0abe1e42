//! One of three brokers dies, which leaves one partition without a leader and another with too few replicas.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use zms_integration_tests::{
    deployment::{
        CLOSE_TIMEOUT,
        cluster_lease::{ClusterLease, number_of, numbered, until_buffer_is_free},
    },
    guarantees::{CopiesOnlyInNewEpochs, Guarantee, Position, Record, Stream},
    wait::{eventually, eventually_async, within},
};
use zms_sdk::producer::FullCause;
use zms_sdk::{Message, SendError, TopicName, Zms};

/// Enough large messages to exceed the topic's quota.
const STUCK: u64 = 20;
const LARGE: usize = 60_000;
const ORDERED: u64 = 400;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leaderless_and_under_replicated_partitions_delay_only_their_own_topics() {
    let lease = ClusterLease::acquire().await;
    let unreplicated = lease.topic(&[&[1], &[2], &[3]], &[]).await;
    let replicated = lease.topic(&[&[1, 2, 3]], &[("min.insync.replicas", "3")]).await;
    let other = lease.topic(&[&[1, 2, 3], &[2, 1, 3]], &[]).await;
    let zms = lease.open(ClusterLease::long_timeouts()).await;
    for topic in [&unreplicated, &other] {
        zms.send(topic.as_str(), Message::new("before").partition(0)).await.unwrap();
    }
    // One message per request and five requests in flight, so a retry could be overtaken.
    let one_by_one =
        ClusterLease::long_timeouts().property("linger.ms", "0").property("batch.num.messages", "1");
    let ordered_handle = lease.open(one_by_one).await;
    let ordered = Arc::new(AtomicUsize::new(0));
    for number in 0..ORDERED / 2 {
        send_ordered(&ordered_handle, &replicated, number, &ordered).await;
    }

    lease.control(|cluster| cluster.broker(2).kill()).await;
    for number in ORDERED / 2..ORDERED {
        send_ordered(&ordered_handle, &replicated, number, &ordered).await;
    }
    eventually_async("the partition has no leader", async || lease.leader(&unreplicated, 2).await < 0).await;
    let stuck = fill_quota(&zms, &unreplicated).await;
    // A healthy partition shares its topic's quota, and the error says so.
    let refused = zms.try_send(unreplicated.as_str(), Message::new(vec![0; LARGE]).partition(0)).unwrap_err();
    let SendError::BufferFull { cause, .. } = &refused else { panic!("{refused}") };
    assert!(matches!(**cause, FullCause::Topic { .. }), "{refused}");
    // Another topic on the same brokers never waits for memory.
    for number in 0..300 {
        let sending =
            zms.try_send(other.as_str(), numbered("k", number, 1_000)).expect("the buffer has space");
        within("it is acknowledged", sending).await.unwrap();
    }
    let stats = zms.status().sends;
    assert!(stats.waits.topic_share.now > 0, "the others still waited: {stats:?}");
    assert_eq!((stats.waits.cluster_share.ended, stats.waits.buffer.ended), (0, 0), "{stats:?}");

    // Sends to the under-replicated topic are retried until it recovers.
    let silent =
        || ordered_handle.status().sends.open_clients.iter().any(|it| it.silent_for > Duration::from_secs(1));
    eventually("the under-replicated topic stops accepting records", silent).await;
    assert!(ordered.load(Ordering::SeqCst) < usize::try_from(ORDERED).unwrap());
    lease.control(|cluster| cluster.broker(2).restart().unwrap()).await;
    for result in stuck {
        within("the partition has a leader again", result).await.unwrap();
    }
    eventually("all ordered messages are acknowledged", || {
        ordered.load(Ordering::SeqCst) == usize::try_from(ORDERED).unwrap()
    })
    .await;
    for (handle, refused) in [(&zms, 1), (&ordered_handle, 0)] {
        until_buffer_is_free(handle).await;
        let stats = handle.status().sends;
        assert_eq!((stats.not_sent, stats.unknown), (refused, 0), "{stats:?}");
        handle.close(CLOSE_TIMEOUT).await.unwrap();
    }
    let stored = lease.stored(&replicated).await.remove(&0).unwrap();
    // The request that waited for the dead replica is stored but unconfirmed. If the partition recovers in
    // the middle of five retries, librdkafka starts a new epoch, in which the broker stores it again.
    let mut copies = CopiesOnlyInNewEpochs::on("a", &lease.cluster, replicated.as_str());
    let mut first_copies = Vec::new();
    for (offset, record) in (0..).zip(&stored) {
        let stream = Stream { producer: "ordered".to_owned(), key: record.key.clone() };
        let number = number_of(&record.payload);
        copies.started(&Record {
            stream,
            number,
            at: Position { cluster: "a".to_owned(), partition: 0, offset },
        });
        if !first_copies.contains(&number) {
            first_copies.push(number);
        }
    }
    copies.verdict().unwrap();
    assert_eq!(first_copies, (0..ORDERED).collect::<Vec<_>>(), "in the order of the sends");
    let stored = lease.stored(&unreplicated).await.remove(&2).unwrap();
    assert_eq!(stored.len() as u64, STUCK, "each once");
}

async fn send_ordered(zms: &Zms, topic: &TopicName, number: u64, delivered: &Arc<AtomicUsize>) {
    let delivered = delivered.clone();
    let count = move |result: Result<_, SendError>| {
        result.unwrap();
        delivered.fetch_add(1, Ordering::SeqCst);
    };
    zms.send_with(topic.as_str(), numbered("k", number, 100), count).await;
}

/// Sends to the leaderless partition until the topic's quota is full and some sends wait.
async fn fill_quota(zms: &Zms, topic: &TopicName) -> Vec<tokio::task::JoinHandle<()>> {
    let stuck = (0..STUCK).map(|number| {
        let (zms, topic) = (zms.clone(), topic.clone());
        tokio::spawn(async move {
            let message = numbered("k", number, LARGE).partition(2);
            zms.send(topic.as_str(), message).await.unwrap();
        })
    });
    let stuck = stuck.collect();
    eventually("sends wait for the topic's quota", || zms.status().sends.waits.topic_share.now > 5).await;
    stuck
}
