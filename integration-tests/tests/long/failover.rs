//! `protected` on clusters that lose brokers, are far away or are rebuilt, and what works after a failover.

use std::{
    io::Write as _,
    process::Stdio,
    time::{Duration, Instant},
};

use serde_json::Value;
use zms_integration_tests::{
    cli::{Background, Operator, Repeating},
    deployment::Deployment,
    kafka::read_topic,
    recorder::Recorder,
    services::{Broker, KafkaCluster, Quota, Shared},
    wait::{await_that, within},
};
use zms_sdk::{RetryPolicy, Zms, consumer::Exhausted};

/// The longest time from the end of a cluster's writes to an acknowledgement by the standby.
const LIMIT: Duration = Duration::from_secs(15);
/// The timeout of a session and of a close. A close that waits for a dead cluster exceeds the usual wait.
const LONG_TIMEOUT: Duration = Duration::from_secs(300);

/// A topic on `a` with the standby `b`, a controller, and a producer that sends 20 messages a second.
struct Protected {
    deployment: Deployment,
    controller: Background,
    _producer: (Background, Repeating),
}

impl Protected {
    /// `options` are those of `topic create`.
    fn start(source: &KafkaCluster, options: &str, prepare: impl FnOnce(&Deployment)) -> Self {
        let deployment = Deployment::between(Operator::new(), source, Shared::get().b());
        deployment.done(&format!("cluster add a --bootstrap {}", source.bootstrap()));
        deployment.done(&format!("cluster add b --bootstrap {}", deployment.target().bootstrap()));
        deployment.create(source, &format!("--cluster a --register {options}"));
        prepare(&deployment);
        Self::on(deployment)
    }

    fn on(deployment: Deployment) -> Self {
        deployment.done("topic set $T --standby b --wait 60s");
        let controller = deployment.background("serve --listen 127.0.0.1:0");
        let mut producer = Background::start(
            deployment.operator.command(&["produce", &deployment.topic]).stdin(Stdio::piped()),
        );
        let mut input = producer.input();
        let traffic = Repeating::every(Duration::from_millis(50), move || drop(input.write_all(b"1\n")));
        let protected = Self { deployment, controller, _producer: (producer, traffic) };
        protected.await_protection();
        protected
    }

    fn connect(&self) -> (tokio::runtime::Runtime, Zms) {
        let runtime = tokio::runtime::Runtime::new().unwrap();
        let builder = Zms::builder().zookeeper(&self.deployment.operator.registry).without_snapshot();
        let zms = runtime.block_on(builder.connect()).unwrap();
        (runtime, zms)
    }

    fn shown(&self) -> Value {
        self.deployment.run("topic show $T -o json --wait 30s").expect(0).json()
    }

    fn await_protection(&self) {
        await_that("the topic is protected", || self.shown()["failover"] == "protected");
    }

    fn messages_on_standby(&self, topic: &str) -> usize {
        read_topic(self.deployment.target(), topic).values().map(Vec::len).sum()
    }

    fn assert_fails_over_after(&self, fault: impl FnOnce()) {
        let began = Instant::now();
        fault();
        await_that("the standby has a message", || self.messages_on_standby(&self.deployment.topic) > 0);
        println!("the standby has a message after {:?}", began.elapsed());
        assert!(began.elapsed() < LIMIT, "{:?}", began.elapsed());
    }

    fn assert_stays_for(&self, time: Duration) {
        let began = Instant::now();
        await_that("the fault has lasted", || began.elapsed() > time);
        assert!(!self.deployment.node("/zms/migration/$T").unwrap_or_default().contains("forced"));
    }
}

#[test]
fn a_lost_quorum_causes_a_failover_but_one_lost_broker_does_not() {
    let builder = KafkaCluster::builder().brokers(3).property("broker.session.timeout.ms", "9000");
    let source = builder.property("min.insync.replicas", "2").start().unwrap();
    let topic = Protected::start(&source, "--replication 3", |deployment| {
        deployment.done("topic create $T --cluster b --partitions 2 --config min.insync.replicas=1");
    });
    source.broker(0).kill();
    topic.assert_stays_for(LIMIT);
    source.broker(0).restart().unwrap();
    topic.await_protection();
    topic.assert_fails_over_after(|| source.brokers()[1..].iter().for_each(Broker::kill));
    assert!(topic.controller.stop().stderr.contains("cluster a is down: the brokers 2, 3 do not respond"));
}

#[test]
fn a_throttled_cluster_causes_no_failover() {
    let source = KafkaCluster::start(1).unwrap();
    let topic = Protected::start(&source, "", |_| ());
    source.set_quota("zmsctl", Quota::ProducerByteRate(100)).unwrap();
    topic.assert_stays_for(LIMIT);
}

