//! A registry that asks who its clients are.

use zms_integration_tests::services::{ZooKeeperServer, require_services};

use crate::operator::Operator;

#[test]
fn servers_that_demand_an_identity_get_it() {
    if !require_services() {
        return;
    }
    let server = ZooKeeperServer::builder().sasl("ops", "hunter2").start().unwrap();
    let operator = Operator { registry: server.connect_string() };
    let right = ["--zk-sasl", "ops:hunter2"];
    operator.done(&[&["cluster", "add", "a", "--bootstrap", "a1:9092"], &right[..]].concat());
    assert!(operator.done(&[&["cluster", "list"], &right[..]].concat()).contains("a1:9092"));

    let nameless = operator.run(&["cluster", "list"]).expect(5);
    assert!(nameless.stderr.contains("requires authentication"), "{nameless:?}");
    let mistaken = operator.run(&["cluster", "list", "--zk-sasl", "ops:hunter3"]).expect(5);
    assert!(mistaken.stderr.contains("\"ops\" or its password is wrong"), "{mistaken:?}");
    assert!(!format!("{mistaken:?}").contains("hunter3"));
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
