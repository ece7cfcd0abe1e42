use std::collections::BTreeMap;

use zms_core::consumer::{
    start_offset::StartOffset,
    tracker::{Completed, Delivered},
};

use super::*;
use crate::{
    consumer::{
        handler::delivery::Origin,
        options::offset_store::OffsetStores,
        partition::{assigned::SubscriptionShared, start_offset::StartOffsetPolicy, test_client::Client},
    },
    engine::AssignmentListener,
};

const HOUR: Duration = Duration::from_secs(3600);

/// Returns a member that has just been assigned partition 0.
fn member(client: &Client) -> AssignedPartitions {
    let shared = SubscriptionShared::new(Some(Duration::ZERO), OffsetStores::default(), None);
    let assigned =
        AssignedPartitions::new(Origin::example(), Arc::new(shared), StartOffsetPolicy::default(), HOUR);
    assigned.assigned(client, &[0]);
    assigned
}

/// Delivers `offsets` and returns those that must be handled.
fn deliver(member: &AssignedPartitions, offsets: std::ops::Range<i64>) -> Vec<i64> {
    let assignment = &member.epochs()[0];
    offsets
        .filter(|offset| assignment.progress().tracker.deliver(*offset, 1, 0) == Delivered::Accepted)
        .collect()
}

fn handle(member: &AssignedPartitions, offsets: impl IntoIterator<Item = i64>) {
    let assignment = &member.epochs()[0];
    for offset in offsets {
        assert_eq!(assignment.begin().unwrap().complete(offset), Completed::Counted);
    }
}

/// Returns a new member that was delivered `delivered` and has handled `done`.
fn member_with(client: &Client, delivered: std::ops::Range<i64>, done: &[i64]) -> AssignedPartitions {
    let assigned = member(client);
    deliver(&assigned, delivered);
    handle(&assigned, done.iter().copied());
    assigned
}

fn commit(member: &AssignedPartitions, client: &Client) -> Result<(), EngineError> {
    member.committer.commit(client, &member.epochs())
}

#[test]
fn a_late_start_offset_does_not_undo_a_seek() {
    let client = Client::default();
    let member = member(&client);
    deliver(&member, 0..3);
    member.start_late(BTreeMap::from([(0, StartOffset::uncommitted(50))]));
    assert_eq!(member.epochs()[0].progress().tracker.next(), 3);
}

#[test]
fn after_a_crash_only_what_was_not_done_at_the_last_commit_is_handled() {
    let client = Client::default();
    let first = member_with(&client, 0..10, &[2, 5, 0, 9]);
    commit(&first, &client).unwrap();
    handle(&first, [7]);

    let second = member(&client);
    assert_eq!(deliver(&second, 1..10), [1, 3, 4, 6, 7, 8]);
    handle(&second, [8, 1]);
    commit(&second, &client).unwrap();

    let third = member(&client);
    assert_eq!(third.epochs()[0].progress().tracker.position(), 3);
    assert_eq!(deliver(&third, 3..10), [3, 4, 6, 7]);
    handle(&third, [7, 4, 6, 3]);
    commit(&third, &client).unwrap();
    let end = CommittedOffset { partition: 0, offset: 10, metadata: "zms1".to_owned() };
    assert_eq!(client.stored(), Some(end));
}

#[test]
fn a_revocation_commits_done_offsets_for_the_next_owner() {
    let client = Client::default();
    let first = member_with(&client, 0..6, &[1, 4]);
    first.revoked(&client, &[0], false);
    assert_eq!(deliver(&member(&client), 0..6), [0, 2, 3, 5]);
}

#[test]
fn nothing_is_committed_without_progress() {
    let client = Client::default();
    let first = member_with(&client, 0..6, &[1, 4]);
    commit(&first, &client).unwrap();
    let second = member(&client);
    deliver(&second, 0..6);
    commit(&second, &client).unwrap();
    assert_eq!(client.broker().history, [0, 0], "the start, and the two done above it");
}

