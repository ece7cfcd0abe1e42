//! Runs both images with the settings of their manifests.

use std::fs;

use base64::prelude::{BASE64_STANDARD, Engine};
use zms_integration_tests::{cli::Operator, services::confine_to_loopback, wait::await_that};

use crate::pod::{Pod, SECRET};

#[test]
fn zmsctl_serve_passes_its_probes_and_ends_at_sigterm() {
    confine_to_loopback(&[]);
    let operator = Operator::with_clusters();
    let pod = Pod::start("serve.yaml", &operator.registry);

    assert_eq!(pod.status_of("GET /metrics", "", ""), Some(401));
    let credentials = format!("Authorization: Basic {}\r\n", BASE64_STANDARD.encode(format!("ops:{SECRET}")));
    assert_eq!(pod.status_of("GET /metrics", &credentials, ""), Some(200));
    pod.terminate().expect(0);
}

#[test]
fn the_order_service_passes_its_probes_and_commits_at_sigterm() {
    confine_to_loopback(&[]);
    let operator = Operator::with_clusters();
    for line in [
        "topic create orders --cluster a --partitions 1 --register",
        "topic create dlq.billing --cluster a --partitions 1 --register",
        "group add billing --topic orders",
    ] {
        operator.run_line(line).expect(0);
    }
    let mut pod = Pod::start("orders.yaml", &operator.registry);

    let order = r#"{"id": 7, "customer": "ada", "cents": 100}"#;
    assert_eq!(pod.status_of("POST /orders", "Content-Type: application/json\r\n", order), Some(202));
    await_that("the snapshot is on its volume", || {
        fs::read_dir(pod.path("/var/lib/zms")).unwrap().count() > 0
    });
    pod.await_output("billed order 7 of ada");
    pod.terminate().expect(0);
    let partitions = operator.json(&["group", "lag", "billing", "-o", "json"]);
    assert_eq!(partitions[0]["committed"], 1, "{partitions}");
}
