//! Commands on `ZooKeeper` 3.4.

use std::time::Duration;

use rdkafka::producer::{BaseRecord, DefaultProducerContext, ThreadedProducer};
use zms_integration_tests::{
    cli::{Operator, QUICK, Repeating, check, client},
    deployment::Deployment,
    java::ZmsConsole,
    services::{Shared, ZooKeeperServer, ZooKeeperVersion},
    wait::await_that,
};
use zms_sdk::registry::{ZooKeeper, ZooKeeperOptions};
use zms_sdk_client::registry::port::{Registry, SessionState};

/// Adds the clusters in ZMS's format and creates the topic, without an entry.
fn deployment_on(server: &ZooKeeperServer) -> Deployment {
    let fixture = Deployment::of(Operator { registry: server.connect_string() });
    for (name, cluster) in [("a", Shared::get().a()), ("b", Shared::get().b())] {
        fixture.done(&format!("cluster add {name} --bootstrap {} --format properties", cluster.bootstrap()));
    }
    fixture.create(Shared::get().a(), "--cluster a");
    fixture
}

#[test]
fn empty_nodes_left_by_a_crash_count_as_absent_and_are_reported() {
    let server = ZooKeeperServer::builder().version(ZooKeeperVersion::V3_4).start().unwrap();
    let operator = Operator { registry: server.connect_string() };
    let topic = Shared::unique("placeholders");
    tokio::runtime::Runtime::new().unwrap().block_on(async {
        let registry = ZooKeeper::connect(ZooKeeperOptions::new(&operator.registry)).await.unwrap();
        for path in [
            "cluster/a",
            "cluster/unused",
            "topic/$T",
            "topic/unused",
            "consumergroup/$T",
            "consumergroup/unused",
            "migration/unused",
            "migration/$T/offsets",
            "migration/$T/history",
            "migration/$T/g-$T",
            "migration/$T/g-unused",
        ] {
            registry.create(&format!("/zms/{}", path.replace("$T", &topic)), "".into()).await.unwrap();
        }
    });
    let done = |line: &str| operator.run_line(&line.replace("$T", &topic)).expect(0).stdout;

    done(&format!("cluster add a --bootstrap {}", Shared::get().a().bootstrap()));
    done(&format!("cluster add b --bootstrap {}", Shared::get().b().bootstrap()));
    Shared::get().a().create_topic(&topic, 2).unwrap();
    let plan = operator.run_line("cluster drain a --to b --plan -o json");
    assert!(plan.stderr.contains(&format!("\"{topic}\"")), "the topic counts as unregistered: {plan:?}");
    done("topic add $T --cluster a");
    done("group add $T --topic $T");
    done("migrate status");
    done("verify --topic $T --group $T --count 10");
    done("topic migrate $T --to b --replica-lag 1s --linger 1s");
    assert_eq!(operator.json(&["group", "show", &topic, "-o", "json"])["cluster"], "b");

    assert_eq!(done("doctor").matches("the node is empty").count(), 3);
    for kind in ["group", "topic", "cluster"] {
        assert!(
            operator.run_line(&format!("{kind} list -o json")).expect(7).stdout.contains("the node is empty")
        );
        done(&format!("{kind} remove unused"));
        assert!(!done(&format!("{kind} list")).contains("unused"));
    }
}

#[test]
fn sasl_works_and_a_wrong_password_is_named_as_a_possible_cause() {
    let server =
        ZooKeeperServer::builder().version(ZooKeeperVersion::V3_4).sasl("ops", "right").start().unwrap();
    let operator = Operator { registry: format!("{}/prod", server.connect_string()) };
    let bootstrap = Shared::get().a().bootstrap();
    operator.run_line(&format!("--zk-sasl ops:right cluster add a --bootstrap {bootstrap}")).expect(0);
    operator.run_line("--zk-sasl ops:right topic add orders --cluster a").expect(0);
    let anonymous = operator.run_line("topic remove orders");
    assert!(anonymous.stderr.contains("no permission"), "{anonymous:?}");

    let refused = operator.run_line("--zk-sasl ops:mistaken --wait 3s topic list").expect(6);
    assert!(refused.stderr.contains("SASL password") && !refused.stderr.contains("mistaken"), "{refused:?}");
}

