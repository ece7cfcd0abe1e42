//! The README's commands, from older Kafka releases to the newest.

use zms_integration_tests::services::{KafkaCluster, KafkaVersion, Shared, require_services_and_jdk};

use crate::operator::Operator;

#[test]
fn acls_are_enforced_by_every_release() {
    if !require_services_and_jdk() {
        return;
    }
    for version in
        [KafkaVersion::V2_2, KafkaVersion::V2_5, KafkaVersion::V2_8, KafkaVersion::V3_9, KafkaVersion::V4_1]
    {
        let cluster = KafkaCluster::builder().version(version).authorizer().start().unwrap();
        let (operator, user) = (Operator::new(), Shared::unique_user());
        operator.add_cluster_as(&user, "a", &cluster);
        let create = ["topic", "create", "t", "--cluster", "a", "--partitions", "1", "--replication", "1"];
        assert_ne!(operator.run(&create).code, 0);
        cluster.acls().add(&format!("allow {user} All topic t"));
        assert_eq!(cluster.acls().of_topic("t"), [format!("allow User:{user} all")]);
        operator.done(&create);
    }
}
