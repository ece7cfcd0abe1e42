//! Remembers a group whose topics and position cannot be read.

use std::collections::BTreeSet;

use super::Route;
use crate::{metadata::name::ClusterName, migration::OtherFields};

/// A share group that may read the topic, stored at `<record>/s-<group>`.
///
/// The client library reports only the name of such a group, so it may read any topic of its cluster. A
/// streams group without offsets looks the same. The node is not that of a [`PlainGroup`](super::PlainGroup),
/// because it must get no start offsets. Those would create a consumer group on the
/// target, whose name the share group could then no longer use.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ShareGroup {
    /// The brokers' name for the group.
    pub name: String,
    /// The cluster that listed it before the topic left it behind, or else the topic's cluster.
    pub found_on: ClusterName,
    /// The copies that it may not have read since the topic left it behind, in the order of the migrations.
    pub unread: Vec<Stay>,
    pub(super) home: ClusterName,
    pub(super) presence: Presence,
    /// It was dismissed after the topic had left it behind, so it may have moved to `home`.
    pub(super) may_have_followed: bool,
    /// The former copies that an operator has given up or deleted.
    pub(super) given_up: BTreeSet<ClusterName>,
    /// The id of the last migration that the fields reflect.
    pub(super) migration: String,
    pub(super) others: OtherFields,
}

/// A copy that a share group has yet to read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Stay {
    /// The cluster that holds the copy.
    pub cluster: ClusterName,
    /// The first offsets to read, or `None` if the group's own position applies. A partition without an
    /// offset is read from its start.
    pub start: Option<Vec<i64>>,
}

/// The state of a share group on the topic's cluster, since the topic has arrived there.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Presence {
    Absent,
    Listed,
    /// An operator has declared that it does not read the topic.
    Dismissed,
}

impl ShareGroup {
    /// Creates a group that no cluster has listed yet.
    pub fn new(name: String, route: &Route) -> Self {
        Self {
            name,
            found_on: route.home.clone(),
            unread: Vec::new(),
            home: route.home.clone(),
            presence: Presence::Absent,
            may_have_followed: false,
            given_up: BTreeSet::new(),
            migration: route.arrivals.last().map_or_default(|last| last.id.clone()),
            others: OtherFields::default(),
        }
    }

    /// Adds the moves of the topic that the fields do not reflect yet.
    pub fn follow(&mut self, route: &Route) {
        for arrival in route.arrivals_after(&self.migration) {
            // A manual switch records no start offsets.
            self.arrive(&arrival.from, &[]);
            // The log was empty, so any earlier copy there has been deleted, perhaps by another tool.
            if arrival.has_history_copy || arrival.start.iter().all(|offset| *offset == 0) {
                self.unread.retain(|stay| stay.cluster != arrival.to);
            }
            self.arrive(&arrival.to, &arrival.start);
            self.migration.clone_from(&arrival.id);
        }
        self.arrive(&route.home, &[]);
    }

    fn arrive(&mut self, to: &ClusterName, start: &[i64]) {
        if *to == self.home {
            return;
        }
        let from = std::mem::replace(&mut self.home, to.clone());
        self.given_up.remove(to);
        self.may_have_followed = false;
        match std::mem::replace(&mut self.presence, Presence::Absent) {
            Presence::Listed => self.leave_behind(from, start),
            _ if self.is_left_behind() => self.add_home(start),
            presence => {
                self.given_up.extend((presence == Presence::Dismissed).then_some(from));
                self.found_on = to.clone();
            }
        }
    }

    fn leave_behind(&mut self, cluster: ClusterName, start: &[i64]) {
        if !self.is_left_behind() {
            self.found_on = cluster.clone();
        }
        if !self.may_lack(&cluster) {
            self.unread.push(Stay { cluster, start: None });
        }
        self.add_home(start);
    }

    /// The start of an earlier stay is kept, because it precedes the new one.
    fn add_home(&mut self, start: &[i64]) {
        if !self.may_lack(&self.home) {
            self.unread.push(Stay { cluster: self.home.clone(), start: Some(start.to_vec()) });
        }
    }

    /// Notes that the topic's current or [former](Route::former) cluster lists the group.
    pub fn listed_on(&mut self, cluster: &ClusterName, route: &Route) {
        if *cluster == self.home {
            if self.presence == Presence::Absent {
                self.presence = Presence::Listed;
            }
        } else if !self.given_up.contains(cluster) {
            let start = route.arrivals.last().map_or(&[][..], |last| &last.start);
            self.leave_behind(cluster.clone(), start);
        }
    }

    /// Notes that the topic's cluster no longer has the group. The copies that it may not have read stay.
    pub fn gone_from_home(&mut self) {
        self.presence = Presence::Absent;
    }

    /// Gives up the copies that the group may not have read. If the topic has not left it behind, the group
    /// counts as no reader until the topic leaves its cluster.
    pub fn dismiss(&mut self) {
        if self.is_left_behind() {
            let clusters = std::mem::take(&mut self.unread).into_iter().map(|stay| stay.cluster);
            self.given_up.extend(clusters.filter(|cluster| *cluster != self.home));
            self.found_on = self.home.clone();
            self.may_have_followed = true;
        } else if self.can_be_dismissed() {
            self.presence = Presence::Dismissed;
        }
    }

    /// Returns whether a dismissal would have an effect. The last step of a move is a dismissal. If a
    /// repeated command declared the moved group to be no reader, the next migration would strand it
    /// unnoticed.
    pub fn can_be_dismissed(&self) -> bool {
        self.is_left_behind() || !self.may_have_followed
    }

    /// Gives up a former copy that has been deleted.
    pub fn forget_copy(&mut self, cluster: &ClusterName) {
        if *cluster != self.home {
            self.unread.retain(|stay| stay.cluster != *cluster);
            self.given_up.insert(cluster.clone());
        }
    }

