//! Exports and applies files on an in-memory registry. The target `commands` has the cases with brokers.

use std::{
    collections::BTreeMap,
    sync::atomic::{AtomicUsize, Ordering},
};

use clap::Parser;
use serde_json::{Value, json};
use zms_sdk_client::registry::{MemoryRegistry, port::Registry};

use super::{Plan, RegistryFile};
use crate::{
    cli::Cli,
    context::{Context, Output},
};

/// A migration of `orders` from a to b that has fenced a.
const MIGRATED: &str = r#"{"schema":1,"id":"m1","phase":"idle","from":"a","to":"b","closed":{"from":true,"prev":{"a":"5000"}},"new":1}"#;
const RUNNING: &str = r#"{"schema":1,"id":"m2","phase":"prepare","from":"a","to":"b"}"#;

#[derive(Default)]
struct Operator(MemoryRegistry);

struct Exited {
    code: u8,
    text: String,
    json: Value,
}

impl Operator {
    /// Has the clusters a and b, the topic orders on a, and its group billing.
    async fn populated() -> Self {
        let operator = Self::default();
        let file = "[clusters.a]\nbootstrap = 'a:9092'\n[clusters.b]\nbootstrap = 'b:9092'\n\
                    [topics.orders]\ncluster = 'a'\n[groups.billing]\ntopics = ['orders']";
        operator.apply(file, "").await.expect(0);
        operator
    }

    async fn run(&self, line: &str) -> Exited {
        let cli = Cli::try_parse_from(["zmsctl"].into_iter().chain(line.split_whitespace())).unwrap();
        let view = Box::pin(cli.command.run(&Context::memory(&self.0, cli.output))).await.unwrap();
        let (text, json) = (view.render(Output::Table), view.render(Output::Json).parse().unwrap());
        Exited { code: view.outcome().map_or_else(|error| error.code().into(), |()| 0), text, json }
    }

    async fn export(&self) -> String {
        self.run("export").await.expect(0).text
    }

    async fn apply(&self, file: impl AsRef<[u8]>, flags: &str) -> Exited {
        static NEXT: AtomicUsize = AtomicUsize::new(0);
        let name = format!("zmsctl-{}-{}.toml", std::process::id(), NEXT.fetch_add(1, Ordering::Relaxed));
        let path = std::env::temp_dir().join(name);
        std::fs::write(&path, file).unwrap();
        let exited = self.run(&format!("apply {} --no-broker-checks {flags}", path.display())).await;
        std::fs::remove_file(path).unwrap();
        exited
    }

    async fn put(&self, path: &str, data: &str) {
        let data = data.to_owned().into();
        match self.0.read(path).await.unwrap() {
            Some(node) => drop(self.0.set(path, data, node.version).await.unwrap()),
            None => self.0.create(path, data).await.unwrap(),
        }
    }

    /// The version and data of every node.
    async fn nodes(&self) -> BTreeMap<String, (i32, String)> {
        let (mut nodes, mut paths) = (BTreeMap::new(), vec!["/zms".to_owned()]);
        while let Some(path) = paths.pop() {
            let Some(node) = self.0.read(&path).await.unwrap() else { continue };
            let children = self.0.children(&path).await.unwrap().unwrap();
            paths.extend(children.iter().map(|name| format!("{path}/{name}")));
            nodes.insert(path, (node.version, String::from_utf8(node.data.to_vec()).unwrap()));
        }
        nodes
    }

    async fn data(&self, path: &str) -> String {
        self.nodes().await.remove(path).expect(path).1
    }

    /// Applies a file that must have this exit code and message, and must write nothing.
    async fn refuses(&self, file: impl AsRef<[u8]>, code: u8, words: &str) -> Exited {
        let before = self.nodes().await;
        self.apply(&file, "--plan").await.expect(code);
        let exited = self.apply(&file, "").await.expect(code);
        assert!(exited.text.contains(words), "no {words:?} in:\n{}", exited.text);
        assert_eq!(self.nodes().await, before);
        exited
    }
}

impl Exited {
    #[track_caller]
    fn expect(self, code: u8) -> Self {
        assert_eq!(self.code, code, "{}", self.text);
        self
    }
}

