//! A registry that requires authentication.

use zms_integration_tests::{cli::Operator, services::ZooKeeperServer};

#[test]
fn sasl_credentials_are_sent_and_errors_name_the_cause() {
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
