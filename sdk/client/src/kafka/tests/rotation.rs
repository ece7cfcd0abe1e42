//! The partitions of records without a key.

use super::*;

/// Sends `count` records at once, and returns their partitions in the order of sending.
fn partitions_of(producer: &dyn ProducerClient, count: usize) -> Vec<i32> {
    let partition = |outcome| match outcome {
        Outcome::Delivered { partition, .. } => partition,
        other => panic!("{other:?}"),
    };
    Outcomes::of(producer, count).all(count).into_values().map(partition).collect()
}

/// Batches end at their record limit only.
const BY_COUNT: [(&str, &str); 2] = [("linger.ms", "50000"), ("batch.num.messages", "3")];

#[test]
fn each_partition_with_a_leader_gets_a_batch_in_turn() {
    let cluster = MockCluster::start(2).unwrap();
    cluster.create_topic("orders", 4).unwrap();
    for (partition, leader) in [(0, 1), (1, 1), (2, 2), (3, 1)] {
        cluster.move_leader("orders", partition, leader).unwrap();
    }
    cluster.broker_down(2).unwrap();
    let producer = producer(&cluster, &BY_COUNT);
    // A produce call creates the topic's handle, for which the client then keeps the metadata.
    send_all(&*producer, numbered(0, 0..3));
    let mut partitions = partitions_of(&*producer, 18);
    let start = partitions.iter().position(|partition| *partition == 0).unwrap();
    partitions.rotate_left(start);
    assert_eq!(partitions, [0, 0, 0, 1, 1, 1, 3, 3, 3].repeat(2));
    assert_eq!(producer.close(TIMEOUT), 0);
}

#[test]
fn a_configured_partitioner_is_kept() {
    for property in [("sticky.partitioning.linger.ms", "900000"), ("partitioner", "murmur2")] {
        let (_cluster, producer) = with_producer(4, &[BY_COUNT[0], BY_COUNT[1], property]);
        send_all(&*producer, numbered(0, 0..3));
        assert_eq!(BTreeSet::from_iter(partitions_of(&*producer, 18)).len(), 1, "{property:?}");
        assert_eq!(producer.close(TIMEOUT), 0);
    }
}
