//! Each release reads the entries and the exported file of the other.

use serde_json::json;
use zms_core::metadata::GroupMeta;
use zms_integration_tests::{child::feed, cli::QUICK, deployment::Deployment, services::Shared};

use crate::release::Release::{self, Current, Previous, V0_1_2};

#[test]
fn the_previous_release_reads_and_restores_what_the_current_one_wrote() {
    exchange(Current, Previous);
}

#[test]
fn the_current_release_reads_and_restores_what_the_previous_one_wrote() {
    exchange(Previous, Current);
}

#[test]
fn the_previous_release_keeps_the_retry_and_dead_letter_topics_of_a_group() {
    change_linked_groups(Previous);
}

#[test]
fn version_0_1_2_keeps_the_retry_and_dead_letter_topics_that_it_does_not_know() {
    change_linked_groups(V0_1_2);
}

fn change_linked_groups(earlier: Release) {
    let deployment = Deployment::new(Shared::get().a(), Shared::get().b(), "");
    let groups = ["json", "properties"].map(|format| {
        let options = format!("--format {format} --retries --dead-letters $T-dead");
        Current.done(&deployment, &format!("group add $T-{format} --topic $T {options}"));
        deployment.expand(&format!("$T-{format}"))
    });
    let assert_linked = |group: &str, after: &str| {
        let path = format!("/zms/consumergroup/{group}");
        let entry = GroupMeta::parse(&path, deployment.node(&path).unwrap().as_bytes()).unwrap().unwrap();
        assert_eq!(entry.retry_topic, format!("retry.{group}").parse().ok(), "after {after}");
        assert_eq!(entry.dead_letter_topic, deployment.expand("$T-dead").parse().ok(), "after {after}");
        entry
    };
    for group in &groups {
        for change in ["--consumer sessionTimeout=10s", "--unset-consumer sessionTimeout"] {
            earlier.done(&deployment, &format!("group set {group} {change}"));
            assert_linked(group, change);
        }
    }
    earlier.done(&deployment, &format!("topic migrate $T --to b {QUICK}"));
    for group in &groups {
        assert_eq!(assert_linked(group, "the migration").cluster.as_str(), "b");
    }
}

fn exchange(writer: Release, reader: Release) {
    let original = Deployment::empty();
    for line in [
        &format!("cluster add a --bootstrap {}", Shared::get().a().bootstrap()),
        &format!("cluster add b --bootstrap {}", Shared::get().b().bootstrap()),
        "topic create $T-moved --cluster b --partitions 1 --register",
        "topic create $T --cluster a --partitions 1 --register",
        &format!("topic migrate $T-moved --to a {QUICK}"),
        "topic grow $T --partitions 2",
        "topic set $T --standby b --producer linger=5ms",
        "group add $T --topic $T,$T-moved --consumer sessionTimeout=10s",
    ] {
        writer.done(&original, line);
    }
    let topic = reader.done(&original, "topic show $T -o json").json();
    assert_eq!(topic["standby"], "b");
    assert_eq!(topic["producer"], json!({ "linger": "5ms" }));
    let group = reader.done(&original, "group show $T -o json").json();
    assert_eq!(group["topic"], original.expand("$T,$T-moved"));

    // The file also holds the write fence of the migration and the barrier of the partition increase.
    let file = writer.done(&original, "export").stdout;
    let restored = Deployment::empty();
    feed(&mut reader.command(&restored, "apply -"), &file).expect(0);
    assert_eq!(writer.done(&restored, "export").stdout, file);
}
