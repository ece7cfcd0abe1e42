//! `topic create`, and the global options.

use zms_integration_tests::{
    child,
    cli::{Background, Operator, cluster_a},
    services::Shared,
    wait::await_that,
};

use zms_sdk::TopicName;

#[test]
fn a_topic_is_created_on_the_cluster_and_registered_once() {
    let operator = Operator::with_clusters();
    let name = Shared::unique("created");
    let create = ["topic", "create", &name, "--cluster", "a", "--partitions", "3"];
    let settings = ["--config", "retention.ms=60000", "--register", "--output", "json"];
    let created = operator.json(&[&create[..], &settings].concat());
    assert_eq!((&created["cluster"], &created["registeredOn"]), (&"a".into(), &"a".into()));
    assert_eq!(operator.json(&["topic", "show", &name, "-o", "json"])["cluster"], "a");

    let topic = TopicName::new(&name).unwrap();
    let limit = std::time::Duration::from_secs(30);
    assert_eq!(cluster_a().topic(&topic, limit).unwrap().unwrap().partitions, 3);
    assert_eq!(cluster_a().topic_settings(&topic, limit).unwrap()["retention.ms"], "60000");

    let again = operator.run(&create).expect(4);
    assert!(again.stderr.contains("already exists on cluster a, with 3 partitions"), "{again:?}");
    // Creating it on a migration's target leaves its entry unchanged.
    let elsewhere = ["topic", "create", &name, "--cluster", "b", "--partitions", "3"];
    operator.run(&[&elsewhere[..], &["--register"]].concat()).expect(5);
    let created = operator.json(&[&elsewhere[..], &["-o", "json"]].concat());
    assert_eq!((&created["cluster"], &created["registeredOn"]), (&"b".into(), &"a".into()));
}

#[test]
fn a_topic_that_cannot_be_created_is_refused_with_the_reason() {
    let operator = Operator::with_clusters();
    let name = Shared::unique("refused");
    let create =
        |more: &[&str]| operator.run(&[&["topic", "create", &name, "--partitions", "1"], more].concat());
    assert!(create(&[]).expect(2).stderr.contains("--cluster"));
    create(&["--cluster", "nowhere"]).expect(3);
    let refused = create(&["--cluster", "a", "--replication", "9"]).expect(5);
    assert!(refused.stderr.contains("InvalidReplicationFactor"), "{refused:?}");
    assert!(create(&["--cluster", "a", "--config", "no.such=1"]).expect(5).stderr.contains("InvalidConfig"));
    operator.done(&["cluster", "add", "dead", "--bootstrap", "127.0.0.1:9"]);
    create(&["--cluster", "dead", "--wait", "5s", "--register"]).expect(8);
    operator.run(&["topic", "show", &name]).expect(3);
}

#[test]
fn cluster_add_records_the_cluster_id() {
    let operator = Operator::new();
    let (bootstrap, id) = (Shared::get().a().bootstrap(), Shared::get().a().id().to_owned());
    let add = |name: &str, more: &[&str]| {
        operator
            .run(&[&["cluster", "add", name, "--bootstrap", &bootstrap, "-o", "json"], more].concat())
            .expect(0)
    };
    let id_of = |name: &str| operator.json(&["cluster", "show", name, "-o", "json"])["clusterId"].clone();
    assert_eq!(add("asked", &[]).json()["clusterId"], *id);
    assert_eq!(id_of("asked"), *id);
    assert_eq!(add("given", &["--kafka-id", "other"]).json()["clusterId"], "other");
    assert!(add("unasked", &["--no-kafka-id"]).json()["clusterId"].is_null());
    let silent =
        operator.run(&["cluster", "add", "silent", "--bootstrap", "127.0.0.1:9", "--wait", "5s"]).expect(0);
    assert!(
        silent.stderr.contains("without a Kafka id") && silent.stderr.contains("doctor --cluster silent"),
        "{silent:?}"
    );
    assert!(id_of("silent").is_null());
}

#[test]
fn a_manual_switch_prints_the_next_steps() {
    let operator = Operator::with_clusters();
    operator.run_line("topic add orders --cluster a").expect(0);
    operator.run_line("group add billing --topic orders").expect(0);
    operator.run_line("group add audit --topic orders").expect(0);
    let moved =
        operator.run(&["topic", "set", "orders", "--cluster", "b", "--force", "-o", "json"]).expect(0);
    assert_eq!(moved.json()["cluster"], "b");
    for group in ["audit", "billing"] {
        let next = format!("group {group} still reads from a; next: zmsctl group set {group} --cluster b");
        assert!(moved.stderr.contains(&next), "{moved:?}");
    }
    let followed = operator.run(&["group", "set", "audit", "--cluster", "b"]).expect(0);
    assert!(followed.stderr.contains("then read from b"), "{followed:?}");
    let again = operator.run(&["topic", "set", "orders", "--cluster", "b"]).expect(0);
    assert!(
        !again.stderr.contains("audit") && again.stderr.contains("billing still reads from a"),
        "{again:?}"
    );
}

