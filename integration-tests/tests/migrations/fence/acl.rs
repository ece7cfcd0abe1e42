//! The ACL fence.

use std::{io::Write, process::Stdio};

use zms_integration_tests::{kafka::read_payloads, services::KafkaVersion};

use super::*;

const DENY: &str = "deny User:* write";
const DENIED: Result<(), RDKafkaErrorCode> = Err(RDKafkaErrorCode::TopicAuthorizationFailed);

/// The operator has the rights for both fences.
pub(super) fn permitted(source: &KafkaCluster) -> Deployment {
    let fixture = as_user(source);
    fixture.add_acl("allow $U All topic $T");
    fixture.add_acl("allow $U Alter cluster kafka-cluster");
    fixture
}

/// Steps that change and observe the ACLs of the source.
pub(super) trait AclSteps {
    fn add_acl(&self, acl: &str);
    fn remove_acl(&self, acl: &str);
    fn acls(&self) -> Vec<String>;
    fn write_as_user(&self) -> Result<(), RDKafkaErrorCode>;
}

impl AclSteps for Deployment {
    fn add_acl(&self, acl: &str) {
        self.source().acls().add(&self.expand(acl));
    }

    fn remove_acl(&self, acl: &str) {
        self.source().acls().remove(&self.expand(acl));
    }

    fn acls(&self) -> Vec<String> {
        self.source().acls().of_topic(&self.topic)
    }

    fn write_as_user(&self) -> Result<(), RDKafkaErrorCode> {
        let producer = ClientConfig::new()
            .set("bootstrap.servers", self.source().bootstrap())
            .set("security.protocol", "SASL_PLAINTEXT")
            .set("sasl.mechanism", "PLAIN")
            .set("sasl.username", self.user())
            .set("sasl.password", KafkaCluster::PASSWORD)
            .create();
        send(&producer.unwrap(), &self.topic, Some("direct"))
    }
}

