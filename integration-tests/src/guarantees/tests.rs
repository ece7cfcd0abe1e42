use super::*;

fn record(number: u64) -> Record {
    at(number, 0, i64::try_from(number).unwrap())
}

fn at(number: u64, partition: i32, offset: i64) -> Record {
    let stream = Stream { producer: "p".into(), key: "k".into() };
    Record { stream, number, at: Position { cluster: "a".into(), partition, offset } }
}

fn all() -> Guarantees {
    Guarantees::of_group("g", Check::CLEAN)
}

fn violations(guarantees: &Guarantees) -> String {
    guarantees.verdict().unwrap_err()
}

#[test]
fn clean_run_passes_all_checks() {
    let guarantees = all();
    for number in 0..10 {
        guarantees.acknowledged(&record(number));
        drop(guarantees.handling(&record(number))); // fails once
        guarantees.handling(&record(number)).done();
        guarantees.committed("a", 0, i64::try_from(number).unwrap() + 1);
    }
    assert_eq!(guarantees.outstanding(), 0);
    guarantees.assert_holds();
}

#[test]
#[should_panic(expected = "group `g` violates its guarantees\nG1 no loss: 2 acknowledged, 1 handled, 1 lost")]
fn unhandled_acknowledged_message_is_lost() {
    let guarantees = all();
    guarantees.acknowledged(&record(0));
    guarantees.acknowledged(&record(1));
    guarantees.handling(&record(0)).done();
    drop(guarantees.handling(&record(1)));
    assert_eq!(guarantees.outstanding(), 1);
    guarantees.assert_holds();
}

#[test]
fn message_completed_by_policy_is_not_lost() {
    let guarantees = all();
    guarantees.acknowledged(&record(0));
    drop(guarantees.handling(&record(0)));
    guarantees.settled(&record(0));
    guarantees.handling(&record(1)).done();
    guarantees.committed("a", 0, 2);
    guarantees.assert_holds();
}

#[test]
fn commit_past_a_running_call_is_a_violation() {
    let guarantees = all();
    let running = guarantees.handling(&record(3));
    guarantees.committed("a", 0, 3);
    guarantees.assert_holds();
    guarantees.committed("a", 0, 4);
    running.done();
    assert!(
        violations(&guarantees).contains("a/0: offset 4 was committed when 3 was not done"),
        "{guarantees:?}"
    );
}

#[test]
fn commit_past_an_undelivered_message_is_a_violation() {
    for early in [true, false] {
        let guarantees = all();
        if early {
            guarantees.acknowledged(&record(0));
        }
        guarantees.committed("a", 0, 1);
        if !early {
            guarantees.acknowledged(&record(0));
        }
        guarantees.handling(&record(0)).done();
        assert!(violations(&guarantees).contains("G2 at least once: 1 times"), "{}", violations(&guarantees));
    }
}

#[test]
fn decreasing_commit_is_a_violation() {
    let guarantees = all();
    guarantees.committed("a", 0, 10);
    guarantees.committed("b", 0, 3);
    guarantees.assert_holds();
    guarantees.committed("a", 0, 3);
    assert!(violations(&guarantees).contains("a/0: offset 3 was committed after 10"));
}

#[test]
fn overlapping_calls_are_a_violation_only_within_a_partition() {
    let guarantees = Guarantees::of_group("g", &[Check::PartitionOrder]);
    let calls = (guarantees.handling(&at(0, 0, 0)), guarantees.handling(&at(1, 1, 0)));
    guarantees.assert_holds();
    guarantees.handling(&at(2, 0, 1)).done();
    calls.0.done();
    calls.1.done();
    assert!(violations(&guarantees).contains("a/0: 1 started while 0 was running"));
}

#[test]
fn key_order_reaches_across_partitions() {
    let guarantees = Guarantees::of_group("g", &[Check::KeyOrder]);
    guarantees.handling(&at(1, 0, 0)).done();
    guarantees.handling(&at(0, 1, 0)).done();
    assert!(violations(&guarantees).contains("key `k` from `p`: 0 first started after 1"));
}

