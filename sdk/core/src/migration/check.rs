//! Results of the checks that precede a migration.

use std::fmt;

use super::{Cause, Remedy};

/// The result of one preflight check.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub struct Check {
    /// A stable name in kebab case, such as `write-fence`. A check with several findings has one result for each.
    pub name: &'static str,
    /// The verdict.
    pub status: CheckStatus,
    /// The kind of finding, for programs.
    pub cause: Cause,
    /// The finding in a sentence, for people. Its wording may change in any release.
    pub detail: String,
    /// The fix. Present unless the check passed.
    pub remedy: Option<Remedy>,
    /// The risk that an operator can accept to override a block.
    pub risk: Option<Risk>,
    /// The facts that this check cannot cover, because brokers do not report them.
    pub limit: Option<&'static str>,
}

/// The verdict of a [`Check`], in order of severity.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum CheckStatus {
    /// The brokers confirmed that the condition holds.
    Pass,
    /// The migration can start, with a consequence that the operator should know.
    Warn,
    /// A fact is missing, for example because of a missing right, and its risk has not been ruled out. The
    /// migration can start. A read that has failed blocks it instead, with [`Risk::Unchecked`].
    Unknown,
    /// The migration would lose data or stop traffic, and does not start.
    Block,
}

/// A risk that blocks a migration unless the operator accepts it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Risk {
    /// Consumers that cannot follow the migration stay on the source and receive no new records.
    StrandedConsumers,
    /// Producers that cannot follow the migration fail once the source is fenced.
    StrandedProducers,
    /// The ACLs of the target deny producers or consumers access.
    DeniedClients,
    /// The records of a compacted topic stay on the source.
    HistoryLoss,
    /// The topic has fewer replicas on the target.
    FewerReplicas,
    /// The target has fewer replicas in sync than its `min.insync.replicas`, so sends with `acks=all` may fail.
    UnderMinIsr,
    /// The topic retains records or tombstones for less time, or fewer bytes, on the target.
    ShorterRetention,
    /// The topic has a cleanup policy on the target that removes records which the source keeps.
    CleanupPolicy,
    /// The topic has a smaller size limit on the target, so that large sends fail.
    SmallerMessageLimit,
    /// Clients that take no part in a partition increase may send or handle the records of a key out of order.
    UnorderedClients,
    /// After a partition increase, compaction never removes the earlier records of a key that has changed its partition.
    UncompactedKeys,
    /// Running consumers without this SDK receive no new records until they are restarted on the target.
    /// Accepting [`StrandedConsumers`](Self::StrandedConsumers) accepts this too.
    ConsumerRestarts,
    /// A request to the brokers has failed or timed out, so a check could not rule out its risk.
    Unchecked,
    /// After a partition increase, consumers without this SDK may skip the first records of the new
    /// partitions.
    SkippedRecords,
}

impl Check {
    /// Creates a result with [`CheckStatus::Pass`].
    pub fn pass(name: &'static str, detail: impl Into<String>) -> Self {
        Self {
            name,
            status: CheckStatus::Pass,
            cause: Cause::Other,
            detail: detail.into(),
            remedy: None,
            risk: None,
            limit: None,
        }
    }

    /// Creates a result with [`CheckStatus::Warn`].
    pub fn warn(name: &'static str, detail: impl Into<String>, remedy: impl Into<Remedy>) -> Self {
        Self { status: CheckStatus::Warn, remedy: Some(remedy.into()), ..Self::pass(name, detail) }
    }

    /// Creates a result with [`CheckStatus::Unknown`].
    pub fn unknown(name: &'static str, detail: impl Into<String>, remedy: impl Into<Remedy>) -> Self {
        Self { status: CheckStatus::Unknown, ..Self::warn(name, detail, remedy) }
    }

    /// Creates a result with [`CheckStatus::Block`].
    pub fn block(name: &'static str, detail: impl Into<String>, remedy: impl Into<Remedy>) -> Self {
        Self { status: CheckStatus::Block, ..Self::warn(name, detail, remedy) }
    }

    /// Creates the result for a read that has failed. It is unknown until
    /// [`require_read`](Self::require_read) makes it a block.
    pub fn unread(name: &'static str, detail: impl Into<String>, remedy: impl Into<Remedy>) -> Self {
        Self::unknown(name, detail, remedy).unless_accepted(Risk::Unchecked)
    }

    /// Returns whether this is the result of a read that has failed.
    pub fn is_unread(&self) -> bool {
        self.risk == Some(Risk::Unchecked)
    }

    /// Turns the result of a failed read into a block.
    pub fn require_read(&mut self) {
        if self.is_unread() {
            self.status = CheckStatus::Block;
        }
    }

    /// Sets the [`limit`](Self::limit).
    #[must_use]
    pub fn limited(self, limit: &'static str) -> Self {
        Self { limit: Some(limit), ..self }
    }

    /// Sets the [`cause`](Self::cause).
    #[must_use]
    pub fn because(self, cause: Cause) -> Self {
        Self { cause, ..self }
    }

    /// Returns the text of the remedy, which is empty if the check has passed.
    pub fn advice(&self) -> String {
        self.remedy.as_ref().map_or_default(Remedy::to_string)
    }

    /// Lets an operator override this block by accepting `risk`.
    #[must_use]
    pub fn unless_accepted(self, risk: Risk) -> Self {
        Self { risk: Some(risk), ..self }
    }
}

impl fmt::Display for Check {
    /// Writes the finding, followed by its remedy.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.detail)?;
        self.remedy.iter().try_for_each(|remedy| write!(f, " (do: {remedy})"))
    }
}

impl fmt::Display for CheckStatus {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Pass => "pass",
            Self::Warn => "warn",
            Self::Unknown => "unknown",
            Self::Block => "block",
        })
    }
}
