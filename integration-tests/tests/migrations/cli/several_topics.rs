//! A group on several topics: beside a plain Kafka consumer, in the commands, and through migrations.

use std::{
    collections::BTreeSet,
    sync::Arc,
    time::{Duration, UNIX_EPOCH},
};

use rdkafka::{
    admin::{AdminOptions, NewPartitions},
    consumer::{BaseConsumer, CommitMode, Consumer},
};
use zms_integration_tests::{
    cli::{QUICK, REQUEST_TIMEOUT, admin, assert_contains, assert_found, block_on, check, client},
    deployment::{Deployment, Load, LoadProducer, Pace, Workload},
    guarantees::Check,
    services::Shared,
    wait::await_that,
};
use zms_sdk::{
    Delivery, Subscriber, Subscription, Zms,
    migration::{MigrationOptions, TopicState},
};
use zms_sdk_operator::migration::{CoordinatorConfig, DrainOptions, Migrator};

/// A producer that never acknowledges a migration, which therefore stays in `prepare`.
const SILENT_PRODUCER: &str = "/zms/topic/$T-pay/10.0.0.1||silent||1||now||1";

/// The group `$T` on the topics `$T` and `$T-pay`.
struct Ledger {
    deployment: Deployment,
    topics: [String; 2],
    producer: Zms,
    workload: Workload,
    load: Load,
}

impl Ledger {
    fn new() -> Self {
        let deployment = Deployment::new(Shared::get().a(), Shared::get().b(), "");
        deployment.done("topic create $T-pay --cluster a --partitions 2 --register");
        deployment.done("group add $T --topic $T,$T-pay --consumer heartbeat.interval.ms=300");
        let topics = ["$T", "$T-pay"].map(|topic| deployment.expand(topic));
        let producer = connect(&deployment, "producer");
        let workload = Workload::named(&[&topics[0], &topics[1]], &topics[0], Check::CLEAN);
        let load =
            workload.load("ledger").partitions(2).pace(Pace::Sequential { pause: Duration::from_millis(10) });
        Self { deployment, topics, producer, workload, load }
    }

    /// Sends the next message to every partition.
    fn send(&self) {
        block_on(self.load.send_round(&self.producer));
    }

    fn subscribe(&self, instance: &str, options: impl FnOnce(Subscriber) -> Subscriber) -> Subscription {
        let subscriber = options(connect(&self.deployment, instance).subscribe(&self.topics[0]));
        block_on(self.workload.attach_blocking(subscriber))
    }

    /// Starts two instances, and a producer.
    fn under_load(&self) -> ([Subscription; 2], LoadProducer) {
        let instances = ["one", "two"].map(|instance| self.subscribe(instance, |subscriber| subscriber));
        await_that("both are ready", || instances.iter().all(|instance| instance.health().is_ready()));
        let load = block_on(self.load.start(&[&self.producer]));
        self.await_traffic();
        (instances, load)
    }

    /// Waits until every partition has had a message handled that was sent after this call.
    fn await_traffic(&self) {
        let now = i64::try_from(UNIX_EPOCH.elapsed().unwrap().as_millis()).unwrap();
        for (topic, partition) in self.topics.iter().flat_map(|topic| [(topic, 0), (topic, 1)]) {
            let is_new = |it: &Delivery| {
                it.topic().as_str() == topic && it.partition() == partition && it.timestamp_ms() > Some(now)
            };
            await_that("new messages are handled", || self.workload.recorder().count_where(is_new) > 0);
        }
    }

    fn assert_handled_once_in_order(&self) {
        block_on(self.workload.assert_handled_once());
    }

    fn clusters(&self) -> String {
        self.deployment.run("group show $T -o json").expect(0).json()["cluster"].as_str().unwrap().to_owned()
    }
}

fn connect(deployment: &Deployment, instance: &str) -> Zms {
    let builder = Zms::builder().zookeeper(&deployment.operator.registry).instance(instance);
    block_on(builder.without_snapshot().without_statistics().connect()).unwrap()
}

fn stop(subscription: &Subscription) {
    block_on(subscription.shutdown(REQUEST_TIMEOUT)).unwrap();
}

