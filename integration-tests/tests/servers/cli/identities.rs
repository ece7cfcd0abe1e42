//! A registry with one identity for operators and another for services.

use serde_json::Value;
use zms_integration_tests::{
    child::Background,
    cli::{Operator, assert_contains, assert_found},
    deployment::Deployment,
    services::{KafkaCluster, Shared, ZooKeeperServer, ZooKeeperVersion},
    wait::{await_that, block_on},
};
use zms_sdk::registry::{ZooKeeper, ZooKeeperOptions};
use zms_sdk_client::registry::port::{Registry, RegistryError};
use zookeeper_client::{Acls, CreateMode, Error};

use crate::registry::support::plain_client;

const OPERATOR: &str = "--zk-auth ops:first";
const SERVICE: &str = "--zk-auth app:second";
const SECURE: &str = "--zk-auth ops:first secure --services app:second";

/// Returns each persistent node that a login may change, with `w` for its data, `a` for its ACL, and `c` and
/// `d` for its children.
fn rights(registry: &str, login: Option<&str>) -> Vec<String> {
    block_on(async {
        let client = plain_client(registry, login).await;
        let (mut nodes, mut found) = (vec!["/zms".to_owned()], Vec::new());
        while let Some(path) = nodes.pop() {
            let (children, stat) = client.get_children(&path).await.unwrap();
            if stat.ephemeral_owner != 0 {
                continue;
            }
            // The server checks the ACL before the version, so these requests change nothing.
            let (child, open) = (format!("{path}/probe"), Acls::anyone_all());
            let mut attempts = vec![
                ('w', client.set_data(&path, b"", Some(i32::MAX)).await.map(drop)),
                ('a', client.set_acl(&path, &open, Some(i32::MAX)).await.map(drop)),
                ('c', client.create(&child, b"", &CreateMode::Ephemeral.with_acls(open)).await.map(drop)),
            ];
            let victim = match children.first() {
                _ if attempts[2].1.is_ok() => Some(client.delete(&child, None).await),
                Some(name) => Some(client.delete(&format!("{path}/{name}"), Some(i32::MAX)).await),
                None => None,
            };
            attempts.extend(victim.map(|result| ('d', result)));
            let letters: String =
                attempts.iter().filter(|it| it.1 != Err(Error::NoAuth)).map(|it| it.0).collect();
            found.extend((!letters.is_empty()).then(|| format!("{path} {letters}")));
            nodes.extend(children.iter().map(|name| format!("{path}/{name}")));
        }
        found.sort();
        found
    })
}

fn add_entries(operator: &Operator, login: &str, name: &str) {
    for line in [
        format!("cluster add {name} --bootstrap 127.0.0.1:9 --no-kafka-id --property socket.max.fails=2"),
        format!("topic add {name} --cluster {name} --wait 1s"),
        format!("group add {name} --topic {name} --wait 1s"),
    ] {
        operator.run_line(&format!("{login} {line}")).expect(0);
    }
}

fn neither_a_service_nor_a_stranger_can_change_or_add_an_entry(operator: &Operator) {
    add_entries(operator, "", "open");
    add_entries(operator, OPERATOR, "guarded");
    let doctor = || operator.run_line("doctor --wait 1s -o json").json();
    assert_found(&doctor(), "warning", "registry", "anyone may create nodes below /zms");
    assert_contains(&operator.run_line(SECURE).expect(0).stdout, "services:  digest:app\n");
    add_entries(operator, OPERATOR, "later");
    assert!(!doctor().to_string().contains("anyone may"));

    let entries =
        ["consumergroup", "topic"].map(|kind| ["guarded", "later", "open"].map(|it| format!("{kind}/{it}")));
    let registering = entries.as_flattened().iter().map(String::as_str).chain(["unlisted"]);
    let registering: Vec<_> = registering.map(|path| format!("/zms/{path} cd")).collect();
    assert_eq!(rights(&operator.registry, Some("app:second")), registering);
    assert_eq!(rights(&operator.registry, Some("app:guess")), [""; 0]);
    assert_eq!(rights(&operator.registry, None), [""; 0]);
    operator.run_line(&format!("{SERVICE} secure --operators app:second --services a:b")).expect(5);
    operator.run_line("secure --operators ops:first").expect(5);

    operator.run_line(&format!("{OPERATOR} topic allow-java open")).expect(0);
    assert_contains(
        &operator.run_line(&format!("{OPERATOR} secure")).expect(0).stdout,
        "Java clients: /zms/topic/open",
    );
    assert_eq!(rights(&operator.registry, None), ["/zms/topic/open cd"]);
}

#[test]
fn only_operators_change_entries() {
    neither_a_service_nor_a_stranger_can_change_or_add_an_entry(&Operator::new());
}

#[test]
fn only_operators_change_entries_on_zookeeper_3_4() {
    let server = ZooKeeperServer::builder().version(ZooKeeperVersion::V3_4).start().unwrap();
    neither_a_service_nor_a_stranger_can_change_or_add_an_entry(&Operator {
        registry: server.connect_string(),
    });
}

#[test]
fn with_one_identity_a_stranger_can_only_register() {
    let operator = Operator::new();
    add_entries(&operator, OPERATOR, "a");
    assert_eq!(
        rights(&operator.registry, None),
        ["/zms/consumergroup/a c", "/zms/topic/a c", "/zms/unlisted cd"]
    );
}

