//! Dead groups are dismissed in bulk, and a live one is not.

use serde_json::{Value, json};
use zms_integration_tests::cli::{RETIRE, commit_on_a, deployment, migrate_to};

fn names(report: &Value) -> Vec<&str> {
    report["groups"].as_array().unwrap().iter().map(|it| it["group"].as_str().unwrap()).collect()
}

#[test]
fn a_dismissal_spares_running_groups_and_releases_a_waiting_migration() {
    let fixture = deployment("");
    fixture.done("produce $T old --partition 0 --count 3");
    commit_on_a(&fixture, "$T-dead", 1);
    let _member = fixture.join(fixture.source(), "$T-live");
    fixture.done("group add $T-dead --topic $T");
    let migration = fixture.start("--accept-restarts");
    fixture.await_status(|status| status["waitsFor"].to_string().contains("-dead"));

    fixture.run("migrate dismiss $T --match $T-*").expect(5);
    let report = fixture.run("migrate dismiss $T --match $T-* --yes -o json").expect(0).json();
    assert_eq!(names(&report), [fixture.expand("$T-dead")]);
    assert_eq!(report["groups"][0]["unread"], 2);
    assert_eq!(report["leftAlone"], json!([fixture.expand("$T-live")]));
    migration.wait().expect(0);
}

#[test]
fn a_deleted_group_blocks_until_an_operator_confirms_that() {
    let fixture = deployment("");
    for group in ["$T-deleted", "$T-job"] {
        fixture.run_job(fixture.source(), group, "$T");
    }
    fixture.produce("old\n");
    migrate_to(&fixture, "b");
    fixture.run_job(fixture.source(), "$T-job", "$T");
    fixture.delete_offsets(fixture.source(), "$T-deleted");
    fixture.run(&format!("{RETIRE} --plan")).expect(5);

    let report = fixture.run("migrate dismiss --state deleted --yes -o json").expect(0).json();
    assert_eq!(names(&report), [fixture.expand("$T-deleted")]);
    fixture.expect_state("$T-job", "ready");
    fixture.done(&format!("{RETIRE} --plan"));
}

#[test]
fn an_entry_without_offsets_is_dismissed_only_by_name_and_then_releases_the_migration() {
    let fixture = deployment("");
    fixture.done("produce $T old --partition 0 --count 3");
    fixture.done("group add $T-gone --topic $T");
    let migration = fixture.start("");
    fixture.await_status(|status| status["waitsFor"].to_string().contains("-gone"));

    let report = fixture.run("migrate dismiss --state deleted --yes -o json").expect(0).json();
    assert_eq!((names(&report).len(), &report["leftAlone"]), (0, &json!([fixture.expand("$T-gone")])));
    let report = fixture.run("migrate dismiss --state deleted --match *-gone --yes -o json").expect(0).json();
    assert_eq!(names(&report), [fixture.expand("$T-gone")]);
    migration.wait().expect(0);
}
