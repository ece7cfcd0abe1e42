use proptest::prelude::*;

use super::*;

mod crash;
mod oracle;

/// Large enough for any metadata in these tests.
const UNLIMITED: usize = 1 << 16;

fn tracker(start: i64) -> Tracker {
    Tracker::new(Epoch(1), start, None)
}

fn handle(tracker: &mut Tracker, offset: i64) -> Completed {
    assert!(tracker.begin());
    tracker.complete(offset)
}

fn deliver_all(tracker: &mut Tracker, offsets: impl IntoIterator<Item = i64>) {
    for offset in offsets {
        assert_eq!(tracker.deliver(offset, 1, 0), Delivered::Accepted);
    }
}

fn handle_all(tracker: &mut Tracker, offsets: impl IntoIterator<Item = i64>) {
    for offset in offsets {
        assert_eq!(handle(tracker, offset), Completed::Counted);
    }
}

fn due_offset(tracker: &Tracker) -> Option<i64> {
    tracker.due(UNLIMITED).map(|due| due.offset)
}

fn commit(tracker: &mut Tracker) -> OffsetCommit {
    let due = tracker.due(UNLIMITED).unwrap();
    tracker.acknowledge(due.clone());
    due
}

#[test]
fn gaps_in_the_log_do_not_block_the_position() {
    let mut t = tracker(0);
    deliver_all(&mut t, [0, 2, 4, 6]);
    let positions = [0, 2, 6, 4].map(|offset| {
        handle(&mut t, offset);
        t.position()
    });
    assert_eq!(positions, [1, 3, 3, 7]);
}

#[test]
fn delivery_alone_does_not_advance_the_position() {
    let mut t = tracker(0);
    deliver_all(&mut t, 0..10);
    handle_all(&mut t, 0..4);
    assert_eq!(due_offset(&t), Some(4));
    assert_eq!(t.oldest().map(|o| o.offset), Some(4));
}

#[test]
fn a_resolved_start_is_due_at_once_and_a_committed_one_is_not() {
    assert_eq!(due_offset(&tracker(7)), Some(7));
    assert_eq!(Tracker::new(Epoch(1), 7, Some(7)).due(UNLIMITED), None);
}

#[test]
fn the_committed_offset_never_decreases() {
    let mut t = tracker(0);
    t.deliver(0, 1, 0);
    handle(&mut t, 0);
    let higher = OffsetCommit { offset: 5, metadata: String::new(), completions: 1 };
    t.acknowledge(higher.clone());
    assert_eq!(t.due(UNLIMITED), None);
    t.acknowledge(OffsetCommit { offset: 3, ..higher });
    assert_eq!(t.committed(), Some(5));
}

#[test]
fn after_a_stop_queued_work_is_skipped_and_running_work_still_counts() {
    let mut t = tracker(0);
    deliver_all(&mut t, 0..2);
    assert!(t.begin());
    t.stop();
    assert!(!t.begin());
    assert_eq!(t.deliver(2, 1, 0), Delivered::Stopped);
    assert_eq!(t.running(), 1);
    assert_eq!(t.complete(0), Completed::Counted);
    assert_eq!((t.running(), due_offset(&t)), (0, Some(1)));
}

#[test]
fn completions_after_the_close_are_late() {
    let mut t = tracker(0);
    t.deliver(0, 1, 0);
    assert!(t.begin());
    t.close();
    t.stop();
    assert_eq!(t.complete(0), Completed::Late);
    assert_eq!((t.position(), t.due(UNLIMITED), t.running()), (0, None, 0));
}

#[test]
fn a_second_completion_does_not_count() {
    let mut t = tracker(0);
    t.deliver(0, 5, 0);
    t.deliver(1, 5, 0);
    assert_eq!(handle(&mut t, 1), Completed::Counted);
    assert_eq!(handle(&mut t, 1), Completed::Unknown);
    assert_eq!(handle(&mut t, 9), Completed::Unknown);
    assert_eq!((t.load(), t.window_len()), (Load { messages: 1, bytes: 5 }, 2));
}

#[test]
fn a_log_that_starts_over_is_reported() {
    let mut t = tracker(10);
    assert_eq!(t.deliver(10, 1, 0), Delivered::Accepted);
    assert_eq!(t.deliver(10, 1, 0), Delivered::Backwards);
    assert_eq!(t.deliver(0, 1, 0), Delivered::Backwards);
}

