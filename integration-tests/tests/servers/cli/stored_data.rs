//! The exports and the replay ids that each release has stored. Never regenerate their fixtures.

use std::{fs, net::TcpListener};

use zms_integration_tests::cli::Operator;

use super::transcript::replay;

#[test]
fn a_dead_letter_that_a_release_has_replayed_stays_replayed() {
    replay("0.1.1/replay-ids");
}

#[test]
fn a_released_export_is_restored_whole() {
    for release in ["0.1.1", "0.1.2", "0.1.3", "0.1.4", "0.1.5"] {
        restore_export(&format!("{release}/registry.toml"));
    }
    restore_export("0.1.5/registry-with-barriers.toml");
}

fn restore_export(name: &str) {
    let operator = Operator::new();
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    let released = fs::read_to_string(format!("tests/fixtures/{name}")).unwrap();
    // The recorded addresses may belong to other servers on this machine.
    let bootstrap = format!("bootstrap = \"{}\"", silent.local_addr().unwrap());
    let file: Vec<&str> = released
        .lines()
        .map(|line| if line.starts_with("bootstrap =") { &bootstrap } else { line })
        .collect();
    operator.feed(&["apply", "-", "--no-broker-checks"], &file.join("\n")).expect(0);

    // A later version may add lines and reword comments.
    let exported = operator.done(&["export"]);
    let mut current = exported.lines();
    for line in file.into_iter().filter(|line| !line.starts_with('#')) {
        assert!(current.any(|it| it == line), "{line} is missing or misplaced in:\n{exported}");
    }
}