#[test]
fn oversized_metadata_falls_back_to_plain_offsets_immediately() {
    let client = Client::default();
    client.broker().max_metadata_len = Some(10);
    let first = member_with(&client, 0..6, &[0, 3]);
    commit(&first, &client).unwrap();
    assert_eq!(client.stored().map(|p| (p.offset, p.metadata)), Some((1, String::new())));
    handle(&first, [4]);
    commit(&first, &client).unwrap();
    assert_eq!(first.shared.stats.commit_failures.value(), 1);
    assert_eq!(deliver(&member(&client), 1..6), [1, 2, 3, 4, 5]);
}

#[test]
fn one_async_commit_is_in_flight_and_the_next_has_the_latest_offsets() {
    let mut client = Client::default();
    let first = member_with(&client, 0..10, &[0]);
    let mut scheduler = CommitScheduler::new(Instant::now());
    client.broker().mute = true;
    scheduler.tick(&mut client, &first, Duration::ZERO);
    handle(&first, [1, 2]);
    scheduler.tick(&mut client, &first, Duration::ZERO);
    assert_eq!(client.broker().begun, 1);

    client.broker().mute = false;
    scheduler.tick(&mut client, &first, Duration::ZERO);
    assert_eq!(client.broker().history, [0, 1, 3]);
    scheduler.tick(&mut client, &first, Duration::ZERO);
    assert_eq!(client.broker().begun, 2, "nothing is due");
}

#[test]
fn a_failed_or_timed_out_commit_is_followed_by_the_latest_offsets() {
    let mut client = Client::default();
    let first = member_with(&client, 0..10, &[0, 5]);
    client.broker().failures.push_back(FailureKind::Superseded);
    let mut scheduler = CommitScheduler::new(Instant::now());
    scheduler.tick(&mut client, &first, HOUR);
    assert_eq!((first.shared.stats.commit_failures.value(), client.stored().unwrap().offset), (1, 0));

    client.broker().mute = true;
    let mut scheduler = CommitScheduler::new(Instant::now());
    scheduler.tick(&mut client, &first, HOUR);
    scheduler.in_flight.as_mut().unwrap().deadline = Instant::now();
    scheduler.poll_response(&mut client, &first, HOUR);
    assert_eq!(first.shared.stats.commit_failures.value(), 2);
    assert_eq!(first.epochs()[0].progress().tracker.committed(), Some(0), "the commit was not acknowledged");

    client.broker().mute = false;
    handle(&first, [1]);
    let mut scheduler = CommitScheduler::new(Instant::now());
    scheduler.tick(&mut client, &first, HOUR);
    assert_eq!(first.epochs()[0].progress().tracker.committed(), Some(2));
    assert!(client.broker().history.is_sorted());
    assert_eq!(deliver(&member(&client), 2..8), [2, 3, 4, 6, 7]);
}

#[test]
fn an_unchanged_offset_is_committed_again_with_its_metadata_whatever_the_commit_interval() {
    let mut client = Client::default();
    let first = member_with(&client, 0..6, &[0, 4]);
    commit(&first, &client).unwrap();
    let second = member(&client);
    let expired = client.broker().stored.remove(&0);
    let mut scheduler = CommitScheduler::new(Instant::now() + HOUR);
    scheduler.refresh_at = Instant::now();
    scheduler.tick(&mut client, &second, HOUR);
    scheduler.tick(&mut client, &second, HOUR);
    assert_eq!(client.stored(), expired);
    assert_eq!(client.broker().begun, 1);
}

#[test]
fn the_run_that_reaches_a_watched_position_wakes_the_poll_loop_once() {
    use std::{
        sync::atomic::AtomicUsize,
        task::{Wake, Waker},
    };

    struct Count(AtomicUsize);
    impl Wake for Count {
        fn wake(self: Arc<Self>) {
            self.0.fetch_add(1, Relaxed);
        }
    }

    let member = member_with(&Client::default(), 0..4, &[0]);
    let count = Arc::new(Count(AtomicUsize::new(0)));
    assert!(member.watch_positions(&[1]) && !member.watch_positions(&[3]));
    assert!(!member.epochs()[0].watch_position(3, &Waker::from(Arc::clone(&count))));
    for (offset, wakeups) in [(2, 0), (1, 1), (3, 1)] {
        handle(&member, [offset]);
        assert_eq!(count.0.load(Relaxed), wakeups, "after offset {offset}");
    }
    assert!(member.watch_positions(&[3]));
}