/// A plain consumer of both topics hands its group over to the SDK, which continues at the committed offsets.
fn roll_out(ledger: &Ledger, assignor: &str, options: impl FnOnce(Subscriber) -> Subscriber) -> Subscription {
    let [orders, payments] = &ledger.topics;
    let plain: BaseConsumer = client(Shared::get().a())
        .set("group.id", orders)
        .set("partition.assignment.strategy", assignor)
        .set("auto.offset.reset", "earliest")
        .set("enable.auto.commit", "false")
        .set("heartbeat.interval.ms", "300")
        .create()
        .unwrap();
    ledger.send();
    plain.subscribe(&[orders, payments]).unwrap();
    let poll = || {
        let Some(Ok(message)) = plain.poll(Duration::from_millis(20)) else { return };
        ledger.workload.handler().record_plain("a", &message);
        plain.commit_message(&message, CommitMode::Sync).unwrap();
    };
    let poll_until = |what: &str, condition: &dyn Fn() -> bool| {
        await_that(what, || {
            poll();
            condition()
        });
    };
    poll_until("the plain consumer has read both topics", &|| ledger.workload.handled().count() == 4);

    let subscription = ledger.subscribe("new", options);
    poll_until("both share the partitions", &|| {
        let (own, others) = (subscription.inspect().partitions, plain.assignment().unwrap().count());
        own.iter().map(|it| &it.topic).collect::<BTreeSet<_>>().len() == 2
            && others > 0
            && own.len() + others == 4
    });
    ledger.send();
    poll_until("both have read their partitions", &|| ledger.workload.handled().count() >= 8);
    drop(plain);
    ledger.send();
    ledger.assert_handled_once_in_order();
    subscription
}

#[test]
fn a_static_member_takes_over_from_a_plain_consumer_with_the_cooperative_assignor() {
    let ledger = Ledger::new();
    stop(&roll_out(&ledger, "cooperative-sticky", |subscriber| subscriber.instance_id("pod-0")));
}

#[test]
fn the_commands_cover_a_group_taken_over_from_a_plain_consumer_with_the_range_assignor() {
    let ledger = Ledger::new();
    let (deployment, payments) = (&ledger.deployment, ledger.topics[1].as_str());
    let subscription = roll_out(&ledger, "range", |subscriber| subscriber);
    let json = |line: &str| deployment.run(&format!("{line} -o json")).expect(0).json();
    assert_eq!(json("group list")[0]["topic"], ledger.topics.join(","));
    let lag = json("group lag $T");
    assert_eq!((&lag[3]["topic"], &lag[3]["clientId"]), (&payments.into(), &"new".into()), "{lag:#}");
    let findings = json("doctor --topic $T-pay")["findings"].to_string();
    assert!(!findings.contains(&deployment.expand("group $T")), "{findings}");
    assert_contains(&deployment.run("topic remove $T-pay").expect(5).stderr, &deployment.expand("group $T"));
    deployment.run("group set $T --topic $T").expect(5);
    stop(&subscription);

    assert_contains(&deployment.run("group reset-offsets $T --to 1").expect(5).stderr, "add --topic");
    assert_eq!(json("group reset-offsets $T --to earliest").as_array().unwrap().len(), 4);
    assert_eq!(json("group reset-offsets $T --to 2 --topic $T-pay").as_array().unwrap().len(), 2);
    let top = deployment.run("top --once --window 1s -o json").expect(0).json();
    assert_eq!(top["groups"][0]["lag"], 8, "{top:#}");
    let consumed = deployment.run("consume $T --max 8 -o json").expect(0).json_lines();
    assert_eq!(consumed.iter().filter(|line| line["topic"] == payments).count(), 2, "{consumed:?}");
}

#[test]
fn linked_topics_start_together_or_not_at_all() {
    let ledger = Ledger::new();
    let deployment = &ledger.deployment;
    deployment.done("topic create $T-refund --cluster a --partitions 1 --register");
    deployment.done("group add $T-audit --topic $T-pay --topic $T-refund");
    let command = deployment.expand("topic migrate $T $T-pay $T-refund --to b");
    let plan = deployment.run("topic migrate $T --to b --plan -o json").expect(5).json();
    let refusal = check(&plan, "block", &deployment.expand("together with $T-pay, $T-refund"));
    assert_eq!(refusal["remedy"], format!("zmsctl {command}"));
    assert_contains(&deployment.migrate("").expect(5).stderr, &command);

    deployment.done("topic set $T-refund --gate-addresses 10.0.0.1 --gate-cluster b");
    let refused = deployment.run(&format!("{command} {QUICK}")).expect(32);
    assert_contains(&refused.stdout, &deployment.expand("together with $T-refund, which cannot start"));
    assert_eq!(deployment.run("migrate history $T -o json").expect(0).json(), serde_json::json!([]));
    assert_eq!(deployment.status()["phase"], "idle");

    // No consumer runs, so the coordinators commit the start offsets of the same groups.
    deployment.done("topic set $T-refund --no-gate");
    deployment.done(&format!("{command} --plan"));
    deployment.done(&format!("cluster drain a --to b --accept-unregistered-topics {QUICK}"));
    assert_eq!(ledger.clusters(), "b");
    assert_contains(&deployment.done(&command), "3 of 3 topics are on b");
}

