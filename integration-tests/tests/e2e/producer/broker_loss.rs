//! One of three brokers dies: a partition has no leader, another one too few replicas.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use zms_integration_tests::deployment::CLOSE_TIMEOUT;
use zms_integration_tests::wait::{TIMEOUT, eventually};
use zms_sdk::producer::FullCause;
use zms_sdk::{Message, SendError, TopicName, Zms};

use super::support::{Ground, all_room_is_back, number_of, numbered};

/// More than a topic may have of the buffer.
const STUCK: u64 = 20;
const LARGE: usize = 60_000;
const ORDERED: u64 = 400;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: ./dev test full"]
async fn a_partition_without_a_leader_and_one_with_too_few_replicas_delay_only_their_own_messages() {
    let Some(ground) = Ground::take().await else { return };
    let uneven = ground.topic(&[&[1], &[2], &[3]], &[]).await;
    let whole = ground.topic(&[&[1, 2, 3]], &[("min.insync.replicas", "3")]).await;
    let other = ground.topic(&[&[1, 2, 3], &[2, 1, 3]], &[]).await;
    let zms = ground.open(Ground::patient()).await;
    for topic in [&uneven, &other] {
        zms.send(topic.as_str(), Message::new("before").partition(0)).await.unwrap();
    }
    // One message in each request, five requests under way: what is tried again could be overtaken.
    let one_by_one = Ground::patient().property("linger.ms", "0").property("batch.num.messages", "1");
    let apart = ground.open(one_by_one).await;
    let ordered = Arc::new(AtomicUsize::new(0));
    for number in 0..ORDERED / 2 {
        send_ordered(&apart, &whole, number, &ordered).await;
    }

    ground.order(|cluster| cluster.broker(2).kill()).await;
    for number in ORDERED / 2..ORDERED {
        send_ordered(&apart, &whole, number, &ordered).await;
    }
    while ground.leader(&uneven, 2).await >= 0 {
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    let stuck = stick(&zms, &uneven).await;
    // A healthy partition of the same topic shares the topic's part of the buffer: the error says so.
    let refused = zms.try_send(uneven.as_str(), Message::new(vec![0; LARGE]).partition(0)).unwrap_err();
    let SendError::BufferFull { cause, .. } = &refused else { panic!("{refused}") };
    assert!(matches!(**cause, FullCause::Topic { .. }), "{refused}");
    // Another topic on the same brokers never waits for room.
    for number in 0..300 {
        let sending = zms.try_send(other.as_str(), numbered("k", number, 1_000)).expect("there is room");
        tokio::time::timeout(TIMEOUT, sending).await.expect("it is acknowledged").unwrap();
    }
    let stats = zms.status().sends;
    assert!(stats.waits.topic_share.now > 0, "the others still waited: {stats:?}");
    assert_eq!((stats.waits.cluster_share.ended, stats.waits.buffer.ended), (0, 0), "{stats:?}");

    // Messages that the topic with too few replicas refuses are tried again, for as long as it takes.
    let silent = || apart.status().sends.open_clients.iter().any(|it| it.silent_for > Duration::from_secs(1));
    eventually("it takes no more", silent).await;
    assert!(ordered.load(Ordering::SeqCst) < usize::try_from(ORDERED).unwrap());
    ground.order(|cluster| cluster.broker(2).restart().unwrap()).await;
    for result in stuck {
        tokio::time::timeout(TIMEOUT, result).await.expect("it has its leader again").unwrap();
    }
    eventually("all replicas take them", || {
        ordered.load(Ordering::SeqCst) == usize::try_from(ORDERED).unwrap()
    })
    .await;
    for (handle, refused) in [(&zms, 1), (&apart, 0)] {
        all_room_is_back(handle).await;
        let stats = handle.status().sends;
        assert_eq!((stats.not_sent, stats.unknown), (refused, 0), "{stats:?}");
        handle.close(CLOSE_TIMEOUT).await.unwrap();
    }
    let stored = ground.stored(&whole).await.remove(&0).unwrap();
    let numbers: Vec<_> = stored.iter().map(|record| number_of(&record.payload)).collect();
    assert_eq!(numbers, (0..ORDERED).collect::<Vec<_>>(), "each once, in the order of the sends");
    let stored = ground.stored(&uneven).await.remove(&2).unwrap();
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

/// Sends to the partition without a leader until the topic has all that it may have, and some wait.
async fn stick(zms: &Zms, topic: &TopicName) -> Vec<tokio::task::JoinHandle<()>> {
    let stuck = (0..STUCK).map(|number| {
        let (zms, topic) = (zms.clone(), topic.clone());
        tokio::spawn(async move {
            let message = numbered("k", number, LARGE).partition(2);
            zms.send(topic.as_str(), message).await.unwrap();
        })
    });
    let stuck = stuck.collect();
    eventually("some wait for the topic's share", || zms.status().sends.waits.topic_share.now > 5).await;
    stuck
}
