//! Entries that Java clients must be able to use.

use serde_json::Value;
use zms_integration_tests::{
    cli::{Exited, Operator, assert_found},
    java::{RunningService, ZmsConsole, ZmsService},
    services::Shared,
    wait::await_that,
};
use zms_sdk_client::registry::port::{Registry, Right};

const AS_OPS: &str = "export ZMS_ZK_AUTH=ops:secret;";

/// A Java producer and a Java consumer of one topic.
struct JavaClients {
    producer: RunningService,
    consumer: RunningService,
}

impl JavaClients {
    fn start(operator: &Operator, name: &str) -> Self {
        let consumer = ZmsService::consumer(&operator.registry, name).start();
        Self { producer: ZmsService::producer(&operator.registry, name).rate(20).start(), consumer }
    }

    fn await_traffic_on(&self, cluster: &str) {
        await_that("Java sends", || self.producer.acknowledged().iter().any(|it| it.cluster == cluster));
        await_that("Java consumes", || self.consumer.handled().iter().any(|it| it.cluster == cluster));
    }
}

fn data(operator: &Operator, path: &str) -> String {
    let node = operator.with_registry(async |registry| registry.read(path).await.unwrap().unwrap());
    String::from_utf8(node.data.to_vec()).unwrap()
}

/// Returns the remedies of a plan's results with this name and status.
fn remedies(plan: &Exited, name: &str, status: &str) -> Vec<String> {
    let plan = plan.json();
    let checks =
        plan["checks"].as_array().unwrap().iter().filter(|it| it["name"] == name && it["status"] == status);
    checks.map(|check| check["remedy"].as_str().unwrap().to_owned()).collect()
}

fn doctor(operator: &Operator, code: i32) -> Value {
    operator.run(&["doctor", "-o", "json"]).expect(code).json()
}

#[test]
fn java_uses_default_entries_and_is_never_routed_to_a_json_cluster() {
    let operator = Operator::new();
    operator.create_nodes(&[("/zms", "")]);
    let console = ZmsConsole::new(&operator.registry);
    console.save_cluster("a", &Shared::get().a().bootstrap());
    let name = operator.topic_and_group("1");
    let java = JavaClients::start(&operator, &name);
    java.await_traffic_on("a");

    // The console finds every key, and unrelated edits restart no client.
    let group = format!("/zms/consumergroup/{name}");
    let members = || operator.with_registry(async |registry| registry.children(&group).await.unwrap());
    let (written, registered) = (data(&operator, &group), members());
    console.move_group(&name, "a");
    assert_eq!(data(&operator, &group), written);
    operator.done(&["group", "set", &name, "--consumer", "sessionTimeout=10s"]);

    let b = Shared::get().b().bootstrap();
    let added = operator.paste(&format!(
        "zmsctl cluster add b --bootstrap {b} --format json --property socket.timeout.ms=9000"
    ));
    assert!(added.expect(0).stderr.contains("cannot use cluster b"));
    operator.done(&["topic", "create", &name, "--cluster", "b", "--partitions", "1"]);
    for line in [
        "topic add other --cluster b --format properties",
        "topic set $N --cluster b --force",
        "topic set $N --gate-addresses 192.0.2.1 --gate-cluster b",
        "group set $N --cluster b --force",
        "topic migrate $N --to b --legacy",
        "topic migrate $N --to b --legacy --mode forced",
        "cluster drain a --to b --legacy",
    ] {
        let Exited { code, stdout, stderr } = operator.paste(&format!("N={name}; zmsctl {line}"));
        let output = stdout + &stderr;
        assert!(code != 0 && output.contains("cannot use cluster b"), "{line}: {output}");
    }
    for (kind, name) in [("cluster", "a"), ("topic", &name), ("group", &name)] {
        operator.run(&[kind, "convert", name, "--format", "json"]).expect(5);
    }
    assert_found(&doctor(&operator, 0), "warning", "cluster b", "its entry is JSON");
    console.save_topic("misplaced", "b");
    assert_found(&doctor(&operator, 20), "error", "topic misplaced", "cannot use cluster b");
    assert_eq!(members(), registered);

    let plan = ["topic", "migrate", &name, "--to", "b", "--legacy", "--plan", "-o", "json"];
    let mut expected = operator.json(&["cluster", "show", "b", "-o", "json"]);
    operator.paste(&remedies(&operator.run(&plan).expect(5), "java-format", "block")[0]).expect(0);
    expected["format"] = "properties".into();
    assert_eq!(operator.json(&["cluster", "show", "b", "-o", "json"]), expected);
    operator.done(&plan);
    for kind in ["topic", "group"] {
        operator.done(&[kind, "set", &name, "--cluster", "b", "--force"]);
    }
    java.await_traffic_on("b");
}

#[test]
fn released_mixed_formats_without_java_only_cause_warnings() {
    let operator = Operator::new();
    operator.done(&["cluster", "add", "b", "--bootstrap", &Shared::get().b().bootstrap()]);
    operator.create_nodes(&[(
        "/zms/cluster/a",
        &format!("brokerType=kafka\nbootAddr={}", Shared::get().a().bootstrap()),
    )]);
    let name = operator.topic_and_group("1");
    let plan = ["topic", "migrate", &name, "--to", "b", "--plan", "-o", "json"];
    assert_eq!(remedies(&operator.run(&plan).expect(0), "java-format", "warn").len(), 1);
    operator.run(&[&plan[..], &["--legacy"]].concat()).expect(5);
    let moved = operator.run(&["topic", "set", &name, "--cluster", "b", "--force"]).expect(0);
    assert!(moved.stderr.contains("cannot use cluster b"), "{moved:?}");
    assert_eq!(operator.json(&["topic", "add", "other", "--cluster", "b", "-o", "json"])["format"], "json");
}

