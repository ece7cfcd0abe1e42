//! Name servers that are replaced, that disagree, or that serve several clusters.

use serde_json::{Value, json};
use zms_integration_tests::{
    cli::{assert_contains, check},
    services::{RocketMqCluster, RocketMqServer, Shared},
    wait::await_that,
};

use crate::site::{Site, on_each_version};

const CREATE_TOPIC: i32 = 17;
const GET_VALUE: i32 = 101;
const ROUTE: i32 = 105;

fn stored_queues(name_server: &RocketMqServer, topic: &str) -> Value {
    let key = json!({ "namespace": "ZMS_PARTITIONS", "key": topic });
    let (header, _) = name_server.request(GET_VALUE, &key, &[]).unwrap();
    header["extFields"]["value"].as_str().unwrap_or("{}").parse::<Value>().unwrap()["queues"].take()
}

#[test]
fn a_topic_keeps_the_partitions_of_a_dead_broker_when_all_name_servers_are_replaced() {
    on_each_version(|version| {
        let builder = RocketMqCluster::builder(version).brokers(2).name_servers(2);
        let cluster = builder.setting("registerNameServerPeriod", "10000").start().unwrap();
        let site = Site::on(&cluster);
        let operator = &site.operator;
        let name = &site.name;
        operator.done(&["cluster", "add", "a", "--bootstrap", &Shared::get().a().bootstrap()]);
        let all = json!([["broker-a", 0, 3], ["broker-b", 0, 3]]);
        let [first, second] = cluster.name_servers() else { unreachable!() };

        // The other name server knows the brokers, whether or not they have registered with the new one.
        first.erase().unwrap();
        first.restart().unwrap();
        // A lookup does not wait long for a name server that is still slow after its start.
        await_that("a lookup writes the copy", || {
            operator.done(&["produce", name, "--partition", "0", "paid", "--count", "3"]);
            !stored_queues(first, name).is_null()
        });
        assert_eq!(stored_queues(first, name), all, "clients without the registry find the layout");

        first.erase().unwrap();
        second.erase().unwrap();
        cluster.brokers()[0].kill();
        second.restart().unwrap();
        await_that("the other broker registers", || second.lists(&cluster.brokers()[1]));
        let plan = operator.run_line(&format!("topic migrate {name} --to a --plan -o json"));
        assert_ne!(plan.code, 0, "{plan:?}");
        check(&plan.json(), "block", "no leader for partition 0");
        assert_eq!(stored_queues(second, name), all);

        assert_contains(&operator.run(&["group", "lag", name]).stderr, "cluster forget-broker r broker-a");
        assert_contains(
            &operator.run_line("cluster forget-broker r broker-b").expect(5).stderr,
            "is still listed",
        );
        assert_contains(&operator.run_line("cluster forget-broker r broker-x").expect(3).stderr, "no topic");
        assert_contains(&operator.run_line("cluster forget-broker r broker-a").expect(0).stdout, name);
        assert_eq!(stored_queues(second, name), json!([["broker-b", 0, 3]]));
        assert_eq!(operator.json(&["group", "lag", name, "-o", "json"]).as_array().unwrap().len(), 3);
    });
}

#[test]
fn another_cluster_of_the_same_name_servers_gets_no_queues_and_delays_no_command() {
    on_each_version(|version| {
        let builder = RocketMqCluster::builder(version).brokers(2);
        let cluster = builder.setting("brokerClusterName", "r").start().unwrap();
        let [own, foreign] = cluster.brokers() else { unreachable!() };
        foreign.kill();
        await_that("the name server drops the broker", || !cluster.name_server().lists(foreign));
        foreign.reconfigure(&[("brokerClusterName", "other")]).unwrap();
        foreign.restart().unwrap();
        let site = Site::on(&cluster);
        let route = |topic| cluster.name_server().request(ROUTE, &json!({ "topic": topic }), &[]).unwrap().1;
        assert!(!route(site.name.as_str()).contains("broker-b"));

        site.operator.run_line("topic create both --cluster r --partitions 1 --register").expect(0);
        let queues = json!({ "topic": "both", "defaultTopic": "TBW102", "readQueueNums": "1", "writeQueueNums": "1", "perm": "6", "topicFilterType": "SINGLE_TAG", "topicSysFlag": "0", "order": "false" });
        foreign.request(CREATE_TOPIC, &queues, &[]).unwrap();
        await_that("both clusters have the topic", || route("both").contains("broker-b"));
        let refused = site.operator.run_line("topic delete both --yes -o json").expect(5).json();
        check(&refused, "block", "also route the topic to the brokers of other");
        assert!(route("both").contains("broker-a") && route("both").contains("broker-b"));

        foreign.pause().unwrap();
        site.operator.done(&["group", "reset-offsets", &site.name, "--to", "earliest"]);
        foreign.resume().unwrap();

        own.kill();
        await_that("the name server drops the broker", || !cluster.name_server().lists(own));
        let refused = site.operator.run_line("topic create stray --cluster r --partitions 1");
        assert!(refused.code != 0 && !route("stray").contains("broker-b"), "{refused:?}");
    });
}
