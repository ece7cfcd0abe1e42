//! A registry that requires authentication.

use zms_integration_tests::services::{ZooKeeperServer, require_services};

use crate::support::Operator;

#[test]
fn sasl_credentials_are_sent_and_errors_name_the_cause() {
    if !require_services() {
        return;
    }
    let server = ZooKeeperServer::builder().sasl("ops", "hunter2").start().unwrap();
    let operator = Operator { registry: server.connect_string() };
    let right = ["--zk-sasl", "ops:hunter2"];
    operator.done(&[&["cluster", "add", "a", "--bootstrap", "a1:9092"], &right[..]].concat());
    assert!(operator.done(&[&["cluster", "list"], &right[..]].concat()).contains("a1:9092"));

    let anonymous = operator.run(&["cluster", "list"]).expect(5);
    assert!(anonymous.stderr.contains("requires authentication"), "{anonymous:?}");
    let wrong_password = operator.run(&["cluster", "list", "--zk-sasl", "ops:hunter3"]).expect(5);
    assert!(wrong_password.stderr.contains("\"ops\" or its password is wrong"), "{wrong_password:?}");
    assert!(!format!("{wrong_password:?}").contains("hunter3"));
}

#[cfg(not(feature = "zookeeper-tls"))]
#[test]
fn tls_names_the_feature_that_it_needs() {
    let operator = Operator { registry: "localhost:9".to_owned() };
    let refused = operator.run(&["cluster", "list", "--zk-ca", "/etc/ssl/ca.pem"]).expect(2);
    assert!(refused.stderr.contains("without the feature zookeeper-tls"), "{refused:?}");
    let incomplete = operator.run(&["cluster", "list", "--zk-key", "/etc/ssl/ops.key"]).expect(2);
    assert!(incomplete.stderr.contains("--zk-ca"), "{incomplete:?}");
}
