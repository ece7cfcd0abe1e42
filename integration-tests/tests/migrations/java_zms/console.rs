//! Settings that must survive a rewrite by the ZMS console.

use std::{io::ErrorKind, net::TcpListener, time::Duration};

use serde_json::Value;
use tokio::runtime::Runtime;
use zms_integration_tests::{
    child,
    cli::assert_found,
    deployment::Deployment,
    java::ZmsConsole,
    secrets,
    services::{KafkaCluster, Shared},
    wait::await_that,
};
use zms_sdk::{Delivery, Message, Outcome, Subscription, Zms, registry::ZooKeeperOptions};
use zms_sdk_client::registry::port::Registry;

/// A producer and a consumer of the fixture's topic.
struct Service {
    zms: Zms,
    subscription: Subscription,
    topic: String,
    runtime: Runtime,
}

impl Service {
    fn start(fixture: &Deployment) -> Self {
        let (runtime, topic) = (Runtime::new().unwrap(), fixture.topic.clone());
        let (zms, subscription) = runtime.block_on(async {
            let builder = Zms::builder().zookeeper_with(ZooKeeperOptions::new(&fixture.operator.registry));
            let zms = secrets::allow(builder).without_snapshot().connect().await.unwrap();
            let subscription =
                zms.subscribe(&topic).handle(|_: Delivery| async { Outcome::Done }).await.unwrap();
            (zms, subscription)
        });
        let service = Self { zms, subscription, topic, runtime };
        service.round_trip();
        service
    }

    fn round_trip(&self) {
        let handled = || self.subscription.inspect().counts.handled;
        let before = handled();
        self.runtime.block_on(self.zms.send(&self.topic, Message::new("m"))).unwrap();
        await_that("the message is handled", || handled() > before);
    }

    #[track_caller]
    fn assert_undisturbed(&self) {
        self.round_trip();
        let (counts, sends) = (self.subscription.inspect().counts, self.zms.status().sends);
        assert_eq!((counts.revocations, counts.rebuilds, counts.switches), (0, 0, 0));
        assert_eq!((sends.switches, sends.clients), (0, 1));
    }
}

impl Drop for Service {
    fn drop(&mut self) {
        let _ = self.runtime.block_on(self.zms.close(Duration::from_secs(10)));
    }
}

/// Returns the properties with which a new user may use the fixture's topic and group on the SASL cluster.
fn credentials(fixture: &Deployment) -> Vec<String> {
    let user = Shared::unique_user();
    for resource in ["topic", "group"] {
        Shared::authorized().acls().add(&format!("allow {user} All {resource} {}", fixture.topic));
    }
    let password = std::env::temp_dir().join(&fixture.topic);
    std::fs::write(&password, KafkaCluster::PASSWORD).unwrap();
    vec![
        "security.protocol=SASL_PLAINTEXT".to_owned(),
        "sasl.mechanism=PLAIN".to_owned(),
        format!("sasl.username={user}"),
        format!("sasl.password=${{file:{}}}", password.display()),
    ]
}

/// Appends `lines` to a node without a backup, as version 0.1.0 does.
fn append(fixture: &Deployment, path: &str, lines: &str) {
    fixture.operator.with_registry(async |registry| {
        let node = registry.read(path).await.unwrap().unwrap();
        registry.set(path, [&node.data, lines.as_bytes()].concat().into(), node.version).await.unwrap();
    });
}

fn stored(fixture: &Deployment, path: &str) -> String {
    fixture.node(path).unwrap()
}

/// Deletes an entry and leaves its backup, as the console does.
fn delete(fixture: &Deployment, path: &str) {
    fixture.operator.with_registry(async |registry| {
        let version = registry.read(path).await.unwrap().unwrap().version;
        registry.delete(path, version).await.unwrap();
    });
}

fn create(fixture: &Deployment, path: &str, data: &'static str) {
    let path = fixture.expand(path);
    fixture.operator.with_registry(async |registry| registry.create(&path, data.into()).await.unwrap());
}

#[track_caller]
fn assert_private(fixture: &Deployment, path: &str) {
    let error = fixture.operator.with_registry(async |registry| registry.read(path).await).unwrap_err();
    assert!(error.to_string().contains("no permission"), "{error}");
}