    /// Returns whether the topic has left a cluster of the group, and no operator has dismissed it since.
    pub fn is_left_behind(&self) -> bool {
        !self.unread.is_empty()
    }

    /// Returns whether the group may be reading the topic on the topic's cluster.
    pub fn is_on_home(&self) -> bool {
        self.presence == Presence::Listed
    }

    /// Returns whether the group may not have read the copy on `cluster`, which may or may not list it.
    pub fn guards(&self, cluster: &ClusterName, is_listed: bool) -> bool {
        let is_dismissed = if *cluster == self.home {
            self.presence == Presence::Dismissed
        } else {
            self.given_up.contains(cluster)
        };
        self.may_lack(cluster) || (is_listed && !is_dismissed)
    }

    fn may_lack(&self, cluster: &ClusterName) -> bool {
        self.unread.iter().any(|stay| stay.cluster == *cluster)
    }

    /// Returns whether there is nothing to remember.
    pub fn is_blank(&self) -> bool {
        self.presence == Presence::Absent
            && !self.is_left_behind()
            && !self.may_have_followed
            && self.given_up.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::{super::Arrival, *};

    fn cluster(name: &str) -> ClusterName {
        ClusterName::new(name).unwrap()
    }

    fn migrate(route: &mut Route, to: &str) {
        let number = route.arrivals.len() + 1;
        route.arrivals.push(Arrival {
            copied_to: Vec::new(),
            id: number.to_string(),
            from: std::mem::replace(&mut route.home, cluster(to)),
            to: cluster(to),
            start: vec![i64::try_from(number).unwrap()],
            has_history_copy: false,
            since_ms: 0,
        });
    }

    fn listed_on_a() -> (ShareGroup, Route) {
        let route = Route::at(cluster("a"));
        let mut group = ShareGroup::new("workers".to_owned(), &route);
        group.listed_on(&route.home, &route);
        (group, route)
    }

    fn guarded(group: &ShareGroup) -> String {
        ["a", "b", "c"].into_iter().filter(|name| group.guards(&cluster(name), false)).collect()
    }

    /// Each step is a migration or a manual switch to one of three clusters, which a process may or may not
    /// store.
    #[test]
    fn it_guards_every_cluster_that_the_topic_has_used_since() {
        const STEPS: u32 = 4;
        for mut choices in 0..9_usize.pow(STEPS) {
            let (mut stored, mut route) = listed_on_a();
            let mut used = BTreeSet::from(["a"]);
            for _ in 0..STEPS {
                let (to, way) = (["a", "b", "c"][choices % 3], choices / 3 % 3);
                choices /= 9;
                if route.home == cluster(to) {
                    continue;
                }
                // Nothing records a manual switch, so only one that a process sees can count.
                if way == 0 {
                    route.home = cluster(to);
                } else {
                    migrate(&mut route, to);
                }
                used.insert(to);
                let mut group = stored.clone();
                group.follow(&route);
                assert_eq!(guarded(&group), used.iter().copied().collect::<String>(), "{route:?}");
                if way < 2 {
                    stored = ShareGroup::parse("", &group.encode()).unwrap().unwrap();
                    assert_eq!(stored, group);
                }
            }
        }
    }

    #[test]
    fn a_second_stay_starts_where_the_first_one_did() {
        let (mut group, mut route) = listed_on_a();
        for to in ["b", "a", "b"] {
            migrate(&mut route, to);
        }
        group.follow(&route);
        assert_eq!(
            group.unread.iter().map(|stay| stay.start.clone()).collect::<Vec<_>>(),
            [None, Some(vec![1])]
        );
    }

    #[test]
    fn a_copy_that_is_created_again_is_read_from_its_start() {
        let (mut group, mut route) = listed_on_a();
        for to in ["b", "a", "b", "a"] {
            migrate(&mut route, to);
        }
        route.arrivals[2].start = vec![0];
        route.arrivals[3].has_history_copy = true;
        group.follow(&route);
        let starts: Vec<_> =
            group.unread.iter().map(|stay| (stay.cluster.as_str(), stay.start.clone())).collect();
        assert_eq!(starts, [("b", Some(vec![0])), ("a", Some(vec![4]))]);
    }

    #[test]
    fn a_dismissal_lasts_until_the_topic_returns() {
        for is_early in [true, false] {
            let (mut group, mut route) = listed_on_a();
            if is_early {
                group.dismiss();
            }
            migrate(&mut route, "b");
            group.follow(&route);
            if !is_early {
                group.dismiss();
            }
            group.listed_on(&cluster("a"), &route);
            assert!(!group.is_left_behind() && !group.guards(&cluster("a"), true));

            migrate(&mut route, "a");
            group.follow(&route);
            group.listed_on(&cluster("a"), &route);
            assert!(group.is_on_home() && group.guards(&cluster("a"), true));
        }
    }

    #[test]
    fn a_repeated_dismissal_does_not_hide_a_moved_group_from_the_next_migration() {
        let (mut group, mut route) = listed_on_a();
        migrate(&mut route, "b");
        group.follow(&route);
        for _ in 0..2 {
            group.listed_on(&cluster("b"), &route);
            group.dismiss();
        }
        migrate(&mut route, "c");
        group.follow(&route);
        assert_eq!((guarded(&group), group.found_on), ("bc".to_owned(), cluster("b")));
    }

    #[test]
    fn a_deleted_source_does_not_end_the_claim_on_the_target() {
        let (mut group, mut route) = listed_on_a();
        migrate(&mut route, "b");
        group.follow(&route);
        group.forget_copy(&cluster("a"));
        group.listed_on(&cluster("a"), &route);
        assert_eq!(guarded(&group), "b");
    }
}
