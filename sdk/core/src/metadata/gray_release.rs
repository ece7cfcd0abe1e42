//! Gray release, which routes selected clients to another cluster.

use std::net::IpAddr;

use super::{
    document::{Document, Key},
    error::MetaError,
};
use crate::metadata::name::ClusterName;

pub(super) const ADDRESSES: Key = Key { properties: "gatedIps", json: &["gate", "addresses"] };
pub(super) const CLUSTER: Key = Key { properties: "gatedCluster", json: &["gate", "cluster"] };

/// Routes the clients at the listed addresses to another cluster than the entry's own.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct GrayRelease {
    /// The client addresses.
    pub addresses: Vec<String>,
    /// The cluster that these clients use.
    pub cluster: ClusterName,
}

impl GrayRelease {
    /// Returns whether any of a client's addresses is listed. There is no prefix or range matching.
    pub fn admits(&self, own: &[String]) -> bool {
        self.addresses.iter().any(|entry| own.iter().any(|address| same_address(entry, address)))
    }

    /// Returns `None` unless the entry has both addresses and a cluster.
    pub(super) fn read(document: &Document) -> Result<Option<Self>, MetaError> {
        let addresses = document.list(&ADDRESSES)?;
        let cluster = cluster_name(document, &CLUSTER)?;
        Ok(cluster.filter(|_| !addresses.is_empty()).map(|cluster| Self { addresses, cluster }))
    }

    pub(super) fn write(gate: Option<&Self>, document: &mut Document) {
        if Self::read(document).is_ok_and(|found| found.as_ref() == gate) {
            return;
        }
        document.set_list(&ADDRESSES, gate.map_or(&[], |gate| &gate.addresses));
        document.set_text(&CLUSTER, gate.map(|gate| gate.cluster.as_str()));
    }
}

/// Copies both keys, even if only one of them has a value.
pub(super) fn copy(from: &Document, to: &mut Document) -> Result<(), MetaError> {
    to.set_list(&ADDRESSES, &from.list(&ADDRESSES)?);
    to.set_text(&CLUSTER, from.text(&CLUSTER)?.as_deref());
    Ok(())
}

/// Reads a cluster's name.
pub(super) fn cluster_name(document: &Document, key: &Key) -> Result<Option<ClusterName>, MetaError> {
    document.parsed(key, "a cluster name without '/' or whitespace", |text| ClusterName::new(text).ok())
}

/// Compares host names ignoring case, and IP addresses by value (`::1` equals `0:0:0:0:0:0:0:1`).
fn same_address(one: &str, other: &str) -> bool {
    let (one, other) = (one.trim(), other.trim());
    if one.eq_ignore_ascii_case(other) {
        return !one.is_empty();
    }
    matches!((one.parse::<IpAddr>(), other.parse::<IpAddr>()), (Ok(one), Ok(other)) if one == other)
}
