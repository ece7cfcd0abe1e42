//! Cargo features.

use std::process::Command;

use serde_json::Value;

const RELEASED: &[(&str, &[&str])] = &[
    // Version 0.1.0.
    ("zms-sdk", &["testing", "opentelemetry", "ssl", "zstd", "zookeeper-tls", "zookeeper-sasl"]),
    ("zmsctl", &["zookeeper-tls"]),
    // Version 0.1.1.
    ("zms-sdk", &["default", "signal", "tower", "rocketmq", "ssl-vendored", "gssapi", "oidc"]),
    ("zmsctl", &["default", "ssl", "ssl-vendored", "gssapi", "oidc", "zstd"]),
    // Version 0.1.2.
    ("zms-bindings", &["vendored"]),
    ("zms-c", &["vendored"]),
    ("zms-python", &["vendored"]),
];

#[test]
fn released_cargo_features_still_exist() {
    let output =
        Command::new(env!("CARGO")).args(["metadata", "--no-deps", "--format-version=1"]).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let metadata: Value = serde_json::from_slice(&output.stdout).unwrap();
    for &(name, features) in RELEASED {
        let package = metadata["packages"].as_array().unwrap().iter().find(|it| it["name"] == name).unwrap();
        for feature in features {
            assert!(package["features"].get(feature).is_some(), "{name} lost the feature {feature}");
        }
    }
}
