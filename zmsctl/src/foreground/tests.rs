use std::time::{Duration, Instant};

use zms_sdk_client::{ClusterName, GroupName, TopicName};
use zms_sdk_operator::migration::{
    AckStatus, Blocker, ClientProgress, ClientRole, GroupProgress, MigrationProgress, Mode, Phase,
};

use super::display::Lines;
use crate::{
    context::Output,
    ops::migration::{
        messages::{describe_phase, phases, rollback_command, stopped},
        progress::lines,
    },
};

fn cluster(name: &str) -> ClusterName {
    ClusterName::new(name).unwrap()
}

fn billing() -> GroupName {
    GroupName::new("billing").unwrap()
}

/// A migration of `orders` from a to b.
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
fn a_pending_client_is_listed_with_its_remedy() {
    let mut progress = in_phase(Phase::Prepare);
    progress.clients = vec![client("p1", AckStatus::Given), client("p2", AckStatus::Awaited)];
    progress.waits_for = vec![Blocker::ProducerNotReady { client: "p2\u{1b}[31m".to_owned() }];
    assert_eq!(
        lines(&progress),
        [
            "orders  a -> b  ordered  prepare (2 of 5): clients connect to b, and keep using a",
            "  clients  1 of 2 ready",
            "  waiting: producer p2\u{FFFD}[31m is not ready for the target yet; do: if this lasts a minute, \
             check the log of that instance, or restart it",
        ]
    );
}

#[test]
fn a_lagging_group_is_listed_with_its_backlog() {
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
        "  group billing  on a, 7 messages to consume on a, 2 registered consumers, suspended"
    );
}

#[test]
fn a_long_blocker_list_is_truncated() {
    let mut progress = in_phase(Phase::Prepare);
    progress.waits_for =
        (0..40).map(|number| Blocker::ProducerNotReady { client: format!("p{number}") }).collect();
    let lines = lines(&progress);
    assert_eq!((lines.len(), lines[7].as_str()), (8, "  waiting: and 34 more"));
}

#[test]
fn rollback_is_an_abort_until_the_cutover() {
    for phase in [Phase::Init, Phase::Prepare, Phase::Fence, Phase::Cut] {
        assert_eq!(rollback_command(&in_phase(phase)), "zmsctl migrate abort orders");
    }
    for phase in [Phase::Settle, Phase::Drain, Phase::Closing] {
        assert!(rollback_command(&in_phase(phase)).ends_with("zmsctl topic migrate orders --to a"));
    }
}

#[test]
fn an_interrupt_reports_the_effect_and_the_resume_command() {
    let printed = |phase| stopped(&in_phase(Phase::Prepare), &in_phase(phase));
    for (phase, text) in [
        (Phase::Fence, "until the hold limit expires"),
        (Phase::Cut, "resume it now"),
        (Phase::Settle, "messages sent to b are not consumed until"),
        (Phase::Drain, "does not advance until"),
    ] {
        let printed = printed(phase);
        assert!(printed.contains(text) && printed.contains("zmsctl migrate resume orders"), "{printed}");
    }
    assert!(printed(Phase::Idle).contains("has ended"));
    let never_started = stopped(&in_phase(Phase::Idle), &in_phase(Phase::Idle));
    assert!(never_started.contains("nothing has changed"), "{never_started}");
}

#[test]
fn blockers_are_printed_once_and_countdowns_are_ignored() {
    let second = Duration::from_secs(1);
    let waiting = |left: u32| {
        let dead = Blocker::NotYet { cluster: cluster("a"), wanted: "closed" };
        let waits_for = vec![dead, Blocker::Linger { left: left * second }];
        MigrationProgress { waits_for, ..in_phase(Phase::Closing) }
    };
    for (output, later) in [(Output::Json, 0), (Output::Table, 3)] {
        let (mut display, start) = (Lines::new(output), Instant::now());
        let mut printed = |after: u32, progress: &MigrationProgress| {
            display.new_lines(progress, start + after * second).len()
        };
        assert_eq!(printed(0, &waiting(30)), 1);
        assert_eq!(printed(1, &waiting(29)), 0, "blockers are not listed when a phase starts");
        assert_eq!(printed(10, &waiting(20)), later);
        assert_eq!(printed(20, &waiting(10)), 0);
        assert!(printed(30, &in_phase(Phase::Closing)) > 0, "a different blocker is printed");
    }
}

#[test]
fn a_timer_is_printed_at_once_and_counts_down() {
    let second = Duration::from_secs(1);
    let mut display = Lines::new(Output::Table);
    let start = Instant::now();
    assert_eq!(display.new_lines(&in_phase(Phase::Closing), start).len(), 1);
    let printed: Vec<_> = (1..30)
        .map(|after| {
            let waits_for = vec![Blocker::Linger { left: (30 - after) * second }];
            let progress = MigrationProgress { waits_for, ..in_phase(Phase::Closing) };
            display.new_lines(&progress, start + after * second).join("\n")
        })
        .filter(|text| !text.is_empty())
        .collect();
    assert_eq!(printed.len(), 3, "{printed:?}");
    for (text, left) in printed.iter().zip(["another 29 s", "another 19 s", "another 9 s"]) {
        assert!(text.contains("traffic is on b") && text.ends_with(left), "{text}");
    }
}

#[test]
fn an_abort_that_fences_the_target_again_is_described() {
    let mut progress = in_phase(Phase::Closing);
    progress.left = progress.to.clone();
    let text = &lines(&progress)[0];
    assert!(text.contains("the topic stays on a; b is closed for writes"), "{text}");
}

#[test]
fn every_phase_of_every_mode_has_a_description() {
    for mode in [Mode::Ordered, Mode::Strict, Mode::Fast, Mode::Forced] {
        for phase in phases(&mode) {
            let text = describe_phase(&mode, phase, "a", "b");
            assert!(text.contains('a') && text.contains(" b") || *phase == Phase::Closing, "{text}");
        }
    }
}
