//! The migration queries that the mock cluster supports.

use zms_core::migration::{BrokerQuery, BrokerResponse};

use super::*;
use crate::engine::migration::MigrationEngine;

#[test]
fn a_coordinator_change_fails_the_query_without_a_crash() {
    let cluster = cluster_with("orders", 2);
    let client = KafkaEngine::new().open_for_moves(&spec(&cluster)).unwrap();
    let committed = BrokerQuery::Committed { cluster: spec(&cluster).name.clone(), group: group() };
    cluster.fail_requests(Api::OffsetFetch, &[BrokerError::NotCoordinator; 200]);
    assert!(client.answer(&topic("orders"), &committed, Duration::from_secs(2)).is_err());
    cluster.heal_requests(Api::OffsetFetch);
    let answer = client.answer(&topic("orders"), &committed, TIMEOUT);
    assert_eq!(answer.unwrap(), BrokerResponse::Committed(vec![None, None]));
}
