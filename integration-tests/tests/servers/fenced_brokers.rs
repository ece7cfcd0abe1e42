//! A failover controller's probe of a cluster whose only broker is fenced.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use zms_integration_tests::{
    cli::{Operator, block_on},
    services::KafkaCluster,
    wait::await_that,
};
use zms_sdk_client::engine::{Engines, migration::MigrationEngine};
use zms_sdk_operator::admin::Admin;

/// The broker's session expires between any two of its heartbeats.
#[test]
fn a_probe_names_the_fence_and_a_new_client_finds_the_broker_again() {
    let builder = KafkaCluster::builder().fences_stalls().property("broker.heartbeat.interval.ms", "5000");
    let cluster = builder.start().unwrap();
    let operator = Operator::new();
    operator.run_line(&format!("cluster add a --bootstrap {} --no-kafka-id", cluster.bootstrap())).expect(0);
    let name = "a".parse().unwrap();
    let entry = block_on(Admin::new(Arc::new(operator.connect())).cluster(&name)).unwrap();
    let engines = Engines::default();
    let spec = engines.resolve(&name, &entry).unwrap();
    let connect = || {
        let client = engines.open_for_moves(&spec).unwrap();
        move || client.survey(&BTreeMap::new(), Duration::from_secs(10))
    };

    let probe = connect();
    await_that("the broker lists no broker", || {
        probe().is_err_and(|it| it.reason.contains("all brokers are fenced"))
    });
    await_that("the broker responds again", || connect()().is_ok());
}
