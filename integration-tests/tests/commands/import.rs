//! `zmsctl cluster import`, on topics and groups that plain Kafka clients have made.

use std::{
    io::{Read, Write},
    net::TcpStream,
    time::{Duration, Instant},
};

use rdkafka::{
    Offset, TopicPartitionList,
    admin::{AdminOptions, NewTopic, TopicReplication},
    consumer::{CommitMode, Consumer as _},
    producer::{FutureProducer, FutureRecord},
};
use serde_json::{Value, json};
use zms_integration_tests::{
    cli::{Operator, REQUEST_TIMEOUT, admin, assert_contains, block_on, client},
    deployment::Deployment,
    documents::scripts,
    kafka::consumer,
    services::{KafkaCluster, Shared},
    wait::await_that,
};

/// Commits offset 1 of partition 0, without joining the group.
fn commit(cluster: &KafkaCluster, group: &str, topics: &[&str]) {
    let (consumer, mut offsets) = (consumer(cluster, group), TopicPartitionList::new());
    for topic in topics {
        offsets.add_partition_offset(topic, 0, Offset::Offset(1)).unwrap();
    }
    await_that("the offsets are committed", || consumer.commit(&offsets, CommitMode::Sync).is_ok());
}

/// Joins a group with Kafka Connect's protocol type, which no client library offers.
fn join_as_connect_worker(cluster: &KafkaCluster, group: &str) {
    let string = |text: &str| [&i16::try_from(text.len()).unwrap().to_be_bytes(), text.as_bytes()].concat();
    let int = |number: i32| number.to_be_bytes().to_vec();
    // JoinGroup, version 2, with one protocol that has no metadata.
    let header = [vec![0, 11, 0, 2], int(1), string("test")].concat();
    let (timeouts, protocols) =
        ([int(120_000), int(120_000)].concat(), [int(1), string("default"), int(0)].concat());
    let request = [header, string(group), timeouts, string(""), string("connect"), protocols].concat();
    await_that("the worker has joined", || {
        let mut stream = TcpStream::connect(cluster.direct_bootstrap()).unwrap();
        stream.set_read_timeout(Some(REQUEST_TIMEOUT)).unwrap();
        stream.write_all(&[int(request.len().try_into().unwrap()), request.clone()].concat()).unwrap();
        // The size, the correlation id, the throttle time and the error code.
        let mut response = [0; 14];
        stream.read_exact(&mut response).unwrap();
        response[12..] == [0, 0]
    });
}

fn names(list: &Value) -> Vec<&str> {
    list.as_array().unwrap().iter().map(|it| it.get("name").unwrap_or(it).as_str().unwrap()).collect()
}

#[track_caller]
fn assert_left_out(report: &Value, kind: &str, name: &str, words: &str) {
    let found = report[kind]["leftOut"].as_array().unwrap().iter().find(|it| it["name"] == name);
    assert_contains(
        found.unwrap_or_else(|| panic!("{name} is not left out: {report:#}"))["reason"].as_str().unwrap(),
        words,
    );
}

