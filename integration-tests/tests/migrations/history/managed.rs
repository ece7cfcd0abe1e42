//! Copies from and to brokers that behave like managed services.

use std::{fs, time::Duration};

use rdkafka::consumer::Consumer as _;
use zms_integration_tests::{
    child,
    cli::{Background, Operator, assert_contains},
    deployment::Deployment,
    kafka::{PlainRecord, consumer, write_records},
    services::{KafkaCluster, KafkaVersion, Quota, Shared, certificates::Authority},
    wait::{TIMEOUT, await_that},
};
use zms_sdk::ZmsBuilder;

use super::{HistorySteps as _, Record, assert_fails_with, deployment_between, live::Service, producer};

/// Prints a token that expires several times during a migration.
const TOKEN_COMMAND: &str = r#"
encode() { printf %s "$1" | base64 | tr -d '=\n' | tr /+ _-; }
printf '{"token":"%s.%s.","extensions":{"logicalCluster":"lkc-1"}}' "$(encode '{"alg":"none"}')" \
    "$(encode "{\"sub\":\"svc\",\"exp\":$(($(date +%s) + 60))}")"
"#;

fn between<'a>(source: &'a KafkaCluster, target: &'a KafkaCluster, settings: &[(&str, &str)]) -> Deployment {
    let operator = Operator::new();
    for (name, cluster) in [("a", source), ("b", target)] {
        operator.done(&[
            "cluster",
            "add",
            name,
            "--bootstrap",
            &cluster.bootstrap(),
            "--kafka-id",
            cluster.id(),
        ]);
    }
    deployment_between(operator, source, target, settings)
}

/// Writes records of 1 KB that no codec can compress.
fn fill(fixture: &Deployment, partitions: i32, count: i32) {
    let value = || std::iter::repeat_with(|| fastrand::u8(..)).take(1000).collect::<Vec<_>>();
    let records =
        (0..count).map(|number| Record::new(number % partitions, &format!("old-{number}"), value()));
    fixture.send(&producer(fixture.source(), &[]), records);
}

fn log_end(fixture: &Deployment) -> i64 {
    consumer(fixture.target(), "log-end").fetch_watermarks(&fixture.topic, 0, TIMEOUT).unwrap().1
}

#[test]
fn a_topic_migrates_under_load_to_a_distant_throttled_cluster_with_tokens_and_a_policy() {
    let authority = Authority::new();
    let builder =
        KafkaCluster::builder().oauth(&authority).topic_policy().property("min.insync.replicas", "2");
    let target = builder.round_trip(Duration::from_millis(200)).start().unwrap();
    target.set_user_quota("svc", Quota::ProducerByteRate(250_000)).unwrap();
    let fixture = between(Shared::get().a(), &target, &[]);
    let ca = authority.pem().display().to_string();
    fixture.done(&format!(
        "cluster set b --force --property security.protocol=SASL_SSL --property sasl.mechanism=OAUTHBEARER \
         --property ssl.ca.location={ca}"
    ));
    assert_fails_with(&fixture.migrate("--plan"), "set ZMS_TOKEN_FILE or ZMS_TOKEN_COMMAND");
    let token = tempfile::NamedTempFile::new().unwrap();
    fs::write(&token, fixture.operator.paste(TOKEN_COMMAND).expect(0).stdout).unwrap();
    let mut plan = fixture.operator.command(&["topic", "migrate", &fixture.topic, "--to", "b", "--plan"]);
    child::run(plan.env("ZMS_TOKEN_FILE", token.path())).expect(0);
    fill(&fixture, 2, 12_000);
    let config = tempfile::NamedTempFile::new().unwrap();
    let settings =
        format!("secrets = {{ allow = {ca:?}, hosts = '127.0.0.1' }}\ntoken.command = {TOKEN_COMMAND:?}");
    fs::write(&config, settings).unwrap();
    let mut service = Service::connect_with(&fixture, ZmsBuilder::from_config(&config).unwrap());
    service.consume(service.zms.subscribe(&fixture.new_group("--consume-from latest")));
    service.produce(200);

    let mut command =
        fixture.operator.command(&["topic", "migrate", &fixture.topic, "--to", "b", "--copy-history"]);
    command
        .env("ZMS_TOKEN_COMMAND", TOKEN_COMMAND)
        .env("ZMS_SECRETS_ALLOW", ca)
        .env("ZMS_SECRETS_HOSTS", "127.0.0.1");
    let ended = Background::start(&mut command).wait_within(Duration::from_secs(600)).expect(0);
    println!("{}{}", ended.stderr, ended.stdout);
    assert_contains(&ended.stderr, "a quota of cluster b throttles zms-copy");
    let sent = service.finish(0);

    let originals = fixture.read(fixture.source());
    let copies = fixture.read(&target);
    assert_eq!(copies.len(), 12_000 + sent);
    for partition in 0..2 {
        let of =
            |all: &[Record]| all.iter().filter(|it| it.partition == partition).cloned().collect::<Vec<_>>();
        assert!(of(&copies).starts_with(&of(&originals)), "partition {partition} differs");
    }
    assert!(!ended.stderr.contains("did not acknowledge"), "a transaction was too large for the quota");
}

