//! Verification of the cluster id.

use super::*;

fn with_id(id: &str, cluster: &MockCluster) -> Arc<ClusterSpec> {
    Arc::new(ClusterSpec { kafka_id: Some(id.to_owned()), ..(*spec(cluster)).clone() })
}

fn open_producer(cluster: Arc<ClusterSpec>) -> Result<(), OpenError> {
    KafkaEngine::new().open_producer(&producer_spec(cluster, Vec::new())).map(drop)
}

fn open_consumer(cluster: Arc<ClusterSpec>) -> Result<(), OpenError> {
    let listener = Listener::starting(Box::new(|_, _| Vec::new()));
    KafkaEngine::new().open_consumer(&consumer_spec(cluster, "t", Vec::new()), listener).map(drop)
}

#[test]
fn an_address_that_leads_to_another_cluster_is_refused() {
    let (a, b) = (MockCluster::start(1).unwrap(), MockCluster::start(1).unwrap());
    let id = admin(&a).cluster_id(TIMEOUT).unwrap();
    for open in [open_producer, open_consumer] {
        open(with_id(&id, &a)).unwrap();
        let refused = open(with_id(&id, &b)).unwrap_err();
        assert!(matches!(&refused, OpenError::OtherCluster { stated, .. } if *stated == id), "{refused}");
    }
}

#[test]
fn an_unreachable_cluster_passes_the_id_check() {
    let a = MockCluster::start(1).unwrap();
    a.all_brokers_down().unwrap();
    open_producer(with_id("some-id", &a)).unwrap();
}
