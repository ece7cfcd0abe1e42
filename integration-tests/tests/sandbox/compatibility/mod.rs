//! The interface and the stored data of version 0.1.0. Removals and changes fail these tests; additions do not.

mod dead_letters;
mod features;
mod json;
mod paths;

use zms_integration_tests::json_keys;

fn fixture(name: &str) -> serde_json::Value {
    std::fs::read_to_string(format!("tests/fixtures/0.1.0/{name}")).unwrap().parse().unwrap()
}
