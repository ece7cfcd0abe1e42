//! A migration between the engines, in both directions.

use serde_json::json;
use zms_integration_tests::{
    cli::Operator,
    services::RocketMqVersion,
    wait::{TIMEOUT, await_that},
};
use zms_sdk::TopicName;

use crate::site::{add_rocketmq, admin_of, migrate, prepare, shared};

#[test]
fn a_topic_goes_from_kafka_to_rocketmq_and_back_under_load() {
    prepare();
    for version in RocketMqVersion::tested() {
        let operator = Operator::with_clusters();
        add_rocketmq(&operator, "r", shared(version));
        let name = operator.topic_and_group("6");
        let topic = TopicName::new(&name).unwrap();
        let line = format!("verify --topic {name} --group {name} --rate 2000 --count 100000000 -o json");
        let verify = operator.background(&line.split(' ').collect::<Vec<_>>());
        let await_traffic = |cluster: &str| {
            let admin = admin_of(&operator, cluster);
            let handled = || {
                admin
                    .committed(&name.parse().unwrap(), &topic, TIMEOUT)
                    .unwrap()
                    .iter()
                    .map(|it| it.offset)
                    .sum::<i64>()
            };
            let before = handled();
            await_that("messages are handled", || handled() > before + 2000);
        };
        await_traffic("a");
        for cluster in ["r", "a"] {
            migrate(&operator, &topic, cluster);
            await_traffic(cluster);
        }
        let report = verify.stop().json();
        for field in ["lost", "handledAgain", "storedTwice", "reordered", "notSent", "unknown"] {
            assert_eq!(report[field], 0, "{version}: {report}");
        }
        assert_eq!(report["clusters"], json!(["a", "r"]), "{report}");
    }
}