fn imports_topics_and_groups(cluster: &KafkaCluster) {
    let fixture = Deployment::between(Operator::new(), cluster, Shared::get().b());
    let name = |text: &str| fixture.expand(text);
    fixture.done(&format!("cluster add a --bootstrap {}", cluster.direct_bootstrap()));
    fixture.done(&format!("cluster add b --bootstrap {}", fixture.target().direct_bootstrap()));
    let [orders, refunds, taken, other] = ["$T.orders", "$T.refunds", "$T.taken", "other-$T"].map(name);
    for topic in [&orders, &refunds, &taken, &other, &name("__$T.state")] {
        cluster.create_topic(topic, 1).unwrap();
    }
    cluster.create_topic_with(&name("$T.closed"), 1, &[("max.message.bytes", "0")]).unwrap();
    assert_contains(
        &fixture.run("topic add $T.taken --cluster b").expect(0).stderr,
        "does not exist on cluster b",
    );
    let producer: FutureProducer = client(cluster).create().unwrap();
    for payload in ["handled", "pending"] {
        block_on(producer.send(FutureRecord::<(), _>::to(&orders).payload(payload), REQUEST_TIMEOUT))
            .unwrap();
    }
    for (group, topics) in [
        ("$T billing", &[&*orders][..]),
        ("$T-both", &[&orders, &refunds]),
        ("$T/slash", &[&orders]),
        ("$T 🚚", &[&orders]),
        ("$T-partly", &[&orders, &other]),
        ("$T-stranded", &[&taken]),
        ("$T-unrelated", &[&other]),
        ("zms-copy-$T.orders", &[&orders]),
    ] {
        commit(cluster, &name(group), topics);
    }
    let (live, idle) = (consumer(cluster, &name("$T.live")), consumer(cluster, &name("$T.idle")));
    for member in [&live, &idle] {
        member.subscribe(&[&refunds]).unwrap();
    }
    join_as_connect_worker(cluster, &name("$T.connect"));
    for member in [&live, &idle] {
        await_that("the member has its partition", || {
            member.poll(Duration::from_millis(50));
            member.assignment().unwrap().count() == 1
        });
    }
    drop(idle);

    let import = |flags: &str| {
        fixture.run(&format!("cluster import a --match $T.* --match __* -o json {flags}")).expect(0).json()
    };
    let (before, mut plan) = (fixture.done("export"), import("--plan"));
    let both = name("$T-both");
    assert_left_out(&import("--plan --format properties"), "groups", &both, "ZMS's format holds one topic");
    assert_eq!(fixture.done("export"), before);
    let report = import("");
    assert_eq!(names(&report["topics"]["added"]), [&orders, &refunds]);
    let expected = json!([
        { "name": name("$T billing"), "topics": [orders] },
        { "name": both, "topics": [orders, refunds] },
        { "name": name("$T.live"), "topics": [refunds] },
    ]);
    assert_eq!((&report["groups"]["added"], plan["groups"]["added"].take()), (&expected, expected.clone()));
    for (kind, left_out, words) in [
        ("topics", "__consumer_offsets", "internal"),
        ("topics", "__$T.state", "internal"),
        ("topics", "$T.taken", "registered on cluster b"),
        ("topics", "$T.closed", "write fence"),
        ("groups", "$T/slash", "no '/'"),
        ("groups", "$T 🚚", "no emoji"),
        ("groups", "$T-partly", &format!("not imported: {other}")),
        ("groups", "$T-stranded", &format!("not imported: {taken}")),
        ("groups", "zms-copy-$T.orders", "helper group"),
        ("groups", "$T.connect", "not a consumer group (protocol type connect)"),
        ("groups", "$T.idle", "neither offsets nor assigned members"),
    ] {
        assert_left_out(&report, kind, &name(left_out), words);
    }
    assert!(!report.to_string().contains(&name("$T-unrelated")), "{report:#}");

    let (imported, again) = (fixture.done("export"), import(""));
    assert_eq!((&again["topics"]["added"], &again["groups"]["added"]), (&json!([]), &json!([])));
    assert_eq!(names(&again["groups"]["alreadyRegistered"]), names(&expected));
    assert_eq!(fixture.done("export"), imported);
    let consumed = fixture.operator.done(&["consume", &name("$T billing"), "--max", "1"]);
    assert!(consumed.contains("pending") && !consumed.contains("handled"), "{consumed}");

    fixture.run("cluster import a --match $T.nothing").expect(3);
    let misspelt = fixture.run("topic add $T.ordrs --cluster a").expect(0);
    assert_contains(&misspelt.stderr, &format!("does not exist on cluster a (did you mean {orders}?)"));
}

#[test]
fn topics_and_groups_are_imported_or_listed_with_a_reason() {
    imports_topics_and_groups(Shared::get().a());
}

#[test]
fn the_import_works_on_kafka_2_2() {
    imports_topics_and_groups(Shared::oldest());
}

#[test]
fn entries_get_the_format_of_their_cluster() {
    let (fixture, cluster) = (Deployment::empty(), Shared::get().a());
    fixture.done(&format!("cluster add a --format properties --bootstrap {}", cluster.bootstrap()));
    cluster.create_topic(&fixture.topic, 1).unwrap();
    commit(cluster, &fixture.topic, &[&fixture.topic]);
    let text = fixture.done("cluster import a --match $T");
    assert!(text.ends_with("1 group added, 0 already registered, 0 left out\n"), "{text}");
    assert_contains(&fixture.node("/zms/topic/$T").unwrap(), "clusterName=a\ntype=topic");
    assert_contains(&fixture.node("/zms/consumergroup/$T").unwrap(), &fixture.expand("bindingTopic=$T"));
}

