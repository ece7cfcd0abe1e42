//! Broker error codes that the bindings do not list.

use std::fmt::Debug;

use super::*;
use crate::{kafka::ffi::ErrorCode, testing::FAST_CONSUMER_PROTOCOL_PROPERTIES};

/// The first gap in the bindings' enum, and a code far beyond its end.
fn unknown_codes() -> [ErrorCode; 2] {
    [1, 30_000].map(|from| (from..32_000).map(ErrorCode).find(|code| code.known().is_none()).unwrap())
}

#[track_caller]
fn assert_reports<T: Debug>(result: Result<T, EngineError>, code: ErrorCode) {
    let error = result.unwrap_err();
    assert!(error.reason.contains(&format!("broker error code {}", code.0)), "{error}");
    assert_eq!(error.kind, FailureKind::Other);
}

#[test]
fn a_send_fails_with_the_number() {
    for code in unknown_codes() {
        let cluster = cluster_with("orders", 1);
        cluster.native().push_errors(Api::InitProducerId.key(), &[code]);
        cluster.native().push_errors(Api::Produce.key(), &[code]);
        let (producer, outcomes) = (producer(&cluster, &[("enable.idempotence", "true")]), Outcomes::new());
        produce(&*producer, "orders", Message::new("0"), outcomes.report(0)).unwrap();
        let (Outcome::NotSent(error) | Outcome::Unknown(error)) = outcomes.next() else {
            panic!("the send must fail")
        };
        assert_reports::<()>(Err(error), code);
        send_all(&*producer, numbered(0, 1..2));
    }
}

#[test]
fn a_consumer_joins_fetches_and_leaves_in_spite_of_them() {
    for code in unknown_codes() {
        let cluster = filled(1, 3);
        for api in [
            Api::FindCoordinator,
            Api::JoinGroup,
            Api::SyncGroup,
            Api::Heartbeat,
            Api::Fetch,
            Api::LeaveGroup,
        ] {
            cluster.native().push_errors(api.key(), &[code]);
        }
        // The error of the very first fetch does not always reach the application.
        cluster.native().push_errors(Api::Fetch.key(), &[code; 2]);
        let member = Member::receiving(&cluster, 3);
        for request in ["JoinGroup", "Fetch"] {
            let error = member.errors.iter().find(|error| error.reason.contains(request));
            assert_reports::<()>(Err(error.expect(request).clone()), code);
        }
        member.client.close();
    }
}

#[test]
fn a_heartbeat_of_the_consumer_protocol_reports_the_number() {
    for code in unknown_codes() {
        let cluster = cluster_with("orders", 1);
        cluster.native().push_errors(Api::ConsumerGroupHeartbeat.key(), &[code]);
        let mut member = Member::join_with(&cluster, Listener::passive(), &FAST_CONSUMER_PROTOCOL_PROPERTIES);
        member.poll_until("the error", |member| !member.errors.is_empty());
        assert!(member.errors[0].reason.contains(&code.to_string()), "{:?}", member.errors);
    }
}

#[test]
fn offset_and_metadata_requests_fail_with_the_number() {
    for code in unknown_codes() {
        let cluster = filled(1, 1);
        let mut member = Member::join_steady(&cluster, Listener::passive());
        member.receive(1);
        let (client, admin, orders) = (&member.client, admin(&cluster), topic("orders"));
        let fail = |api: Api| cluster.native().push_errors(api.key(), &[code; 32]);
        let offsets = [at(0, 1)];

        fail(Api::OffsetCommit);
        assert_reports(client.commit(&offsets), code);
        assert_reports(admin.set_positions(&group(), &orders, &offsets, TIMEOUT), code);
        fail(Api::OffsetFetch);
        assert_reports(client.committed(&[0], TIMEOUT), code);
        assert_reports(admin.committed(&group(), &orders, TIMEOUT), code);
        fail(Api::ListOffsets);
        assert_reports(client.log_ranges(&[0], TIMEOUT), code);
        assert_reports(client.offsets_for_times(&[0], 1, TIMEOUT), code);
        assert_reports(admin.log_ranges(&orders, TIMEOUT), code);
        assert_reports(admin.offsets_for_times(&orders, 1, TIMEOUT), code);
        fail(Api::FindCoordinator);
        assert_reports(admin.members(&GroupName::new("other").unwrap(), &orders, TIMEOUT), code);
        cluster.native().topic_error("orders", code).unwrap();
        assert_reports(client.partitions(TIMEOUT), code);
        assert_reports(admin.topic(&orders, TIMEOUT), code);
        assert_reports(producer(&cluster, &[]).warm(&orders, TIMEOUT), code);
    }
}
