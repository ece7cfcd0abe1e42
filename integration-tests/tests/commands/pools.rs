//! Pools on the shared clusters. Other tests change their load, so extreme limits decide each choice.

use std::time::UNIX_EPOCH;

use serde_json::{Value, json};
use zms_integration_tests::{
    cli::{assert_contains, assert_found, block_on, pool_with_a_full_cluster},
    deployment::Deployment,
    services::{KafkaCluster, Shared},
    wait::TIMEOUT,
};
use zms_sdk::{Message, Zms};
use zms_sdk_client::registry::port::Registry;

fn entry(fixture: &Deployment, topic: &str) -> Value {
    let shown = fixture.run(&format!("topic list {topic} --no-broker-checks -o json")).expect(0).json();
    json!([shown[0]["cluster"], shown[0]["standby"]])
}

#[test]
fn a_new_topic_and_a_standby_go_where_there_is_room() {
    let fixture = pool_with_a_full_cluster();
    let created = fixture.run("topic create $T-new --pool main --partitions 2").expect(0);
    assert_contains(&created.stderr, "a: excluded: would exceed its limit of 1 replica");
    assert_contains(&created.stderr, "b: chosen");
    assert_eq!(entry(&fixture, "$T-new"), json!(["b", null]));
    fixture.run("topic create $T-new --pool main --partitions 2").expect(4);
    fixture.run("topic create $T-x --pool other --partitions 2").expect(3);
    let refused = fixture.run("topic create $T-x --pool main --partitions 2 --replication 2").expect(5);
    assert_contains(&refused.stderr, "b: excluded: has too few brokers");
    fixture.run("topic create $T-x --pool main --partitions 2 --standby").expect(5);
    assert!(
        fixture.target().partitions(&fixture.expand("$T-x")).is_err(),
        "nothing is created without its standby"
    );

    assert_contains(&fixture.run("topic set $T --standby").expect(0).stderr, "b: chosen");
    assert_eq!(entry(&fixture, "$T"), json!(["a", "b"]));
    fixture.done("cluster set a --max-replicas 100000");
    fixture.done("topic create $T-x --pool main --partitions 2 --standby");
    assert!([json!(["a", "b"]), json!(["b", "a"])].contains(&entry(&fixture, "$T-x")));
}

#[test]
fn a_full_cluster_is_reported_and_a_dead_one_is_unknown() {
    let fixture = pool_with_a_full_cluster();
    fixture.done("group add $T --topic $T");
    fixture.done("produce $T x --count 600");
    let rows = fixture.run("pool show main -o json").expect(0).json();
    assert_eq!(
        json!([rows[0]["topics"], rows[0]["headroom"], rows[1]["maxReplicas"]]),
        json!([1, 0.0, 1_000_000])
    );
    assert!(rows[0]["peakRate"].as_f64().unwrap() > 0.0, "{rows}");
    assert_found(&fixture.run("doctor --cluster a -o json").json(), "warning", "cluster a", "has a load of");
    let watch = |rule| fixture.operator.run(&["watch", "--once", "--rule", rule]);
    assert_contains(&watch("load(*) > 80").expect(22).stdout, "firing: load(a) > 80");
    watch("load(b) > 80").expect(0);

    let _dead = fixture.disconnect("b");
    let rows = fixture.run("pool show --wait 3s -o json").expect(8).json();
    assert!(rows[1]["headroom"].is_null() && rows[1]["problem"].is_string(), "{rows}");
    let refused = fixture.run("topic create $T-new --pool main --partitions 1 --wait 3s").expect(5);
    assert_contains(&refused.stderr, "b: excluded: its load is unknown");
    assert_contains(
        &fixture.run("pool rebalance main --wait 3s").expect(8).stderr,
        "cluster set b --no-pool",
    );
}

/// The second record is older than the first, and several hours have none.
#[test]
fn the_peak_rate_is_that_of_the_busiest_hour() {
    let cluster = KafkaCluster::start(1).unwrap();
    let fixture = Deployment::empty();
    fixture.done(&format!("cluster add a --bootstrap {} --pool main", cluster.bootstrap()));
    fixture.done("topic create $T --cluster a --partitions 1 --register");
    let builder =
        Zms::builder().zookeeper(&fixture.operator.registry).without_snapshot().without_statistics();
    let zms = block_on(builder.connect()).unwrap();
    let now_ms = i64::try_from(UNIX_EPOCH.elapsed().unwrap().as_millis()).unwrap();
    for (minutes_ago, count) in [(1230, 1), (1350, 1), (630, 3600), (570, 7200), (90, 3600)] {
        let messages = (0..count).map(|_| Message::new("paid").timestamp_ms(now_ms - minutes_ago * 60_000));
        assert!(
            block_on(zms.send_batch(&fixture.expand("$T"), messages.collect())).iter().all(Result::is_ok)
        );
    }
    block_on(zms.close(TIMEOUT)).unwrap();
    assert_eq!(fixture.run("pool show main -o json").expect(0).json()[0]["peakRate"], 2.0);
}

