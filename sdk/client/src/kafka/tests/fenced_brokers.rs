//! Requests that describe a cluster whose brokers are all fenced.

use rdkafka::client::DefaultClientContext;

use super::*;
use crate::{
    engine::{migration::MigrationEngine, survey::WatchedTopics},
    kafka::ffi::{self, AdminClient, ClusterRequests, ClusterRight, ErrorCode, MockHandle, Open},
};

/// librdkafka refreshes the probe's topic by itself at times. If that request is the first after the fence,
/// the client forgets the broker, and the survey can only time out.
#[test]
fn a_survey_of_fenced_brokers_fails() {
    let mock = MockHandle::new(1).unwrap();
    let cluster = ClusterSpec { bootstrap: mock.bootstrap(), ..(*spec(&cluster_with("orders", 1))).clone() };
    let client = KafkaEngine::new().open_for_moves(&cluster).unwrap();
    let survey = |timeout| client.survey(&WatchedTopics::new(), timeout);
    assert_eq!(survey(TIMEOUT).unwrap().unwrap().brokers.responding, [1].into());

    mock.fence(1).unwrap();
    let error = survey(Duration::from_secs(2)).unwrap_err();
    assert!(matches!(error.kind, FailureKind::Fatal | FailureKind::Unreachable), "{error}");
}

#[test]
fn the_requests_of_a_survey_end_as_soon_as_a_broker_lists_no_brokers() {
    let (mock, admin) = cluster_and_client();
    mock.fence(1).unwrap();
    let mut requests = ClusterRequests::new(&admin);
    requests.ask(&[1].into(), TIMEOUT).unwrap();
    assert!(requests.next(TIMEOUT).is_none() && requests.are_all_fenced());
}

/// The client knows no topic, which librdkafka could refresh after a fence.
fn cluster_and_client() -> (MockHandle, AdminClient) {
    let mock = MockHandle::new(1).unwrap();
    mock.set_controller(1);
    let mut config = ffi::base_config();
    config.set("bootstrap.servers", mock.bootstrap());
    let admin = AdminClient::open(&config, &[], DefaultClientContext).unwrap();
    assert_eq!(ffi::broker_ids(admin.client(), TIMEOUT), Ok(vec![1]));
    (mock, admin)
}

#[test]
fn a_query_of_rights_times_out_and_its_client_continues() {
    let (mock, admin) = cluster_and_client();
    mock.fence(1).unwrap();
    let right = ClusterRight::Describe.is_granted(&admin, Duration::from_secs(1));
    assert_eq!(right, Err(ErrorCode::OPERATION_TIMED_OUT));
    assert_eq!(ffi::ping(admin.client(), "orders", TIMEOUT), Ok(Vec::new()));
}
