//! Subscription modes: group member, broadcast or standalone.

use std::collections::{BTreeMap, BTreeSet};

use zms_core::{
    consumer::assignor::{ASSIGNOR_PROPERTY, Assignor},
    metadata::{
        ConsumeFrom,
        name::{ClusterName, GroupName},
    },
    routing::route::GroupRoute,
};

use super::{offset_store::OffsetStores, tags::Tags};
use crate::engine::{CommittedOffset, Membership};

/// The options that select the mode. They are documented on [`Subscriber`](crate::Subscriber).
#[derive(Debug, Clone, Default)]
pub(crate) struct ModeOptions {
    pub(crate) broadcast: bool,
    pub(crate) standalone: bool,
    /// Standalone only. `None` means all partitions.
    pub(crate) partitions: Option<BTreeSet<i32>>,
    /// Standalone only: the group id under which offsets are committed.
    pub(crate) positions_as: Option<String>,
    /// Standalone only: start offsets by cluster and partition.
    pub(crate) start_at: BTreeMap<String, BTreeMap<i32, i64>>,
    pub(crate) instance: Option<String>,
    /// Overrides the registry.
    pub(crate) consume_from: Option<ConsumeFrom>,
    pub(crate) tags: Option<Tags>,
}

/// How a client gets its partitions.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Mode {
    /// The group's coordinator assigns them.
    Member,
    /// The client assigns them itself.
    ManualAssign(ManualAssign),
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ManualAssign {
    /// `None` means all partitions.
    pub(crate) partitions: Option<BTreeSet<i32>>,
    /// The group id under which offsets are committed. `None` keeps them in memory.
    pub(crate) positions: Option<GroupName>,
}

impl Mode {
    /// Derives the mode from the options and the group's current route.
    pub(crate) fn of(options: &ModeOptions, route: &GroupRoute) -> Result<Self, String> {
        if options.standalone {
            let positions = options.positions_as.as_ref().map(GroupName::new).transpose();
            let positions = positions.map_err(|error| format!("positions_as: {error}"))?;
            return Ok(Self::ManualAssign(ManualAssign {
                partitions: options.partitions.clone(),
                positions,
            }));
        }
        if options.broadcast || route.broadcast {
            let group = &route.group;
            let named =
                options.instance.as_ref().map(|instance| GroupName::new(format!("{group}.{instance}")));
            let positions = named.transpose().map_err(|error| format!("instance_id: {error}"))?;
            return Ok(Self::ManualAssign(ManualAssign { partitions: None, positions }));
        }
        Ok(Self::Member)
    }

    pub(crate) fn membership(&self) -> Membership {
        match self {
            Self::Member => Membership::Group,
            Self::ManualAssign(_) => Membership::Alone,
        }
    }

    /// Returns the client's group id. A client needs one even if it never commits.
    pub(crate) fn group<'a>(&'a self, route: &'a GroupRoute) -> &'a GroupName {
        match self {
            Self::ManualAssign(ManualAssign { positions: Some(positions), .. }) => positions,
            _ => &route.group,
        }
    }
}

impl ModeOptions {
    /// Returns `true` if the options require manual assignment, regardless of the registry.
    pub(crate) fn is_manual_assign(&self) -> bool {
        self.standalone || self.broadcast
    }

    /// Checks that the options are consistent.
    pub(crate) fn check(&self, route: &GroupRoute) -> Result<(), String> {
        Mode::of(self, route)?;
        let for_standalone = [
            ("partitions", self.partitions.is_some()),
            ("positions_as", self.positions_as.is_some()),
            ("start_at", !self.start_at.is_empty()),
        ];
        let set = for_standalone.into_iter().find(|(_, set)| *set && !self.standalone);
        if let Some((option, _)) = set {
            return Err(format!(
                "{option} is for standalone subscriptions; the group manages its members' partitions and offsets"
            ));
        }
        if self.standalone && self.broadcast {
            return Err("a standalone subscription has no group to broadcast to".to_owned());
        }
        if self.positions_as.is_some() && !self.start_at.is_empty() {
            return Err(
                "start_at and positions_as exclude each other: offsets are stored by either the application or the broker"
                    .to_owned(),
            );
        }
        match self.partitions.as_ref().map(BTreeSet::first) {
            Some(None) => Err("partitions is empty; name some, or leave it out for all".to_owned()),
            Some(Some(first)) if *first < 0 => Err(format!("there is no partition {first}")),
            _ => Ok(()),
        }
    }

