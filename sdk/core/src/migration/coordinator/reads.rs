//! The broker queries that a migration cannot pass without. The phases and the checks before them share these
//! lists.

use super::{BrokerQuery, ObservedState, access::access_queries};
use crate::{
    metadata::name::{ClusterName, GroupName},
    migration::Mode,
};

/// Returns the queries from which `init` derives the start offsets of `groups`. A dead source is not queried.
pub(super) fn start_queries(
    from: &ClusterName,
    to: &ClusterName,
    groups: &[&GroupName],
    is_forced: bool,
) -> Vec<BrokerQuery> {
    let mut queries = vec![BrokerQuery::ends(to)];
    for &group in groups {
        queries.push(BrokerQuery::committed(to, group));
        if !is_forced {
            queries.push(members(to, group));
            queries.push(BrokerQuery::committed(from, group));
        }
    }
    queries
}

/// Returns the queries that must succeed before producers are paused for new partitions. `cut` needs the
/// first, and `fence` the second.
pub(super) fn growth_queries(cluster: &ClusterName) -> Vec<BrokerQuery> {
    vec![BrokerQuery::topic(cluster), BrokerQuery::ends(cluster)]
}

fn members(cluster: &ClusterName, group: &GroupName) -> BrokerQuery {
    BrokerQuery::Members { cluster: cluster.clone(), group: group.clone() }
}

impl ObservedState {
    /// Returns the queries that precede the pause of the producers for a cutover.
    pub(super) fn cutover_queries(&self, from: &ClusterName, to: &ClusterName) -> Vec<BrokerQuery> {
        let mut queries = vec![BrokerQuery::writes(to), BrokerQuery::ends(from)];
        for cluster in [from, to] {
            queries.push(BrokerQuery::Identity { cluster: cluster.clone() });
            queries.push(BrokerQuery::topic(cluster));
        }
        queries.extend(access_queries(from, to));
        queries.extend(self.groups.keys().map(|group| members(to, group)));
        queries
    }

    /// Returns the queries that a migration in `mode` would wait for if they failed. For a forced migration,
    /// these are the ones until all clients use the target.
    pub fn required_queries(&self, from: &ClusterName, to: &ClusterName, mode: &Mode) -> Vec<BrokerQuery> {
        if mode.is_grow() {
            return growth_queries(from);
        }
        let is_forced = *mode == Mode::Forced;
        let groups: Vec<_> = self.groups.keys().collect();
        let mut queries = start_queries(from, to, &groups, is_forced);
        if is_forced {
            // The coordinator commits the start offsets of these groups, unless they have members on the
            // target.
            let unattended = groups.iter().filter(|group| self.sdk_consumers(group).next().is_none());
            queries.extend(unattended.map(|group| members(to, group)));
        } else {
            queries.extend(self.cutover_queries(from, to));
            // `closing` confirms the fence.
            queries.push(BrokerQuery::writes(from));
        }
        // ACL differences only cause warnings, since the principal may no longer be in use.
        queries.retain(|query| !matches!(query, BrokerQuery::Access { .. }));
        queries.sort();
        queries.dedup();
        queries
    }
}
