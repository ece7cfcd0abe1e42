//! Finds running consumers that the brokers do not list as members, such as those that assign their
//! partitions.

use std::{collections::BTreeMap, time::Duration};

use futures_util::future::join;
use tokio::time::{Instant, sleep};
use zms_sdk_client::engine::inspect::{BrokerGroup, Committer, GroupOffset};

use super::context::Context;

/// Longer than the default `auto.commit.interval.ms`.
pub(in crate::migration) const COMMIT_WINDOW: Duration = Duration::from_secs(6);
/// A topic may have hundreds of stopped groups, and each is read this often.
const COMMIT_POLL_INTERVAL: Duration = Duration::from_secs(2);

/// Returns whether a group without members on the source runs, or cannot be shown not to.
pub(super) async fn runs_without_members(context: &Context<'_>, name: &str, group: &BrokerGroup) -> bool {
    let topic = context.topic.as_str();
    let Some(offsets) = group.offsets.get(topic) else { return false };
    let hides_members = group.is_simple || context.source_groups().await.unlisted.contains(name);
    // An offset that a tool has set says nothing about a consumer, however current it is.
    let has_consumer = hides_members && group.has_commit_by(topic, Committer::Other);
    (has_consumer && is_current(context, offsets).await) || commits_advance(context, name, offsets).await
}

/// Returns whether the group has left no old record unread in one of its partitions.
async fn is_current(context: &Context<'_>, offsets: &BTreeMap<i32, GroupOffset>) -> bool {
    let (Ok(ends), Ok(recent)) = join(context.ends(context.source), context.written_recently()).await else {
        return true;
    };
    (0..).zip(&ends).any(|(partition, ends)| {
        let first_recent = recent.get(&partition).copied().unwrap_or(ends.high);
        offsets.get(&partition).is_some_and(|commit| commit.offset >= first_recent)
    })
}

/// Watches the group's offsets for [`COMMIT_WINDOW`], if it has anything to read.
pub(super) async fn commits_advance(
    context: &Context<'_>,
    name: &str,
    offsets: &BTreeMap<i32, GroupOffset>,
) -> bool {
    // A failover waits for no group, so the checks of a standby need not tell.
    if context.options.checks.is_for_standby() {
        return false;
    }
    let Ok(ends) = context.ends(context.source).await else { return true };
    let has_backlog = (0..).zip(&ends).any(|(partition, ends)| {
        !ends.unread(offsets.get(&partition).map(|commit| commit.offset)).is_empty()
    });
    if !has_backlog && context.written_within(COMMIT_WINDOW).await.is_ok_and(|recent| recent.is_empty()) {
        return false;
    }
    let deadline = Instant::now() + COMMIT_WINDOW;
    while Instant::now() < deadline {
        sleep(COMMIT_POLL_INTERVAL).await;
        let group = context.clusters.group(context.source, name).await;
        if !group.is_ok_and(|group| group.offsets.get(context.topic.as_str()) == Some(offsets)) {
            return true;
        }
    }
    false
}
