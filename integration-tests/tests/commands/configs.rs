//! Every copy of a topic has its configs.

use zms_integration_tests::{
    cli::{Exited, assert_contains, assert_found, deployment, migrate_to},
    deployment::Deployment,
    services::Shared,
};

fn apply(fixture: &Deployment, table: &str, flags: &[&str]) -> Exited {
    let file = fixture.expand(&format!("[topics.$T]\npartitions = 2\n{table}\n"));
    fixture.operator.feed(&[&["apply", "-"], flags].concat(), &file)
}

#[test]
fn apply_and_doctor_find_a_standby_that_differs() {
    const TABLE: &str = "cluster = 'a'\nstandby = 'b'\nconfig.retention.ms = '7d'";
    let fixture = deployment("");
    fixture.done("topic set $T --standby b");
    let repair = || {
        apply(&fixture, TABLE, &["--plan", "--exit-code"]).expect(23);
        apply(&fixture, TABLE, &[]).expect(0);
        apply(&fixture, TABLE, &["--plan", "--exit-code"]).expect(0);
        let both = [fixture.source(), fixture.target()].map(|cluster| fixture.overrides(cluster));
        assert_eq!(both, [["retention.ms=604800000"]; 2]);
    };
    // The value is the brokers' default, which may change.
    repair();

    fixture.configure(fixture.target(), "retention.ms", "9999999999");
    let report = fixture.run("doctor --topic $T -o json").json();
    assert_found(
        &report,
        "warning",
        &fixture.expand("topic $T"),
        "copy on b does not have retention.ms=604800000",
    );
    repair();

    fixture.target().delete_topic(&fixture.topic).unwrap();
    let altered = fixture.run("topic alter $T --config retention.ms=8d").expect(0);
    assert_contains(&altered.stderr, "does not exist on its standby");
    repair();

    let _dead = fixture.disconnect("b");
    for table in [TABLE, "cluster = 'a'\nstandby = 'b'"] {
        apply(&fixture, table, &["--plan", "--exit-code", "--wait", "2s"]).expect(8);
    }
}

#[test]
fn a_topic_keeps_its_configs_when_it_migrates_back() {
    let fixture = deployment("--config segment.ms=3600000");
    migrate_to(&fixture, "b");
    fixture.done("topic alter $T --config retention.ms=2h --config max.message.bytes=2000000 --unset-config segment.ms");
    migrate_to(&fixture, "a");
    assert_eq!(fixture.overrides(fixture.source()), ["max.message.bytes=2000000", "retention.ms=7200000"]);
}

#[test]
fn a_former_copy_keeps_the_retention_that_its_unread_records_need() {
    let fixture = deployment("");
    fixture.done("produce $T unread --count 3");
    migrate_to(&fixture, "b");
    let altered =
        fixture.run("topic alter $T --config retention.ms=1 --config segment.ms=1h --accept-loss").expect(0);
    assert_contains(&altered.stderr, "the copy on a keeps its retention");
    let mut overrides = fixture.overrides(fixture.source());
    overrides.retain(|it| it.contains(".ms"));
    assert_eq!(overrides, ["segment.ms=3600000"]);
    let report = fixture.run("doctor --topic $T -o json").json();
    assert_found(&report, "note", &fixture.expand("topic $T"), "copy on a does not have retention.ms=1");

    let _dead = fixture.disconnect("a");
    let altered = fixture.run("topic alter $T --config segment.ms=2h --wait 2s").expect(0);
    assert_contains(&altered.stderr, "the copy on a keeps its configs");
    let table = "cluster = 'b'\nconfig.segment.ms = '2h'";
    apply(&fixture, table, &["--plan", "--exit-code", "--wait", "2s"]).expect(8);
    let report = fixture.run("doctor --topic $T --wait 2s -o json").json();
    assert_found(&report, "note", &fixture.expand("topic $T"), "copy on a were not compared");
}

#[test]
fn a_default_value_is_no_error_on_brokers_that_cannot_set_it() {
    let fixture = Deployment::new(Shared::oldest(), Shared::get().b(), "");
    let applied = apply(&fixture, "cluster = 'a'\nconfig.retention.ms = '7d'", &["--plan", "--exit-code"]);
    assert_contains(&applied.expect(0).stdout, "not set on every copy");
    assert_ne!(apply(&fixture, "cluster = 'a'\nconfig.retention.ms = '8d'", &[]).code, 0);
}