#[test]
fn many_topics_are_changed_by_one_command() {
    let operator = Operator::with_clusters();
    operator.run_line("topic add orders --cluster a").expect(0);
    operator.run_line("topic add refunds --cluster a").expect(0);
    operator.run_line("group add billing --topic orders").expect(0);
    let set = ["topic", "set", "orders", "nowhere", "refunds", "--cluster", "b", "-o", "json"];
    let rows = operator.run(&set).expect(5).json();
    assert!(rows[0]["problem"].as_str().unwrap().contains("in use by group billing"), "{rows}");
    assert!(rows[1]["problem"].as_str().unwrap().contains("not in the registry"), "{rows}");
    assert_eq!((&rows[2]["name"], &rows[2]["cluster"]), (&"refunds".into(), &"b".into()));
    let done = operator.run(&["topic", "set", "orders", "refunds", "--producer", "linger=0.02s"]).expect(0);
    assert_eq!(done.stdout.matches("linger=20").count(), 2, "{done:?}");
}

#[test]
fn a_credential_is_used_and_never_shown() {
    let operator = Operator::with_clusters();
    operator.done(&["cluster", "list", "--zk-auth", "svc:hunter2"]);
    for arguments in [&["cluster", "list", "--zk-auth", "hunter2"][..], &["produce", "--zk-auth", "hunter2"]]
    {
        let ended = operator.run(arguments).expect(2);
        assert!(!format!("{ended:?}").contains("hunter2"), "{ended:?}");
    }
    let mut help = operator.command(&["cluster", "list", "--help"]);
    let help = child::run(help.env("ZMS_ZK_AUTH", "svc:hunter2"));
    assert!(help.stdout.contains("ZMS_ZK_AUTH") && !help.stdout.contains("hunter2"), "{help:?}");
}

#[test]
fn group_lag_is_shown_by_partition() {
    let operator = Operator::with_clusters();
    let name = operator.topic_and_group("2");
    operator.feed(&["produce", &name], "one\ntwo\nthree\n").expect(0);
    let lag = || operator.json(&["group", "lag", &name, "-o", "json"]);
    let sum = |of: &serde_json::Value, field: &str| -> i64 {
        of.as_array().unwrap().iter().filter_map(|row| row[field].as_i64()).sum()
    };
    let behind = lag();
    assert_eq!((behind.as_array().unwrap().len(), sum(&behind, "lag")), (2, 3), "{behind}");
    assert!(behind[0]["committed"].is_null() && behind[0]["member"].is_null());
    operator.done(&["consume", &name, "--max", "3"]);
    let done = lag();
    assert_eq!((sum(&done, "lag"), sum(&done, "committed")), (0, 3), "{done}");

    let member = operator.background(&["consume", &name]);
    let mut held = serde_json::Value::Null;
    await_that("the consumer has all partitions", || {
        held = lag();
        held.as_array().unwrap().iter().all(|row| row["clientId"] == "zmsctl")
    });
    assert!(held[1]["member"].as_str().is_some_and(|id| id.starts_with("zmsctl")), "{held}");
    member.stop().expect(0);
}

#[test]
fn offsets_are_reset_only_while_the_group_is_empty() {
    let operator = Operator::with_clusters();
    let name = operator.topic_and_group("1");
    operator.feed(&["produce", &name], "one\ntwo\nthree\n").expect(0);
    operator.done(&["consume", &name, "--max", "3"]);
    let reset = |to: &str, more: &[&str]| {
        let arguments = [&["group", "reset-offsets", &name, "--to", to, "-o", "json"], more].concat();
        let rows = operator.json(&arguments);
        (rows[0]["committed"].as_i64().unwrap(), rows[0]["reset"].as_i64().unwrap())
    };
    assert_eq!(reset("earliest", &["--dry-run"]), (3, 0));
    assert_eq!(reset("earliest", &[]), (3, 0));
    assert_eq!(reset("latest", &[]), (0, 3));
    assert_eq!(reset("1", &["--partition", "0"]), (3, 1));
    for (to, advice) in [
        ("4", "beyond the end offset 3"),
        ("1714564800000", "--to timestamp:1714564800000)"),
        ("1714564800", "--to timestamp:1714564800000)"),
        ("2100-01-01", "2100-01-01T00:00:00Z is in the future"),
    ] {
        let refused = operator.run(&["group", "reset-offsets", &name, "--to", to]).expect(5);
        assert!(refused.stderr.contains(advice), "{refused:?}");
    }
    assert_eq!(reset("3", &["--dry-run"]), (1, 3));
    assert_eq!(reset("2000-01-01T00:00:00Z", &["--dry-run"]), (1, 0));
    let now = humantime::format_rfc3339(std::time::SystemTime::now()).to_string();
    assert_eq!(reset(&now, &["--dry-run"]), (1, 3));
    operator.run(&["group", "reset-offsets", &name, "--to", "1", "--partition", "7"]).expect(3);
    let behind = operator.done(&["consume", &name, "--max", "2"]);
    assert!(behind.contains("two") && behind.contains("three") && !behind.contains("one"), "{behind}");

    let member = operator.background(&["consume", &name]);
    await_that("the consumer has joined", || {
        !operator.json(&["group", "lag", &name, "-o", "json"])[0]["member"].is_null()
    });
    let refused = operator.run(&["group", "reset-offsets", &name, "--to", "earliest"]).expect(5);
    assert!(refused.stderr.contains("has members on cluster a: zmsctl (127.0.0.1)"), "{refused:?}");
    member.stop().expect(0);
}