#[test]
fn a_control_batch_may_precede_each_transaction_but_a_record_may_not() {
    let target = KafkaCluster::builder().proxied().start().unwrap();
    let broker = target.broker(0);
    let fixture = between(Shared::get().a(), &target, &[]);
    fill(&fixture, 1, 1000);
    broker.before_transactional_writes(broker.marker_writer(&fixture.topic));
    fixture.copy("--copy-rate 600KiB").wait().expect(0);
    fixture.assert_copied(1000);
    assert!((1008..1020).contains(&log_end(&fixture)), "{}", log_end(&fixture));

    let fixture = between(Shared::get().a(), &target, &[]);
    fill(&fixture, 1, 10);
    let cluster = target.clone();
    let topic = fixture.topic.clone();
    broker.before_transactional_writes(move || {
        write_records(&cluster, &topic, 0, &[PlainRecord::text("k", "v")]);
    });
    let ended = fixture.copy("").wait();
    // The closure keeps the cluster running.
    broker.before_transactional_writes(|| ());
    assert_fails_with(&ended, "not part of the copy");
}

#[test]
fn a_copy_whose_transactions_keep_failing_stops_and_can_be_resumed() {
    let target = KafkaCluster::builder().proxied().start().unwrap();
    let proxy = target.broker(0).proxy().unwrap();
    let fixture = between(Shared::get().a(), &target, &[]);
    fill(&fixture, 1, 1000);
    // Control batches among a transaction's records cannot be told from another client's records.
    let write_marker = target.broker(0).marker_writer(&fixture.topic);
    proxy.before_requests(move |bytes| {
        if bytes.len() > 10_000 {
            write_marker();
        }
    });
    assert_fails_with(&fixture.copy("").wait(), "5 transactions have failed without progress");
    assert!(log_end(&fixture) < 6000);
    proxy.before_requests(|_| ());
    fixture.resume("").wait().expect(0);
    fixture.assert_copied(1000);
}

#[test]
fn consumers_and_the_copier_read_slow_tiered_storage() {
    let builder = KafkaCluster::builder().version(KafkaVersion::V3_7).plugin("plugins.SlowStorage");
    let properties = [
        ("remote.log.storage.system.enable", "true"),
        ("remote.log.storage.manager.class.name", "plugins.SlowStorage"),
        ("remote.log.metadata.manager.listener.name", "DIRECT"),
        ("rlmm.config.remote.log.metadata.topic.replication.factor", "1"),
        ("rlmm.config.remote.log.metadata.topic.num.partitions", "1"),
        ("remote.log.manager.task.interval.ms", "500"),
        ("log.retention.check.interval.ms", "500"),
    ];
    let source =
        properties.into_iter().fold(builder, |it, (name, value)| it.property(name, value)).start().unwrap();
    let tiered =
        [("remote.storage.enable", "true"), ("segment.bytes", "1048576"), ("local.retention.bytes", "1")];
    let fixture = between(&source, Shared::get().b(), &tiered);
    fill(&fixture, 1, 3000);
    let first_segment = source.broker(0).log_directory().join(format!("{}-0/{:020}.log", fixture.topic, 0));
    await_that("the first segment is only in remote storage", || !first_segment.exists());

    let group = fixture.new_group("");
    assert_eq!(
        fixture.run(&format!("consume {group} --max 3000 -o json")).expect(0).json_lines().len(),
        3000
    );
    fixture.copy("").wait().expect(0);
    assert_eq!(fixture.read(fixture.target()).len(), 3000);
}
