//! Preflight checks of the clients and topics that only the brokers know.

use std::time::Duration;

use rdkafka::{
    Offset, TopicPartitionList,
    consumer::{BaseConsumer, CommitMode, Consumer},
    producer::{BaseRecord, DefaultProducerContext, Producer, ThreadedProducer},
};
use serde_json::Value;
use zms_integration_tests::{
    cli::{Operator, QUICK_ARGS, Repeating, assert_found},
    kafka::client_with,
    services::{KafkaCluster, Shared},
    wait::{TIMEOUT, await_that},
};
use zms_sdk::{Outcome, Zms};

/// The JSON output of `topic migrate --to b --plan`.
pub(super) struct Plan(pub(super) Value);

impl Plan {
    pub(super) fn of(operator: &Operator, topic: &str, flags: &[&str]) -> Self {
        let ended = operator
            .run(&[&["topic", "migrate", topic, "--to", "b", "--plan", "-o", "json"], flags].concat());
        let plan = ended.json();
        assert_eq!(ended.code, if plan["canBegin"] == true { 0 } else { 5 }, "{ended:?}");
        Self(plan)
    }

    pub(super) fn find(&self, name: &str, status: &str, words: &str) -> Option<&Value> {
        self.0["checks"].as_array().unwrap().iter().find(|check| {
            check["name"] == name
                && check["status"] == status
                && check["detail"].as_str().unwrap().contains(words)
        })
    }

    #[track_caller]
    pub(super) fn expect(&self, name: &str, status: &str, words: &str) -> &Value {
        let Some(check) = self.find(name, status, words) else {
            panic!("no {status} of {name} with {words:?}: {:#}", self.0["checks"])
        };
        check
    }

    #[track_caller]
    pub(super) fn expect_no_block(&self) {
        assert_eq!(self.0["canBegin"], true, "{:#}", self.0["refusals"]);
    }
}

fn plain_member(cluster: &KafkaCluster, topic: &str, properties: &[(&str, &str)]) -> Repeating {
    let consumer: BaseConsumer = client_with(cluster, properties).create().unwrap();
    consumer.subscribe(&[topic]).unwrap();
    await_that("the consumer has partitions", || {
        consumer.poll(Duration::from_millis(50));
        consumer.assignment().unwrap().count() > 0
    });
    Repeating::every(Duration::from_millis(50), move || drop(consumer.poll(Duration::ZERO)))
}

fn send(producer: &ThreadedProducer<DefaultProducerContext>, topic: &str) {
    producer.send(BaseRecord::<(), _>::to(topic).payload("value")).unwrap();
    producer.flush(TIMEOUT).unwrap();
}

/// Runs a test with the current Kafka and with Kafka 2.2.1 as cluster a. The topic has a registered group of
/// the same name.
fn on_each_source(test: impl Fn(&Operator, &KafkaCluster, &str)) {
    for source in [Shared::get().a(), Shared::oldest()] {
        let operator = Operator::new();
        for (name, cluster) in [("a", source), ("b", Shared::get().b())] {
            operator.done(&["cluster", "add", name, "--bootstrap", &cluster.bootstrap()]);
        }
        test(&operator, source, &operator.topic_and_group("1"));
    }
}

#[test]
fn an_unregistered_group_blocks_and_doctor_reports_it_once_stranded() {
    on_each_source(|operator, source, topic| {
        operator.done(&["group", "remove", topic]);
        let group = Shared::unique("plain");
        let _consumer = plain_member(source, topic, &[("group.id", &group)]);
        let plan = Plan::of(operator, topic, &[]);
        let flag = plan.expect("consumers", "block", &group)["overrideFlag"].as_str().unwrap();
        let report = operator.run(&["doctor", "--to", "b", "-o", "json"]).expect(20).json();
        assert_found(&report, "error", &format!("topic {topic}"), &group);
        operator.run(&["cluster", "drain", "a", "--to", "b", "--plan"]).expect(5);

        let migrate = [&["topic", "migrate", topic, "--to", "b"], &QUICK_ARGS[..]].concat();
        assert!(operator.run(&migrate).expect(5).stderr.contains(flag));
        Plan::of(operator, topic, &[flag]).expect("target-topic", "pass", "will be created");
        let migrated = operator.run(&[&migrate[..], &[flag]].concat()).expect(0);
        assert!(
            migrated.stdout.contains(&format!("plain group {group} is ready to restart")),
            "{migrated:?}"
        );
        for scope in [&[][..], &["--topic", topic]] {
            let report = operator.json(&[&["doctor", "-o", "json"], scope].concat());
            assert_found(&report, "warning", &format!("group {group}"), "is ready to restart");
        }
    });
}

