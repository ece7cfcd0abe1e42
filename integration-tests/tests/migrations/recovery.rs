//! Migrations that meet a refusal, a registry limit or an outage after they have started.

use rdkafka::{
    ClientConfig,
    admin::{AdminClient, AdminOptions, NewPartitions},
    client::DefaultClientContext,
};
use zms_core::migration::{
    Phase, Record,
    registration::{RegistrationData, Role},
};
use zms_integration_tests::{
    child,
    cli::{Background, Exited, Operator, QUICK, block_on, messages_of},
    deployment::Deployment,
    services::{KafkaCluster, Shared, ZooKeeperEnsemble, ZooKeeperServer, ZooKeeperVersion},
    wait::{TIMEOUT, await_that},
};
use zms_sdk_client::registry::port::Op;

/// The starts of the lines that offer a command.
const AFTER_FIX: &str = "fix this, then run";
const WITHOUT_FIX: &str = "or ";

const BLOCKER: &str = "/zms/topic/$T/blocker";

/// Creates a topic and a group of the same name. `None` stands for the shared cluster with an authorizer, on which the
/// user gets all rights.
fn deployment(
    operator: Operator,
    source: Option<&KafkaCluster>,
    target: Option<&KafkaCluster>,
) -> Deployment {
    let fixture = Deployment::of(operator);
    for (alias, cluster) in [("a", source), ("b", target)] {
        if let Some(cluster) = cluster {
            fixture.done(&format!("cluster add {alias} --bootstrap {}", cluster.bootstrap()));
            continue;
        }
        for resource in ["topic $T", "group $T", "cluster kafka-cluster"] {
            Shared::authorized().acls().add(&fixture.expand(&format!("allow $U All {resource}")));
        }
        fixture.operator.add_cluster_as(fixture.user(), alias, Shared::authorized());
    }
    source.unwrap_or_else(|| Shared::authorized()).create_topic(&fixture.topic, 2).unwrap();
    fixture.done("topic add $T --cluster a");
    fixture.done("group add $T --topic $T");
    fixture
}

fn plain(operator: Operator) -> Deployment {
    deployment(operator, Some(Shared::get().a()), Some(Shared::get().b()))
}

fn with_authorized_source() -> Deployment {
    deployment(Operator::new(), None, Some(Shared::get().b()))
}

fn with_authorized_target() -> Deployment {
    deployment(Operator::new(), Some(Shared::get().a()), None)
}

/// Steps that interrupt a migration and recover from that.
trait RecoverySteps {
    fn parsed_record(&self) -> Option<Record>;
    fn await_phase(&self, phase: &Phase);
    /// Registers a producer that acknowledges nothing more, so that the migration waits for it.
    fn block(&self);
    /// The ACL that takes a right such as `Read group` away.
    fn denial(&self, right: &str) -> String;
    /// Starts a migration, revokes a right once the preflight checks have passed, and waits for the command's end.
    fn revoking(&self, right: &str, start: impl FnOnce() -> Background) -> Exited;
    /// Starts `zmsctl verify`, which exits with 0 only if every send is acknowledged and consumed once, in order.
    fn load(&self) -> Background;
    /// Runs the command that ends the line starting with `start`, through a shell.
    fn run_offered(&self, stopped: &Exited, start: &str) -> Exited;
    fn assert_idle_and_writable_on(&self, cluster: &str);
}

impl RecoverySteps for Deployment {
    fn parsed_record(&self) -> Option<Record> {
        let path = "/zms/migration/$T";
        Record::parse(path, self.node(path)?.as_bytes()).unwrap()
    }

    fn await_phase(&self, phase: &Phase) {
        await_that(&format!("phase {phase}"), || {
            self.parsed_record().is_some_and(|record| record.phase == *phase)
        });
    }

    fn block(&self) {
        let data = RegistrationData::new(Role::Producer).to_json();
        self.register(BLOCKER, &data);
    }

    fn denial(&self, right: &str) -> String {
        self.expand(&format!("deny $U {right} $T"))
    }

    fn revoking(&self, right: &str, start: impl FnOnce() -> Background) -> Exited {
        self.block();
        let command = start();
        self.await_phase(&Phase::Prepare);
        Shared::authorized().acls().add(&self.denial(right));
        self.unregister(BLOCKER);
        command.wait()
    }

