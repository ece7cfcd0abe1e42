//! The write fence, which makes a cluster reject writes to a topic that has left it.

use std::{collections::BTreeMap, fmt, ops::Range};

use super::{Acl, AclGrant, AclOperation};
use crate::metadata::{
    ChangeId,
    name::{ClusterName, GroupName},
};

/// The mechanism that stops writes to the cluster that a topic leaves.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum FenceKind {
    /// Topic settings that admit only transaction markers. Needs Kafka 2.6 and `AlterConfigs` on the topic.
    Config,
    /// An ACL that denies `Write` to every user, plus the config fence where that is possible. Needs an authorizer and
    /// `Alter` on the cluster.
    Acl,
    /// The cluster keeps accepting writes. The migration ends once its end offsets have stayed unchanged.
    Unfenced,
    /// The topic becomes read-only, which only asks producers to leave. Once it is consumed, the brokers reject both writes
    /// and reads. For `RocketMQ`, which has no other way to reject writes.
    Seal,
}

impl FenceKind {
    /// Returns whether the fence rejects writes while groups still consume, as strict mode requires.
    pub fn suits_strict_mode(self) -> bool {
        matches!(self, Self::Config | Self::Acl)
    }
}

impl fmt::Display for FenceKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Config => "config",
            Self::Acl => "acl",
            Self::Unfenced => "unfenced",
            Self::Seal => "seal",
        })
    }
}

/// Whether a topic's settings are those of a write fence. Its `max.message.bytes` and `compression.type` must then be
/// neither copied nor compared.
pub fn is_fence_config(settings: &BTreeMap<String, String>) -> bool {
    let value = |name| settings.get(name).map(String::as_str);
    ConfigFence::matches(value(ConfigFence::LIMIT), value(ConfigFence::COMPRESSION))
}

/// The changes that fence a topic on one cluster, with the data to undo them. The default changes nothing.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Default)]
#[non_exhaustive]
pub struct WriteFence {
    /// The change to the topic's settings.
    pub config: Option<ConfigFence>,
    /// The change to the topic's ACLs.
    pub acl: Option<AclFence>,
    /// The seal, which excludes the other two.
    pub seal: Option<SealFence>,
}

/// A fence with two stages, for brokers that can reject writes only together with reads.
///
/// Setting the fence brings the topic to the stage that it names, in either direction.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Default)]
#[non_exhaustive]
pub struct SealFence {
    /// Whether the brokers reject writes and reads. Otherwise the topic is marked read-only, and still accepts writes.
    pub is_sealed: bool,
    /// The settings that the fence replaces, in a format of the engine's choice.
    pub previous: String,
}

impl SealFence {
    /// Creates the read-only stage.
    pub fn new(previous: String) -> Self {
        Self { is_sealed: false, previous }
    }
}

/// The topic settings of a fence, and the values that they replace.
///
/// A transaction marker takes 78 bytes and is never compressed, whereas gzip makes every batch of records larger than that.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Default)]
#[non_exhaustive]
pub struct ConfigFence {
    /// Sets only a limit of 1 byte. For message formats before 0.11, which have smaller batches and no transactions.
    pub is_limit_only: bool,
    /// The topic's own `max.message.bytes`; `None` if it is inherited.
    pub previous_limit: Option<String>,
    /// The topic's own `compression.type`; `None` if it is inherited.
    pub previous_compression: Option<String>,
}

impl ConfigFence {
    /// The name of the size limit.
    pub const LIMIT: &str = "max.message.bytes";
    /// The name of the compression setting.
    pub const COMPRESSION: &str = "compression.type";

    /// Whether these values reject every record. A limit of 0 is the fence that release 0.1.0 has set.
    pub fn matches(limit: Option<&str>, compression: Option<&str>) -> bool {
        matches!((limit, compression), (Some("0" | "1"), _) | (Some("78"), Some("gzip")))
    }

    /// The settings to write in one request, as name and value.
    pub fn settings(&self) -> &'static [(&'static str, &'static str)] {
        if self.is_limit_only {
            &[(Self::LIMIT, "1")]
        } else {
            &[(Self::LIMIT, "78"), (Self::COMPRESSION, "gzip")]
        }
    }
}

/// The ACLs that a fence adds to the topic for `User:*`. Reopening removes only these.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
#[non_exhaustive]
pub struct AclFence {
    /// Deny `Write`. False if the topic already had this ACL.
    pub adds_deny: bool,
    /// Allow `All`. Under `allow.everyone.if.no.acl.found` a topic's first ACL would otherwise lock its consumers out.
    pub adds_allow: bool,
}

