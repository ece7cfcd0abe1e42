//! Each release reads the entries and the exported file of the other.

use serde_json::json;
use zms_integration_tests::{
    child::feed,
    cli::{Deployment, QUICK},
    services::Shared,
};

use crate::release::Release::{self, Current, Previous};

#[test]
fn the_previous_release_reads_and_restores_what_the_current_one_wrote() {
    exchange(Current, Previous);
}

#[test]
fn the_current_release_reads_and_restores_what_the_previous_one_wrote() {
    exchange(Previous, Current);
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
