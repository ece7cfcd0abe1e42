//! `zmsctl` and the quickstart on `RocketMQ`.

use std::path::Path;

use zms_integration_tests::{
    child,
    cli::{Operator, assert_contains},
    documents::scripts,
    services::{RocketMqCluster, RocketMqVersion},
};

use crate::site::{Site, on_each_version, prepare, shared};

#[test]
fn the_manual_commands_and_the_unchanged_quickstart_work() {
    on_each_version(|version| {
        let operator = Operator::new();
        let script = scripts("docs/rocketmq.md").into_iter().find(|it| it.contains("cluster add r")).unwrap();
        let lines: Vec<_> = script.lines().filter(|line| line.starts_with("zmsctl ")).collect();
        let mut shell = operator.shell(&lines.join("\n"));
        let ended = child::run(shell.env("ZMS_ROCKETMQ", shared(version).bootstrap())).expect(0);
        assert_eq!(ended.stderr, "", "{ended:?}");

        let quickstart = zms_integration_tests::programs::built("quickstart");
        let mut service = operator.program(quickstart.to_str().unwrap());
        let state = Path::new(env!("CARGO_TARGET_TMPDIR")).join("rocketmq-quickstart");
        let ran = child::run(service.env("ZMS_STATE_DIR", state)).expect(0);
        assert_contains(&ran.stdout, "stored on cluster r");
        assert_contains(&ran.stdout, "handled \"paid\"");
    });
}

#[test]
fn messages_and_offsets_are_managed_as_on_kafka() {
    on_each_version(|version| {
        let site = Site::on(shared(version));
        let (name, run) = (&site.name, |line: String| site.operator.run_line(&line).expect(0));
        let lag = || {
            let rows = run(format!("group lag {name} -o json")).json();
            rows.as_array().unwrap().iter().map(|row| row["lag"].as_i64().unwrap()).sum::<i64>()
        };
        run(format!("produce {name} hello --key 42 --header trace=7f --count 5"));
        assert_eq!(lag(), 5);
        let tailed = run(format!("topic tail {name} --from earliest --max 5 -o json")).json_lines();
        assert!(tailed.iter().all(|it| it["key"] == "42" && it["payload"] == "hello"), "{tailed:?}");
        assert_eq!(run(format!("consume {name} --max 3")).stdout.lines().count(), 3);
        assert_eq!(lag(), 2);
        assert_contains(&run("top --once".to_owned()).stdout, name);
        run(format!("group reset-offsets {name} --to earliest"));
        assert_eq!(lag(), 5);
        run(format!("group reset-offsets {name} --to latest"));
        assert_eq!(run(format!("verify --topic {name} --group {name} -o json")).json()["verdict"], "clean");
        assert_eq!(run(format!("group list {name} -o json")).json()[0]["lag"], 0);
        assert!(run(format!("topic list {name} -o json")).json()[0]["partitions"].as_i64() > Some(0));
        assert_contains(&run(format!("topic show {name}")).stdout, "partitions");
        let findings = run(format!("doctor --topic {name} -o json")).json();
        assert_eq!(findings["errors"], 0, "{findings}");
    });
}

#[test]
fn import_registers_topics_and_groups_and_no_internal_ones() {
    on_each_version(|version| {
        let site = Site::on(shared(version));
        let letters = format!("dlq.{}", site.name);
        site.create(&letters, 1);
        site.operator.done(&["verify", "--topic", &site.name, "--group", &site.name, "--count", "10"]);

        let operator = Operator::new();
        operator.done(&[
            "cluster",
            "add",
            "r",
            "--broker",
            "rocketmq",
            "--bootstrap",
            &shared(version).bootstrap(),
        ]);
        let plan = operator.run_line("cluster import r --plan").stdout;
        for internal in
            ["TBW102", "%RETRY%", "TOOLS_CONSUMER", "broker-a", "rmq_sys", "DefaultCluster", "RMQ_SYS"]
        {
            assert!(
                !plan.lines().any(|line| line.contains(internal) && !line.contains("internal")),
                "{internal}: {plan}"
            );
        }
        operator.done(&["cluster", "import", "r", "--match", &format!("*{}", site.name)]);
        assert_eq!(operator.json(&["topic", "show", &letters, "-o", "json"])["cluster"], "r");
        assert_eq!(operator.json(&["group", "show", &site.name, "-o", "json"])["topic"], *site.name);
    });
}