#[test]
fn an_unregistered_producer_blocks_strict_mode_unless_java_may_have_restarted() {
    let server = ZooKeeperServer::builder().version(ZooKeeperVersion::V3_4).start().unwrap();
    let fixture = deployment_on(&server);
    let producer: ThreadedProducer<DefaultProducerContext> = client(Shared::get().a()).create().unwrap();
    let topic = fixture.topic.clone();
    let _producer = Repeating::every(Duration::from_millis(50), move || {
        producer.send(BaseRecord::<(), _>::to(&topic).payload("value")).unwrap();
    });
    let expect = |status: &str, flags: &str| {
        await_that("the plan reports the producer", || {
            let plan = fixture.run(&format!("topic migrate $T --to b --mode strict --plan -o json {flags}"));
            let is_reported = plan.stdout.contains("records are arriving");
            if is_reported {
                check(&plan.json(), status, "records are arriving");
            }
            is_reported
        });
    };
    fixture.done("topic add $T --cluster a");
    expect("block", "");
    expect("warn", "--legacy");
    fixture.done("topic set $T --statistics disk");
    expect("warn", "");
    fixture.done("topic convert $T --format json");
    expect("block", "");
}

#[test]
fn a_migration_survives_a_settings_sync_and_rechecks_the_target_format() {
    let server = ZooKeeperServer::builder().version(ZooKeeperVersion::V3_4).start().unwrap();
    let fixture = deployment_on(&server);
    fixture.done("topic add $T --cluster a --producer linger=7ms");
    fixture.done("group add $T --topic $T --consumer sessionTimeout=10s");
    fixture.register("/zms/topic/$T/unready", r#"{"proto":5,"role":"producer"}"#);
    let migration = fixture.start("");
    fixture.await_status(|status| status["phase"] == "prepare");
    drop(migration);
    fixture.unregister("/zms/topic/$T/unready");
    let console = ZmsConsole::new(&fixture.operator.registry);
    console.save_topic(&fixture.topic, "a");
    console.save_group(&fixture.topic, &fixture.topic, "a");
    let rows = fixture.run("settings sync -o json").expect(5).json();
    assert_eq!([&rows[0]["kind"], &rows[0]["action"]], ["topic", "skipped"]);
    assert_eq!([&rows[1]["kind"], &rows[1]["action"]], ["group", "restored"]);

    fixture.done("cluster convert b --format json");
    let refusal = fixture.run("migrate resume $T").expect(5).stderr;
    let commands: Vec<_> = refusal.split('`').filter_map(|it| it.strip_prefix("zmsctl ")).collect();
    let [fix, resume] = commands[..] else { panic!("{refusal}") };
    fixture.done(fix);
    fixture.done(&format!("{resume} {QUICK}"));
    let entry = fixture.run("topic show $T -o json").json();
    assert!(entry["cluster"] == "b" && entry["producer"]["linger"].is_string(), "{entry}");
    assert_eq!(fixture.done("settings sync -o json").trim(), "[]");
}

#[test]
fn closing_the_registry_reports_no_outage() {
    let server = ZooKeeperServer::builder().version(ZooKeeperVersion::V3_4).start().unwrap();
    // On one thread, the receiver sees every state that lasts across an await.
    tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(async {
        let registry = ZooKeeper::connect(ZooKeeperOptions::new(server.connect_string())).await.unwrap();
        let mut session = registry.session();
        let next = async { session.wait_for(|it| it.state != SessionState::Connected).await.unwrap().state };
        assert_eq!(tokio::join!(next, registry.close()).0, SessionState::Closed);
    });
}