fn doctor(fixture: &Deployment) -> Value {
    fixture.run("doctor -o json").json()
}

/// Runs the command that `doctor` recommends for the finding that contains `words`.
fn follow_advice(fixture: &Deployment, report: &Value, words: &str) {
    let mut findings = report["findings"].as_array().unwrap().iter();
    let finding = findings.find(|it| it["found"].as_str().unwrap().contains(words)).unwrap();
    let command = finding["action"].as_str().unwrap().split('`').nth(1).unwrap();
    fixture.done(command.strip_prefix("zmsctl ").unwrap());
}

#[test]
fn clients_of_a_sasl_cluster_do_not_notice_a_rewrite() {
    for format in ["properties", "json"] {
        let (fixture, bootstrap) = (Deployment::empty(), Shared::authorized().bootstrap());
        let properties = credentials(&fixture).join(" --property ");
        fixture.done(&format!(
            "cluster add a --format {format} --bootstrap {bootstrap} --property {properties}"
        ));
        fixture.create(Shared::authorized(), "--cluster a --register");
        fixture.done("topic set $T --producer linger=7ms");
        fixture.done("group add $T --topic $T --consumer session.timeout.ms=20000");
        let service = Service::start(&fixture);

        let console = ZmsConsole::new(&fixture.operator.registry);
        console.save_cluster("a", &bootstrap);
        console.save_topic(&fixture.topic, "a");
        console.save_group(&fixture.topic, &fixture.topic, "a");
        assert!(!stored(&fixture, "/zms/cluster/a").contains("SASL"));
        service.assert_undisturbed();
        let mut produce = fixture.operator.command(&["produce", &fixture.topic, "m"]);
        let log = child::run(produce.env("RUST_LOG", "zms_sdk=debug")).expect(0).stderr;
        assert!(log.contains("properties.sasl.password") && !log.contains("${file:"), "{log}");

        let report = doctor(&fixture);
        assert_found(&report, "error", "cluster a", "erased clusterId, properties.sasl.mechanism");
        assert_found(&report, "warning", &format!("topic {}", fixture.topic), "erased producer.linger");
        follow_advice(&fixture, &report, "erased consumer.session.timeout.ms");
        assert!(stored(&fixture, "/zms/cluster/a").contains("properties.security.protocol=SASL_PLAINTEXT"));
        assert_eq!(fixture.done("settings sync -o json").trim(), "[]");
        service.assert_undisturbed();
    }
}

#[test]
fn a_cluster_without_a_backup_is_reported_and_not_downgraded() {
    let (fixture, bootstrap) = (Deployment::empty(), Shared::authorized().bootstrap());
    let console = ZmsConsole::new(&fixture.operator.registry);
    let lines = format!("\nproperties.{}", credentials(&fixture).join("\nproperties."));
    console.save_cluster("a", &bootstrap);
    append(&fixture, "/zms/cluster/a", &lines);
    fixture.create(Shared::authorized(), "--cluster a --register");
    fixture.done("group add $T --topic $T");
    let service = Service::start(&fixture);

    console.save_cluster("a", &bootstrap);
    await_that("health reports the loss", || service.zms.health().refused_downgrades.len() == 1);
    service.assert_undisturbed();
    append(&fixture, "/zms/cluster/a", &lines);
    await_that("health has recovered", || service.zms.health().refused_downgrades.is_empty());

    let report = doctor(&fixture);
    assert_found(&report, "warning", "cluster a", "has no backup");
    follow_advice(&fixture, &report, "has no backup");
    console.save_cluster("a", &bootstrap);
    fixture.produce("m\n");
    service.assert_undisturbed();
}