    fn load(&self) -> Background {
        let load = self.background("verify --topic $T --group $T --count 1000 --rate 40");
        let producers = || block_on(self.registry().children(&self.expand("/zms/topic/$T")));
        await_that("the producer is registered", || !producers().unwrap().unwrap().is_empty());
        load
    }

    #[track_caller]
    fn run_offered(&self, stopped: &Exited, start: &str) -> Exited {
        let line = stopped.stderr.lines().rfind(|line| line.trim_start().starts_with(start));
        let (_, command) =
            line.and_then(|line| line.rsplit_once(": ")).unwrap_or_else(|| panic!("{stopped:?}"));
        let mut shell = self.operator.program("/bin/sh");
        shell.env("PATH", zms_integration_tests::programs::zmsctl().parent().unwrap());
        child::run(shell.args(["-c", &format!("exec {command} {QUICK}")]))
    }

    #[track_caller]
    fn assert_idle_and_writable_on(&self, cluster: &str) {
        assert_eq!(self.parsed_record().unwrap().phase, Phase::Idle);
        for entry in ["topic", "group"] {
            assert_eq!(self.operator.json(&[entry, "show", &self.topic, "-o", "json"])["cluster"], cluster);
        }
        self.operator.done(&["produce", &self.topic, "afterwards"]);
    }
}

#[track_caller]
fn assert_says(ended: &Exited, parts: &[&str]) {
    for part in parts {
        assert!(ended.stderr.contains(part) || ended.stdout.contains(part), "{part}: {ended:?}");
    }
}

#[test]
fn a_refused_close_releases_producers_onto_the_source() {
    let fixture = with_authorized_source();
    let load = fixture.load();
    let stopped = fixture.revoking("AlterConfigs topic", || fixture.start("--mode strict")).expect(5);
    assert_says(
        &stopped,
        &["cluster a refused closing", "needs AlterConfigs on topic", "producers write to a"],
    );
    assert!(!stopped.stderr.contains("--accept-stragglers"), "{stopped:?}");
    assert_eq!(fixture.parsed_record().unwrap().round, 1);
    fixture.run_offered(&stopped, WITHOUT_FIX).expect(0);
    load.wait().expect(0);
    fixture.assert_idle_and_writable_on("a");
}

#[test]
fn a_half_applied_fence_is_removed() {
    let fixture = with_authorized_source();
    let acls = Shared::authorized().acls();
    let load = fixture.load();
    let migrate = || fixture.start("--mode strict --fence acl");
    let stopped = fixture.revoking("AlterConfigs topic", migrate).expect(5);
    assert_says(&stopped, &["needs AlterConfigs on topic", "producers write to a"]);
    acls.remove(&fixture.denial("AlterConfigs topic"));
    assert_eq!(acls.of_topic(&fixture.topic), [format!("allow User:{} all", fixture.user())]);
    load.wait().expect(0);
    // The group had members, so verification expects one on the target.
    let _consumer = fixture.background("consume $T");
    fixture.run_offered(&stopped, AFTER_FIX).expect(0);
    fixture.assert_idle_and_writable_on("b");
}

#[test]
fn the_source_is_reopened_when_the_target_refuses_to_open() {
    let fixture = with_authorized_target();
    Shared::authorized().create_topic_with(&fixture.topic, 2, &[("max.message.bytes", "0")]).unwrap();
    let load = fixture.load();
    let stopped = fixture.revoking("AlterConfigs topic", || fixture.start("--mode strict")).expect(5);
    assert_says(&stopped, &["cluster b refused opening", "producers write to a"]);
    fixture.run_offered(&stopped, WITHOUT_FIX).expect(0);
    load.wait().expect(0);
    fixture.assert_idle_and_writable_on("a");
}

#[test]
fn a_cluster_drain_names_the_refused_topic_and_migrates_the_others() {
    let fixture = with_authorized_source();
    let (operator, name, user) = (&fixture.operator, &fixture.topic, fixture.user());
    let other = format!("{name}-other");
    Shared::authorized().acls().add(&format!("allow {user} All topic {other}"));
    operator.done(&["topic", "create", &other, "--cluster", "a", "--partitions", "1", "--register"]);
    let drain = format!("cluster drain a --to b --concurrency 1 {QUICK}");
    let drained = fixture.revoking("AlterConfigs topic", || fixture.background(&drain)).expect(32);
    assert_says(&drained, &["1 of 2 topics", &format!("zmsctl migrate finish {name} --accept-stragglers")]);

    let stopped = operator.run(&["migrate", "resume", name]).expect(5);
    operator.run(&["migrate", "abort", name]).expect(5);
    fixture.run_offered(&stopped, WITHOUT_FIX).expect(0);
    fixture.assert_idle_and_writable_on("b");
}

