//! Pools, standbys and retirements with the retry and dead-letter topics of a stopped group.

use serde_json::{Value, json};
use zms_integration_tests::{
    cli::{QUICK, letter, pool_with_a_full_cluster},
    deployment::Deployment,
    kafka::write_records,
    wait::await_that,
};

fn standbys(fixture: &Deployment) -> Value {
    let rows = fixture.run("topic list --no-broker-checks -o json").expect(0).json();
    rows.as_array().unwrap().iter().map(|row| row["standby"].clone()).collect()
}

#[test]
fn they_share_a_standby_and_a_move_and_unreplayed_letters_outlive_their_source() {
    let fixture = pool_with_a_full_cluster();
    fixture.done("group add $T --topic $T --retries --dead-letters failed.$T --wait 60s");
    fixture.done("topic set $T --standby --wait 60s");
    assert_eq!(standbys(&fixture), json!(["b", "b", "b"]));
    fixture.done("topic set failed.$T --no-standby");
    // While a probe of a busy shared cluster fails, the status reports that outage instead.
    await_that("the dead-letter topic is the reason", || {
        let shown = fixture.run("topic show $T -o json --wait 60s").expect(0).json();
        shown["failoverReason"].as_str().unwrap().contains("does not keep the topic itself from failing over")
    });
    fixture.done("topic set $T --no-standby");
    assert_eq!(standbys(&fixture), json!([null, null, null]));

    let dead_letters = fixture.expand("failed.$T");
    write_records(fixture.source(), &dead_letters, 0, &[letter(&fixture.topic, &fixture.topic, "k", "1")]);
    let plan = fixture.run("pool rebalance main --plan --wait 60s -o json").json();
    let [moved] = &plan["moves"].as_array().unwrap()[..] else { panic!("{plan:#}") };
    assert_eq!(moved["topics"], json!(["$T", "failed.$T", "retry.$T"].map(|it| fixture.expand(it))));
    assert!(moved["replicas"].as_u64().unwrap() > 20, "{moved:#}");

    fixture.done(&format!("topic migrate $T --to b {QUICK}"));
    fixture.done("topic retire failed.$T --cluster a --accept-auto-creation --yes --wait 60s");
    assert_eq!(fixture.run("dlq list $T -o json").expect(0).json_lines().len(), 1);
}