#[test]
fn a_migration_writes_erased_settings_back() {
    let fixture = Deployment::empty();
    let console = ZmsConsole::new(&fixture.operator.registry);
    for (name, cluster) in [("a", Shared::get().a()), ("b", Shared::get().b())] {
        fixture.done(&format!("cluster add {name} --format properties --bootstrap {}", cluster.bootstrap()));
    }
    fixture.create(Shared::get().a(), "--cluster a --register");
    fixture.done("topic set $T --producer linger=7ms");
    fixture.done("group add $T --topic $T --consumer session.timeout.ms=20000");
    let service = Service::start(&fixture);
    console.move_topic(&fixture.topic, "a");
    console.move_group(&fixture.topic, "a");
    fixture.migrate("").expect(0);
    assert!(stored(&fixture, "/zms/topic/$T").contains("producer.linger=7ms"));
    assert!(stored(&fixture, "/zms/consumergroup/$T").contains("consumer.session.timeout.ms=20000"));

    let revocations = || service.subscription.inspect().counts.revocations;
    await_that("the consumer has left the source", || revocations() > 0);

    // The runbook: the console repeats the switch to update its database.
    service.round_trip();
    console.move_topic(&fixture.topic, "b");
    console.move_group(&fixture.topic, "b");
    assert_eq!(fixture.done("settings sync").matches("restored").count(), 2);
    service.round_trip();
    assert_eq!(revocations(), 1);
}

#[test]
fn the_cluster_id_still_rejects_other_brokers() {
    let fixture = Deployment::empty();
    fixture.done(&format!("cluster add a --format properties --bootstrap {}", Shared::get().a().bootstrap()));
    ZmsConsole::new(&fixture.operator.registry).save_cluster("a", &Shared::get().b().bootstrap());
    let report = doctor(&fixture);
    assert_found(&report, "error", "cluster a", "but the registry has clusterId");
    follow_advice(&fixture, &report, "but the registry has clusterId");
    assert_eq!(doctor(&fixture)["errors"], 0);
}

#[test]
fn a_backup_has_the_acl_of_its_entry_and_an_edit_needs_no_right_on_it() {
    let (add, ops) = ("--bootstrap 127.0.0.1:1 --no-kafka-id", "--zk-auth ops:password");
    let fixture = Deployment::empty();
    fixture.done(&format!("cluster add open {add}"));
    fixture.done(&format!("cluster set open --kafka-id one {ops}"));
    fixture.done("cluster set open --kafka-id two");
    assert!(stored(&fixture, "/zms/settings/cluster/open").contains("two"));

    fixture.done(&format!("cluster add private {add} {ops} --acl auth::cdrwa"));
    fixture.done(&format!("cluster set private --kafka-id one {ops} --acl open"));
    assert_private(&fixture, "/zms/settings/cluster/private");

    // Other identities may edit this entry, but not create nodes.
    let fixture = Deployment::empty();
    fixture.done(&format!("cluster add a {add} {ops} --acl auth::cdrwa,world:anyone:rw"));
    assert!(fixture.run("cluster set a --kafka-id one").expect(0).stderr.contains("zmsctl settings sync"));
    fixture.run("settings sync").expect(5);
    assert!(fixture.done(&format!("settings sync {ops}")).contains("saved"));
}

#[test]
fn settings_are_not_copied_to_a_less_protected_backup() {
    let (fixture, ops) = (Deployment::empty(), "--zk-auth ops:password");
    let add = |name: &str, options: &str| {
        fixture
            .run(&format!("cluster add {name} --bootstrap {} {options}", Shared::get().a().bootstrap()))
            .expect(0)
    };
    let strict = format!("{ops} --acl auth::cdrwa");
    add("again", "--kafka-id one");
    delete(&fixture, "/zms/cluster/again");
    add("again", &format!("--kafka-id two {strict}"));
    assert_private(&fixture, "/zms/settings/cluster/again");

    add("edited", &format!("--no-kafka-id {strict}"));
    create(&fixture, "/zms/settings/cluster/edited", "");
    fixture.done(&format!("cluster set edited --kafka-id two {ops}"));
    assert_private(&fixture, "/zms/settings/cluster/edited");
    assert_eq!(fixture.done(&format!("settings sync -o json {ops}")).trim(), "[]");

    // No identity may change the ACL of this backup.
    add("fixed", "--kafka-id one --acl world:anyone:rw");
    delete(&fixture, "/zms/cluster/fixed");
    assert!(add("fixed", &format!("--kafka-id two {strict}")).stderr.contains("or its ACL"));
    fixture.run(&format!("settings sync {ops}")).expect(5);
    assert!(!stored(&fixture, "/zms/settings/cluster/fixed").contains("two"));
}

