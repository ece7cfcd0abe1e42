//! The Kafka releases that tests can run.

use std::path::Path;

use super::super::{error::ServiceError, install};

/// A Kafka release. Releases before 4.0 run with a `ZooKeeper` server of their own.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum KafkaVersion {
    /// 2.2.1, which ZMS installs.
    V2_2,
    /// 2.5.1, the last release whose followers enforce `max.message.bytes`.
    V2_5,
    /// 2.8.2.
    V2_8,
    /// 3.7.2, the last release that gives a read from tiered storage only the wait time of its fetch.
    V3_7,
    /// 3.9.1.
    V3_9,
    /// 4.1.2.
    V4_1,
    /// The release that `services/current.rs` pins, or the one in `ZMS_TEST_KAFKA`.
    #[default]
    Current,
}

impl KafkaVersion {
    /// Returns the class path of this release's broker and Java client, and fetches the jars on first use.
    ///
    /// # Errors
    /// When Maven is missing or fails.
    pub fn class_path(self) -> Result<String, ServiceError> {
        let (kafka, scala, zookeeper) = match self {
            // Its own ZooKeeper client, 3.4.13, cannot resolve addresses on Java 17 or later.
            Self::V2_2 => ("2.2.1", "2.12", "3.4.10"),
            Self::V2_5 => ("2.5.1", "2.12", "3.5.9"),
            Self::V2_8 => ("2.8.2", "2.13", "3.5.9"),
            Self::V3_7 => ("3.7.2", "2.13", "3.8.4"),
            Self::V3_9 => ("3.9.1", "2.13", "3.8.4"),
            Self::V4_1 => ("4.1.2", "2.13", "3.8.4"),
            Self::Current => return install::java_class_path(),
        };
        let pom = Path::new(env!("CARGO_MANIFEST_DIR")).join("services/older-kafka.xml");
        let properties = [("kafka", kafka), ("scala", scala), ("zookeeper", zookeeper)];
        install::jars_with(&pom, &format!("kafka_{scala}-{kafka}-{zookeeper}"), &properties)
    }

    pub(super) fn uses_zookeeper(self) -> bool {
        self < Self::V4_1
    }

    pub(super) fn authorizer_class(self) -> &'static str {
        match self {
            Self::V2_2 => "kafka.security.auth.SimpleAclAuthorizer",
            Self::V2_5 | Self::V2_8 | Self::V3_7 | Self::V3_9 => "kafka.security.authorizer.AclAuthorizer",
            Self::V4_1 | Self::Current => "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        }
    }
}
