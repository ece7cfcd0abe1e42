//! The workload of the migration tests.

use std::time::Duration;

use zms_integration_tests::{
    deployment::{Load, Pace, Workload},
    guarantees::Check,
};
use zms_sdk::{Subscriber, Subscription};

use super::fixture::{Fixture, PARTITIONS};

/// The number of further messages of each key that shows that sends continue.
pub(crate) const PROGRESS: u64 = 20;

/// Returns the workload of a group whose members share their committed offsets.
pub(crate) fn group_workload(fixture: &Fixture, group: &str) -> Workload {
    Workload::on_sandbox(&fixture.sandbox, "orders", PARTITIONS, group, Check::CLEAN)
}

/// Returns the workload of a consumer whose committed offsets are not checked.
pub(crate) fn reader_workload(name: &str) -> Workload {
    Workload::named(&["orders"], name, Check::CLEAN)
}

/// Returns a load with one message at a time for each key.
pub(crate) fn load(workload: &Workload) -> Load {
    workload.load("steady").pace(Pace::Sequential { pause: Duration::from_millis(2) })
}

/// Starts a consumer that commits often, without waiting for its assignment.
pub(crate) async fn consume(workload: &Workload, subscriber: Subscriber) -> Subscription {
    workload.attach(subscriber.workers(2).commit_interval(Duration::from_millis(50))).await
}