#[test]
fn znodes_are_writable_only_by_their_creator_by_default() {
    let operator = Operator::new();
    let known = |arguments: &[&str]| child::run(operator.command(arguments).env("ZMS_ZK_AUTH", "ops:s3cret"));
    for (name, acl) in [("guarded", None), ("shared", Some("open")), ("hidden", Some("auth::cdrwa"))] {
        let mut arguments = vec!["cluster", "add", name, "--bootstrap", "127.0.0.1:9", "--no-kafka-id"];
        arguments.extend(acl.into_iter().flat_map(|acl| ["--acl", acl]));
        known(&arguments).expect(0);
    }
    let change = |name| ["cluster", "set", name, "--force", "--bootstrap", "127.0.0.1:10"];
    operator.done(&["cluster", "show", "guarded"]);
    let refused = operator.run(&change("guarded")).expect(5);
    assert!(refused.stderr.contains("/zms/cluster/guarded"), "{refused:?}");
    operator.done(&change("shared"));
    operator.run(&["cluster", "show", "hidden"]).expect(5);
    known(&change("hidden")).expect(0);
    known(&change("guarded")).expect(0);
    // A topic that this identity cannot change does not affect the others.
    known(&["topic", "add", "theirs", "--cluster", "shared"]).expect(0);
    operator.run(&["topic", "add", "ours", "--cluster", "shared"]).expect(5);
    known(&["topic", "add", "ours", "--cluster", "shared", "--acl", "open"]).expect(0);
    let set = ["topic", "set", "theirs", "ours", "--producer", "linger=20ms", "-o", "json"];
    let rows = operator.run(&set).expect(5).json();
    assert!(rows[0]["problem"].as_str().unwrap().contains("/zms/topic/theirs"), "{rows}");
    assert_eq!(rows[1]["producer"]["linger"], "20ms");
    let wrong = operator.run(&["cluster", "list", "--acl", "everybody"]).expect(2);
    assert!(wrong.stderr.contains("scheme:id:permissions"), "{wrong:?}");
}

#[test]
fn removing_a_misspelt_setting_warns() {
    let operator = Operator::with_clusters();
    operator.done(&["topic", "add", "t", "--cluster", "a", "--producer", "linger=20ms"]);
    let unset = |name| operator.run(&["topic", "set", "t", "--unset-producer", name]).expect(0).stderr;
    assert!(unset("lingr").contains("lingr is not set"));
    assert_eq!(unset("linger"), "");
}

#[test]
fn commands_that_only_read_create_no_topic() {
    let operator = Operator::with_clusters();
    let (absent, present) = (Shared::unique("absent"), operator.topic_and_group("1"));
    operator.done(&["topic", "add", &absent, "--cluster", "a"]);
    operator.done(&["group", "add", &absent, "--topic", &absent]);
    let commands = [
        "doctor".to_owned(),
        "top --once".to_owned(),
        "cluster drain a --to b --plan".to_owned(),
        format!("topic migrate {present} --to b --plan"),
        format!("group lag {absent}"),
        format!("group lag {present} --cluster b"),
        format!("group reset-offsets {absent} --to 2024-05-01 --dry-run"),
        format!("watch --once --every 1s --rule lag({absent})>0"),
        format!("consume {absent} --timeout 1s"),
    ];
    let start = |command: String| {
        operator.background(&command.split(' ').chain(["--wait", "5s"]).collect::<Vec<_>>())
    };
    for ended in commands.map(start).map(Background::wait) {
        assert_ne!(ended.code, 2, "{ended:?}");
    }
    // Each would fail if the topic existed.
    for (topic, cluster) in [(&absent, "a"), (&absent, "b"), (&present, "b")] {
        operator.done(&["topic", "create", topic, "--cluster", cluster, "--partitions", "1"]);
    }
}
