//! A group without the SDK loses nothing to a migration, or to any later command.

use serde_json::json;
use zms_integration_tests::cli::{
    QUICK, RETIRE, assert_contains, assert_found, check, deployment, migrate_to, migrate_with,
    pool_with_a_full_cluster,
};
use zms_sdk::migration::{MigrationOptions, Risk};

/// The registry would not accept this name.
const JOB: &str = "team/$T";

#[test]
fn a_stopped_group_continues_exactly_on_the_target() {
    for flags in ["", "--copy-history"] {
        let fixture = deployment("");
        fixture.run_job(fixture.source(), JOB, "$T");
        fixture.produce("old\n");
        fixture.migrate(flags).expect(0);
        fixture.produce("new\n");
        assert_eq!(fixture.expect_state(JOB, "readingSource")["unread"], 1);
        fixture.run("migrate wait $T --timeout 1s").expect(33);
        fixture.run(&format!("{RETIRE} --plan")).expect(5);

        assert_eq!(fixture.run_job(fixture.source(), JOB, "$T"), ["old"]);
        let ready = fixture.run("migrate wait $T -o json").expect(0).json();
        assert_eq!(ready[0]["restart"]["bootstrap"], fixture.target().direct_bootstrap());
        assert_eq!(ready[0]["restart"]["secondsLeft"].as_u64().unwrap().div_ceil(86_400), 7);
        assert_eq!(fixture.run_job(fixture.target(), JOB, "$T"), ["new"]);
        fixture.done(&format!("{RETIRE} --yes"));
        fixture.expect_state(JOB, "moved");
    }
}

#[test]
fn nothing_strands_or_deletes_the_records_that_a_group_has_not_read() {
    let fixture = deployment("");
    fixture.run_job(fixture.source(), JOB, "$T");
    migrate_to(&fixture, "b");
    fixture.produce("away\n");
    let plan = fixture.run("topic migrate $T --to a --accept-restarts --plan -o json").expect(5).json();
    check(&plan, "block", "would miss up to 1 record on b");

    migrate_with(&fixture, MigrationOptions::to("a".parse().unwrap()).accept(Risk::StrandedConsumers));
    fixture.expect_state(JOB, "missed");
    let report = fixture.run("doctor --topic $T -o json").expect(20).json();
    assert_found(&report, "error", &fixture.expand("group team/$T"), "has missed records");
    let retire = "topic retire $T --cluster b --accept-auto-creation --yes -o json";
    let losses = json!([{ "kind": "unread", "group": fixture.expand(JOB), "count": 1 }]);
    assert_eq!(fixture.run(retire).expect(5).json()[0]["losses"], losses);
    assert_contains(&fixture.run("cluster remove b --wait 60s").expect(5).stderr, "has not finished");

    fixture.run("migrate dismiss $T misspelt").expect(3);
    fixture.done("migrate dismiss $T team/$T");
    fixture.done(retire);
}

#[test]
fn a_rebalance_leaves_the_topic_of_a_stopped_job_alone() {
    for is_registered in [false, true] {
        let fixture = pool_with_a_full_cluster();
        fixture.produce("old\n");
        fixture.run_job(fixture.source(), "$T-job", "$T");
        if is_registered {
            fixture.done("group add $T-job --topic $T");
        }
        let ended = fixture
            .run(&format!("pool rebalance main --retire --yes --accept-auto-creation --wait 60s {QUICK}"));
        assert_contains(&(ended.stdout + &ended.stderr), &fixture.expand("$T-job"));
        assert_eq!(fixture.status()["cluster"], "a");
    }
}
