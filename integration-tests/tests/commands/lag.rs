//! A group's lag during a migration, and in a topic whose offsets have gaps.

use rdkafka::producer::{BaseProducer, BaseRecord, Producer};
use serde_json::{Value, json};
use zms_integration_tests::{
    cli::{Deployment, assert_contains, commit_on_a, deployment},
    kafka::client,
    wait::{TIMEOUT, await_that},
};

/// Returns the lag and its bound, on which all commands must agree.
fn lag(fixture: &Deployment<'_>) -> Value {
    let json = |line: &str| fixture.run(&format!("{line} --wait 3s -o json")).expect(0).json();
    let rows = json("group lag $T");
    let sum: i64 = rows.as_array().unwrap().iter().map(|row| row["lag"].as_i64().unwrap()).sum();
    let listed = json("group list $T")[0].take();
    assert_eq!(listed["lag"], sum, "{rows}");
    assert_eq!(json("group lag $T*")[0]["lag"], sum);
    json!([sum, listed["lagBound"]])
}

fn watch(fixture: &Deployment<'_>, threshold: u32) -> i32 {
    fixture.run(&format!("watch --once --wait 2s --every 1s --rule lag($T)>{threshold}")).code
}

#[test]
fn a_stopped_group_lags_on_both_clusters_of_a_migration() {
    for options in ["", "--copy-history"] {
        let fixture = deployment("");
        fixture.done("group add $T --topic $T");
        fixture.done("produce $T old --count 5");
        let migration = fixture.start(options);
        fixture.await_status(|status| status["phase"] == "drain");
        fixture.done("produce $T new --count 500");

        assert_eq!(lag(&fixture), json!([505, null]), "{options}");
        assert_eq!((watch(&fixture, 504), watch(&fixture, 505)), (22, 0));
        let top = fixture.run("top --once --window 1s -o json $T").expect(0).json();
        assert_eq!(top["groups"][0]["lag"], 505);
        let on_source = fixture.run("group lag $T --cluster a").expect(0);
        assert_contains(&on_source.stderr, "on cluster a: total lag 5\n");

        fixture.done("consume $T --max 505");
        migration.wait().expect(0);
        assert_eq!(lag(&fixture), json!([0, null]));
    }
}

#[test]
fn a_stopped_group_lags_on_both_sides_of_a_growth() {
    let fixture = deployment("");
    fixture.done("group add $T --topic $T");
    fixture.done("produce $T old --count 5");
    fixture.done("topic grow $T --partitions 3");
    fixture.done("produce $T new --partition 2 --count 7");
    assert_eq!(lag(&fixture), json!([12, null]));
    fixture.done("consume $T --max 12");
    assert_eq!(lag(&fixture), json!([0, null]));
}

#[test]
fn the_lag_without_a_dead_source_is_a_lower_bound() {
    let fixture = deployment("");
    fixture.done("group add $T --topic $T");
    fixture.done("topic set $T --standby b");
    fixture.done("produce $T old --count 5");
    let _dead = fixture.disconnect("a");
    let _migration = fixture.start("--mode forced");
    await_that("the group has switched", || {
        fixture.run("group show $T -o json").expect(0).json()["cluster"] == "b"
    });
    fixture.done("produce $T new --count 7");

    assert_eq!(lag(&fixture), json!([7, "atLeast"]));
    assert_eq!((watch(&fixture, 6), watch(&fixture, 7)), (22, 8));
}

#[test]
fn a_transaction_marker_is_no_lag_and_compaction_makes_the_lag_an_upper_bound() {
    let fixture = deployment("");
    fixture.done("group add $T --topic $T");
    let producer: BaseProducer =
        client(fixture.source()).set("transactional.id", &fixture.topic).create().unwrap();
    producer.init_transactions(TIMEOUT).unwrap();
    producer.begin_transaction().unwrap();
    producer.send(BaseRecord::to(&fixture.topic).partition(0).key("k").payload("v")).unwrap();
    producer.commit_transaction(TIMEOUT).unwrap();
    await_that("the marker is written", || {
        fixture.run("group lag $T -o json").expect(0).json()[0]["end"] == 2
    });
    commit_on_a(&fixture, "$T", 1);
    assert_eq!(lag(&fixture), json!([0, null]));

    let fixture = deployment("--config cleanup.policy=compact");
    fixture.done("group add $T --topic $T");
    fixture.done("produce $T state --key k --count 3");
    assert_eq!(lag(&fixture), json!([3, "atMost"]));
    assert_contains(&fixture.done("group list $T"), "<=3");
    let fired = fixture.run("watch --once --rule lag($T)>2").expect(22);
    assert_contains(&fired.stdout, "now at most 3");
}