#[test]
fn duplicate_is_a_violation_only_when_checked() {
    let (clean, crash) = (all(), Guarantees::of_group("g", Check::ALWAYS));
    for guarantees in [&clean, &crash] {
        guarantees.handling(&record(0)).done();
        guarantees.handling(&record(0)).done();
    }
    assert!(
        violations(&clean).contains("G4 no duplicates") && violations(&clean).contains("1 delivered again")
    );
    crash.assert_holds();
}

#[test]
fn custom_checker_is_included_in_the_verdict() {
    struct Never;
    impl Guarantee for Never {
        fn name(&self) -> &'static str {
            "never"
        }
        fn verdict(&self) -> Result<(), String> {
            Err("no".into())
        }
    }
    assert_eq!(violations(&all().and(Box::new(Never))), "never: no");
}

#[test]
fn copies_are_distinguished_from_redeliveries() {
    let guarantees = Guarantees::of_group("g", &[Check::NoCopies]);
    guarantees.handling(&record(0)).done();
    guarantees.handling(&record(0)).done();
    guarantees.assert_holds();
    guarantees.handling(&at(0, 1, 0)).done();
    assert!(violations(&guarantees).contains("1 stored twice"), "{}", violations(&guarantees));
}

#[test]
fn redeliveries_are_distinguished_from_copies() {
    let guarantees = Guarantees::of_group("g", &[Check::NoRedelivery]);
    guarantees.handling(&record(0)).done();
    guarantees.handling(&at(0, 0, 1)).done();
    guarantees.assert_holds();
    guarantees.handling(&record(0)).done();
    assert!(violations(&guarantees).contains("1 delivered again"), "{}", violations(&guarantees));
}

#[test]
fn only_committed_messages_must_not_be_redelivered() {
    let guarantees = Guarantees::of_group("g", &[Check::NoCommittedRedelivery]);
    guarantees.handling(&record(6)).done();
    guarantees.committed("a", 0, 5);
    guarantees.handling(&record(5)).done();
    guarantees.assert_holds();
    guarantees.handling(&record(4)).done();
    assert!(violations(&guarantees).contains("after offset 5"), "{}", violations(&guarantees));
}

#[test]
fn offsets_listed_as_done_must_not_be_redelivered() {
    let guarantees = Guarantees::of_group("g", &[Check::NoCommittedRedelivery]);
    guarantees.committed("a", 0, 5);
    guarantees.listed_done("a", 0, 7);
    guarantees.listed_done("b", 0, 6);
    guarantees.handling(&record(6)).done();
    guarantees.handling(&record(8)).done();
    guarantees.assert_holds();
    guarantees.handling(&record(7)).done();
    assert!(violations(&guarantees).contains("listed as done"), "{}", violations(&guarantees));
}

#[test]
fn receipts_are_checked_in_send_order_with_their_switches() {
    let verdict = |switches, receipts: &[(u64, &str, i64)]| {
        let guarantees = Guarantees::of_group("g", &[Check::StoredInOrder { switches }]);
        for &(number, cluster, offset) in receipts {
            let mut record = at(number, 0, offset);
            record.at.cluster = cluster.into();
            guarantees.acknowledged(&record);
        }
        guarantees.verdict()
    };
    let there_and_back = [(2, "a", 8), (0, "a", 7), (1, "b", 0)];
    assert_eq!(verdict(2, &there_and_back), Ok(()));
    assert!(verdict(1, &there_and_back).unwrap_err().contains("changed its cluster 2 times"));
    assert!(verdict(0, &[(0, "a", 8), (1, "a", 7)]).unwrap_err().contains("a@7, after 8"));
    assert!(verdict(0, &[(0, "a", -1)]).is_err());
}

#[test]
fn key_in_a_second_partition_is_a_violation() {
    let guarantees = Guarantees::of_group("g", &[Check::FixedPartition]);
    guarantees.acknowledged(&at(0, 3, 0));
    guarantees.acknowledged(&at(1, 3, 1));
    guarantees.assert_holds();
    guarantees.acknowledged(&at(2, 4, 0));
    assert!(violations(&guarantees).contains("not in its key's partition 3"));
}
