//! Group requests whose coordinator is slow to be found, moves or is loading.

use rdkafka::types::RDKafkaRespErr;

use super::*;
use crate::kafka::{admin::KafkaAdmin, ffi, tokens::TokenCache};

#[test]
fn a_coordinator_that_is_found_after_the_timeout_does_not_abort_the_process() {
    let cluster = cluster_with("orders", 1);
    cluster.round_trip_time(Duration::from_millis(200)).unwrap();
    let consumer =
        KafkaAdmin::open(&spec(&cluster), &TokenCache::default()).unwrap().open_group_client().unwrap();
    let mut partitions = rdkafka::TopicPartitionList::new();
    partitions.add_partition("orders", 0);
    let fetch = |timeout| ffi::fetch_group_offsets(consumer.client(), "billing", &partitions, timeout);

    let code = fetch(Duration::from_millis(50)).unwrap_err();
    assert_eq!(crate::kafka::error::from_code(code).kind, FailureKind::Unreachable);
    assert_eq!(fetch(TIMEOUT).unwrap().len(), 1);
}

#[test]
fn a_request_succeeds_after_librdkafka_has_stopped_looking_for_the_coordinator() {
    let cluster = cluster_with("orders", 1);
    let admin = admin(&cluster);
    // With the connections open, no state change makes librdkafka look again.
    admin.committed(&GroupName::new("another").unwrap(), &topic("orders"), TIMEOUT).unwrap();
    let unavailable = RDKafkaRespErr::RD_KAFKA_RESP_ERR_COORDINATOR_NOT_AVAILABLE.into();
    cluster.native().push_errors(Api::FindCoordinator.key(), &[unavailable; 3]);
    assert_eq!(admin.committed(&group(), &topic("orders"), TIMEOUT).unwrap(), []);
}

#[test]
fn offsets_are_set_and_read_while_the_coordinator_moves_and_loads() {
    let cluster = cluster_with("orders", 1);
    let admin = admin(&cluster);
    // There are more errors than librdkafka retries by itself.
    let errors = [[BrokerError::NotCoordinator; 5], [BrokerError::CoordinatorLoading; 5]].concat();
    let offsets = [CommittedOffset { partition: 0, offset: 7, metadata: String::new() }];

    cluster.fail_requests(Api::OffsetCommit, &errors);
    admin.set_positions(&group(), &topic("orders"), &offsets, TIMEOUT).unwrap();
    cluster.fail_requests(Api::OffsetFetch, &errors);
    assert_eq!(admin.committed(&group(), &topic("orders"), TIMEOUT).unwrap(), offsets);
}

/// The mock's brokers serve every group, so the test rejects the requests of the client that has the old broker.
#[test]
fn a_client_that_has_cached_a_former_coordinator_is_not_used_again() {
    let cluster = cluster_with("orders", 1);
    let admin = KafkaAdmin::open(&spec(&cluster), &TokenCache::default()).unwrap();
    let outdated = admin.open_group_client().unwrap();
    let response = admin.group_request(TIMEOUT, |client, _| {
        if std::ptr::eq(client, outdated.client()) { Err(ffi::ErrorCode::NOT_COORDINATOR) } else { Ok(()) }
    });
    assert!(response.is_ok(), "{response:?}");
}
