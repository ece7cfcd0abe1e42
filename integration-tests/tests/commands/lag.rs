//! A group's lag during a migration and in a topic whose offsets have gaps, and the reasons for it.

use rdkafka::producer::{BaseProducer, BaseRecord, Producer};
use serde_json::{Value, json};
use zms_integration_tests::{
    cli::{assert_contains, commit_on_a, deployment},
    deployment::Deployment,
    kafka::client,
    wait::{TIMEOUT, await_that, block_on},
};
use zms_sdk::{RetryPolicy, Subscription, Zms, consumer::SeekTo};

/// Returns the lag and its bound, on which all commands must agree.
fn lag(fixture: &Deployment) -> Value {
    let json = |line: &str| fixture.run(&format!("{line} --wait 3s -o json")).expect(0).json();
    let rows = json("group lag $T");
    let sum: i64 = rows.as_array().unwrap().iter().map(|row| row["lag"].as_i64().unwrap()).sum();
    let listed = json("group list $T")[0].take();
    assert_eq!(listed["lag"], sum, "{rows}");
    assert_eq!(json("group lag $T*")[0]["lag"], sum);
    json!([sum, listed["lagBound"]])
}

fn watch(fixture: &Deployment, threshold: u32) -> i32 {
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

#[test]
fn the_lag_says_that_a_draining_migration_has_no_coordinator() {
    let fixture = deployment("");
    fixture.done("group add $T --topic $T");
    fixture.done("produce $T old");
    let migration = fixture.start("");
    fixture.await_status(|status| status["phase"] == "drain");
    let names_the_remedy = || fixture.run("group lag $T").expect(0).stderr.contains("zmsctl migrate resume");
    assert!(!names_the_remedy());
    migration.stop();
    await_that("the lag names the remedy", names_the_remedy);
}

/// Starts the instance `billing-1`, whose handler rejects the payload `poison`.
pub(crate) fn start_billing(fixture: &Deployment, publishes_errors: bool) -> (Zms, Subscription) {
    block_on(async {
        let builder = Zms::builder().zookeeper(&fixture.operator.registry).instance("billing-1");
        let zms = builder.without_snapshot().connect().await.unwrap();
        let subscriber = zms.subscribe(&fixture.topic).retry(RetryPolicy::new().attempts(1));
        let handled = subscriber.publish_errors(publishes_errors).handle_blocking(|delivery| match delivery
            .payload()
        {
            Some(b"poison") => Err("the order has no <id>"),
            _ => Ok(()),
        });
        let subscription = handled.await.unwrap();
        (zms, subscription)
    })
}

#[test]
fn two_commands_show_a_poison_message_with_its_error_and_its_payload() {
    let fixture = deployment("");
    fixture.done("group add $T --topic $T");
    for payload in ["good", "poison", "later"] {
        fixture.done(&format!("produce $T --partition 1 {payload}"));
    }
    let rows = || fixture.run("group lag $T -o json").expect(0).json();
    let stopped = rows();
    assert!(stopped[1]["ageMs"].is_u64() && stopped[1]["health"].is_null() && stopped[0]["ageMs"].is_null());

    let (_zms, subscription) = start_billing(&fixture, true);
    let shown =
        |row: &Value| json!(["instance", "health", "cause", "blockingOffset", "reason"].map(|key| &row[key]));
    let blocked = json!(["billing-1", "degraded", "blocked", 1, "the order has no <id>"]);
    await_that("the member has published its health", || shown(&rows()[1]) == blocked);
    assert_eq!(shown(&rows()[0]), json!(["billing-1", "degraded", null, null, null]));

    let report = fixture.done("group lag $T");
    assert_contains(&report, "blocked: instance billing-1, partition 1, offset 1\n  the order has no <id>\n");
    let command = report.lines().find_map(|line| line.trim().strip_prefix("zmsctl ")).unwrap();
    assert_eq!(fixture.done(command), "a/1@1\t(null)\tpoison\n");

    subscription.pause_partitions(&[0]);
    await_that("the pause is shown", || rows()[0]["cause"] == "paused");
    subscription.resume_partitions(&[0]);
    block_on(subscription.seek(1, SeekTo::Offset(2))).unwrap();
    await_that("the member has recovered", || {
        shown(&rows()[1]) == json!(["billing-1", "healthy", null, null, null])
    });
}

#[test]
fn a_batch_that_fails_as_a_whole_is_shown_with_all_of_its_messages() {
    let fixture = deployment("");
    fixture.done("group add $T --topic $T");
    fixture.done("produce $T order --partition 0 --count 3");
    let _service = block_on(async {
        let zms =
            Zms::builder().zookeeper(&fixture.operator.registry).without_snapshot().connect().await.unwrap();
        let subscriber = zms
            .subscribe(&fixture.topic)
            .publish_errors(true)
            .batch_wait(TIMEOUT)
            .retry(RetryPolicy::new().attempts(1));
        (subscriber.handle_batch(3, |_| async { Err::<(), _>("one is invalid") }).await.unwrap(), zms)
    });
    let expected =
        fixture.expand("offsets 0 to 2\n  one is invalid\n  zmsctl topic tail $T --from a/0@0 --max 3\n");
    await_that("the batch is shown", || fixture.done("group lag $T").ends_with(&expected));
}
