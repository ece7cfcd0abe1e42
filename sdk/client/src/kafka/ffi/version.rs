//! Compares the linked librdkafka with the release that the [workarounds](super#workarounds) are tested with.

use std::sync::Once;

use rdkafka::util::get_rdkafka_version;

const TESTED: &str = "2.16.0";

/// Warns about any other release, once in a process. The manifest requires the tested one, but a program can
/// patch it, or link the system's library.
pub(super) fn warn_if_untested() {
    static CHECK: Once = Once::new();
    CHECK.call_once(|| {
        if let Some(text) = warning(get_rdkafka_version().0) {
            tracing::warn!(target: "zms_sdk::kafka", "{text}");
        }
    });
}

fn warning(version: i32) -> Option<String> {
    let [major, minor, patch, _pre_release] = version.to_be_bytes();
    let linked = format!("{major}.{minor}.{patch}");
    (linked != TESTED).then(|| {
        format!(
            "this program uses librdkafka {linked}, but the SDK is tested only with {TESTED}; link the one \
             that rdkafka-sys builds"
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_linked_release_is_the_tested_one_and_another_is_named() {
        assert_eq!(warning(get_rdkafka_version().0), None);
        assert!(warning(0x0211_01ff).unwrap().contains("librdkafka 2.17.1,"));
    }
}