#[test]
fn dead_letters_new_groups_and_backups_work_while_the_source_is_gone() {
    let source = KafkaCluster::builder().proxied().start().unwrap();
    let topic = Protected::start(&source, "", |deployment| {
        deployment.done("group add $T --topic $T");
        deployment.done("topic create dlq.$T --cluster a --partitions 1 --register");
    });
    let deployment = &topic.deployment;
    let (runtime, zms) = topic.connect();
    let handled = Recorder::new();
    let recorder = handled.clone();
    let policy = RetryPolicy::new().attempts(1).then(Exhausted::DeadLetter);
    let subscriber = zms.subscribe(&deployment.topic).retry(policy);
    let _member = runtime.block_on(subscriber.handle(move |delivery: zms_sdk::Delivery| {
        recorder.record(&delivery);
        std::future::ready(if delivery.payload() == Some(b"bad") { Err("it is bad") } else { Ok(()) })
    }));
    await_that("messages are handled", || handled.count() > 0);
    topic.await_protection();

    // A new cluster takes the address over, as after a rebuild.
    let rebuilt = KafkaCluster::start(1).unwrap();
    rebuilt.create_topic(&deployment.topic, 2).unwrap();
    topic.assert_fails_over_after(|| source.broker(0).proxy().unwrap().redirect(&rebuilt.bootstrap()));
    deployment.produce("bad\n");
    await_that("the standby has the dead letter", || {
        topic.messages_on_standby(&deployment.expand("dlq.$T")) == 1
    });
    assert_eq!(read_topic(&rebuilt, &deployment.topic).values().map(Vec::len).sum::<usize>(), 0);

    deployment.done("group add new-$T --topic $T");
    let late = Recorder::new();
    let _late_member = runtime.block_on(late.attach(zms.subscribe(&deployment.expand("new-$T"))));
    await_that("the new group handles messages", || late.count() > 0);

    assert_eq!(topic.shown()["standby"], "a");
    assert_eq!(deployment.run("topic list -o json").expect(0).json()[1]["standby"], "a");
    let export = deployment.run("export").expect(0);
    assert!(export.stdout.contains("standby = \"a\"") && !export.stderr.contains("warning"), "{export:?}");
    let plan =
        deployment.operator.feed(&["apply", "-", "--plan", "--no-broker-checks"], &export.stdout).expect(0);
    assert!(plan.stdout.contains("0 to add, 0 to change"), "{plan:?}");
    let restored = Operator::new();
    restored.feed(&["apply", "-", "--no-broker-checks"], &export.stdout).expect(0);
    assert_eq!(restored.done(&["export"]), export.stdout);
}

/// Closes a member after `fault` has made its topic fail over.
fn closes_without_its_source(fault: impl FnOnce(&KafkaCluster)) {
    let source = KafkaCluster::start(1).unwrap();
    let topic = Protected::start(&source, "", |deployment| drop(deployment.done("group add $T --topic $T")));
    let (runtime, zms) = topic.connect();
    let handled = Recorder::new();
    let session_ms = LONG_TIMEOUT.as_millis().to_string();
    let subscriber = zms.subscribe(&topic.deployment.topic).property("session.timeout.ms", &session_ms);
    let member = runtime.block_on(handled.attach(subscriber));
    await_that("messages are handled", || handled.count() > 0);
    topic.await_protection();
    member.pause();
    await_that("nothing is left to commit", || {
        let partitions = member.inspect().partitions;
        partitions
            .iter()
            .all(|it| it.committed == it.position && it.oldest.as_ref().is_none_or(|it| it.worker.is_none()))
    });
    topic.assert_fails_over_after(|| fault(&source));
    await_that("the member is on the standby", || member.inspect().cluster.as_str() == "b");
    runtime.block_on(within("the close ends", zms.close(LONG_TIMEOUT))).unwrap();
}

#[test]
fn a_close_does_not_wait_for_a_killed_source() {
    closes_without_its_source(KafkaCluster::kill);
}

#[test]
fn a_close_does_not_wait_for_a_frozen_source() {
    closes_without_its_source(|source| source.pause().unwrap());
}

/// Starts a protected topic with a group, and then sets up that group's retry topic without a standby.
fn with_retry_topic(source: &KafkaCluster) -> Protected {
    let topic = Protected::start(source, "", |deployment| drop(deployment.done("group add $T --topic $T")));
    topic.deployment.done("topic create retry.$T --cluster a --partitions 18 --register");
    topic.deployment.done("group add retry.$T --topic retry.$T");
    topic
}