#[test]
fn a_group_can_switch_although_the_target_refuses_its_offsets() {
    let fixture = with_authorized_target();
    let stopped = fixture.revoking("Read group", || fixture.start("")).expect(5);
    assert_says(&stopped, &["needs Read on group", "--without-offsets"]);
    fixture.run_offered(&stopped, WITHOUT_FIX).expect(0);
    fixture.assert_idle_and_writable_on("b");
}

#[test]
fn a_migration_that_version_0_1_0_left_in_cut_can_be_ended() {
    for command in ["abort", "finish"] {
        let fixture = deployment(Operator::new(), Some(Shared::oldest()), Some(Shared::get().b()));
        let (operator, name) = (&fixture.operator, &fixture.topic);
        Shared::get().b().create_topic(name, 2).unwrap();
        let record = r#"{"schema":1,"id":"m1","phase":"cut","mode":"strict","round":1,"from":"a","to":"b",
            "topicVersion":0,"closed":{"from":false,"to":false,"prev":{"a":null}},"holdLimitMs":10000,"history":[]}"#;
        let offsets = r#"{"schema":1,"id":"m1","drainTo":[],"finalTo":[],"baseStart":[0,0]}"#;
        let path = format!("/zms/migration/{name}");
        block_on(fixture.registry().set(&path, record.into(), 0)).unwrap();
        operator.create_nodes(&[(&format!("{path}/offsets"), offsets)]);
        if command == "abort" {
            operator.done(&["migrate", "abort", name]);
        } else {
            let stopped = operator.run(&["migrate", "finish", name, "--accept-stragglers"]).expect(5);
            assert_says(&stopped, &["producers write to a"]);
            assert!(!stopped.stderr.contains("--accept-stragglers"), "{stopped:?}");
            assert_says(&fixture.run_offered(&stopped, AFTER_FIX).expect(5), &["zmsctl migrate abort"]);
            assert_eq!(fixture.parsed_record().unwrap().round, 1, "producers were paused again");
            fixture.run_offered(&stopped, WITHOUT_FIX).expect(0);
        }
        fixture.assert_idle_and_writable_on("a");
    }
}

#[test]
fn many_groups_migrate_under_a_small_zookeeper_request_limit() {
    let zookeeper = ZooKeeperServer::builder().max_request_bytes(4096).start().unwrap();
    for flag in ["--mode=ordered", "--mode=forced", "--copy-history"] {
        let fixture = plain(Operator { registry: format!("{}/{flag}", zookeeper.connect_string()) });
        let (operator, name) = (&fixture.operator, &fixture.topic);
        Shared::get().b().create_topic(name, 2).unwrap();
        // The coordinator does not have to join a broadcast group, which takes seconds.
        for number in 1..=30 {
            operator.done(&["group", "add", &format!("{name}-{number}"), "--topic", name, "--broadcast"]);
        }
        // The groups switch one after another, so the time grows with their number.
        fixture.start(flag).wait_within(5 * TIMEOUT).expect(0);
        let groups = operator.json(&["group", "list", "-o", "json"]);
        assert_eq!(groups.as_array().unwrap().iter().filter(|group| group["cluster"] == "b").count(), 31);
        fixture.assert_idle_and_writable_on("b");
    }
}

#[test]
fn a_write_that_cannot_be_split_is_a_permanent_error() {
    let zookeeper = ZooKeeperServer::builder().max_request_bytes(1500).start().unwrap();
    let fixture = plain(Operator { registry: zookeeper.connect_string() });
    add_partitions(&fixture, 150);
    let stopped = fixture.migrate("").expect(5);
    assert_says(&stopped, &["raise jute.maxbuffer", "phase init"]);
    fixture.run_offered(&stopped, WITHOUT_FIX).expect(0);
    fixture.assert_idle_and_writable_on("a");
}

