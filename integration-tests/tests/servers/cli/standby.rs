//! `topic set --standby`, and what other commands do with a standby.

use serde_json::Value;
use zms_integration_tests::{cli::Deployment, services::Shared, wait::await_that};

/// Returns `doctor`'s errors and warnings as `severity: found`.
fn problems(deployment: &Deployment<'_>) -> String {
    let report = deployment.run("doctor --topic $T -o json").json();
    let findings = report["findings"].as_array().unwrap().iter().filter(|it| it["severity"] != "note");
    findings
        .map(|it| format!("{}: {}", it["severity"].as_str().unwrap(), it["found"]))
        .collect::<Vec<_>>()
        .join("\n")
}

#[test]
fn a_standby_is_created_checked_exported_and_removed() {
    let shared = Shared::get();
    let deployment = Deployment::new(shared.a(), shared.b(), "--config retention.ms=86400000");
    let standby = || deployment.run("topic show $T -o json").expect(0).json()["standby"].clone();
    deployment.run("topic set $T --standby nowhere").expect(3);
    deployment.run("topic set missing --standby b").expect(3);
    deployment.run("topic set $T --standby b --cluster b").expect(2);
    assert!(deployment.run("topic set $T --standby a").stderr.contains("would not work"));
    assert_eq!(standby(), Value::Null);

    deployment.done("topic set $T --standby b");
    assert_eq!(standby(), "b");
    assert_eq!(deployment.replicas(shared.b()).len(), 2);
    assert!(deployment.overrides(shared.b()).contains(&"retention.ms=86400000".to_owned()));
    assert!(deployment.done("export").contains("standby = \"b\""));
    assert!(deployment.run("cluster remove b").stderr.contains(&deployment.topic));
    assert!(problems(&deployment).contains("no controller runs"));

    deployment.done("topic grow $T --partitions 3");
    assert_eq!(deployment.replicas(shared.b()).len(), 3);

    let controller = deployment.background("serve --listen 127.0.0.1:0");
    await_that("the controller is elected", || problems(&deployment).is_empty());
    deployment.configure(shared.b(), "max.message.bytes", "2000");
    await_that("doctor finds the smaller limit", || problems(&deployment).contains("error: \"standby b: "));
    let refused = deployment.run("topic set $T --standby b");
    assert!(refused.code != 0 && refused.stderr.contains("max.message.bytes"), "{refused:?}");
    assert!(controller.stop().expect(0).stderr.contains("is the leader"));
    await_that("the controller has left", || problems(&deployment).contains("no controller runs"));

    assert!(!deployment.run("doctor").stdout.contains("zms-probe"));

    deployment.done("topic set $T --no-standby");
    assert_eq!((standby(), problems(&deployment)), (Value::Null, String::new()));
}
