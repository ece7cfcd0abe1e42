//! Joins each Java group on the target before the cutover, and stays until the group's first consumer arrives.
//!
//! Brokers delay the first rebalance of an empty group by `group.initial.rebalance.delay.ms`, and again if a
//! second member joins meanwhile. A placeholder member keeps those delays out of the group's pause. The
//! protocol does not depend on it.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use futures_util::future::join_all;
use tokio::{task::spawn_blocking, time::Instant};
use zms_core::{
    metadata::name::{GroupName, TopicName},
    migration::{BrokerAction, ObservedState, Phase},
    text::escaped,
};
use zms_sdk_client::engine::placeholder_member::StandbyMember;

use super::clusters::Clusters;

/// How long the members stay outside `drain`. While they do, no other coordinator can commit start offsets.
const IDLE_TIMEOUT: Duration = Duration::from_secs(20);

#[derive(Default)]
pub(super) struct PlaceholderMembers {
    members: BTreeMap<GroupName, Box<dyn StandbyMember>>,
    attempted: BTreeSet<GroupName>,
    idle_since: Option<Instant>,
}

impl PlaceholderMembers {
    /// Tries once to join each Java group that has not switched. Returns `true` if it did, so that `state`
    /// is outdated.
    pub(super) async fn join(
        &mut self,
        clusters: &Clusters,
        topic: &TopicName,
        state: &ObservedState,
    ) -> bool {
        let Some(target) = state.migration().and_then(|record| record.to.as_ref()) else {
            return false;
        };
        let groups: Vec<_> =
            waiting_java_groups(state).filter(|group| self.attempted.insert((*group).clone())).collect();
        let members = join_all(groups.iter().map(|&group| async move {
            clusters.turn().await.join_as_placeholder(target, topic.clone(), group.clone()).await
        }));
        for (&group, member) in groups.iter().zip(members.await) {
            match member {
                Ok(member) => self.members.extend(member.map(|member| (group.clone(), member))),
                Err(error) => {
                    tracing::warn!(%topic, %group, error = %escaped(&error),
                        "cannot join the group early; it will pause longer");
                }
            }
        }
        !groups.is_empty()
    }

    /// Commits start offsets through the group's placeholder member. After `false`, the group has none.
    pub(super) async fn commit(&mut self, action: &BrokerAction) -> bool {
        let BrokerAction::CommitAsMember { group, .. } = action else { return false };
        let Some(member) = self.members.remove(group) else { return false };
        let action = action.clone();
        let committed = spawn_blocking(move || {
            let Err(error) = member.commit(action) else { return Some(member) };
            tracing::debug!(error = %escaped(&error), "the standby member cannot commit");
            member.leave();
            None
        });
        let Ok(Some(member)) = committed.await else { return false };
        self.members.insert(group.clone(), member);
        true
    }

    /// Leaves the groups that have gained an SDK consumer, and all groups after the idle timeout.
    pub(super) fn expire(&mut self, state: &ObservedState) {
        self.members.retain(|group, _| {
            state.members.get(group).is_some_and(|clients| clients.values().all(Option::is_none))
        });
        if self.members.is_empty() || state.migration().is_some_and(|record| record.phase == Phase::Drain) {
            self.idle_since = None;
        } else if self.idle_since.get_or_insert_with(Instant::now).elapsed() >= IDLE_TIMEOUT {
            self.members.clear();
        }
    }

    /// Waits until all members have left, so that none outlives the process.
    pub(super) async fn leave(self) {
        join_all(self.members.into_values().map(|member| spawn_blocking(move || member.leave()))).await;
    }
}

/// The Java groups that are still on the migration's source.
pub(super) fn waiting_java_groups(state: &ObservedState) -> impl Iterator<Item = &GroupName> {
    let source = state.migration().and_then(|record| record.from.as_ref());
    let on_source = state.groups.iter().filter(move |(_, entry)| Some(&entry.value.cluster) == source);
    on_source.map(|(group, _)| group).filter(|group| state.is_java_group(group))
}
