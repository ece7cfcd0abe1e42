//! Metadata responses with a top-level error, on which some calls of librdkafka abort the process.

use rdkafka::client::DefaultClientContext;

use super::*;
use crate::kafka::ffi::{self, AdminClient, ErrorCode, Open, WriteAccessQuery};

const METADATA: i16 = 3;
const REBOOTSTRAP_REQUIRED: ErrorCode = ErrorCode(129);

fn connect(cluster: &MockCluster, query: &Arc<WriteAccessQuery>) -> AdminClient {
    let mut config = ffi::base_config();
    config.set("bootstrap.servers", cluster.bootstrap());
    AdminClient::open(&config, &[Arc::clone(query) as _], DefaultClientContext).unwrap()
}

#[test]
fn a_lookup_of_a_topic_id_fails_and_its_client_continues() {
    let cluster = cluster_with("orders", 1);
    let admin = connect(&cluster, &Arc::default());
    let look_up = || ffi::topic_metadata(admin.client(), "orders", TIMEOUT).map(|it| it.id.unwrap());
    let id = look_up().unwrap();
    cluster.native().push_errors(METADATA, &[ErrorCode::INVALID_REQUEST; 100]);
    assert_eq!(look_up(), Err(ErrorCode::INVALID_REQUEST));
    cluster.native().clear_errors(METADATA);
    assert_eq!(look_up(), Ok(id));
}

#[test]
fn a_query_of_rights_stops_only_its_own_client() {
    let cluster = cluster_with("orders", 1);
    let query = Arc::default();
    let admin = connect(&cluster, &query);
    let deadline = Instant::now() + TIMEOUT;
    // One of the client's own requests may get the error instead.
    while !query.has_stopped_client() {
        assert!(Instant::now() < deadline);
        cluster.native().clear_errors(METADATA);
        assert_eq!(ffi::ping(admin.client(), "orders", TIMEOUT), Ok(vec![1]));
        cluster.native().push_errors(METADATA, &[ErrorCode::NO_ERROR, REBOOTSTRAP_REQUIRED]);
        let result = query.may_write(admin.client(), "orders", Duration::from_secs(1));
        assert!(result.is_err() || !query.has_stopped_client());
    }
    std::mem::forget(admin);
    producer(&cluster, &[]).check_write_access(&topic("orders"), TIMEOUT).unwrap();
}
