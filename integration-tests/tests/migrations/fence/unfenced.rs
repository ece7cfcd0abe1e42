//! Sources that permit no safe fence.

use zms_integration_tests::services::KafkaVersion;

use super::{acl::AclSteps as _, *};

#[test]
fn kafka_2_2_refuses_strict_mode_and_ends_unfenced() {
    let fixture = deployment(Shared::oldest(), &[]);
    fixture.run("group add $T --topic $T").expect(0);
    assert_contains(&fixture.check_results("broker-versions", "--to b"), "a runs Kafka 2.2 or older");
    assert_contains(&fixture.check_results("write-fence", "--to b"), "warn: a will stay unfenced");
    assert_eq!(fixture.run("topic migrate $T --to b --plan -o json").json()["fence"], "unfenced");
    assert_contains(
        &fixture.start_migration("--to b --mode strict").wait().expect(5).stderr,
        "--mode ordered",
    );
    fixture.start_migration("--to b --fence config").wait().expect(5);

    let report = fixture.run(&format!("topic migrate $T --to b --mode ordered {QUICK}")).expect(0).stdout;
    assert_contains(&report, "unfenced; the old cluster still accepts writes");
    assert!(!fixture.run_remedy(&report, "doctor").stdout.contains("migrated away"));
    fixture.write_directly().unwrap();
    assert_contains(&fixture.run_remedy(&report, "doctor").stdout, "received 1 record on cluster a after");
}

#[test]
fn a_record_after_the_final_offsets_is_still_consumed() {
    let fixture = deployment(Shared::oldest(), &[]);
    fixture.run("group add $T --topic $T --consume-from earliest").expect(0);
    let first = fixture.background("topic migrate $T --to b --replica-lag 1s --linger 10m");
    fixture.await_status_text("for late messages for another");
    drop(first);
    fixture.write_directly().unwrap();
    let second = fixture.start_migration("--to b");
    fixture.await_status_text("1 unread message");
    assert_contains(&fixture.run("consume $T --max 1").stdout, "direct");
    let report = second.wait().json();
    assert_eq!((&report["fence"], &report["stragglers"]), (&"unfenced".into(), &1.into()));
}

#[test]
fn kafka_2_5_keeps_its_settings_so_that_followers_can_replicate() {
    let cluster = KafkaCluster::builder().version(KafkaVersion::V2_5).start().unwrap();
    let fixture = deployment(&cluster, &[]);
    assert_contains(&fixture.check_results("broker-versions", "--to b"), "a runs Kafka 2.3 to 2.5");
    assert_contains(
        &fixture.check_results("write-fence", "--to b --mode strict"),
        "block: strict mode needs",
    );
    let report = fixture.run(&format!("cluster drain a --to b {QUICK} -o json")).expect(0).json();
    assert_eq!(report["topics"][0]["fence"], "unfenced");
    assert!(fixture.settings().is_empty());
}

#[test]
fn missing_rights_are_named_before_any_producer_pauses() {
    let fixture = as_user(Shared::authorized());
    for operation in ["Read", "Write", "DescribeConfigs"] {
        fixture.add_acl(&format!("allow $U {operation} topic $T"));
    }
    assert_contains(
        &fixture.start_migration("--to b --mode strict").wait().expect(5).stderr,
        "needs AlterConfigs",
    );
    assert_contains(
        &fixture.start_migration("--to b --fence acl").wait().expect(5).stderr,
        "needs Alter and Describe on the cluster",
    );
    assert_eq!(fixture.migrate_fenced("--to b"), "unfenced");
}
