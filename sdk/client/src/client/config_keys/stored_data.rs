//! Checks that the configuration files of each release are still read.

use std::path::Path;

use crate::{
    ZmsBuilder,
    config::{ConfigFault, ConfigSource},
};

/// Version 0.1.3 added no key.
const RELEASES: [&str; 5] = ["0.1.0", "0.1.1", "0.1.2", "0.1.4", "0.1.5"];

#[test]
fn released_files_are_accepted() {
    let variable = |name: &str| (name == "ZK_PASSWORD").then(|| "secret".into());
    for release in RELEASES {
        let file = Path::new("../../integration-tests/tests/fixtures").join(release).join("zms.toml");
        let Err(error) = ZmsBuilder::bare().fill(ConfigSource::read(&file, &variable)) else { continue };
        // A key that needs a feature which this build lacks is still a known key.
        assert!(error.faults().iter().all(|fault| matches!(fault, ConfigFault::Feature { .. })), "{error}");
    }
}