#[test]
fn the_retry_topic_of_a_stopped_group_is_needed_for_protection_and_fails_over() {
    let source = KafkaCluster::start(1).unwrap();
    let topic = with_retry_topic(&source);
    let deployment = &topic.deployment;
    await_that("the retry topic needs a standby", || topic.shown()["failover"] == "unprotected");
    deployment.done("topic set retry.$T --standby b --wait 60s");
    topic.await_protection();

    topic.assert_fails_over_after(|| source.kill());
    let retries = || deployment.run("topic show retry.$T -o json").expect(0).json();
    await_that("the retry topic has failed over", || retries()["cluster"] == "b");
}

#[test]
fn the_linked_topics_of_a_stopped_group_fail_over_with_their_topic_and_not_without_it() {
    let source = KafkaCluster::start(1).unwrap();
    let topic = Protected::start(&source, "", |deployment| {
        deployment.done("group add $T --topic $T --retries --dead-letters failed.$T --wait 60s");
        deployment.done("topic create $T-quiet --cluster a --partitions 1 --register");
        deployment.done("group add $T-quiet --topic $T-quiet --retries --wait 60s");
        deployment.done("topic set $T-quiet --standby b --wait 60s");
    });
    let deployment = &topic.deployment;
    // A member is an idle producer of its retry topic, whereas no producer speaks for the quiet topic.
    let idle = r#"{"proto":5,"role":"producer","probe":{"cluster":"a","reachable":false},"sends":"idle"}"#;
    deployment.register("/zms/topic/retry.$T-quiet/member", idle);
    let cluster = |name: &str| {
        let listed = deployment.run(&format!("topic list {name} --no-broker-checks -o json"));
        listed.expect(0).json()[0]["cluster"].clone()
    };

    source.kill();
    await_that("all have failed over", || ["$T", "retry.$T", "failed.$T"].map(cluster) == ["b"; 3]);
    deployment.done("migrate finish $T --accept-stragglers");
    assert_eq!(deployment.run("migrate status -o json").expect(0).json(), serde_json::json!([]));
    assert_eq!(["$T-quiet", "retry.$T-quiet"].map(cluster), ["a"; 2]);
}

#[test]
fn a_retry_topic_fails_over_with_its_group() {
    let source = KafkaCluster::start(1).unwrap();
    let topic = with_retry_topic(&source);
    let deployment = &topic.deployment;
    let (runtime, zms) = topic.connect();
    let handled = Recorder::new();
    let recorder = handled.clone();
    let subscriber =
        zms.subscribe(&deployment.topic).retry(RetryPolicy::new().then(Exhausted::Skip).via_retry_topic());
    let _member = runtime.block_on(subscriber.handle_blocking(move |delivery: zms_sdk::Delivery| {
        recorder.record(&delivery);
        if delivery.payload() == Some(b"bad") && delivery.attempt() == 1 { Err("it is bad") } else { Ok(()) }
    }));
    await_that("messages are handled", || handled.count() > 0);
    await_that("the retry topic needs a standby", || topic.shown()["failover"] != "protected");
    deployment.done("topic set $T --standby b --wait 60s");
    topic.await_protection();

    topic.assert_fails_over_after(|| source.kill());
    deployment.produce("bad\n");
    await_that("the message is retried", || handled.count_where(|it| it.attempt() == 2) == 1);
    assert_eq!(topic.messages_on_standby(&deployment.expand("retry.$T")), 1);
}

#[cfg(feature = "ssl")]
#[test]
fn a_distant_standby_with_tls_and_scram_protects_its_topic() {
    let authority = zms_integration_tests::services::certificates::Authority::new();
    let builder = KafkaCluster::builder().round_trip(Duration::from_millis(250)).sasl_ssl(&authority);
    let builder = builder.property("listener.name.client.sasl.enabled.mechanisms", "SCRAM-SHA-256");
    let standby = builder.scram_user("svc", KafkaCluster::PASSWORD).start().unwrap();
    let source = KafkaCluster::start(1).unwrap();
    let deployment = Deployment::between(Operator::new(), &source, &standby);
    let password = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&password, KafkaCluster::PASSWORD).unwrap();
    deployment.done(&format!("cluster add a --bootstrap {}", source.bootstrap()));
    deployment.done(&format!(
        "cluster add b --bootstrap {} --kafka-id={} --property security.protocol=SASL_SSL \
         --property sasl.mechanism=SCRAM-SHA-256 --property sasl.username=svc \
         --property sasl.password=${{file:{}}} --property ssl.ca.location={}",
        standby.bootstrap(),
        standby.id(),
        password.path().display(),
        authority.pem().display()
    ));
    deployment.create(&source, "--cluster a --register");
    let topic = Protected::on(deployment);
    // The round trips to the standby take half of `LIMIT`, and one slow probe makes the controller wait
    // longer.
    source.kill();
    await_that("the standby has a message", || topic.messages_on_standby(&topic.deployment.topic) > 0);
    let log = topic.controller.stop().stderr;
    assert!(log.contains("cluster b is up") && !log.contains("cluster b is down"), "{log}");
}
