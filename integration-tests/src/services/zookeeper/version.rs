//! The `ZooKeeper` releases that tests can run.

use std::path::Path;

use super::super::{error::ServiceError, install, kafka::KafkaVersion};

/// A `ZooKeeper` release.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum ZooKeeperVersion {
    /// 3.4.10, which ZMS installs.
    V3_4,
    /// 3.5.9.
    V3_5,
    /// 3.6.4.
    V3_6,
    /// 3.7.2.
    V3_7,
    /// 3.8.4.
    V3_8,
    /// The release that `services/current.rs` pins, or the one in `ZMS_TEST_ZOOKEEPER`.
    #[default]
    V3_9,
}

impl ZooKeeperVersion {
    /// Returns the server's class path, and fetches the jars on first use.
    ///
    /// # Errors
    /// When Maven is missing or fails.
    pub fn class_path(self) -> Result<String, ServiceError> {
        let fetch = |release| {
            let pom = Path::new(env!("CARGO_MANIFEST_DIR")).join("services/older-zookeeper.xml");
            install::jars_with(&pom, &format!("zookeeper-{release}"), &[("zookeeper", release)])
        };
        match self {
            Self::V3_4 => KafkaVersion::V2_2.class_path(),
            Self::V3_5 => KafkaVersion::V2_5.class_path(),
            Self::V3_6 => fetch("3.6.4"),
            Self::V3_7 => fetch("3.7.2"),
            Self::V3_8 => fetch("3.8.4"),
            Self::V3_9 => install::java_class_path(),
        }
    }
}
