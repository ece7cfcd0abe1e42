//! Checks that every configuration key of each release is still read, from a file and from the environment.

use std::{cell::RefCell, collections::BTreeMap, fs, path::PathBuf};

use crate::{
    ZmsBuilder,
    config::{ConfigFault, ConfigSource},
};

const RELEASES: [&str; 4] = ["0.1.0", "0.1.1", "0.1.2", "0.1.4"];

fn fixture(release: &str, name: &str) -> PathBuf {
    format!("../integration-tests/tests/fixtures/{release}/{name}").into()
}

#[track_caller]
fn assert_accepted(source: ConfigSource<'_>) {
    let Err(error) = ZmsBuilder::bare().fill(source) else { return };
    // A key that needs a feature which this build lacks is still a known key.
    assert!(error.faults().iter().all(|fault| matches!(fault, ConfigFault::Feature { .. })), "{error}");
}

#[test]
fn released_file_keys_are_accepted() {
    for release in RELEASES {
        assert_accepted(ConfigSource::read(&fixture(release, "zms.toml"), &|_| None));
    }
}

#[test]
fn released_environment_variables_are_read() {
    for release in RELEASES {
        let variables = fs::read_to_string(fixture(release, "environment.txt")).unwrap();
        let unread: BTreeMap<_, _> = variables.lines().map(|line| line.split_once('=').unwrap()).collect();
        let unread = RefCell::new(unread);
        assert_accepted(ConfigSource::new(&|name| unread.borrow_mut().remove(name).map(Into::into)));
        assert_eq!(unread.into_inner(), BTreeMap::new());
    }
}

#[test]
fn released_keywords_are_accepted() {
    for (variable, keywords) in [
        ("ZMS_STATISTICS", &["off"][..]),
        ("ZMS_PRODUCER_PROFILE", &["durable", "throughput", "latency", "custom"]),
        ("ZMS_CONSUMER_ORDERING", &["partition", "key", "unordered"]),
        ("ZMS_CONSUMER_EXHAUSTED", &["block", "skip", "dead-letter"]),
    ] {
        for &keyword in keywords {
            assert_accepted(ConfigSource::new(&|name| (name == variable).then(|| keyword.into())));
        }
    }
}
