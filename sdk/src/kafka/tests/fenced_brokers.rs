//! Requests that describe a cluster whose brokers are all fenced.

use rdkafka::client::DefaultClientContext;

use super::*;
use crate::{
    engine::{migration::MigrationEngine, survey::WatchedTopics},
    kafka::ffi::{self, AdminClient, ClusterRight, ErrorCode, MockHandle, Open},
};

/// The survey would take an hour if it waited for its timeout.
#[test]
fn a_survey_fails_early_and_gives_up_its_client() {
    let mock = MockHandle::new(1).unwrap();
    let cluster = ClusterSpec { bootstrap: mock.bootstrap(), ..(*spec(&cluster_with("orders", 1))).clone() };
    let client = KafkaEngine::new().open_for_moves(&cluster).unwrap();
    let survey = || client.survey(&WatchedTopics::new(), Duration::from_secs(3600));
    assert_eq!(survey().unwrap().unwrap().brokers.responding, [1].into());

    mock.fence(1).unwrap();
    let error = survey().unwrap_err();
    assert_eq!((error.kind, error.reason.as_str()), (FailureKind::Fatal, "all brokers are fenced"));
}

#[test]
fn a_query_of_rights_times_out_and_its_client_continues() {
    let mock = MockHandle::new(1).unwrap();
    mock.set_controller(1);
    let mut config = ffi::base_config();
    config.set("bootstrap.servers", mock.bootstrap());
    let admin = AdminClient::open(&config, &[], DefaultClientContext).unwrap();
    assert_eq!(ffi::ping(admin.client(), "orders", TIMEOUT), Ok(vec![1]));

    mock.fence(1).unwrap();
    let right = ClusterRight::Describe.is_granted(&admin, Duration::from_secs(1));
    assert_eq!(right, Err(ErrorCode::OPERATION_TIMED_OUT));
    assert_eq!(ffi::ping(admin.client(), "orders", TIMEOUT), Ok(Vec::new()));
}