#[test]
fn a_pause_during_a_registry_outage_is_reported_as_not_measured() {
    for output in ["table", "json"] {
        let fixture = plain(Operator::new());
        let (Operator { registry }, proxy) = fixture.operator.via_proxy();
        fixture.block();
        let mut command = fixture.start(&format!("--zk {registry} --hold-limit 60s -o {output}"));
        let mut progress = command.stderr_lines();
        fixture.await_phase(&Phase::Prepare);
        fixture.answer_until_paused(BLOCKER);
        proxy.cut();
        progress.await_containing("registry unavailable");
        fixture.unregister(BLOCKER);
        proxy.restore().unwrap();
        let ended = command.wait().expect(0);
        if output == "json" {
            assert_eq!(ended.json()["holdMeasured"], false, "{ended:?}");
        } else {
            assert_says(&ended, &["a pause was not measured"]);
        }
    }
}

fn add_partitions(fixture: &Deployment, total: usize) {
    let admin: AdminClient<DefaultClientContext> =
        ClientConfig::new().set("bootstrap.servers", Shared::get().a().bootstrap()).create().unwrap();
    let partitions = NewPartitions::new(&fixture.topic, total);
    let added = block_on(admin.create_partitions([&partitions], &AdminOptions::new()));
    added.unwrap().remove(0).unwrap();
    let produce = ["produce", &fixture.topic, "new partition", "--partition", &(total - 1).to_string()];
    await_that("the new partition accepts a record", || fixture.operator.run(&produce).code == 0);
}

/// Without a refresh the group waits five minutes, which exceeds the timeout of `end`.
#[test]
fn consumers_find_partitions_added_before_and_during_a_migration() {
    let fixture = plain(Operator::new());
    let (operator, name) = (&fixture.operator, &fixture.topic);
    Shared::get().b().create_topic(name, 4).unwrap();
    let consumer = operator.background(&["consume", name]);
    let has_no_lag = || {
        let partitions = operator.json(&["group", "lag", name, "-o", "json"]);
        partitions.as_array().unwrap().iter().all(|partition| partition["lag"] == 0)
    };
    operator.done(&["produce", name, "first"]);
    await_that("the consumer has joined", has_no_lag);
    add_partitions(&fixture, 3);
    fixture.block();
    let command = fixture.start("");
    await_that("the third partition is consumed in prepare", has_no_lag);
    add_partitions(&fixture, 4);
    fixture.unregister(BLOCKER);
    command.wait().expect(0);
    assert_eq!(consumer.stop().expect(0).stdout.matches("new partition").count(), 2);
}

/// Kills the leader in `prepare`, and the next leader while producers are paused for the cutover.
fn migrate_across_zookeeper_elections(version: ZooKeeperVersion) {
    let ensemble = ZooKeeperEnsemble::start([version; 3]).unwrap();
    let fixture = plain(Operator { registry: ensemble.connect_string() });
    let kill_leader = || {
        let (leader, session) = (ensemble.leader().unwrap(), fixture.registry().session());
        let connection = session.borrow().connection;
        leader.kill();
        await_that("the new leader accepts writes", || {
            let check = vec![Op::Check { path: "/zms".into(), version: 0 }];
            session.borrow().connection > connection && block_on(fixture.registry().commit(check)).is_ok()
        });
        leader
    };
    let (operator, name) = (&fixture.operator, &fixture.topic);
    let verify = ["verify", "--topic", name, "--group", name, "--count=1000000", "--rate=200", "-ojson"];
    let load = operator.background(&verify);
    await_that("records arrive", || messages_of(name) > 0);
    fixture.block();
    let command = fixture.start("--hold-limit 60s");
    fixture.await_phase(&Phase::Prepare);
    kill_leader().restart().unwrap();
    fixture.answer_until_paused(BLOCKER);
    kill_leader();
    fixture.unregister(BLOCKER);
    command.wait().expect(0);
    await_that("the group consumes both partitions of the target", || {
        let lag = operator.json(&["group", "lag", name, "-o", "json"]);
        (0..2).all(|partition| lag[partition]["committed"].as_i64() > Some(0))
    });

    let report = load.stop().expect(14).json();
    assert_eq!(report["clusters"], serde_json::json!(["a", "b"]), "{report}");
    for field in ["notSent", "unknown", "lost", "reordered", "handledAgain", "storedTwice"] {
        assert_eq!(report[field], 0, "{field}: {report}");
    }
    fixture.assert_idle_and_writable_on("b");
}

#[test]
fn a_migration_under_load_survives_elections_on_zookeeper_3_4() {
    migrate_across_zookeeper_elections(ZooKeeperVersion::V3_4);
}

#[test]
fn a_migration_under_load_survives_elections_on_zookeeper_3_9() {
    migrate_across_zookeeper_elections(ZooKeeperVersion::V3_9);
}
