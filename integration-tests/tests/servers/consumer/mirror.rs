//! A service without a registry is pointed to a copy of its topic that another tool has made.

use std::{collections::HashMap, future::ready, ops::Range};

use rdkafka::{
    Offset, TopicPartitionList,
    consumer::{CommitMode, Consumer},
};
use zms_integration_tests::{
    kafka::consumer,
    recorder::Recorder,
    services::{KafkaCluster, Shared},
    wait::{TIMEOUT, eventually},
};
use zms_sdk::{Message, Zms, consumer::AssignmentChange};

async fn connect(cluster: &KafkaCluster) -> Zms {
    Zms::builder().kafka(cluster.bootstrap()).connect().await.unwrap()
}

async fn fill(zms: &Zms, topic: &str, numbers: Range<usize>) {
    let messages = numbers.map(|number| Message::new(number.to_string())).collect();
    zms.send_batch(topic, messages).await.into_iter().for_each(|sent| drop(sent.unwrap()));
}

/// Copies a commit with its metadata, as `MirrorMaker` 2 does once the offsets of both topics agree.
fn mirror_commit(from: &KafkaCluster, to: &KafkaCluster, name: &str) {
    let mut partitions = TopicPartitionList::new();
    partitions.add_partition(name, 0);
    let commit = consumer(from, name).committed_offsets(partitions, TIMEOUT).unwrap();
    let entries = commit.elements();
    assert_eq!(entries[0].offset(), Offset::Offset(50));
    assert!(entries[0].metadata().contains("topic:"), "{commit:?}");
    consumer(to, name).commit(&commit, CommitMode::Sync).unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_group_resumes_at_a_mirrored_commit_with_or_without_stored_offsets() {
    let (source, mirror) = (Shared::get().a(), Shared::get().b());
    for stores_offsets in [false, true] {
        let (name, handled) = (Shared::unique("orders"), Recorder::new());
        let serve = async |cluster: &KafkaCluster, records: usize| {
            cluster.create_topic(&name, 1).unwrap();
            let zms = connect(cluster).await;
            fill(&zms, &name, 0..records).await;
            let deliveries = handled.deliveries();
            let rows: HashMap<_, _> =
                deliveries.iter().map(|it| (it.log_id().to_owned(), it.offset() + 1)).collect();
            let stored = move |logs: AssignmentChange| {
                let found =
                    logs.log_ids.into_iter().filter_map(|log| rows.get(&log).map(|next| (log, *next)));
                ready(Ok::<_, String>(found.collect::<Vec<_>>()))
            };
            let subscriber = zms.subscribe(&name).topics([name.as_str()]);
            (if stores_offsets { subscriber.start_offsets(stored) } else { subscriber }, zms)
        };
        for (cluster, records) in [(source, 50), (mirror, 51)] {
            let (subscriber, zms) = serve(cluster, records).await;
            if cluster.id() == mirror.id() {
                mirror_commit(source, mirror, &name);
            }
            let subscription = handled.attach(subscriber).await;
            eventually("the last record is handled", || handled.numbers().contains(&(records - 1))).await;
            subscription.shutdown(TIMEOUT).await.unwrap();
            zms.close(TIMEOUT).await.unwrap();
        }
        handled.assert_once(0..51);
    }
}