#[test]
fn plain_members_and_manually_assigned_consumers_block() {
    on_each_source(|operator, source, topic| {
        operator.feed(&["produce", topic], "one\n").expect(0);
        let _member = plain_member(source, topic, &[("group.id", topic)]);
        let group = Shared::unique("manual");
        let manual: BaseConsumer = client_with(source, &[("group.id", &group)]).create().unwrap();
        let mut partitions = TopicPartitionList::new();
        partitions.add_partition_offset(topic, 0, Offset::Beginning).unwrap();
        manual.assign(&partitions).unwrap();
        manual.poll(TIMEOUT).unwrap().unwrap();
        manual.commit_consumer_state(CommitMode::Sync).unwrap();

        let plan = Plan::of(operator, topic, &[]);
        plan.expect(
            "consumers",
            "block",
            &format!("group {topic} has members without a registration (rdkafka"),
        );
        plan.expect("consumers", "block", &format!("group {group} has current offsets"));
    });
}

#[test]
fn a_consumer_protocol_group_blocks_until_it_stops_and_target_contents_warn() {
    let (operator, shared) = (Operator::with_clusters(), Shared::get());
    let (topic, group) = (operator.topic_and_group("1"), Shared::unique("next"));
    operator.feed(&["produce", &topic], "one\n").expect(0);
    let protocol = ("group.protocol", "consumer");
    let consumer = plain_member(
        shared.a(),
        &topic,
        &[("group.id", &group), protocol, ("auto.offset.reset", "earliest")],
    );
    shared.b().create_topic(&topic, 1).unwrap();
    send(&client_with(shared.b(), &[]).create().unwrap(), &topic);
    let _on_target = plain_member(shared.b(), &topic, &[("group.id", &topic), protocol]);
    Plan::of(&operator, &topic, &[]).expect("consumers", "block", &group);

    drop(consumer);
    Plan::of(&operator, &topic, &[]).expect("target-owner", "block", "nothing shows that it is ours");
    operator.done(&["topic", "set", &topic, "--adopt", "b"]);
    let plan = Plan::of(&operator, &topic, &[]);
    plan.expect_no_block();
    plan.expect("consumers", "warn", &group);
    plan.expect("target-contents", "warn", "already has records");
    plan.expect("target-contents", "warn", "already has members");
}

#[test]
fn sdk_clients_never_block() {
    on_each_source(|operator, _, topic| {
        let (broadcast, standalone) = (format!("{topic}-all"), format!("{topic}-alone"));
        operator.done(&["group", "add", &broadcast, "--topic", topic, "--broadcast"]);
        operator.feed(&["produce", topic], "one\n").expect(0);
        let member = operator.background(&["consume", topic]);
        let runtime = tokio::runtime::Runtime::new().unwrap();
        let (zms, _subscriptions) = runtime.block_on(async {
            let zms =
                Zms::builder().zookeeper(&operator.registry).without_snapshot().connect().await.unwrap();
            let mut subscriptions = Vec::new();
            for reader in
                [zms.subscribe(&broadcast).instance_id("1"), zms.standalone(topic).positions_as(&standalone)]
            {
                subscriptions.push(reader.handle(|_| async { Outcome::Done }).await.unwrap());
            }
            (zms, subscriptions)
        });
        await_that("the standalone reader has committed", || {
            operator.done(&["doctor", "-o", "json"]).contains(&standalone)
        });
        await_that("the member has committed", || {
            operator.json(&["group", "lag", topic, "-o", "json"])[0]["committed"] == 1
        });
        drop(member);
        await_that("the registration has expired", || {
            !operator.done(&["clients", "--group", topic]).contains("zmsctl")
        });

        let plan = Plan::of(operator, topic, &[]);
        plan.expect_no_block();
        plan.expect("producers", "warn", "harmless if the writer has exited");
        plan.expect("transactions", "pass", "");
        plan.expect("replicas", "pass", "");
        plan.expect("rights", "pass", "");
        assert!(!plan.0.to_string().contains(&format!("{broadcast}.1")), "{:#}", plan.0);
        runtime.block_on(zms.close(TIMEOUT)).unwrap();
    });
}

