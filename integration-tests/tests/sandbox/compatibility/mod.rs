//! The interface and the stored data of each release. Removals and changes fail these tests; additions do not.

mod dead_letters;
mod json;
mod registrations;
mod retries;

use zms_integration_tests::json_keys;

/// The releases that have every fixture. Later ones have only those that they changed.
const RELEASES: &[&str] = &["0.1.0", "0.1.1"];
const SINCE_0_1_1: &[&str] = RELEASES.split_at(1).1;

fn fixture(release: &str, name: &str) -> serde_json::Value {
    std::fs::read_to_string(format!("tests/fixtures/{release}/{name}")).unwrap().parse().unwrap()
}