#[test]
fn an_aborted_rollback_restores_the_fence_and_a_completed_one_removes_it() {
    let fixture = permitted(Shared::authorized());
    let before = fixture.acls();
    assert_contains(
        &fixture.check_results("write-fence", "--to b"),
        "--fence acl avoids that and is recommended",
    );
    assert_eq!(fixture.migrate_fenced("--to b --fence acl"), "acl");
    assert_eq!(fixture.write_as_user(), DENIED);
    assert_eq!(fixture.write_directly(), Err(RDKafkaErrorCode::MessageSizeTooLarge));

    fixture.register(IDLE_PRODUCER, r#"{"proto":5,"role":"producer"}"#);
    let rollback = fixture.start_migration("--to a");
    fixture.await_status_text("is not ready for the target");
    drop(rollback);
    assert_eq!(fixture.acls(), before);
    fixture.run(&format!("migrate abort $T {QUICK}")).expect(0);
    assert_eq!(fixture.write_as_user(), DENIED);
    assert_eq!(fixture.settings(), FENCE_SETTINGS);

    fixture.unregister(IDLE_PRODUCER);
    fixture.waive_pause();
    fixture.migrate_fenced("--to a --mode strict");
    assert_eq!((fixture.acls(), fixture.settings()), (before, Vec::new()));
    assert_eq!(fixture.write_as_user(), Ok(()));
}

#[test]
fn a_rollback_is_refused_if_the_fence_cannot_be_read_or_removed() {
    let fixture = permitted(Shared::authorized());
    fixture.migrate_fenced("--to b --fence acl");
    for (right, named) in [
        ("DescribeConfigs topic $T", "DescribeConfigs"),
        ("AlterConfigs topic $T", "AlterConfigs"),
        ("Alter cluster kafka-cluster", "Alter on the cluster"),
        ("Describe cluster kafka-cluster", "Describe on the cluster"),
    ] {
        fixture.add_acl(&format!("deny $U {right}"));
        assert_contains(&fixture.start_migration("--to a").wait().expect(5).stderr, named);
        assert_contains(&fixture.run("topic reopen $T --cluster a").expect(5).stderr, named);
        fixture.remove_acl(&format!("deny $U {right}"));
    }
    // One of the refused commands has removed the settings but not the ACL.
    assert!(fixture.settings().is_empty());
    fixture.migrate_fenced("--to a");
    assert_eq!(fixture.write_as_user(), Ok(()));
}

#[test]
fn reopening_a_deleted_topic_removes_only_the_added_acls() {
    for own in ["deny intruder Write topic $T", "deny * Write topic $T"] {
        let fixture = permitted(Shared::authorized());
        fixture.add_acl(own);
        fixture.run("topic create $T --cluster b --partitions 1").expect(0);
        let before = fixture.acls();
        assert_eq!(fixture.migrate_fenced("--to b --mode forced --fence acl"), "acl");
        fixture.source().delete_topic(&fixture.topic).unwrap();
        assert_eq!(
            fixture.run("topic reopen $T --cluster a -o json").expect(0).json()["outcome"],
            "topicMissing"
        );
        assert_eq!(fixture.acls(), before);
    }
}

#[test]
fn kafka_2_2_is_fenced_by_the_acl_alone() {
    let cluster = KafkaCluster::builder().version(KafkaVersion::V2_2).authorizer().start().unwrap();
    let fixture = permitted(&cluster);
    assert_contains(&fixture.check_results("write-fence", "--to b --mode strict"), "use --fence acl");
    assert_contains(
        &fixture.check_results("write-fence", "--to b --fence acl"),
        "super users can still write",
    );
    assert_eq!(fixture.migrate_fenced("--to b --mode strict --fence acl"), "acl");
    assert_eq!((fixture.write_as_user(), fixture.settings()), (DENIED, Vec::new()));
    fixture.run("topic set $T --cluster a --force").expect(0);
    fixture.run_remedy(&fixture.run("doctor").expect(20).stdout, "topic reopen");
    assert_eq!(fixture.write_as_user(), Ok(()));
}

#[test]
fn consumers_that_rely_on_allow_everyone_keep_their_access() {
    let cluster = KafkaCluster::builder()
        .authorizer()
        .property("allow.everyone.if.no.acl.found", "true")
        .start()
        .unwrap();
    // A super user cannot tell whether the setting is true.
    assert_contains(
        &deployment(&cluster, &[]).check_results("write-fence", "--to b --fence acl"),
        "block: cannot fence a: the ACL fence needs Allow ACLs",
    );

    let fixture = as_user(&cluster);
    fixture.add_acl("allow $U Alter cluster kafka-cluster");
    fixture.add_acl("allow $U DescribeConfigs cluster kafka-cluster");
    fixture.run("group add $T --topic $T --consume-from earliest").expect(0);
    fixture.write_as_user().unwrap();
    let migration = fixture.start_migration("--to b --mode strict --fence acl");
    fixture.await_status_text("drain (");
    assert_eq!(fixture.acls(), ["allow User:* all", DENY]);
    assert_contains(&fixture.run("consume $T --max 1").stdout, "direct");
    assert_eq!(migration.wait().json()["fence"], "acl");
    fixture.run("topic reopen $T --cluster a").expect(0);
    assert!(fixture.acls().is_empty());

    let restricted = deployment(Shared::authorized(), &[]);
    restricted.migrate_fenced("--to b --fence acl");
    assert_eq!(restricted.acls(), [DENY]);
}

#[test]
fn a_producer_that_missed_the_cutover_reroutes_denied_sends_in_order() {
    const COUNT: usize = 3_000;
    let fixture = permitted(Shared::authorized());
    let (remote, proxy) = fixture.operator.via_proxy();
    let mut command = remote.command(&["produce", &fixture.topic]);
    command.env("RUST_LOG", "zms_sdk_client::producer=warn").stdin(Stdio::piped()).stdout(Stdio::null());
    let mut producer = Background::start(&mut command);
    let mut input = producer.input();
    let mut log = producer.stderr_lines();
    writeln!(input, "before").unwrap();
    assert_eq!(read_payloads(fixture.source(), &fixture.topic, 1), ["before"]);

    // This is the registry's state once the producer's session has expired.
    proxy.cut();
    let parent = format!("/zms/topic/{}", fixture.topic);
    for name in block_on(fixture.registry().children(&parent)).unwrap().unwrap() {
        let path = format!("{parent}/{name}");
        let version = block_on(fixture.registry().read(&path)).unwrap().unwrap().version;
        block_on(fixture.registry().delete(&path, version)).unwrap();
    }
    fixture.migrate_fenced("--to b --mode strict --fence acl --accept-stranded-producers");
    let sent: Vec<_> = (0..COUNT).map(|number| number.to_string()).collect();
    writeln!(input, "{}", sent.join("\n")).unwrap();
    drop(input);
    log.await_containing("checking whether the topic has migrated");
    proxy.restore().unwrap();
    producer.wait().expect(0);
    assert!(read_payloads(Shared::get().b(), &fixture.topic, COUNT) == sent, "the copy differs");
}

#[test]
fn a_missing_write_right_fails_sends_and_granting_it_ends_that() {
    let fixture = permitted(Shared::authorized());
    fixture.add_acl("allow $U IdempotentWrite cluster kafka-cluster");
    fixture.add_acl("deny $U Write topic $T");
    let failed = fixture.operator.feed(&["produce", &fixture.topic], &"denied\n".repeat(100));
    assert_contains(&failed.expect(9).stderr, "TopicAuthorizationFailed");
    fixture.remove_acl("deny $U Write topic $T");
    fixture.operator.feed(&["produce", &fixture.topic], "allowed\n").expect(0);
}

#[test]
fn a_retirement_needs_to_see_every_group_and_removes_the_acls_of_the_fence() {
    let fixture = permitted(Shared::authorized());
    let before = fixture.acls();
    assert_eq!(fixture.migrate_fenced("--to b --fence acl"), "acl");
    let retire = "topic retire $T --cluster a --accept-auto-creation --yes";
    fixture.remove_acl("allow $U Alter cluster kafka-cluster");
    assert_contains(&fixture.run(retire).expect(5).stdout, "unknown");
    assert_eq!(fixture.replicas(fixture.source()), [1]);

    fixture.add_acl("allow $U Alter cluster kafka-cluster");
    fixture.add_acl("allow $U Describe group *");
    fixture.done(retire);
    assert_eq!((fixture.replicas(fixture.source()), fixture.acls()), (vec![], before));
}