#[test]
fn a_producer_that_sends_every_three_seconds_blocks() {
    on_each_source(|operator, source, topic| {
        Plan::of(operator, topic, &[]).expect("producers", "pass", "");
        let (producer, name) = (client_with(source, &[]).create().unwrap(), topic.to_owned());
        let _producer = Repeating::every(Duration::from_secs(3), move || send(&producer, &name));
        let effect =
            if source.id() == Shared::oldest().id() { "never consumed" } else { "Message size too large" };
        // On a busy machine a send can be late, and the plan then only warns.
        await_that("the producer blocks the plan", || {
            let plan = Plan::of(operator, topic, &[]);
            assert_eq!(plan.find("producers", "pass", ""), None);
            plan.find("producers", "block", effect).is_some()
        });
        Plan::of(operator, topic, &["--accept-stranded-producers"]).expect_no_block();
    });
}

#[test]
fn an_accepted_producer_does_not_prevent_the_cutover() {
    let operator = Operator::with_clusters();
    let topic = operator.topic_and_group("1");
    operator.done(&["group", "remove", &topic]);
    let (producer, name): (ThreadedProducer<DefaultProducerContext>, _) =
        (client_with(Shared::get().a(), &[]).create().unwrap(), topic.clone());
    let _producer = Repeating::every(Duration::from_millis(10), move || {
        producer.send(BaseRecord::<(), _>::to(&name).payload("value")).unwrap();
    });
    let migrate = ["topic", "migrate", &topic, "--to", "b", "--accept-stranded-producers", "-o", "json"];
    assert_eq!(operator.json(&[&migrate[..], &QUICK_ARGS].concat())["ending"]["moved"], "b");
}

#[test]
fn a_java_consumer_that_lost_its_registration_only_warns() {
    on_each_source(|operator, source, topic| {
        let client_id = format!("{topic}--127.0.0.1--7");
        let _consumer = plain_member(source, topic, &[("group.id", topic), ("client.id", &client_id)]);
        let plan = Plan::of(operator, topic, &["--legacy"]);
        plan.expect("consumers", "warn", &client_id);
        plan.expect_no_block();
    });
}

#[test]
fn an_open_transaction_blocks_and_a_committed_one_warns() {
    on_each_source(|operator, source, topic| {
        let producer: ThreadedProducer<_> =
            client_with(source, &[("transactional.id", topic)]).create().unwrap();
        producer.init_transactions(TIMEOUT).unwrap();
        producer.begin_transaction().unwrap();
        send(&producer, topic);
        Plan::of(operator, topic, &[]).expect("transactions", "block", "is open on a");
        producer.commit_transaction(TIMEOUT).unwrap();
        await_that("the marker is written", || Plan::of(operator, topic, &[]).0["canBegin"] == true);
        Plan::of(operator, topic, &[]).expect("transactions", "warn", "transactional producer");
    });
}

#[test]
fn a_drain_that_leaves_unregistered_topics_fails_unless_accepted() {
    on_each_source(|operator, source, topic| {
        operator.done(&["group", "remove", topic]);
        let stray = Shared::unique("stray");
        source.create_topic(&stray, 1).unwrap();
        let _consumer = plain_member(source, &stray, &[("group.id", &stray)]);
        let drain = [&["cluster", "drain", "a", "--to", "b", "--verbose"], &QUICK_ARGS[..]].concat();
        let plan = operator.done(&[&drain[..], &["--plan"]].concat());
        assert!(plan.contains(&stray) && plan.contains("zmsctl cluster import a"), "{plan}");
        assert!(operator.run(&drain).expect(32).stdout.contains(&stray));

        let report = operator.json(&[&drain[..], &["--accept-unregistered-topics", "-o", "json"]].concat());
        let has =
            |kind: &str, name: &str| report["unregistered"][kind].as_array().unwrap().contains(&name.into());
        assert!(has("topics", &stray) && has("groups", &stray), "{report}");
        assert!(!has("topics", topic) && !has("topics", "__consumer_offsets"), "{report}");
        let report = operator.json(&["doctor", "--cluster", "a", "-o", "json"]);
        assert!(report.to_string().contains("zmsctl cluster import a"), "{report}");
        for kind in ["topic", "group"] {
            assert_found(&report, "note", &format!("{kind} {stray}"), "is not in the registry");
        }
        operator.done(&["topic", "add", &stray, "--cluster", "a"]);
        Plan::of(operator, &stray, &[]).expect("consumers", "block", &stray);
    });
}