#[test]
fn bad_input_gets_a_clear_error() {
    prepare();
    let cluster = shared(RocketMqVersion::tested()[0]);
    let site = Site::on(cluster);
    let fails = |line: &str, words: &str| {
        let ended = site.operator.run_line(line);
        assert!(ended.code != 0 && ended.stderr.contains(words), "{line}: {ended:?}");
    };
    fails("topic create t --cluster r --partitions 1 --config retention.ms=1", "no settings for one topic");
    fails("topic create t --cluster r --partitions 1 --replication 3", "slaves determine");
    fails(&format!("topic create {} --cluster r --partitions 1", "t".repeat(128)), "at most 127");
    fails(&format!("produce {} x --header h={}", site.name, "v".repeat(40_000)), "headers exceed");
    fails(&format!("topic grow {} --partitions 3", site.name), "partitions");
    site.operator.done(&["group", "add", &"g".repeat(121), "--topic", &site.name]);
    assert_contains(&site.operator.run_line("doctor").expect(20).stdout, "at most 120");

    let servers = format!("{0},{0}", cluster.bootstrap());
    let added = site
        .operator
        .run_line(&format!("cluster add j --broker rocketmq --bootstrap {servers} --format properties"));
    added.expect(0);
    assert_eq!(
        site.operator.json(&["cluster", "show", "j", "-o", "json"])["bootstrap"],
        servers.replace(',', ";")
    );
}

#[test]
fn requests_are_signed_with_the_access_key() {
    const SECRET: &str = "secret-hunter2";
    on_each_version(|version| {
        if version == RocketMqVersion::V4_1 {
            return;
        }
        let cluster = RocketMqCluster::builder(version).access_key("billing", SECRET).start().unwrap();
        let operator = Operator::new();
        let run = |secret: &str, line: &str| {
            let mut command = operator.command(&line.split(' ').collect::<Vec<_>>());
            let ended = child::run(command.env("ROCKETMQ_SECRET", secret).env("RUST_LOG", "zms_sdk=trace"));
            assert!(!format!("{ended:?}").contains("hunter2"), "{ended:?}");
            ended
        };
        let key = "--property sasl.username=billing --property sasl.password=${env:ROCKETMQ_SECRET}";
        run(SECRET, &format!("cluster add r --broker rocketmq --bootstrap {} {key}", cluster.bootstrap()))
            .expect(0);
        run(SECRET, "topic create smoke --cluster r --partitions 2 --register --wait 60s").expect(0);
        run(SECRET, "group add smoke --topic smoke").expect(0);
        assert_eq!(
            run(SECRET, "verify --topic smoke --group smoke -o json").expect(0).json()["verdict"],
            "clean"
        );
        for line in ["produce smoke x", "consume smoke --max 1 --timeout 20s", "group lag smoke", "doctor"] {
            let denied = run("wrong-hunter2", line);
            assert!(
                denied.code != 0 && format!("{denied:?}").contains("sasl.password"),
                "{line}: {denied:?}"
            );
        }
    });
}

#[test]
fn a_topic_that_the_brokers_use_is_not_deleted() {
    on_each_version(|version| {
        let site = Site::on(shared(version));
        for topic in ["SELF_TEST_TOPIC", "DefaultCluster"] {
            site.operator.done(&["topic", "add", topic, "--cluster", "r"]);
            let refused =
                site.operator.run_line(&format!("topic delete {topic} --plan --wait 60s")).expect(5);
            assert_contains(&refused.stdout, &format!("use {topic} themselves"));
        }
    });
}
