//! `topic alter`, `topic retire` and `topic delete`.

use serde_json::json;
use zms_integration_tests::cli::{RETIRE, assert_contains, check, commit_on_a, deployment, migrate_to};

#[test]
fn a_migration_with_default_flags_waits_for_no_timer() {
    let fixture = deployment("");
    fixture.done("group add $T --topic $T");
    let _consumer = fixture.consume(&fixture.topic);
    fixture.produce("one\ntwo\n");
    let plan = fixture.run("topic migrate $T --to b --plan -o json").expect(0).json();
    assert!(!check(&plan, "pass", "a is watched for 3s")["detail"].to_string().contains("--linger"));
    let migrated = fixture.run("topic migrate $T --to b --replica-lag 1h --linger 1h").expect(0);
    assert_contains(&migrated.stderr, "traffic is on b");

    fixture.done("topic create $T-all --cluster a --partitions 1 --register");
    fixture.done("group add $T-all --topic $T-all --broadcast");
    let plan = fixture.run("topic migrate $T-all --to b --plan -o json").expect(0).json();
    check(&plan, "pass", "at least 30s (--linger), because a broadcast instance");
}

#[test]
fn a_config_changes_on_the_cluster_and_the_standby_or_on_neither() {
    let fixture = deployment("--config segment.ms=3600000");
    fixture.done("topic set $T --standby b");
    let both = || [fixture.source(), fixture.target()].map(|cluster| fixture.overrides(cluster));
    let change = "topic alter $T --config retention.ms=2h --unset-config segment.ms";
    let plan = fixture.run(&format!("{change} --plan -o json")).expect(0).json();
    assert_eq!(plan["changes"].as_array().unwrap().len(), 4, "{plan}");
    for (invalid, code, reason) in [
        ("retention.ms=soon", 5, "soon"),
        ("no.such.config=1", 5, "no.such.config"),
        ("segment.ms=1 --unset-config retension.ms", 5, "no topic config retension.ms"),
        ("max.message.bytes=78", 5, "no record fits"),
        ("segment.ms=1 --unset-config segment.ms", 2, "more than once"),
    ] {
        assert_contains(
            &fixture.run(&format!("topic alter $T --config {invalid}")).expect(code).stderr,
            reason,
        );
    }
    assert_eq!(both(), [["segment.ms=3600000"]; 2]);

    fixture.done(change);
    assert_eq!(both(), [["retention.ms=7200000"]; 2]);
    assert_contains(&fixture.done("topic show $T"), "retention.ms=2h");
    assert_contains(&fixture.done(change), "has these settings already");

    let file = fixture
        .expand("[topics.$T]\ncluster = 'a'\nstandby = 'b'\npartitions = 2\nconfig.retention.ms = '150m'\n");
    let apply = |flags: &[&str]| fixture.operator.feed(&[&["apply", "-"], flags].concat(), &file);
    assert_contains(
        &apply(&["--plan", "--exit-code"]).expect(23).stdout,
        r#"- config."retention.ms" = "2h""#,
    );
    apply(&[]).expect(0);
    assert_eq!(both(), [["retention.ms=9000000"]; 2]);
    apply(&["--plan", "--exit-code"]).expect(0);

    let _dead = fixture.disconnect("b");
    fixture.run("topic alter $T --config retention.ms=1000 --wait 2s").expect(8);
    assert_eq!(both(), [["retention.ms=9000000"]; 2]);
}

#[test]
fn a_fenced_standby_keeps_its_fence_and_gets_the_limit_when_it_reopens() {
    let fixture = deployment("");
    migrate_to(&fixture, "b");
    fixture.done("topic set $T --standby a");
    fixture.done("topic alter $T --config max.message.bytes=2000000 --config compression.type=lz4");
    assert_eq!(fixture.overrides(fixture.source()), ["compression.type=gzip", "max.message.bytes=78"]);
    check(&fixture.run(&format!("{RETIRE} --yes -o json")).expect(5).json()[0], "block", "a is the standby");

    migrate_to(&fixture, "a");
    assert_eq!(fixture.overrides(fixture.source()), ["compression.type=lz4", "max.message.bytes=2000000"]);
}

