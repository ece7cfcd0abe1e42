//! Compares the topic defaults within a pool, whose topics may be placed on any of its clusters.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::join_all;
use zms_sdk_client::ClusterName;

use super::{finding::Finding, snapshot::RegistrySnapshot, subject::Subject};
use crate::{
    context::Context,
    ops::{
        brokers::configs,
        inventory::{Inventory, expiry},
    },
};

/// The configs that a service notices, besides those that decide when records are deleted.
const OTHERS: [&str; 3] = ["max.message.bytes", "message.timestamp.type", "min.insync.replicas"];

/// Other checks report a cluster that cannot be read.
pub(super) async fn check(context: &Context, snapshot: &RegistrySnapshot) -> Vec<Finding> {
    let Ok(inventory) = &Inventory::new(context).await else { return Vec::new() };
    let mut pools = BTreeMap::<String, Vec<ClusterName>>::new();
    for name in snapshot.clusters.names() {
        let pool = snapshot.connectable_cluster(name).and_then(|meta| meta.pool_settings().ok()?.pool);
        if let Some((pool, name)) = pool.zip(name.parse().ok()) {
            pools.entry(pool).or_default().push(name);
        }
    }
    pools.retain(|_, members| {
        members.len() > 1 && members.iter().any(|it| snapshot.scope.clusters.contains(it.as_str()))
    });
    let mut findings = Vec::new();
    for (pool, members) in &pools {
        let read = members.iter().map(|name| async move {
            Some((name, inventory.cluster(name).await.ok()?.topic_defaults().await.ok()?))
        });
        let defaults: Vec<_> = join_all(read).await.into_iter().flatten().collect();
        for config in expiry::CONFIGS.into_iter().chain(OTHERS) {
            let values = || defaults.iter().filter_map(|(cluster, all)| Some((cluster, all.get(config)?)));
            if values().map(|(_, value)| value).collect::<BTreeSet<_>>().len() > 1 {
                let each: Vec<_> = values()
                    .map(|(at, value)| format!("{} on {at}", configs::shown(config, value)))
                    .collect();
                let found = format!("the default of {config} differs: {}", each.join(", "));
                findings.push(
                    Finding::warning(Subject::new("pool", &pool), found)
                        .means("a new topic that does not set it behaves according to where it is placed")
                        .action("give the brokers of the pool the same default"),
                );
            }
        }
    }
    findings
}
