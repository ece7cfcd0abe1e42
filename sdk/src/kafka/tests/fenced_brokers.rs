//! Requests that describe a cluster whose brokers are all fenced.

use rdkafka::client::DefaultClientContext;

use super::*;
use crate::{
    engine::{migration::MigrationEngine, survey::WatchedTopics},
    kafka::ffi::{self, AdminClient, ClusterRight, ErrorCode, MockHandle, Open},
};

/// librdkafka refreshes the probe's topic by itself at times. If that request is the first after the fence,
/// the client forgets the broker and is never held, so the scenario has to start again.
#[test]
fn a_survey_fails_early_and_gives_up_its_client() {
    const SURVEY_TIMEOUT: Duration = Duration::from_secs(20);
    let survey_after_fence = |_| {
        let mock = MockHandle::new(1).unwrap();
        let cluster =
            ClusterSpec { bootstrap: mock.bootstrap(), ..(*spec(&cluster_with("orders", 1))).clone() };
        let client = KafkaEngine::new().open_for_moves(&cluster).unwrap();
        let survey = || client.survey(&WatchedTopics::new(), SURVEY_TIMEOUT);
        assert_eq!(survey().unwrap().unwrap().brokers.responding, [1].into());

        mock.fence(1).unwrap();
        let deadline = Instant::now() + SURVEY_TIMEOUT;
        Some(survey().unwrap_err()).filter(|it| it.kind == FailureKind::Fatal && Instant::now() < deadline)
    };
    let error = (0..3).find_map(survey_after_fence).expect("a survey gives up before its timeout");
    assert_eq!(error.reason, "all brokers are fenced");
}

#[test]
fn a_query_of_rights_times_out_and_its_client_continues() {
    let mock = MockHandle::new(1).unwrap();
    mock.set_controller(1);
    let mut config = ffi::base_config();
    config.set("bootstrap.servers", mock.bootstrap());
    let admin = AdminClient::open(&config, &[], DefaultClientContext).unwrap();
    // This names no topic, which librdkafka could refresh after the fence.
    assert_eq!(ffi::broker_ids(admin.client(), TIMEOUT), Ok(vec![1]));

    mock.fence(1).unwrap();
    let right = ClusterRight::Describe.is_granted(&admin, Duration::from_secs(1));
    assert_eq!(right, Err(ErrorCode::OPERATION_TIMED_OUT));
    assert_eq!(ffi::ping(admin.client(), "orders", TIMEOUT), Ok(Vec::new()));
}