#[test]
fn only_a_fenced_and_consumed_source_is_retired_and_the_topic_can_return() {
    let fixture = deployment("");
    let refusal = |line: &str, status: &str, words: &str| {
        check(&fixture.run(&format!("{line} --yes -o json")).expect(5).json()[0], status, words);
    };
    fixture.done("group add $T --topic $T");
    fixture.done("produce $T old --partition 0 --count 5");
    fixture.done("consume $T --max 5");
    commit_on_a(&fixture, "$T-plain", 2);
    refusal(RETIRE, "block", "producers send to");
    refusal("topic retire $T --cluster b", "block", "no recorded migration");
    migrate_to(&fixture, "b");

    refusal("topic retire $T --cluster a", "block", "create missing topics");
    refusal(RETIRE, "block", &fixture.expand("3 unread records of group $T-plain on a"));
    commit_on_a(&fixture, "$T-plain", 5);
    commit_on_a(&fixture, "$T", 4);
    refusal(RETIRE, "block", "1 unread record of group");
    commit_on_a(&fixture, "$T", 5);
    let dead = fixture.disconnect("b");
    refusal(&format!("{RETIRE} --wait 3s"), "unknown", "cluster b");
    drop(dead);
    fixture.done(&format!("cluster set b --bootstrap {}", fixture.target().direct_bootstrap()));

    let plan = fixture.run(&format!("{RETIRE} --plan -o json")).expect(0).json();
    assert_eq!(json!([plan[0]["partitions"], plan[0]["records"], plan[0]["canRetire"]]), json!([2, 5, true]));
    assert_contains(&fixture.run(RETIRE).expect(5).stderr, "add --yes");
    assert_eq!(fixture.replicas(fixture.source()), [1, 1]);
    for _repetition in 0..2 {
        fixture.done(&format!("{RETIRE} --yes"));
        assert!(fixture.replicas(fixture.source()).is_empty());
    }
    fixture.expect_state("$T-plain", "ready");
    fixture.done("migrate dismiss $T $T-plain");
    fixture.done("migrate verify $T");
    assert_eq!(fixture.run("doctor --topic $T -o json").expect(0).json()["warnings"], 0);

    migrate_to(&fixture, "a");
    fixture.done("produce $T new --partition 0");
    assert_contains(&fixture.done("consume $T --max 1"), "new");
}

#[test]
fn a_source_that_was_reopened_is_not_retired() {
    let fixture = deployment("");
    migrate_to(&fixture, "b");
    fixture.done("topic reopen $T --cluster a");
    check(
        &fixture.run(&format!("{RETIRE} --yes -o json")).expect(5).json()[0],
        "block",
        "no migration keeps",
    );
    assert_eq!(fixture.replicas(fixture.source()), [1, 1]);
}

#[test]
fn no_migration_starts_during_a_deletion_and_no_backup_has_its_lock() {
    let fixture = deployment("");
    migrate_to(&fixture, "b");
    let lock = "/zms/migration/$T/g-wait-until-zmsctl-has-deleted-a-copy-1-1";
    fixture.register(lock, r#"{"schema":2,"lock":1}"#);
    assert_contains(&fixture.run("topic migrate $T --to a").expect(5).stderr, "has-deleted-a-copy");
    assert!(!fixture.done("export").contains("has-deleted-a-copy"));
}

#[test]
fn an_unused_topic_is_deleted_everywhere_and_its_name_starts_afresh() {
    let fixture = deployment("");
    fixture.done("topic grow $T --partitions 3");
    fixture.done("produce $T old --count 4");
    migrate_to(&fixture, "b");
    fixture.done("group add $T --topic $T");
    let delete = |flags: &str| fixture.run(&format!("topic delete $T -o json {flags}"));
    check(&delete("--yes").expect(5).json(), "block", "in use by group");
    fixture.done("group remove $T");
    let dead = fixture.disconnect("a");
    check(&delete("--yes --wait 3s").expect(5).json(), "unknown", "cluster a");
    drop(dead);
    fixture.done(&format!("cluster set a --bootstrap {}", fixture.source().direct_bootstrap()));

    let copies = delete("--plan").expect(0).json()["copies"].clone();
    assert_eq!(
        json!([copies[0]["cluster"], copies[0]["records"], copies[1]["cluster"]]),
        json!(["a", 4, "b"])
    );
    assert_contains(&delete("").expect(5).stderr, "add --yes");
    assert_eq!(delete("--yes").expect(0).json()["copies"], copies);
    assert!(fixture.replicas(fixture.source()).is_empty() && fixture.replicas(fixture.target()).is_empty());
    delete("--yes").expect(3);
    assert!(!fixture.done("export").contains(&fixture.topic));

    fixture.create(fixture.source(), "--cluster a --register");
    fixture.done("group add $T --topic $T");
    fixture.done("produce $T new");
    assert_contains(&fixture.done("consume $T --max 1"), "new");
}