#[tokio::test]
async fn a_restore_gives_equivalent_entries_and_a_second_one_writes_nothing() {
    let original = Operator::default();
    for (path, data) in [
        (
            "/zms/cluster/a",
            "# east\nbootAddr=a:9092\nbrokerType=kafka\nserverIps=z:2181\nclusterId=X\nrack=\\u534e\u{9b}\"\nproperties.security.protocol=SSL",
        ),
        ("/zms/cluster/b", "bootAddr=b:9092\nbrokerType=kafka\nserverIps=null"),
        ("/zms/cluster/c", r#"{"schema":1,"bootstrap":"c:9092","properties":{"sasl.password":"${env:P}"}}"#),
        (
            "/zms/topic/orders",
            "clusterName=b\ntype=topic\nowner=shop\nstatisticsLogger=disk\nproducer.linger=20ms",
        ),
        (
            "/zms/topic/pay.v1",
            r#"{"schema":1,"cluster":"b","gate":{"addresses":["10.0.0.7"],"cluster":"c","by":"x"},"id":1.50}"#,
        ),
        ("/zms/topic/refunds", "{\"schema\":1,\"cluster\":\"b\",\"note\":\"\u{202e}'\"}"),
        ("/zms/topic/left", r#"{"schema":1,"cluster":"c"}"#),
        (
            "/zms/consumergroup/order \"service\"",
            "clusterName=b\nbindingTopic=orders\nbroadcast=null\nconsumeFrom=latest\nsuspend=true",
        ),
        (
            "/zms/consumergroup/all",
            r#"{"schema":1,"topic":"refunds,left","cluster":"b","topicClusters":{"left":"c"},"consumeFrom":"timestamp:1714521600000","consumer":{"fetch.min.bytes":7}}"#,
        ),
        ("/zms/migration/orders", MIGRATED),
        ("/zms/migration/orders/history", r#"{"schema":1,"moves":[]}"#),
        ("/zms/migration/orders/g-order \"service\"", r#"{"schema":1,"id":"m1"}"#),
        ("/zms/migration/removed", MIGRATED),
    ] {
        original.put(path, data).await;
    }
    let file = original.export().await;
    assert_eq!(crate::text::escape(&file), file);
    original.refuses(&file, 0, "0 added, 0 changed, 10 unchanged").await;

    let restored = Operator::default();
    assert_eq!(restored.apply(&file, "--plan").await.expect(0).json["entries"].as_array().unwrap().len(), 10);
    assert!(restored.nodes().await.is_empty());
    restored.apply(format!("\u{feff}{}", file.replace('\n', "\r\n")), "").await.expect(0);
    assert_eq!(restored.export().await, file);
    restored.refuses(&file, 0, "10 unchanged").await;
    for list in ["cluster list", "topic list --no-broker-checks", "group list --no-broker-checks"] {
        assert_eq!(restored.run(list).await.json, original.run(list).await.json);
    }
    for (path, part) in [
        ("/zms/cluster/a", "# east\n"),
        ("/zms/cluster/a", "\nrack=\\u534"),
        ("/zms/topic/orders", "\nowner=shop"),
        ("/zms/settings/topic/orders", "20ms"),
        ("/zms/topic/pay.v1", r#""by":"x"},"id":1.50"#),
        ("/zms/migration/orders", MIGRATED),
        ("/zms/migration/removed", MIGRATED),
        ("/zms/migration/orders/g-order \"service\"", "m1"),
    ] {
        let data = restored.data(path).await;
        assert!(data.contains(part), "{path}: {data}");
    }
}

#[tokio::test]
async fn only_the_entries_in_the_file_change() {
    let operator = Operator::populated().await;
    operator
        .put(
            "/zms/topic/orders",
            r#"{"schema":1,"cluster":"a","owner":"x","producer":{"profile":"throughput"}}"#,
        )
        .await;
    let (file, mut before) =
        ("[topics.orders]\ncluster = 'a'\nproducer.linger.ms = 5", operator.nodes().await);
    let plan = operator.apply(file, "--plan").await.expect(0);
    let expected = "topic orders (line 1): to change\n  + producer.\"linger.ms\" = \"5\"\n  - producer.profile = \"throughput\"\n";
    assert!(plan.text.starts_with(expected), "{}", plan.text);
    assert_eq!(
        plan.json["entries"][0]["changes"][1],
        json!({ "key": "producer.profile", "from": "throughput", "to": null })
    );
    assert_eq!(operator.nodes().await, before);
    operator.apply(file, "").await.expect(0);
    let topic = operator.data("/zms/topic/orders").await;
    assert_eq!(topic, r#"{"schema":1,"cluster":"a","owner":"x","producer":{"linger.ms":"5"}}"#);
    let mut after = operator.nodes().await;
    for nodes in [&mut before, &mut after] {
        nodes.retain(|path, _| !path.starts_with("/zms/settings") && path != "/zms/topic/orders");
    }
    assert_eq!(after, before);
}

#[tokio::test]
async fn a_setting_that_decides_where_messages_go_is_not_removed_because_the_file_lacks_it() {
    let (topic, group) = ("[topics.orders]\ncluster = 'a'", "[groups.billing]\ntopics = ['orders']");
    let gate = "gate = { addresses = ['10.0.0.1'], cluster = 'b' }";
    for (table, setting, remedy) in [
        (topic, "producer.partitioner = 'fnv1a'", "`zmsctl topic set orders --unset-producer partitioner`"),
        (topic, gate, "`zmsctl topic set orders --no-gate`"),
        (group, gate, "`zmsctl group set billing --no-gate`"),
        (group, "broadcast = true", "`zmsctl group set billing --broadcast=false`"),
        (group, "suspend = true", "`zmsctl group set billing --suspend=false`"),
    ] {
        let operator = Operator::populated().await;
        operator.apply(format!("{table}\n{setting}"), "").await.expect(0);
        operator.refuses(table, 5, remedy).await;
    }
    let operator = Operator::populated().await;
    for broadcast in [true, false] {
        operator.apply(format!("{group}\nbroadcast = {broadcast}"), "").await.expect(0);
    }
}

#[tokio::test]
async fn a_bad_file_changes_nothing_and_names_the_line() {
    let operator = Operator::populated().await;
    for (rest, words) in [
        ("[topics.x\n", ":3: "),
        ("[topic.x]\ncluster = 'a'", ":3: unknown key topic"),
        ("[topics.good]\ncluster = 'a'", ":3: duplicate key"),
        ("cluster = 'b'", ":3: duplicate key"),
        ("partitions = 1\nconfig.a.b = 1\nconfig.'a.b' = 2", ":5: topic good: config.a.b: duplicate key"),
        ("partitons = 3", ":3: topic good: partitons: unknown key; did you mean partitions?"),
        ("partitions = 0", ":3: topic good: partitions: expected a number from 1"),
        ("replication = 3", ":1: topic good: partitions: this key is required"),
        (
            "[topics.x.v1]\ncluster = 'a'",
            ":4: topic x: v1.cluster: unknown key; put a name that contains a dot in quotes",
        ),
        ("[topics.'a b']\ncluster = 'a'", ":3: topic name \"a b\""),
        ("[topics.x]\n\ncluster = 'z'", ":5: topic x: cluster z is neither"),
        ("gate.addresses = ['10.0.0.1']\ngate.cluster = 'z'", ":4: topic good: cluster z is neither"),
        ("gate.cluster = 'b'\ngate.addresses = ['a;b']", ":4: topic good: gate: "),
        ("producer.profile = 'throughput'\nproducer.lingr = '5ms'", ":4: topic good: producer.lingr: "),
        ("producer.compression = 'lz4'\nproducer.linger = 'soon'", ":4: topic good: producer: "),
        ("extra = '{\"cluster\":\"b\"}'", ":3: topic good: extra: "),
        ("[groups.g]\ntopics = ['good', 'z']", ":4: group g: topic z is neither"),
        ("[groups.g]\ntopics = ['good', 'good']", ":4: group g: topics: expected one or more different"),
        (
            "[groups.g]\nformat = 'properties'\ntopics = ['good', 'orders']",
            ":5: group g: topics: an entry in ZMS's format",
        ),
        ("[groups.g]\ntopics = ['good']\nsuspend = 'yes'", ":5: group g: suspend: expected true or false"),
        ("[groups.g]\ntopics = ['good']\nconsumer.sessionTimeout = 'soon'", ":5: group g: consumer: "),
        ("[clusters.c]\nbootstrap = 'nonsense'", ":4: cluster c: bootstrap: "),
        (
            "[clusters.c]\nbootstrap = 'c:1'\nproperties.sasl.password = 'hunter2'",
            ":5: cluster c: properties.sasl.password: a secret",
        ),
        ("[clusters.c]\nproperties.sasl.password = hunter2", ":4: "),
        ("[migrations.good]\nrecord = '{'", ":4: migration good: record: "),
    ] {
        let exited = operator.refuses(format!("[topics.good]\ncluster = 'a'\n{rest}"), 21, words).await;
        assert!(!exited.text.contains("hunter2") && exited.json["ok"] == false, "{}", exited.text);
    }
    operator.refuses("", 21, ":1: the file is empty").await;
    operator.refuses("schema = 2", 21, ":1: this version of zmsctl reads schema 1").await;
    operator.refuses(b"schema = 1\n# \xff", 21, ":2: not UTF-8").await;
}

#[tokio::test]
async fn a_stale_file_does_not_route_anything_back() {
    let operator = Operator::populated().await;
    let stale = operator.export().await;
    operator.put("/zms/topic/orders", r#"{"schema":1,"cluster":"b"}"#).await;
    operator.put("/zms/consumergroup/billing", r#"{"schema":1,"topic":"orders","cluster":"b"}"#).await;
    operator.put("/zms/migration/orders", MIGRATED).await;
    let exited = operator.refuses(&stale, 5, "is on cluster b, but the file says a").await;
    assert!(exited.text.contains("reads orders from cluster b, but the file says a"), "{}", exited.text);
    let gate = "gate = { addresses = ['10.0.0.1'], cluster = 'a' }";
    for table in ["[topics.orders]\ncluster = 'b'", "[groups.billing]\ntopics = ['orders']"] {
        operator.refuses(format!("{table}\n{gate}"), 5, "a migration has taken orders from cluster a").await;
    }
    operator.run("group remove billing").await.expect(0);
    operator.refuses(&stale, 5, "would read orders from cluster a, but the topic is on b").await;
    operator.run("topic remove orders").await.expect(0);
    let exited = operator.refuses(&stale, 5, "a migration has taken orders from cluster a").await;
    assert!(exited.text.contains("needs topic orders, which is not added"), "{}", exited.text);
}

#[tokio::test]
async fn nothing_of_a_running_migration_is_touched_or_restored() {
    let operator = Operator::populated().await;
    operator.put("/zms/migration/orders", RUNNING).await;
    for file in [
        "[topics.orders]\ncluster = 'a'\nproducer.linger = 5",
        "[groups.billing]\ntopics = ['orders']\nsuspend = true",
        "[groups.audit]\ntopics = ['orders']",
        "[clusters.b]\nbootstrap = 'b2:9092'",
    ] {
        operator.refuses(file, 5, "orders is being migrated (migration m2, phase prepare)").await;
    }
    let file = operator.export().await;
    operator.refuses(&file, 0, "4 unchanged").await;
    let restored = Operator::default();
    let exited = restored.apply(&file, "").await.expect(5);
    assert!(exited.text.contains("was exported during migration m2"), "{}", exited.text);
    assert!(
        restored.nodes().await.keys().all(|path| "/zms/cluster/a /zms/cluster/b".contains(path.as_str()))
    );
}

#[tokio::test]
async fn edits_and_migrations_between_the_plan_and_the_writes_are_detected() {
    let operator = Operator::populated().await;
    operator.run("topic add moving --cluster a").await.expect(0);
    let file = ["added", "moving", "orders", "quiet"]
        .map(|name| format!("[topics.{name}]\ncluster = 'a'\nproducer.linger = 5\n"));
    let file = RegistryFile::parse(file.concat().as_bytes(), true).unwrap();
    let mut plan = Plan::new(&file, operator.0.shared(), None).await.unwrap();
    operator.run("topic add added --cluster b").await.expect(0);
    operator.run("topic set orders --producer linger=9").await.expect(0);
    operator.put("/zms/migration/moving", RUNNING).await;
    plan.carry_out(&Context::memory(&operator.0, Output::Table), |_, _| ()).await;
    let codes: Vec<_> =
        plan.steps.iter().map(|step| step.problem.as_ref().map(|it| u8::from(it.code))).collect();
    assert_eq!(codes, [Some(4), Some(5), Some(4), None]);
    let topics = operator.run("topic list --no-broker-checks").await.json;
    let lingers: Value =
        topics.as_array().unwrap().iter().map(|topic| topic["producer"]["linger"].clone()).collect();
    assert_eq!(lingers, json!([null, null, "9", "5"]));
}

#[tokio::test]
async fn plain_secrets_are_neither_exported_nor_erased() {
    let operator = Operator::default();
    let secrets =
        "properties.sasl.password=hunter2\nproperties.sasl.jaas.config=hunter3\nadminPassword=hunter4";
    operator
        .put("/zms/cluster/a", &format!("bootAddr=a:9092\nproperties.ssl.key.password=${{env:K}}\n{secrets}"))
        .await;
    let exported = operator.run("export").await.expect(0);
    let file = exported.text;
    assert!(!format!("{file}{}", exported.json).contains("hunter") && file.contains("${env:K}"), "{file}");
    assert!(file.contains(r#"omitted_secrets = ["sasl.jaas.config", "sasl.password", "extra"]"#), "{file}");
    operator.refuses(&file, 0, "1 unchanged").await;
    for file in [&file.replace("a:9092", "a2:9092"), "[clusters.a]\nbootstrap = 'a3:9092'"] {
        let exited = operator.apply(file, "").await.expect(0);
        assert!(exited.text.contains("1 changed") && !exited.text.contains("hunter"), "{}", exited.text);
        assert!(operator.data("/zms/cluster/a").await.contains(secrets));
    }

    let restored = Operator::default();
    let file = file.replace(r#""sasl.jaas.config", "#, "").replace(r#", "extra""#, "");
    restored.refuses(&file, 5, "the secret sasl.password was stored in plain text").await;
    restored.apply(file + "properties.'sasl.password' = '${env:P}'", "").await.expect(0);
    assert!(restored.data("/zms/cluster/a").await.contains("sasl.password=${env:P}"));
}

#[tokio::test]
async fn secrets_that_other_tools_stored_on_topics_and_groups_are_neither_exported_nor_erased() {
    let operator = Operator::populated().await;
    operator.put("/zms/topic/old", "clusterName=a\nproducer.sasl.password=hunter2").await;
    operator
        .put("/zms/consumergroup/old", "clusterName=a\nbindingTopic=old\nconsumer.sasl.password=hunter3")
        .await;
    let file = operator.run("export").await.expect(0).text;
    assert!(file.contains("[topics.old]") && !file.contains("hunter"), "{file}");
    operator.apply(file, "").await.expect(0);
    assert!(operator.data("/zms/topic/old").await.contains("hunter2"));
    assert!(operator.data("/zms/consumergroup/old").await.contains("hunter3"));
}

#[tokio::test]
async fn unreadable_entries_are_saved_and_reported() {
    let operator = Operator::populated().await;
    operator.put("/zms/consumergroup/java", "clusterName=a\nbindingTopic=orders,refunds").await;
    operator.put("/zms/cluster/broken", r#"{"schema":1,"properties":{"sasl.password":"hunter2""#).await;
    let exported = operator.run("export").await.expect(7);
    let saved = &exported.json["unreadable"];
    assert_eq!(saved["/zms/consumergroup/java"]["data"], "clusterName=a\nbindingTopic=orders,refunds");
    assert!(saved["/zms/cluster/broken"]["problem"].is_string() && !exported.text.contains("hunter2"));
    let restored = Operator::default();
    let exited = restored.apply(&exported.text, "").await.expect(7);
    assert!(exited.text.contains("4 added, 0 changed, 0 unchanged, 2 not applied"), "{}", exited.text);
    operator.refuses("[groups.java]\ntopics = ['orders']", 7, "bindingTopic").await;
}

#[tokio::test]
async fn a_format_or_a_cluster_id_is_not_replaced() {
    let operator = Operator::populated().await;
    operator.run("cluster set a --kafka-id X").await.expect(0);
    operator.refuses("[clusters.a]\nbootstrap = 'b:9092'\ncluster_id = 'Y'", 5, "cluster id").await;
    operator
        .refuses("[topics.orders]\ncluster = 'a'\nformat = 'properties'", 5, "zmsctl topic convert orders")
        .await;
    operator.refuses("[clusters.a]\nbootstrap = 'a:9092'", 0, "1 unchanged").await;
}

#[tokio::test]
async fn a_plan_reports_drift_by_its_exit_code_on_request() {
    let operator = Operator::populated().await;
    let file = operator.export().await;
    operator.apply(&file, "--plan --exit-code").await.expect(0);
    operator.run("topic set orders --producer linger=20ms").await.expect(0);
    let before = operator.nodes().await;
    operator.apply(&file, "--plan").await.expect(0);
    let drifted = operator.apply(&file, "--plan --exit-code").await.expect(23);
    assert_eq!((&drifted.json["ok"], &drifted.json["entries"][0]["name"]), (&json!(false), &json!("orders")));
    operator.apply("[topics.new]\ncluster = 'a'", "--plan --exit-code").await.expect(23);
    operator.apply("[topics.orders]\ncluster = 'b'", "--plan --exit-code").await.expect(5);
    assert_eq!(operator.nodes().await, before);
}