#[test]
fn done_offsets_above_the_position_are_committed_once_and_skipped_by_the_next_owner() {
    let mut t = Tracker::new(Epoch(1), 0, Some(0));
    deliver_all(&mut t, 0..6);
    handle_all(&mut t, [2, 4]);
    let due = commit(&mut t);
    assert_eq!((due.offset, t.due(UNLIMITED)), (0, None), "nothing was completed since");

    let mut next = Tracker::new(Epoch(2), 0, Some(0));
    next.resume(CommitMetadata::decode(0, &due.metadata).unwrap().done);
    assert_eq!(next.due(UNLIMITED), None, "resuming is not progress");
    let again: Vec<i64> = (0..6).filter(|o| next.deliver(*o, 1, 0) == Delivered::Accepted).collect();
    assert_eq!(again, [0, 1, 3, 5]);
    handle_all(&mut next, again);
    assert_eq!(next.position(), 6);
}

#[test]
fn resumed_offsets_stay_in_the_metadata_until_they_are_delivered() {
    let mut t = Tracker::new(Epoch(1), 10, Some(10));
    t.resume([12, 20].into_iter().collect());
    t.deliver(10, 1, 0);
    handle(&mut t, 10);
    let due = commit(&mut t);
    let done = CommitMetadata::decode(11, &due.metadata).unwrap().done;
    assert_eq!((due.offset, done), (11, [12, 20].into_iter().collect()));
}

#[test]
fn only_gaps_between_two_done_messages_count_as_done() {
    let mut t = tracker(0);
    deliver_all(&mut t, [0, 3, 5, 8, 9]);
    handle_all(&mut t, [3, 5, 9]);
    assert_eq!(t.done_ahead().ranges(), [3..6, 9..10]);
}

#[test]
fn progress_that_does_not_fit_in_the_metadata_is_not_due() {
    let mut t = Tracker::new(Epoch(1), 0, Some(0));
    deliver_all(&mut t, 0..4000);
    let mut late: Vec<i64> = (1..4000).filter(|offset| offset % 3 == 0).collect();
    let last = late.pop().unwrap();
    handle_all(&mut t, late);
    let due = t.due(100).unwrap();
    assert!(!due.metadata.is_empty() && due.metadata.len() <= 100);
    t.acknowledge(due);
    handle(&mut t, last);
    assert_eq!(t.due(100), None);
    assert!(t.due(4000).is_some());
}

#[test]
fn only_the_commit_of_the_start_offset_has_the_migration_tag() {
    let mut t = tracker(5);
    t.set_start_tag(StartTag::new("m1").unwrap());
    assert_eq!(commit(&mut t).metadata, "zms1 start:m1");
    assert_eq!(t.due(UNLIMITED), None);
    deliver_all(&mut t, 5..8);
    handle(&mut t, 5);
    assert_eq!(commit(&mut t).metadata, "");
}

#[test]
fn the_position_advances_over_a_gap_at_the_log_end() {
    let mut t = tracker(0);
    t.advance_to(3);
    assert_eq!(due_offset(&t), Some(3), "nothing was ever there");
    deliver_all(&mut t, [4, 5]);
    handle(&mut t, 5);
    t.advance_to(9);
    assert_eq!(t.position(), 4, "a message is not done");
    handle(&mut t, 4);
    t.advance_to(9);
    assert_eq!(due_offset(&t), Some(9));
    t.advance_to(7);
    assert_eq!(t.position(), 9);
    deliver_all(&mut t, [12]);
    t.advance_to(11);
    assert_eq!(t.position(), 11, "the unfinished message is above the gap");
}

#[test]
fn an_outdated_acknowledgement_is_ignored() {
    let mut t = Tracker::new(Epoch(1), 0, Some(0));
    deliver_all(&mut t, 0..4);
    handle(&mut t, 2);
    let first = t.due(UNLIMITED).unwrap();
    handle(&mut t, 3);
    let second = t.due(UNLIMITED).unwrap();
    t.acknowledge(second);
    t.acknowledge(first);
    assert_eq!(t.due(UNLIMITED), None);
}

proptest! {
    #[test]
    fn every_message_is_found_whatever_the_gaps(gaps in proptest::collection::vec(prop_oneof![9 => Just(0_i64), 1 => 0_i64..1000], 1..300), pick in any::<prop::sample::Index>()) {
        let mut t = tracker(0);
        for gap in &gaps {
            t.deliver(t.next() + gap, 1, 0);
        }
        let chosen = pick.index(gaps.len());
        let offset = t.window[chosen].offset;
        prop_assert_eq!(t.index_of(offset), Some(chosen));
        let absent = (0..t.next() + 2).find(|o| t.window.iter().all(|message| message.offset != *o));
        prop_assert_eq!(t.index_of(absent.unwrap()), None);
    }
}
