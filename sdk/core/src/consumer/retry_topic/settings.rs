//! Finds the settings with which a retry topic would lose or delay retries.

use std::{collections::BTreeMap, time::Duration};

use super::{LONGEST_DELAY, PARTITIONS};
use crate::{command::Command, metadata::name::TopicName};

/// A setting that does not suit a retry topic. Its text continues a sentence that begins with the topic.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum SettingFault {
    /// `cleanup.policy` includes `compact`.
    #[error("is compacted, so the brokers delete a waiting retry when another one has the same key")]
    Compacted,
    /// `retention.ms` is below the longest time for which a record waits.
    #[error("has a retention of {0:?}, so the brokers can delete a retry before it is due")]
    ShortRetention(Duration),
    /// `retention.bytes` is set.
    #[error("keeps only {0} bytes in each partition, so the brokers can delete a retry before it is due")]
    LimitedSize(u64),
    /// The topic has this many partitions.
    #[error("has {0} of {PARTITIONS} partitions, so a short delay can wait behind a long one")]
    FewPartitions(usize),
}

impl SettingFault {
    /// Returns `false` if the setting only delays retries.
    pub fn loses_retries(self) -> bool {
        !matches!(self, Self::FewPartitions(_))
    }

    /// Returns the command that corrects the setting.
    pub fn remedy(self, topic: &TopicName) -> String {
        match self.correction() {
            Some(config) => zmsctl!("topic alter {} --config {}", topic, config).to_string(),
            None => zmsctl!("topic grow {} --partitions {}", topic, PARTITIONS).to_string(),
        }
    }

    /// Like [`remedy`](Self::remedy), with Kafka's own tools.
    pub fn remedy_without_registry(self, bootstrap: &str, topic: &TopicName) -> String {
        let alter =
            |tool| Command::new(tool).words("--bootstrap-server {} --alter --topic {}", &[&bootstrap, topic]);
        match self.correction() {
            Some(config) => alter("kafka-configs.sh").words("--add-config {}", &[&config]).into(),
            None => alter("kafka-topics.sh").words("--partitions {}", &[&PARTITIONS]).into(),
        }
    }

    /// Returns `None` if the topic needs more partitions instead of a setting.
    fn correction(self) -> Option<&'static str> {
        match self {
            Self::Compacted => Some("cleanup.policy=delete"),
            Self::ShortRetention(_) => Some("retention.ms=604800000"),
            Self::LimitedSize(_) => Some("retention.bytes=-1"),
            Self::FewPartitions(_) => None,
        }
    }
}

/// Checks a retry topic's partition count and its effective settings, which have Kafka's names. It does not
/// judge a setting that is absent, so the caller must report one that it could not read.
pub fn setting_faults(partitions: usize, settings: &BTreeMap<String, String>) -> Vec<SettingFault> {
    // A negative value means that there is no limit.
    let limit = |name: &str| settings.get(name)?.trim().parse::<u64>().ok();
    let is_compacted = settings.get("cleanup.policy").is_some_and(|policy| policy.contains("compact"));
    let retention = limit("retention.ms").map(Duration::from_millis);
    let faults = [
        is_compacted.then_some(SettingFault::Compacted),
        retention.filter(|retention| *retention < LONGEST_DELAY).map(SettingFault::ShortRetention),
        limit("retention.bytes").map(SettingFault::LimitedSize),
        (partitions < PARTITIONS).then_some(SettingFault::FewPartitions(partitions)),
    ];
    faults.into_iter().flatten().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn faults(partitions: usize, [policy, time, size]: [&str; 3]) -> Vec<SettingFault> {
        let settings = [("cleanup.policy", policy), ("retention.ms", time), ("retention.bytes", size)];
        setting_faults(partitions, &settings.map(|(name, value)| (name.to_owned(), value.to_owned())).into())
    }

    #[test]
    fn each_unsuitable_setting_is_found() {
        assert_eq!(faults(18, ["delete", "7200000", "-1"]), []);
        assert_eq!(faults(24, ["delete", "-1", "-1"]), []);
        let all = [
            SettingFault::Compacted,
            SettingFault::ShortRetention(Duration::from_secs(60)),
            SettingFault::LimitedSize(1024),
            SettingFault::FewPartitions(3),
        ];
        assert_eq!(faults(3, ["compact,delete", "60000", "1024"]), all);
    }
}