impl AclFence {
    /// Removes the fence's own entries from a topic's ACLs. An equal entry for a prefix or for all topics stays.
    pub fn remove_from(self, acls: &mut Vec<Acl>) {
        let added = [
            (self.adds_deny, AclOperation::Write, false),
            (self.adds_allow, AclOperation::Write, true),
            (self.adds_allow, AclOperation::Read, true),
        ];
        for (_, operation, allows) in added.into_iter().filter(|(is_added, ..)| *is_added) {
            let right = AclGrant { principal: "User:*".to_owned(), host: "*".to_owned(), operation };
            let own = Acl { right, allows };
            if let Some(index) = acls.iter().position(|acl| *acl == own) {
                acls.remove(index);
            }
        }
    }
}

impl WriteFence {
    /// The fence's kind.
    pub fn kind(&self) -> FenceKind {
        match (&self.acl, &self.config) {
            _ if self.seal.is_some() => FenceKind::Seal,
            (Some(_), _) => FenceKind::Acl,
            (None, Some(_)) => FenceKind::Config,
            (None, None) => FenceKind::Unfenced,
        }
    }
}

/// The fences that a cluster permits for a topic. Each error is the reason why that fence is unavailable.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub struct FenceSupport {
    /// The config fence.
    pub config: Result<ConfigFence, String>,
    /// The ACL fence.
    pub acl: Result<AclFence, String>,
    /// The seal, on brokers that have no other fence.
    pub seal: Option<SealFence>,
    /// The messages that such brokers hold outside the topic. Empty unless the query asks for them.
    pub pending: PendingDeliveries,
}

/// The queues in which brokers keep messages for a later delivery.
///
/// An engine must read the positions of `delayed` first, then `retries`, and the ends of `delayed` last, so that a message
/// that moves between them meanwhile is not missed.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Default)]
pub struct PendingDeliveries {
    /// The queues of delayed messages, by any stable name. They may hold messages of other topics too.
    pub delayed: BTreeMap<String, Range<i64>>,
    /// The retry queues of the query's groups, and other queues that must become empty. Each range is the part that has not
    /// been delivered.
    pub retries: BTreeMap<String, Range<i64>>,
}

impl PendingDeliveries {
    /// Returns the key in [`retries`](Self::retries) for one retry queue of a group.
    pub fn retry_key(group: &GroupName, queue: &str) -> String {
        format!("the retries of group {group}, in {queue}")
    }

    /// Returns whether a retry queue of `group` has messages left.
    pub fn has_retries_of(&self, group: &GroupName) -> bool {
        let prefix = Self::retry_key(group, "");
        self.retries.iter().any(|(key, left)| key.starts_with(&prefix) && !left.is_empty())
    }
}

impl FenceSupport {
    /// Combines the two results.
    pub fn new(config: Result<ConfigFence, String>, acl: Result<AclFence, String>) -> Self {
        Self { config, acl, seal: None, pending: PendingDeliveries::default() }
    }

    /// Describes brokers that offer only a seal.
    pub fn sealing(seal: SealFence, pending: PendingDeliveries) -> Self {
        let reason = || "its brokers reject writes only together with reads".to_owned();
        Self { config: Err(reason()), acl: Err(reason()), seal: Some(seal), pending }
    }

    /// Returns the requested fence. The default is the config fence or the seal where one is available, and none elsewhere.
    ///
    /// # Errors
    /// The reason why the requested fence is unavailable.
    pub fn choose(&self, requested: Option<FenceKind>) -> Result<WriteFence, String> {
        let config = self.config.clone();
        Ok(match requested {
            None => WriteFence { config: config.ok(), acl: None, seal: self.seal.clone() },
            Some(FenceKind::Config) => WriteFence { config: Some(config?), ..WriteFence::default() },
            Some(FenceKind::Acl) => {
                WriteFence { config: config.ok(), acl: Some(self.acl.clone()?), seal: None }
            }
            Some(FenceKind::Seal) => {
                let seal = self.seal.clone().ok_or("its brokers offer no seal")?;
                WriteFence { seal: Some(seal), ..WriteFence::default() }
            }
            Some(FenceKind::Unfenced) => WriteFence::default(),
        })
    }
}

/// One migration's decisions about its fence.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Default)]
pub struct FencePlan {
    /// The kind that the operator requested for the source.
    pub(super) requested: Option<FenceKind>,
    /// The kind that was on the target. An abort restores it.
    pub(super) target_kind: Option<FenceKind>,
    /// The fence, and the cluster that it was chosen for.
    pub(super) chosen: Option<(ClusterName, WriteFence)>,
    /// The chosen fence is among the record's fences, so a coordinator may have started to set it.
    pub(super) is_saved: bool,
    /// The cutover's place in the registry's order. Stored before the topic's node is written again.
    pub(super) cutover: Option<ChangeId>,
}
