//! Wording that the preflight checks, the verification and the inventory share.

use std::fmt::Display;

use zms_core::{
    metadata::name::ClusterName,
    migration::{Cause, Check},
    zmsctl,
};
use zms_sdk_client::engine::{EngineError, FailureKind};

/// The reason why a fact is missing.
pub(super) trait ReadError: Display {
    /// Returns whether the brokers have answered that they do not report the fact to this principal. The
    /// checks of the rights that a migration needs block by themselves, so any other one only warns.
    fn is_withheld(&self) -> bool {
        false
    }

    /// Returns the cause of a check that lacks a fact of `cluster` for this reason.
    fn cause(&self, cluster: &ClusterName) -> Cause {
        Cause::FailedRead(cluster.clone())
    }
}

impl ReadError for String {}

impl ReadError for EngineError {
    fn is_withheld(&self) -> bool {
        matches!(self.kind, FailureKind::Denied | FailureKind::Unsuited)
    }

    fn cause(&self, cluster: &ClusterName) -> Cause {
        match self.kind {
            FailureKind::Unreachable => Cause::Outage(cluster.clone()),
            _ if self.is_withheld() => Cause::Other,
            _ => Cause::FailedRead(cluster.clone()),
        }
    }
}

pub(super) fn unreadable(
    name: &'static str,
    subject: &str,
    cluster: &ClusterName,
    error: &dyn ReadError,
) -> Check {
    let check = if error.is_withheld() { Check::unknown } else { Check::unread };
    check(name, format!("cannot read {subject} on {cluster}: {error}"), doctor(cluster))
        .because(error.cause(cluster))
}

pub(super) fn doctor(cluster: &ClusterName) -> String {
    zmsctl!("doctor --cluster {}", cluster).to_string()
}

pub(super) fn member_name(client_id: &str, host: &str) -> String {
    format!("{client_id} at {}", host.trim_start_matches('/'))
}

/// Joins the first five items, and counts the rest.
pub(super) fn first_few(items: impl IntoIterator<Item = impl ToString>) -> String {
    let mut items = items.into_iter();
    let first = items.by_ref().take(5).map(|item| item.to_string()).collect::<Vec<_>>().join(", ");
    match items.count() {
        0 => first,
        rest => format!("{first} and {rest} more"),
    }
}

/// Describes a number of offsets, some of which may hold no record.
pub(super) fn records(count: u64) -> String {
    format!("up to {count} record{}", if count == 1 { "" } else { "s" })
}