#[test]
fn null_values_are_read_and_invalid_values_can_be_replaced() {
    let operator = Operator::new();
    let bootstrap = Shared::get().a().bootstrap();
    operator.done(&["cluster", "add", "a", "--bootstrap", &bootstrap, "--format", "properties"]);
    let topic = operator.topic_and_group("1");
    let released = format!("bindingTopic={topic}\nclusterName=a\ntype=consumergroup\nconsumeFrom=earliest");
    operator.create_nodes(&[("/zms/consumergroup/old", &released)]);
    ZmsConsole::new(&operator.registry).move_group("old", "a");
    assert!(data(&operator, "/zms/consumergroup/old").contains("broadcast=null"));
    assert_eq!(operator.json(&["group", "show", "old", "-o", "json"])["broadcast"], false);
    operator.done(&["group", "convert", "old", "--format", "properties"]);
    assert!(!data(&operator, "/zms/consumergroup/old").contains("null"));

    let invalid = format!("{released}\nbroadcast=maybe\nsuspend=yes\nowner=x");
    operator.create_nodes(&[("/zms/consumergroup/bad", &invalid)]);
    operator.run(&["group", "set", "bad", "--broadcast", "false"]).expect(7);
    assert_eq!(data(&operator, "/zms/consumergroup/bad"), invalid);
    operator.done(&["group", "set", "bad", "--broadcast", "false", "--suspend", "false"]);
    assert_eq!(
        data(&operator, "/zms/consumergroup/bad"),
        format!("{released}\nbroadcast=false\nsuspend=false\nowner=x")
    );

    for (path, invalid, repair) in [
        (
            "consumergroup/list",
            "clusterName=a\nbindingTopic=x,y",
            &*format!("group set list --topic {topic}"),
        ),
        ("topic/gated", "clusterName=a\ngatedCluster=b c", "topic set gated --no-gate"),
        ("topic/unplaced", "type=topic", "topic set unplaced --cluster a"),
        (
            "cluster/c",
            r#"{"schema":1,"bootstrap":"127.0.0.1:1","properties":{"x":[]}}"#,
            "cluster set c --unset-property x",
        ),
    ] {
        let path = format!("/zms/{path}");
        operator.create_nodes(&[(&path, invalid)]);
        let ended = operator.paste(&format!("zmsctl {repair}")).expect(0);
        let repaired = data(&operator, &path);
        assert!(
            repaired != invalid && !format!("{repaired} {ended:?}").contains("__invalid"),
            "{repaired}: {ended:?}"
        );
    }
}

#[test]
fn java_follows_a_route_change_under_acls() {
    let (operator, name) = (Operator::new(), Shared::unique("guarded"));
    let ops = |line: &str| operator.paste(&format!("{AS_OPS} N={name}; {line}"));
    for (cluster, kafka) in [("a", Shared::get().a()), ("b", Shared::get().b())] {
        ops(&format!("zmsctl cluster add {cluster} --bootstrap {} --format properties", kafka.bootstrap()))
            .expect(0);
        ops(&format!("zmsctl topic create $N --cluster {cluster} --partitions 1")).expect(0);
    }
    let added = ops("zmsctl topic add $N --cluster a").expect(0);
    assert!(added.stderr.contains("does not let ZMS's console write"), "{added:?}");
    // The default of version 0.1.0.
    ops("zmsctl group add $N --topic $N --acl auth::cdrwa,world:anyone:cr").expect(0);
    let java = JavaClients::start(&operator, &name);
    java.await_traffic_on("a");

    assert_found(&doctor(&operator, 20), "error", &format!("group {name}"), "delete their registrations");
    ops("zmsctl group set $N --consume-from latest").expect(5);
    let plan = "zmsctl topic migrate $N --to b --legacy --plan -o json";
    let remedies = remedies(&ops(plan).expect(5), "java-access", "block");
    assert_eq!(remedies, [format!("zmsctl group allow-java {name}")]);
    operator.paste(&remedies[0]).expect(5);
    ops(&remedies[0]).expect(0);
    ops(plan).expect(0);

    let console = ZmsConsole::new(&operator.registry);
    assert!(console.run("edit", &["topic", &name, "clusterName=b"]).unwrap_err().contains("NoAuth"));
    ops("zmsctl topic set $N --cluster b --force && zmsctl group allow-java $N --console").expect(0);
    console.move_group(&name, "b");
    java.await_traffic_on("b");

    ops("zmsctl topic add json --cluster a --format json").expect(0);
    let (read, register) = (&[Right::Read][..], &[Right::Read, Right::Create][..]);
    for (path, granted) in [("/zms/topic/json", register), ("/zms/topic", read), ("/zms/cluster/a", read)] {
        let rights = operator.with_registry(async |registry| registry.anonymous_rights(path).await.unwrap());
        assert_eq!(rights.unwrap().granted, granted, "{path}");
    }
}
