use std::time::{Duration, Instant};

use zms_sdk::{
    ClusterName, GroupName, TopicName,
    migration::{
        AckStatus, Blocker, ClientProgress, ClientRole, GroupProgress, MigrationProgress, Mode, Phase,
    },
};

use super::{
    display::Lines,
    messages::{stopped, way, way_back, what_happens},
    progress::lines,
};
use crate::output::view::Output;

fn cluster(name: &str) -> ClusterName {
    ClusterName::new(name).unwrap()
}

fn billing() -> GroupName {
    GroupName::new("billing").unwrap()
}

/// `orders` on its way from a to b.
fn in_phase(phase: Phase) -> MigrationProgress {
    MigrationProgress {
        topic: TopicName::new("orders").unwrap(),
        id: "m1".to_owned(),
        phase,
        mode: Mode::Ordered,
        round: 1,
        from: Some(cluster("a")),
        to: Some(cluster("b")),
        left: None,
        begun_by: String::new(),
        started_at_ms: 0,
        waits_for: Vec::new(),
        warnings: Vec::new(),
        trouble: None,
        groups: Vec::new(),
        clients: Vec::new(),
    }
}

fn client(node: &str, answer: AckStatus) -> ClientProgress {
    ClientProgress { node: node.to_owned(), role: ClientRole::Producer, answer, oldest_in_flight_ms: 0 }
}

#[test]
fn who_is_waited_for_is_named_with_what_to_do() {
    let mut progress = in_phase(Phase::Prepare);
    progress.clients = vec![client("p1", AckStatus::Given), client("p2", AckStatus::Awaited)];
    progress.waits_for = vec![Blocker::ProducerNotReady { client: "p2\u{1b}[31m".to_owned() }];
    assert_eq!(
        lines(&progress),
        [
            "orders  a -> b  ordered  prepare (2 of 5): clients connect to b, and keep using a",
            "  clients  1 of 2 are ready",
            "  waits: producer p2\u{FFFD}[31m is not ready for the target yet; do: look at the log of that instance, \
             or restart it",
        ]
    );
}

#[test]
fn a_group_that_is_behind_is_told_with_what_it_has_left_and_where() {
    let mut progress = in_phase(Phase::Drain);
    let group = GroupProgress {
        name: billing(),
        cluster: cluster("a"),
        behind: Some(7),
        was_skipped: false,
        is_suspended: true,
        members: 2,
    };
    progress.groups = vec![group];
    assert_eq!(
        lines(&progress)[1],
        "  group billing  on a, 7 messages to handle on a, 2 registered consumers, suspended"
    );
}

#[test]
fn a_long_list_is_cut_and_counted() {
    let mut progress = in_phase(Phase::Prepare);
    progress.waits_for =
        (0..40).map(|number| Blocker::ProducerNotReady { client: format!("p{number}") }).collect();
    let lines = lines(&progress);
    assert_eq!((lines.len(), lines[7].as_str()), (8, "  waits: and 34 more"));
}

#[test]
fn the_way_back_is_an_abort_until_senders_have_gone() {
    for phase in [Phase::Init, Phase::Prepare, Phase::Fence, Phase::Cut] {
        assert_eq!(way_back(&in_phase(phase)), "zmsctl migrate abort orders");
    }
    for phase in [Phase::Settle, Phase::Drain, Phase::Closing] {
        assert!(way_back(&in_phase(phase)).ends_with("zmsctl topic migrate orders --to a"));
    }
}

#[test]
fn who_stops_watching_is_told_what_senders_do_and_how_to_go_on() {
    let told = |phase| stopped(&in_phase(Phase::Prepare), &in_phase(phase));
    for (phase, words) in [
        (Phase::Fence, "until the hold limit expires"),
        (Phase::Cut, "resume it now"),
        (Phase::Settle, "messages sent to b are not consumed until"),
        (Phase::Drain, "does not advance until"),
    ] {
        let told = told(phase);
        assert!(told.contains(words) && told.contains("zmsctl migrate resume orders"), "{told}");
    }
    assert!(told(Phase::Idle).contains("has ended"));
    let never_begun = stopped(&in_phase(Phase::Idle), &in_phase(Phase::Idle));
    assert!(never_begun.contains("nothing has changed"), "{never_begun}");
}

#[test]
fn what_a_move_waits_for_is_told_once_and_that_time_passes_is_not() {
    let second = Duration::from_secs(1);
    let waiting = |left: u32| {
        let dead = Blocker::NotYet { cluster: cluster("a"), wanted: "closed" };
        let waits_for = vec![dead, Blocker::Linger { left: left * second }];
        MigrationProgress { waits_for, ..in_phase(Phase::Closing) }
    };
    for (output, later) in [(Output::Json, 0), (Output::Table, 3)] {
        let (mut screen, begun) = (Lines::new(output), Instant::now());
        let mut told =
            |after: u32, progress: &MigrationProgress| screen.news(progress, begun + after * second).len();
        assert_eq!(told(0, &waiting(30)), 1);
        assert_eq!(told(1, &waiting(29)), 0, "nobody shall restart a service for that");
        assert_eq!(told(10, &waiting(20)), later);
        assert_eq!(told(20, &waiting(10)), 0);
        assert!(told(30, &in_phase(Phase::Closing)) > 0, "something else is news");
    }
}

#[test]
fn an_aborted_move_that_closes_its_target_again_says_so() {
    let mut progress = in_phase(Phase::Closing);
    progress.left = progress.to.clone();
    let words = &lines(&progress)[0];
    assert!(words.contains("the topic stays on a; b is closed for writes"), "{words}");
}

#[test]
fn every_mode_has_words_for_its_phases() {
    for mode in [Mode::Ordered, Mode::Strict, Mode::Fast, Mode::Forced] {
        for phase in way(&mode) {
            let words = what_happens((&mode, phase), "a", "b");
            assert!(words.contains('a') && words.contains(" b") || *phase == Phase::Closing, "{words}");
        }
    }
}