/// The shared brokers create missing topics.
#[test]
fn a_plan_gives_a_shared_reason_to_keep_copies_once() {
    let fixture = pool_with_a_full_cluster();
    fixture.done("topic create $T-2 --cluster a --partitions 1 --register");
    let plan = fixture.run("pool rebalance main --retire --plan --wait 60s").expect(5).stdout;
    assert_contains(&plan, &fixture.expand("$T, $T-2 are kept on a: "));
    assert_eq!(plan.matches("create missing topics").count(), 1, "{plan}");
}

#[test]
fn a_file_forms_a_pool_and_leaves_its_topics_to_it() {
    let fixture = Deployment::empty();
    let [a, b] = [Shared::get().a(), Shared::get().b()].map(KafkaCluster::direct_bootstrap);
    let file = |a_limit: u32| {
        fixture.expand(&format!(
            "[clusters.a]\nbootstrap = '{a}'\npool = 'main'\nmax_replicas = {a_limit}\n\
             [clusters.b]\nbootstrap = '{b}'\npool = 'main'\nmax_replicas = 1000000\n\
             [topics.$T]\npool = 'main'\npartitions = 2\nstandby = true\n\
             [groups.$T]\ntopics = ['$T']\n"
        ))
    };
    let apply = |file: &str, flags: &[&str]| fixture.operator.feed(&[&["apply", "-"], flags].concat(), file);
    assert_contains(
        &apply(&file(1), &["--plan"]).expect(5).stdout,
        "no cluster of pool main can take the topic",
    );
    assert_contains(&apply(&file(1), &["--plan", "--no-broker-checks"]).expect(0).stdout, "is an example");
    assert_contains(&apply(&file(100_000), &[]).expect(0).stdout, ": chosen");
    let placed = entry(&fixture, "$T");
    assert!([json!(["a", "b"]), json!(["b", "a"])].contains(&placed), "{placed}");
    apply(&file(100_000), &["--plan", "--exit-code"]).expect(0);
    let both = file(1).replace("partitions", "cluster = 'a'\npartitions");
    assert_contains(&apply(&both, &[]).expect(21).stdout, "either a cluster or a pool");

    let exported = fixture.done("export");
    assert_contains(&exported, "pool = \"main\"\nmax_replicas = 100000\n");
    apply(&exported, &["--plan", "--exit-code"]).expect(0);
    let extra = r#"extra = '{"placementPool":"main","placementMaxReplicas":"100000"}'"#;
    let of_last_release = exported.replace("pool = \"main\"\nmax_replicas = 100000\n", &format!("{extra}\n"));
    apply(&of_last_release, &["--plan", "--exit-code"]).expect(0);
}

#[test]
fn a_pool_has_one_engine_and_survives_a_rewrite_by_the_console() {
    let fixture = Deployment::empty();
    let bootstrap = Shared::get().a().direct_bootstrap();
    fixture
        .done(&format!("cluster add a --bootstrap {bootstrap} --format properties --pool main --max-rate 7"));
    let mixed = fixture.run(&format!("cluster add r --broker rocketmq --bootstrap {bootstrap} --pool main"));
    assert_contains(&mixed.expect(5).stderr, "one kind of broker");
    fixture.run("cluster set a --pool a/b").expect(2);

    fixture.operator.with_registry(async |registry| {
        let version = registry.read("/zms/cluster/a").await.unwrap().unwrap().version;
        let rewritten = format!("bootAddr={bootstrap}\nbrokerType=kafka\nserverIps=");
        registry.set("/zms/cluster/a", rewritten.into(), version).await.unwrap();
    });
    let settings = || {
        let shown = fixture.run("cluster show a -o json").expect(0).json();
        json!([shown["pool"], shown["maxRate"]])
    };
    assert_eq!(settings(), json!(["main", 7]));
    fixture.done("cluster convert a --format json");
    fixture.done("cluster set a --max-rate 0");
    assert_eq!(settings(), json!(["main", null]));
    fixture.done("cluster set a --no-pool");
    assert_eq!(settings(), json!([null, null]));
}
