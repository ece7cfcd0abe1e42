//! Decides which findings about different topics say the same, so that a report shows them once.
//!
//! Findings are alike if they differ only in their topic and in numbers. One that no rule here covers is like
//! no other, unless their texts are equal, because folding it could hide a different problem.

use std::mem::{Discriminant, discriminant};

use zms_sdk_client::registry::port::RegistryError;
use zms_sdk_operator::migration::{Blocker, Cause, Check, CheckStatus, MigrationError, Risk, Warning};

/// A key that is equal for findings which are alike.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) enum Likeness {
    /// Like only the same text.
    Text(String),
    /// The kind of blocker, with the group, client or cluster that the operator must look at.
    Blocker(Discriminant<Blocker>, String),
    Warning(Discriminant<Warning>),
    Cause(Cause),
    /// A cause that is about a group, whichever that is.
    AnyGroup(Discriminant<Cause>),
    Check(&'static str, CheckStatus, Option<Risk>, Box<Self>),
    Registry(Discriminant<RegistryError>),
    /// The error that a coordinator is retrying after. It lasts until the coordinator makes progress.
    Trouble,
    All(Vec<Self>),
}

impl Likeness {
    pub(crate) fn of_check(check: &Check) -> Self {
        let cause = match &check.cause {
            // The check that has met an outage first differs by chance.
            Cause::Outage(_) => {
                return Self::Check("", check.status, check.risk, Box::new(Self::Cause(check.cause.clone())));
            }
            Cause::Other | Cause::FailedRead(_) => Self::Text(check.detail.clone()),
            Cause::Refusal(blocker) => Self::of_blocker(blocker),
            Cause::Warning(warning) => Self::of_warning(warning),
            Cause::Backlog(_)
            | Cause::NoOffsets(_)
            | Cause::RunningPlainGroup(_)
            | Cause::StoppedPlainGroup(_) => Self::AnyGroup(discriminant(&check.cause)),
            cause => Self::Cause(cause.clone()),
        };
        Self::Check(check.name, check.status, check.risk, Box::new(cause))
    }

    /// The result does not change while a blocker counts down, or while a group catches up.
    pub(crate) fn of_blocker(blocker: &Blocker) -> Self {
        let subject = match blocker {
            Blocker::Check(check) => return Self::of_check(check),
            Blocker::GroupBehind { group, suspended, .. } => format!("{group} {suspended}"),
            Blocker::ForeignMembers { group, .. } | Blocker::GroupBusy { group, .. } => group.to_string(),
            Blocker::SlowProducer { client, .. }
            | Blocker::ProducerNotQuiet { client, .. }
            | Blocker::ProducerNotLeft { client, .. }
            | Blocker::Legacy { client, .. } => client.clone(),
            Blocker::WatchingWrites { cluster, .. }
            | Blocker::UnknownWriter { cluster, .. }
            | Blocker::EndsYoung { cluster, .. }
            | Blocker::AwaitingProducers { cluster, .. }
            | Blocker::UnfencedWriter { cluster, .. }
            | Blocker::PendingDeliveries { cluster, .. }
            | Blocker::OpenTransaction { cluster, .. } => cluster.to_string(),
            Blocker::NoAnswer { fact, reason } => format!("{} {reason}", fact.cluster()),
            Blocker::AnotherMove { phase, .. } => phase.clone(),
            Blocker::TooSoon { .. }
            | Blocker::RollingBack { .. }
            | Blocker::BackOff { .. }
            | Blocker::Linger { .. }
            | Blocker::Copying { .. }
            | Blocker::FewerPartitions { .. }
            | Blocker::Unverified { .. } => String::new(),
            _ => return Self::Text(blocker.to_string()),
        };
        Self::Blocker(discriminant(blocker), subject)
    }

    pub(crate) fn of_error(error: &MigrationError) -> Self {
        match error {
            MigrationError::Refused(blockers) => Self::All(blockers.iter().map(Self::of_blocker).collect()),
            MigrationError::Unverified { failures, .. } => {
                Self::All(failures.iter().map(Self::of_check).collect())
            }
            MigrationError::Registry(error) => Self::Registry(discriminant(error)),
            _ => Self::Text(error.to_string()),
        }
    }

    fn of_warning(warning: &Warning) -> Self {
        match warning {
            Warning::SettingDiffers { name, .. } => Self::Cause(Cause::Setting(name.as_str().into())),
            Warning::MorePartitions { .. }
            | Warning::NobodyAtGroup { .. }
            | Warning::Suspended { .. }
            | Warning::LegacyClient { .. } => Self::Warning(discriminant(warning)),
            _ => Self::Text(warning.to_string()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn checks_are_alike_by_their_cause_and_not_by_their_words() {
        let of = |detail, cause| Likeness::of_check(&Check::warn("backlog", detail, "wait").because(cause));
        assert_eq!(
            of("one wording", Cause::Backlog("g1".into())),
            of("another", Cause::Backlog("g2".into()))
        );
        assert_ne!(
            of("the same", Cause::Backlog("g1".into())),
            of("the same", Cause::NoOffsets("g1".into()))
        );
        assert_ne!(of("differs", Cause::Setting("a".into())), of("differs", Cause::Setting("b".into())));
        assert_ne!(of("1 record", Cause::Other), of("2 records", Cause::Other));
    }

    #[test]
    fn a_group_that_catches_up_stays_the_same_blocker() {
        let behind = |group: &str, position| {
            Likeness::of_blocker(&Blocker::GroupBehind {
                group: group.parse().unwrap(),
                cluster: "a".parse().unwrap(),
                partition: 0,
                position,
                mark: 9,
                suspended: false,
            })
        };
        assert_eq!(behind("billing", None), behind("billing", Some(7)));
        assert_ne!(behind("billing", None), behind("audit", None));
    }
}
