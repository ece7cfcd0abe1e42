//! Checks that the configuration files of each release are still read.

use crate::{
    ZmsBuilder,
    config::{ConfigFault, ConfigSource},
};

/// Version 0.1.3 added no key.
const RELEASES: [&str; 4] = ["0.1.0", "0.1.1", "0.1.2", "0.1.4"];

#[test]
fn released_files_are_accepted() {
    let mut ancestors = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).ancestors();
    let fixtures = ancestors.find_map(|it| it.join("integration-tests/tests/fixtures").canonicalize().ok());
    for release in RELEASES {
        let file = fixtures.as_ref().unwrap().join(release).join("zms.toml");
        let Err(error) = ZmsBuilder::bare().fill(ConfigSource::read(&file, &|_| None)) else { continue };
        // A key that needs a feature which this build lacks is still a known key.
        assert!(error.faults().iter().all(|fault| matches!(fault, ConfigFault::Feature { .. })), "{error}");
    }
}
