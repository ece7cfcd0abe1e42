//! Unusual group names that Kafka and `ZooKeeper` accept.

use zms_core::metadata::name::MAX_GROUP_LENGTH;
use zms_integration_tests::{cli::Operator, services::Shared};

#[test]
fn groups_with_spaces_or_long_names_consume_and_migrate() {
    let operator = Operator::with_clusters();
    let topic = Shared::unique("orders");
    operator.done(&["topic", "create", &topic, "--cluster", "a", "--partitions", "1", "--register"]);
    // The first two are different groups: each must receive every message.
    let groups = [format!("{topic} 服务"), format!("{topic} 服务 "), format!("{topic:x<MAX_GROUP_LENGTH$}")];
    for group in &groups {
        operator.done(&["group", "add", group, "--topic", &topic]);
    }
    let deliver = |cluster: &str| {
        operator.done(&["produce", &topic, "paid"]);
        for consumer in groups.each_ref().map(|group| operator.background(&["consume", group, "--max", "1"]))
        {
            let printed = consumer.wait().expect(0).stdout;
            assert!(printed.starts_with(&format!("{cluster}/0@0")), "{printed}");
        }
        for group in &groups {
            assert_eq!(operator.json(&["group", "lag", group, "-o", "json"])[0]["committed"], 1);
        }
    };
    deliver("a");
    operator.done(&["topic", "migrate", &topic, "--to", "b", "--replica-lag", "1s", "--linger", "1s"]);
    deliver("b");
    operator.done(&["watch", "--once", "--every", "100ms", "--rule", &format!("lag({}) > 0", groups[0])]);
}

#[test]
fn suggested_commands_quote_the_name() {
    let operator = Operator::with_clusters();
    let topic = operator.topic_and_group("1");
    let add = ["group", "add", "order service", "--topic", &topic, "--suspend"];
    operator.done(&add);
    for advice in [operator.run(&add).expect(4).stderr, operator.run(&["doctor"]).stdout] {
        assert!(advice.contains("zmsctl group set 'order service'"), "{advice}");
    }
}