#[test]
fn a_secured_cluster_that_the_console_adds_again_gets_no_plaintext_connection() {
    let (fixture, broker) = (Deployment::empty(), TcpListener::bind("127.0.0.1:0").unwrap());
    broker.set_nonblocking(true).unwrap();
    let bootstrap = broker.local_addr().unwrap().to_string();
    fixture.done(&format!(
        "cluster add a --bootstrap {bootstrap} --no-kafka-id --property security.protocol=SSL"
    ));
    fixture.done("topic add $T --cluster a");
    fixture.done("group add $T --topic $T");
    // `topic add` has looked for the topic, over TLS.
    while broker.accept().is_ok() {}
    delete(&fixture, "/zms/cluster/a");
    ZmsConsole::new(&fixture.operator.registry).save_cluster("a", &bootstrap);

    let remedy = "cluster set a --property security.protocol=PLAINTEXT";
    for command in [
        "cluster set a --kafka-id one",
        "topic create $T --partitions 1",
        "group lag $T",
        "group reset-offsets $T --to earliest",
    ] {
        let error = fixture.run(command).expect(5).stderr;
        assert!(error.contains(remedy), "{command}: {error}");
    }
    for command in ["doctor", "top --once", "watch --once --every 1s --rule lag($T)>0", "produce $T m"] {
        let ended = fixture.run(command);
        let output = ended.stdout + &ended.stderr;
        assert!(output.contains("replaces a secured cluster"), "{command}: {output}");
    }
    for command in ["cluster show a", "cluster list"] {
        assert!(fixture.done(command).contains(&bootstrap));
    }
    assert_eq!(broker.accept().unwrap_err().kind(), ErrorKind::WouldBlock);

    // The listener does not answer.
    fixture.done(&format!("{remedy} --force"));
    fixture.done(&format!("cluster set a --bootstrap {}", Shared::get().a().bootstrap()));
    fixture.create(Shared::get().a(), "");
}

#[test]
fn a_migration_does_not_activate_a_backup_that_is_newer_than_its_entry() {
    for backup in
        [r#"{"schema":1,"producer":{"linger":"7ms"},"consumer":{"session.timeout.ms":"20000"}}"#, "{"]
    {
        let fixture = Deployment::empty();
        for (name, cluster) in [("a", Shared::get().a()), ("b", Shared::get().b())] {
            fixture
                .done(&format!("cluster add {name} --format properties --bootstrap {}", cluster.bootstrap()));
        }
        fixture.create(Shared::get().a(), "--cluster a");
        let console = ZmsConsole::new(&fixture.operator.registry);
        console.save_topic(&fixture.topic, "a");
        console.save_group(&fixture.topic, &fixture.topic, "a");
        create(&fixture, "/zms/settings/topic/$T", backup);
        create(&fixture, "/zms/settings/consumergroup/$T", backup);
        let _service = Service::start(&fixture);
        fixture.migrate("").expect(0);
        assert!(!fixture.done("topic show $T").contains("linger"));
        assert!(!fixture.done("group show $T").contains("session.timeout.ms"));
    }
}

#[test]
fn a_refused_entry_format_creates_no_kafka_topic() {
    let (fixture, cluster) = (Deployment::empty(), Shared::get().a());
    ZmsConsole::new(&fixture.operator.registry).save_cluster("java", &cluster.bootstrap());
    fixture.done(&format!("cluster add a --format json --bootstrap {}", cluster.bootstrap()));
    let options = "--cluster a --register --format properties";
    let error = fixture.run(&format!("topic create $T --partitions 2 {options}")).expect(5).stderr;
    fixture.done(error.split('`').nth(1).unwrap().strip_prefix("zmsctl ").unwrap());
    // This fails if the topic exists.
    fixture.create(cluster, options);
}

#[test]
fn sync_needs_a_cluster_and_erased_plaintext_is_only_a_warning() {
    let (fixture, bootstrap) = (Deployment::empty(), Shared::get().a().bootstrap());
    fixture.run("settings sync").expect(3);
    fixture.done(&format!("cluster add a --bootstrap {bootstrap} --property security.protocol=PLAINTEXT"));
    ZmsConsole::new(&fixture.operator.registry).save_cluster("a", &bootstrap);
    assert!(fixture.done("doctor").contains("the ZMS console erased"));
}
