//! Finds unregistered groups with members on the source, such as those that started after the preflight checks.

use std::{sync::Arc, time::Duration};

use tokio::{sync::Mutex, time::Instant};
use zms_core::{
    migration::{Check, Risk},
    name::ClusterName,
};

use super::{Migration, consumers::NAME};
use crate::moves::{
    clusters::Clusters,
    inventory::{GroupScan, first_few},
};

const MAX_SCAN_AGE: Duration = Duration::from_secs(5);

/// The last scan of a cluster's groups, which the topics of a cluster drain share.
#[derive(Debug, Default)]
pub(in crate::moves) struct ScanCache(Mutex<Option<(ClusterName, Instant, Arc<GroupScan>)>>);

impl ScanCache {
    async fn get(&self, clusters: &Clusters, cluster: &ClusterName) -> Arc<GroupScan> {
        // Held during the scan, so that concurrent callers wait for its result.
        let mut cached = self.0.lock().await;
        if let Some((.., scan)) =
            cached.as_ref().filter(|(of, at, _)| of == cluster && at.elapsed() < MAX_SCAN_AGE)
        {
            return Arc::clone(scan);
        }
        let scan = Arc::new(GroupScan::read(clusters, cluster).await);
        *cached = Some((cluster.clone(), Instant::now(), Arc::clone(&scan)));
        scan
    }
}

pub(super) async fn checks(migration: &Migration<'_>) -> Vec<Check> {
    let Migration { shared, topic, world, source, target, .. } = *migration;
    if migration.is_forced() {
        return Vec::new();
    }
    let scan = shared.scans.get(&shared.clusters, source).await;
    let unregistered =
        scan.groups.iter().filter(|(name, _)| world.groups.keys().all(|group| group.as_str() != *name));
    let stranded = unregistered.filter_map(|(name, group)| {
        let members = group.members_on(topic.as_str()).into_iter();
        let names = first_few(
            members.map(|member| format!("{} at {}", member.client_id, member.host.trim_start_matches('/'))),
        );
        let detail = format!("the unregistered group {name} still has members on {source}: {names}");
        let check =
            Check::block(NAME, detail, format!("restart {names} with the bootstrap servers of {target}"));
        (!names.is_empty()).then(|| check.unless_accepted(Risk::StrandedConsumers))
    });
    stranded.chain(scan.unknown.iter().cloned()).collect()
}
