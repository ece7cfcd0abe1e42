//! Another team's topic with the name of one of ours.

use zms_integration_tests::{
    cli::{RETIRE, assert_contains, assert_found, check, deployment, migrate_to, pool_with_a_full_cluster},
    deployment::Deployment,
    kafka::{PlainRecord, read_records, write_records},
    services::KafkaCluster,
};

fn create_namesake(fixture: &Deployment, cluster: &KafkaCluster) -> Vec<PlainRecord> {
    let records = vec![PlainRecord::text("key", "of another team")];
    cluster.create_topic(&fixture.topic, 2).unwrap();
    write_records(cluster, &fixture.topic, 0, &records);
    records
}

#[test]
fn it_is_neither_a_target_nor_a_standby_and_survives_a_deletion() {
    let fixture = pool_with_a_full_cluster();
    let theirs = create_namesake(&fixture, fixture.target());
    let report = fixture.run("doctor --topic $T -o json --wait 60s").json();
    assert_found(&report, "note", &fixture.expand("topic $T"), "on b is in use");
    check(
        &fixture.run("topic migrate $T --to b --plan -o json").expect(5).json(),
        "block",
        "that it is ours",
    );
    assert_contains(&fixture.run("topic set $T --standby b").expect(5).stderr, "that it is ours");
    assert_contains(
        &fixture.run("topic set $T --standby --wait 60s").expect(5).stderr,
        "b: excluded: nothing shows",
    );
    let plan = fixture.run("pool rebalance main --plan --wait 60s -o json").json();
    assert_eq!(plan["blocked"][&fixture.topic][0]["name"], "target-owner", "{plan:#}");

    assert_contains(&fixture.run("topic delete $T --yes").expect(0).stderr, "on b is left alone");
    assert!(fixture.replicas(fixture.source()).is_empty());
    assert_eq!(read_records(fixture.target(), &fixture.topic, 0), theirs);
}

#[test]
fn an_operator_can_adopt_it() {
    let fixture = deployment("");
    create_namesake(&fixture, fixture.target());
    let plan = fixture.run("topic migrate $T --to b --plan -o json").expect(5).json();
    fixture.paste(check(&plan, "block", "that it is ours")["remedy"].as_str().unwrap()).expect(0);
    migrate_to(&fixture, "b");
}

#[test]
fn a_standby_that_was_replaced_by_it_is_neither_altered_nor_failed_over_to() {
    let fixture = deployment("");
    fixture.done("topic set $T --standby b");
    fixture.target().delete_topic(&fixture.topic).unwrap();
    create_namesake(&fixture, fixture.target());
    assert_contains(
        &fixture.run("topic alter $T --config segment.ms=1h").expect(5).stderr,
        "standby b is ours",
    );
    assert!(fixture.overrides(fixture.source()).is_empty() && fixture.overrides(fixture.target()).is_empty());
    let report = fixture.run("doctor --topic $T -o json").json();
    assert_found(&report, "warning", &fixture.expand("topic $T"), "on b is in use");
    let shown = fixture.run("topic show $T -o json --wait 60s").expect(0).json();
    assert_contains(shown["failoverReason"].as_str().unwrap(), "nothing shows that it is ours");
}

#[test]
fn an_empty_one_that_became_the_standby_is_left_alone_once_it_is_used() {
    let fixture = deployment("");
    fixture.target().create_topic(&fixture.topic, 2).unwrap();
    fixture.done("topic set $T --standby b");
    let theirs = vec![PlainRecord::text("key", "of another team")];
    write_records(fixture.target(), &fixture.topic, 0, &theirs);

    fixture.run("topic alter $T --config segment.ms=1h").expect(5);
    assert_contains(&fixture.run("topic delete $T --yes").expect(0).stderr, "on b is left alone");
    assert_eq!(read_records(fixture.target(), &fixture.topic, 0), theirs);
}

#[test]
fn a_retired_name_is_free_for_others() {
    let fixture = deployment("");
    fixture.done("group add $T --topic $T");
    fixture.done("produce $T old --partition 0");
    fixture.done("consume $T --max 1");
    migrate_to(&fixture, "b");
    fixture.done(&format!("{RETIRE} --yes"));
    // It has the same end offsets as the copy that was retired.
    let theirs = create_namesake(&fixture, fixture.source());

    assert_eq!(fixture.run("doctor --topic $T -o json").expect(0).json()["warnings"], 0);
    let refused = fixture.run(&format!("{RETIRE} --yes --accept-loss -o json")).expect(5).json();
    check(&refused[0], "block", "is ours");
    fixture.run("topic migrate $T --to a --plan").expect(5);
    fixture.done("group remove $T");
    fixture.done("topic delete $T --yes");
    assert_eq!(read_records(fixture.source(), &fixture.topic, 0), theirs);
}

#[test]
fn a_former_standby_that_was_never_used_can_be_retired() {
    let fixture = deployment("");
    fixture.done("topic set $T --standby b");
    fixture.done("topic set $T --no-standby");
    fixture.done("topic retire $T --cluster b --accept-auto-creation --yes");
    assert!(fixture.replicas(fixture.target()).is_empty());
}