    /// Creates the in-memory offset stores, seeded from `start_at`.
    pub(crate) fn offset_stores(&self) -> Result<OffsetStores, String> {
        let offset_stores = OffsetStores::default();
        for (cluster, offsets) in &self.start_at {
            let cluster = ClusterName::new(cluster).map_err(|error| format!("start_at: {error}"))?;
            let position =
                |(&partition, &offset)| CommittedOffset { partition, offset, metadata: String::new() };
            offset_stores.of(&cluster).commit(offsets.iter().map(position));
        }
        Ok(offset_stores)
    }

    /// Returns `true` if `start_at` names only other clusters, which means that the topic has migrated since.
    pub(crate) fn has_offsets_only_elsewhere(&self, cluster: &ClusterName) -> bool {
        !self.start_at.is_empty() && !self.start_at.contains_key(cluster.as_str())
    }
}

/// The partition assignor of a consumer group.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum AssignmentStrategy {
    /// `cooperative-sticky`: a rebalance pauses only the partitions that change owner.
    CooperativeSticky,
    /// `range`: each member gets consecutive partitions. A rebalance pauses all partitions.
    Range,
    /// `roundrobin`: partitions are assigned to the members in turn. A rebalance pauses all partitions.
    RoundRobin,
}

impl AssignmentStrategy {
    /// Returns the librdkafka property that selects this assignor.
    pub(crate) fn property(self) -> (&'static str, &'static str) {
        let assignor = match self {
            Self::CooperativeSticky => Assignor::CooperativeSticky,
            Self::Range => Assignor::Range,
            Self::RoundRobin => Assignor::RoundRobin,
        };
        (ASSIGNOR_PROPERTY, assignor.name())
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use zms_core::{
        metadata::{ChangeId, ClusterSpec, SecretsMark, name::TopicName},
        routing::route::Source,
    };

    use super::*;

    pub(crate) fn route() -> GroupRoute {
        let cluster = ClusterSpec {
            name: ClusterName::new("a").unwrap(),
            bootstrap: "h:1".to_owned(),
            kafka_id: None,
            properties: BTreeMap::new(),
            secrets: SecretsMark::default(),
            changed: ChangeId(1),
        };
        GroupRoute {
            group: GroupName::new("billing").unwrap(),
            topic: TopicName::new("orders").unwrap(),
            cluster: cluster.into(),
            consume_from: ConsumeFrom::Earliest,
            broadcast: false,
            suspended: false,
            consumer: BTreeMap::new(),
            moving: None,
            session: None,
            changed: ChangeId(1),
            source: Source::Registry,
        }
    }

    fn options_with(change: impl FnOnce(&mut ModeOptions)) -> ModeOptions {
        let mut options = ModeOptions::default();
        change(&mut options);
        options
    }

    #[test]
    fn the_registry_or_the_application_can_select_broadcast() {
        let mut route = route();
        assert_eq!(Mode::of(&ModeOptions::default(), &route), Ok(Mode::Member));
        let broadcast = |positions| Mode::ManualAssign(ManualAssign { partitions: None, positions });
        assert_eq!(Mode::of(&options_with(|o| o.broadcast = true), &route), Ok(broadcast(None)));
        route.broadcast = true;
        assert_eq!(Mode::of(&ModeOptions::default(), &route), Ok(broadcast(None)));
        let named = options_with(|o| o.instance = Some("pod-1".to_owned()));
        let kept = GroupName::new("billing.pod-1").unwrap();
        assert_eq!(Mode::of(&named, &route), Ok(broadcast(Some(kept))));
    }

    #[test]
    fn conflicting_options_are_rejected() {
        let route = route();
        let refused = |change: fn(&mut ModeOptions)| options_with(change).check(&route).unwrap_err();
        assert!(refused(|o| o.partitions = Some([0].into())).contains("standalone"));
        assert!(refused(|o| (o.standalone, o.broadcast) = (true, true)).contains("broadcast"));
        assert!(refused(|o| (o.standalone, o.partitions) = (true, Some([].into()))).contains("empty"));
        assert!(refused(|o| (o.standalone, o.partitions) = (true, Some([-1].into()))).contains("-1"));
        let both = |o: &mut ModeOptions| {
            (o.standalone, o.positions_as) = (true, Some("mine".to_owned()));
            o.start_at.insert("a".to_owned(), [(0, 1)].into());
        };
        assert!(refused(both).contains("exclude"));
        let slash = |o: &mut ModeOptions| (o.standalone, o.positions_as) = (true, Some("a/b".to_owned()));
        assert!(refused(slash).contains("positions_as"));
    }
}
