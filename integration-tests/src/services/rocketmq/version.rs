//! The `RocketMQ` releases that tests can run.

use std::{fmt, path::Path, str::FromStr};

use super::super::{current, error::ServiceError, install};

/// A `RocketMQ` release.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum RocketMqVersion {
    /// 4.1.0, which ZMS installs.
    V4_1,
    /// 4.9.7.
    V4_9,
    /// 5.1.4, whose controller mode hides acknowledged messages until the slaves have them.
    V5_1,
    /// 5.3.3.
    V5_3,
    /// The release that `services/current.rs` pins, or the one in `ZMS_TEST_ROCKETMQ`.
    #[default]
    Current,
}

impl RocketMqVersion {
    /// Returns the releases in `ZMS_ROCKETMQ_VERSIONS`, or else the oldest and the newest.
    ///
    /// # Panics
    /// If the variable names an unknown release.
    pub fn tested() -> Vec<Self> {
        let Ok(list) = std::env::var("ZMS_ROCKETMQ_VERSIONS") else { return vec![Self::V4_1, Self::Current] };
        let parse =
            |name: &str| name.parse().unwrap_or_else(|error| panic!("ZMS_ROCKETMQ_VERSIONS: {error}"));
        list.split(',').map(parse).collect()
    }

    /// Returns the class path of the servers and the Java client, and fetches the jars on first use.
    ///
    /// # Errors
    /// When Maven is missing or fails.
    pub fn class_path(self) -> Result<String, ServiceError> {
        let pom = Path::new(env!("CARGO_MANIFEST_DIR")).join("services/rocketmq.xml");
        let release = format!("{self}{}", if self == Self::V4_1 { "-incubating" } else { "" });
        install::jars_with(&pom, &format!("rocketmq-{self}"), &[("rocketmq", &release)])
    }
}

impl fmt::Display for RocketMqVersion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::V4_1 => "4.1.0",
            Self::V4_9 => "4.9.7",
            Self::V5_1 => "5.1.4",
            Self::V5_3 => "5.3.3",
            Self::Current => return f.write_str(&current::ROCKETMQ.version()),
        })
    }
}

impl FromStr for RocketMqVersion {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        if text == "current" {
            return Ok(Self::Current);
        }
        let known = [Self::Current, Self::V4_1, Self::V4_9, Self::V5_3];
        let release = known.into_iter().find(|release| release.to_string() == text);
        release.ok_or_else(|| {
            format!("expected 4.1.0, 4.9.7, 5.3.3, {} or current, not {text:?}", Self::Current)
        })
    }
}