#[test]
fn securing_locks_out_no_client_and_no_operator_unasked() {
    let operator = Operator::new();
    add_entries(&operator, OPERATOR, "a");
    operator.run_line(&format!("{OPERATOR} topic convert a --format properties")).expect(0);
    for (line, reason) in [
        (format!("{OPERATOR} secure"), "the services' identity is needed"),
        (format!("{OPERATOR} secure --services ops:first"), "different identities"),
        (format!("{SECURE} --operators misspelt"), "locked out"),
    ] {
        assert_contains(&operator.run_line(&line).expect(2).stderr, reason);
    }
    let (stranger, options) = (operator.connect(), ZooKeeperOptions::new(&operator.registry));
    let service = block_on(ZooKeeper::connect(options.digest("ops", "first"))).unwrap();
    let nodes = ["/zms/topic/a/10.0.0.1||java", "/zms/consumergroup/a/10.0.0.2||bare", "/zms/topic/a/known"];
    for (session, path, data) in
        [(&stranger, nodes[0], ""), (&stranger, nodes[1], "{}"), (&service, nodes[2], "{}")]
    {
        block_on(session.register(path, data.into())).unwrap();
    }
    let changed = block_on(stranger.set(nodes[2], "forged".into(), 0));
    assert!(matches!(changed, Err(RegistryError::Denied { .. })), "{changed:?}");

    // The services keep the identity that they have shared with the operators.
    let hand_over = format!("{OPERATOR} secure --services ops:first --operators ops:new");
    let refusal = operator.run_line(&hand_over).expect(5).stderr;
    assert!(
        refusal.contains("10.0.0.1") && refusal.contains("10.0.0.2") && !refusal.contains("known"),
        "{refusal}"
    );
    block_on(stranger.unregister(nodes[1])).unwrap_err();
    block_on(service.unregister(nodes[1])).unwrap();
    let controller = "/zms/controller/with-the-old-identity";
    block_on(service.create("/zms/controller", "".into())).unwrap();
    block_on(service.register(controller, "{}".into())).unwrap();
    operator.run_line(&format!("{hand_over} --allow-java")).expect(5);
    operator.run_line(&format!("{hand_over} --allow-java --force")).expect(0);
    assert_eq!(block_on(service.read(controller)).unwrap(), None);
    assert_contains(&operator.run_line(&hand_over).expect(5).stderr, "needs the operators' identity");
    assert_eq!(rights(&operator.registry, None), ["/zms/topic/a cd"]);
    operator.run_line(&format!("{OPERATOR} group set a --suspend")).expect(5);
    operator.run_line("--zk-auth ops:new group set a --suspend").expect(0);
}

/// Sends and consumes with the services' identity until it is stopped.
fn start_service(fixture: &Deployment) -> Background {
    let line = "verify --topic $T --group $T --rate 100 --count 100000000 -o json";
    let service = fixture.background(&format!("{SERVICE} {line}"));
    await_commits(fixture, "a");
    service
}

fn await_commits(fixture: &Deployment, cluster: &str) {
    await_that("the group commits", || {
        let rows = fixture.run(&format!("group lag $T --cluster {cluster} -o json --wait 2s"));
        rows.code == 0
            && rows.json().as_array().unwrap().iter().any(|row| row["committed"].as_i64() > Some(5))
    });
}

#[test]
fn a_running_service_is_secured_and_migrates_although_its_first_coordinator_dies() {
    let fixture = Deployment::new(Shared::get().a(), Shared::get().b(), "");
    fixture.done("group add $T --topic $T");
    let service = start_service(&fixture);
    fixture.done(SECURE);
    fixture.migrate(SERVICE).expect(5);

    // This producer never pauses, so the coordinator dies while the service is paused.
    let silent = "/zms/topic/$T/silent";
    fixture.done(&format!("{OPERATOR} topic allow-java $T"));
    fixture.register(silent, r#"{"proto":5,"role":"producer"}"#);
    let mut coordinator = fixture.start(&format!("{OPERATOR} --hold-limit 8s"));
    fixture.answer_until_paused(silent);
    coordinator.kill();
    fixture.await_status(|status| status["phase"] == "prepare");
    fixture.unregister(silent);

    fixture.resume(OPERATOR).wait().expect(0);
    await_commits(&fixture, "b");
    let report: Value = service.stop().json();
    for field in ["lost", "handledAgain", "storedTwice", "reordered", "notSent", "unknown"] {
        assert_eq!(report[field], 0, "{report}");
    }
    let rights = rights(&fixture.operator.registry, Some("app:second"));
    assert!(rights.iter().all(|it| it.ends_with(" cd") && !it.contains("/migration")), "{rights:?}");
}

#[test]
fn a_topic_fails_over_with_two_identities() {
    let source = KafkaCluster::start(1).unwrap();
    let fixture = Deployment::new(&source, Shared::get().b(), "");
    fixture.done(SECURE);
    fixture.done(&format!("{OPERATOR} group add $T --topic $T"));
    fixture.done(&format!("{OPERATOR} topic set $T --standby b --wait 60s"));
    let _controller = fixture.background(&format!("{OPERATOR} serve --listen 127.0.0.1:0"));
    let _service = start_service(&fixture);
    await_that("the topic is protected", || {
        fixture.run("topic show $T -o json --wait 30s").expect(0).json()["failover"] == "protected"
    });
    source.kill();
    await_commits(&fixture, "b");
    assert_contains(&fixture.node("/zms/consumergroup/$T").unwrap(), r#""cluster":"b""#);
}
