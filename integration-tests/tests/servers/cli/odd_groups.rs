//! Groups that the client library cannot describe. Each test has its own source, because such a group may
//! read any topic of its cluster.

use std::process::Stdio;

use serde_json::json;
use zms_integration_tests::{
    cli::{Background, RETIRE, assert_contains, assert_found, check, migrate_to, migrate_with, sdk_admin},
    deployment::Deployment,
    java,
    services::{KafkaCluster, KafkaVersion, Shared},
    wait::{TIMEOUT, await_that},
};
use zms_sdk::{
    GroupName,
    migration::{MigrationOptions, Risk},
};
use zms_sdk_client::engine::CommittedOffset;

const RETIRE_B: &str = "topic retire $T --cluster b --accept-auto-creation";

/// The group reads another topic, which no command can tell.
fn start_share_group(fixture: &Deployment) -> Background {
    let mut reader = java::command(KafkaVersion::Current, "plain.ShareReader");
    reader.args([&fixture.source().direct_bootstrap(), "/dev/null", "workers"]);
    let reader = Background::start(reader.stdin(Stdio::piped()));
    await_that("the plan has the group", || {
        fixture.run("topic migrate $T --to b --plan").stdout.contains("share group workers")
    });
    reader
}

fn send_and_consume(fixture: &Deployment) {
    fixture.produce("x\n");
    fixture.done("consume $T --max 1");
}

#[test]
fn a_share_group_guards_each_copy_until_it_is_dismissed() {
    let source = KafkaCluster::start(1).unwrap();
    let fixture = Deployment::new(&source, Shared::get().b(), "");
    fixture.done("group add $T --topic $T");
    send_and_consume(&fixture);
    // This topic leaves before the group exists, so only the way back can remember it.
    let earlier = Deployment::new(&source, Shared::get().b(), "");
    earlier.done("group add $T --topic $T");
    migrate_to(&earlier, "b");
    send_and_consume(&earlier);
    let _reader = start_share_group(&fixture);
    migrate_to(&earlier, "a");
    earlier.expect_state("workers", "unknown");
    earlier.run(&format!("{RETIRE_B} --yes")).expect(5);

    check(&fixture.run("topic grow $T --partitions 3 --plan -o json").json(), "unknown", "workers");
    fixture.done("cluster set a --pool main --max-replicas 1");
    fixture.done("cluster set b --pool main --max-replicas 1000000 --max-rate 2000000000");
    assert_contains(&fixture.run("pool rebalance main --yes").stderr, "share group workers");
    assert_eq!(fixture.run("topic show $T -o json").json()["cluster"], "a");
    let plan = fixture.run("topic migrate $T --to b --plan -o json").expect(5).json();
    assert_eq!(check(&plan, "block", "share group workers")["overrideFlag"], "--accept-restarts");

    migrate_with(&fixture, MigrationOptions::to("b".parse().unwrap()).accept(Risk::ConsumerRestarts));
    send_and_consume(&fixture);
    fixture.expect_state("workers", "unknown");
    fixture.run("migrate wait $T --until moved --timeout 1s").expect(33);
    check(&fixture.run("migrate verify $T -o json").json(), "unknown", "workers");
    assert_found(&fixture.run("doctor --topic $T -o json").json(), "warning", "group workers", "share group");
    let loss = json!([{ "kind": "unlistedGroups", "group": "workers", "count": 1 }]);
    assert_eq!(fixture.run(&format!("{RETIRE} --yes -o json")).expect(5).json()[0]["losses"], loss);

    migrate_to(&fixture, "a");
    fixture.expect_state("workers", "unknown");
    assert_eq!(fixture.run(&format!("{RETIRE_B} --yes -o json")).expect(5).json()[0]["losses"], loss);
    assert_contains(&fixture.run("cluster remove b").expect(5).stderr, "share group workers");

    fixture.done("migrate dismiss $T workers");
    fixture.done("migrate wait $T --until moved");
    fixture.done(&format!("{RETIRE_B} --yes"));

    // A topic that the group does not read needs one dismissal.
    fixture.done("topic create $T-2 --cluster a --partitions 1 --register");
    fixture.done("group add $T-2 --topic $T-2");
    fixture.done("produce $T-2 x");
    fixture.done("consume $T-2 --max 1");
    fixture.done("migrate dismiss $T-2 workers");
    fixture.done("topic migrate $T-2 --to b --replica-lag 1s --linger 1s");
    fixture.done("migrate wait $T-2 --until moved");
    fixture.done("topic retire $T-2 --cluster a --accept-auto-creation --yes");
}

#[test]
fn the_group_with_the_empty_id_is_judged_by_its_offsets() {
    let source = KafkaCluster::start(1).unwrap();
    let mut fixture = Deployment::new(&source, Shared::get().b(), "");
    let unrelated = std::mem::replace(&mut fixture.topic, Shared::unique("orders"));
    fixture.create(&source, "--cluster a --register");
    fixture.done("produce $T x --count 40");
    fixture.done(&format!("group add {unrelated} --topic {unrelated}"));
    fixture.done(&format!("produce {unrelated} x"));
    fixture.done(&format!("consume {unrelated} --max 1"));
    let start = [0, 1].map(|partition| CommittedOffset { partition, offset: 0, metadata: String::new() });
    let topic = fixture.topic.parse().unwrap();
    sdk_admin(&source).set_positions(&GroupName::of_brokers(""), &topic, &start, TIMEOUT).unwrap();

    fixture.done("cluster import a");
    fixture.done(&format!("topic migrate {unrelated} --to b --replica-lag 1s --linger 1s"));
    fixture.done(&format!("topic retire {unrelated} --cluster a --accept-auto-creation --yes"));
    let deletion = fixture.run("topic delete $T --plan -o json").stdout;
    assert_contains(&deletion, r#""unread""#);
    fixture.migrate("--accept-restarts").expect(0);
    fixture.expect_state("", "readingSource");
}