#[test]
fn the_same_command_completes_an_interrupted_migration_under_load() {
    let ledger = Ledger::new();
    let deployment = &ledger.deployment;
    let (instances, load) = ledger.under_load();
    deployment.register(SILENT_PRODUCER, r#"{"proto":5,"role":"producer"}"#);
    let command = format!("topic migrate $T $T-pay --to b {QUICK}");
    let killed = deployment.background(&command);
    await_that("only the first topic has switched", || ledger.clusters() == "b,a");
    drop(killed);
    ledger.await_traffic();

    deployment.unregister(SILENT_PRODUCER);
    assert_contains(&deployment.done(&command), "2 of 2 topics are on b");
    assert!(!deployment.node("/zms/consumergroup/$T").unwrap().contains("topicClusters"));
    assert_eq!(ledger.clusters(), "b");
    ledger.await_traffic();
    block_on(load.finish_without_failures());
    ledger.assert_handled_once_in_order();
    instances.iter().for_each(stop);
}

#[test]
fn a_group_keeps_consuming_after_one_of_its_migrations_is_aborted() {
    let ledger = Ledger::new();
    let deployment = &ledger.deployment;
    let ([one, two], load) = ledger.under_load();
    deployment.register(SILENT_PRODUCER, r#"{"proto":5,"role":"producer"}"#);
    let together = deployment.background(&format!("topic migrate $T $T-pay --to b {QUICK}"));
    await_that("only the first topic has switched", || ledger.clusters() == "b,a");
    deployment.done("migrate abort $T-pay");
    assert_contains(&together.wait().expect(32).stdout, "1 of 2 topics is on b");
    deployment.unregister(SILENT_PRODUCER);
    let report = deployment.run("doctor --topic $T-pay -o json").json();
    assert_found(&report, "warning", &deployment.expand("group $T"), "on different clusters");
    stop(&two);
    let two = ledger.subscribe("two", |subscriber| subscriber);
    await_that("the restarted instance is ready", || two.health().is_ready());
    ledger.await_traffic();

    // zmsctl would wait for a minute after the abort.
    let second = Duration::from_secs(1);
    let config =
        CoordinatorConfig { rest: Duration::ZERO, lag: second, linger: second, ..Default::default() };
    let options = DrainOptions::new(MigrationOptions::to("b".parse().unwrap()));
    let registry = Arc::new(deployment.operator.connect());
    let drained = block_on(async {
        Migrator::with(registry, config).drain_cluster(&"a".parse().unwrap(), options).end().await.unwrap()
    });
    assert!(
        matches!(&drained.topics[..], [only] if matches!(only.state, TopicState::Ended(_))),
        "{drained:?}"
    );
    assert_eq!(ledger.clusters(), "b");
    ledger.await_traffic();
    block_on(load.finish_without_failures());
    ledger.assert_handled_once_in_order();
    [one, two].iter().for_each(stop);
}

#[test]
fn a_static_member_gets_the_partitions_that_another_tool_adds() {
    let ledger = Ledger::new();
    let instance = ledger.subscribe("one", |subscriber| {
        subscriber.instance_id("one").property("topic.metadata.refresh.interval.ms", "1000")
    });
    ledger.send();
    ledger.assert_handled_once_in_order();
    // The leader subscribes to only one of the topics.
    for topic in &ledger.topics {
        let (admin, partitions) = (admin(Shared::get().a()), NewPartitions::new(topic, 3));
        block_on(admin.create_partitions([&partitions], &AdminOptions::new())).unwrap().remove(0).unwrap();
        await_that("the new partition is assigned", || {
            let views = instance.inspect().partitions;
            views.iter().any(|view| view.topic.as_str() == topic && view.partition == 2)
        });
    }
    ledger.send();
    ledger.assert_handled_once_in_order();
    stop(&instance);
}

#[test]
fn one_topic_of_a_group_grows_alone() {
    let ledger = Ledger::new();
    let (instances, load) = ledger.under_load();
    ledger.deployment.done("topic grow $T-pay --partitions 3");
    block_on(load.finish_without_failures());
    block_on(ledger.load.send_one(&ledger.producer, &ledger.topics[1], 2));
    ledger.assert_handled_once_in_order();
    instances.iter().for_each(stop);
}

#[test]
fn a_topic_that_only_has_the_name_of_a_retry_topic_stays() {
    let deployment = Deployment::new(Shared::get().a(), Shared::get().b(), "");
    deployment.done("group add $T --topic $T");
    deployment.done("topic create retry.$T --cluster a --partitions 1 --register");
    deployment.done("group add retry.$T --topic retry.$T");
    let plan = deployment.run("topic migrate $T --to b --plan").expect(0);
    assert_contains(&plan.stderr, &deployment.expand("retry.$T stays on a"));
    let standby = deployment.run("topic set $T --standby b --wait 60s").expect(0);
    assert_contains(&standby.stderr, &deployment.expand("run `zmsctl topic set retry.$T --standby b`"));
    assert!(deployment.run("topic show retry.$T -o json").expect(0).json()["standby"].is_null());

    let report = deployment.run("topic migrate $T --to b -o json").expect(0).json();
    assert_eq!(report["topic"], deployment.topic);
    assert_eq!(deployment.run("topic show retry.$T -o json").expect(0).json()["cluster"], "a");
}
