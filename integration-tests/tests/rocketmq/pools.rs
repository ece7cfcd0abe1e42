//! Pools, retirement and deletion on `RocketMQ`.

use serde_json::json;
use zms_integration_tests::{
    cli::assert_contains,
    services::{Replication, RocketMqCluster},
    wait::{TIMEOUT, await_that},
};

use crate::site::{Site, add_rocketmq, admin_of, migrate, on_each_version};

#[test]
fn a_topic_is_measured_drained_retired_brought_back_and_deleted() {
    on_each_version(|version| {
        let start = || RocketMqCluster::builder(version).slaves(Replication::Async).start().unwrap();
        let (source, target) = (start(), start());
        let site = Site::on(&source);
        let run = |line: &str| site.operator.run_line(&line.replace("$T", &site.name));
        add_rocketmq(&site.operator, "s", &target);
        run("cluster set r --pool main --max-replicas 1").expect(0);
        run("cluster set s --pool main").expect(0);
        let show = || run("pool show main -o json").expect(0).json();
        assert_eq!(show()[0]["peakRate"], 0.0);
        run("produce $T old --partition 0 --count 600").expect(0);
        // Each message counts for the master, the slave and the group.
        await_that("the rate is measured", || show()[0]["peakRate"].as_f64() > Some(0.0));
        assert!(show()[0]["peakRate"].as_f64() <= Some(30.0), "{}", show());
        run("consume $T --max 600").expect(0);
        assert_contains(
            &run("topic alter $T --config retention.ms=1").expect(5).stderr,
            "no settings for one topic",
        );
        assert_contains(&run("topic create $T-new --pool main --partitions 2").expect(0).stderr, "s: chosen");

        run("cluster drain r --to-pool main --replica-lag 1h --linger 1h").expect(0);
        let former = show()[0].clone();
        assert_eq!(json!([former["topics"], former["former"]]), json!([0, 12]), "{former}");
        run("topic retire $T --cluster r --yes").expect(0);
        assert_eq!(show()[0]["replicas"].as_u64().unwrap() + 12, former["replicas"]);
        assert_eq!(site.admin.topic(&site.topic(), TIMEOUT).unwrap(), None);

        // The group's old offset must not hide the first records of the new log.
        migrate(&site.operator, &site.topic(), "r");
        run("produce $T new --partition 0").expect(0);
        assert_contains(&run("consume $T --max 1").expect(0).stdout, "new");

        await_that("the group is removed", || run("group remove $T").code == 0);
        assert_eq!(
            run("topic delete $T --yes -o json").expect(0).json()["copies"].as_array().unwrap().len(),
            2
        );
        for cluster in ["r", "s"] {
            assert_eq!(admin_of(&site.operator, cluster).topic(&site.topic(), TIMEOUT).unwrap(), None);
        }
    });
}