#[test]
fn a_denied_topic_fails_the_import_and_an_acl_fence_is_recognised() {
    let (fixture, cluster) = (Deployment::empty(), Shared::authorized());
    fixture.operator.add_cluster_as(fixture.user(), "a", cluster);
    for topic in ["$T.open", "$T.denied", "$T.fenced"] {
        cluster.create_topic(&fixture.expand(topic), 1).unwrap();
    }
    for acl in [
        "allow $U Describe topic $T.*",
        "allow $U DescribeConfigs topic $T.open",
        "allow $U DescribeConfigs topic $T.fenced",
        "deny * Write topic $T.fenced",
        "allow $U Describe cluster kafka-cluster",
    ] {
        cluster.acls().add(&fixture.expand(acl));
    }
    commit(cluster, &fixture.expand("$T.group"), &[&fixture.expand("$T.open")]);
    let exited = fixture.run("cluster import a --match $T.* -o json").expect(5);
    let report = exited.json();
    assert_eq!(names(&report["topics"]["added"]), [fixture.expand("$T.open")]);
    assert_left_out(&report, "topics", &fixture.expand("$T.denied"), "AuthorizationFailed");
    assert_left_out(&report, "topics", &fixture.expand("$T.fenced"), "write fence");
    assert_left_out(&report, "groups", &fixture.expand("$T.group"), "AuthorizationFailed");
    assert_contains(&exited.stderr, "lists only the topics");
}

#[test]
#[ignore = "slow: ./dev test long"]
fn a_thousand_topics_are_imported_and_restored() {
    let (cluster, operator) = (KafkaCluster::start(1).unwrap(), Operator::new());
    let topics: Vec<_> = (0..1000).map(|number| format!("orders.{number:04}")).collect();
    let (client, options) = (admin(&cluster), AdminOptions::new().request_timeout(Some(4 * REQUEST_TIMEOUT)));
    for batch in topics.chunks(100) {
        let batch: Vec<_> =
            batch.iter().map(|name| NewTopic::new(name, 1, TopicReplication::Fixed(1))).collect();
        assert!(block_on(client.create_topics(&batch, &options)).unwrap().iter().all(Result::is_ok));
    }
    for topic in topics.iter().rev().step_by(20) {
        commit(&cluster, &format!("group-{topic}"), &[topic]);
    }
    operator.done(&["cluster", "add", "a", "--bootstrap", &cluster.bootstrap()]);
    let timed = |what: &str, run: &dyn Fn() -> String| {
        let started = Instant::now();
        let output = run();
        println!("{what}: {:.1?}", started.elapsed());
        output
    };
    let text = timed("import of 1,000 topics and 50 groups", &|| operator.done(&["cluster", "import", "a"]));
    assert_contains(&text, "1000 topics added, 0 already registered, 1 left out\n50 groups added");
    assert_eq!(names(&operator.json(&["topic", "list", "-o", "json"])), topics);
    let file = timed("export", &|| operator.done(&["export"]));
    let restored = Operator::new();
    timed("restore", &|| restored.feed(&["apply", "-"], &file).expect(0).stdout);
    assert_eq!(restored.done(&["export"]), file);

    let documented =
        scripts("docs/managing-topics.md").into_iter().find(|it| it.contains("cluster import")).unwrap();
    assert_contains(&operator.paste(&documented).expect(0).stdout, "0 topics added, 1000 already registered");
}

#[test]
fn a_topic_that_the_live_members_have_left_is_not_imported_for_their_group() {
    let cluster = Shared::get().a();
    let fixture = Deployment::of(Operator::with_clusters());
    let topics = ["$T.v1", "$T.v2"].map(|name| fixture.expand(name));
    for topic in &topics {
        cluster.create_topic(topic, 1).unwrap();
    }
    commit(cluster, &fixture.topic, &[&topics[0]]);
    let member = consumer(cluster, &fixture.topic);
    member.subscribe(&[&topics[1]]).unwrap();
    await_that("the member has its partition", || {
        member.poll(Duration::from_millis(50));
        member.assignment().unwrap().count() == 1
    });
    let warning = fixture.run("cluster import a --match $T.*").expect(0).stderr;
    drop(member);
    // The group has committed the offset after the first of these.
    fixture.done("produce $T.v1 left --count 51");
    fixture.done("produce $T.v2 current");
    assert!(!fixture.done("group show $T").contains(&topics[0]));
    assert_contains(&fixture.done("consume $T --max 1"), "current");

    fixture.paste(&warning).expect(0);
    assert_eq!(fixture.done("consume $T --max 50").matches("left").count(), 50);
}
