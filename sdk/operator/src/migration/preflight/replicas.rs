//! Checks leaders and in-sync replicas on both clusters.

use zms_core::{
    metadata::name::ClusterName,
    migration::{Cause, Check, Risk},
};
use zms_sdk_client::engine::inspect::Replicas;

use super::context::Context;
use crate::migration::text::{first_few, unreadable};

pub(super) const NAME: &str = "replicas";

pub(super) async fn checks(context: &Context<'_>) -> Vec<Check> {
    let mut checks = Vec::new();
    for cluster in [context.source, context.target] {
        let Some(metadata) = context.topic_on(cluster) else { continue };
        // Too few replicas on the source are a reason to leave it.
        let minimum = metadata.settings.get("min.insync.replicas").filter(|_| cluster == context.target);
        let minimum = minimum.and_then(|value| value.parse().ok()).unwrap_or(1);
        checks.push(
            match context.inspect(cluster, |brokers, topic, timeout| brokers.replicas(topic, timeout)).await {
                Ok(partitions) => verdict(cluster, &partitions, minimum)
                    .because(Cause::UnhealthyPartitions(cluster.clone())),
                Err(error) => unreadable(NAME, "the replicas", cluster, &error),
            },
        );
    }
    checks
}

fn verdict(cluster: &ClusterName, partitions: &[Replicas], min_in_sync: i32) -> Check {
    let find = |test: &dyn Fn(&Replicas) -> bool| {
        let list = first_few(partitions.iter().filter(|it| test(it)).map(|it| it.partition));
        (!list.is_empty()).then_some(list)
    };
    let remedy = format!("restore the brokers of {cluster}, and wait until their replicas are in sync");
    if let Some(list) = find(&|it| !it.has_leader) {
        Check::block(NAME, format!("{cluster} has no leader for partition {list}"), remedy)
    } else if let Some(list) = find(&|it| it.in_sync < min_in_sync.min(it.assigned)) {
        Check::block(
            NAME,
            format!("partitions below min.insync.replicas on {cluster}, which reject sends: {list}"),
            remedy,
        )
        .unless_accepted(Risk::UnderMinIsr)
    } else if let Some(list) = find(&|it| it.in_sync < it.assigned) {
        Check::warn(NAME, format!("under-replicated partitions on {cluster}: {list}"), remedy)
    } else {
        Check::pass(NAME, format!("every partition on {cluster} has a leader, and all replicas are in sync"))
    }
}

#[cfg(test)]
mod tests {
    use zms_core::migration::CheckStatus::{Block, Pass, Warn};

    use super::*;

    #[test]
    fn only_partitions_that_reject_sends_block() {
        for (has_leader, in_sync, expected) in
            [(true, 3, Pass), (true, 2, Warn), (true, 1, Block), (false, 3, Block)]
        {
            let partition = Replicas { partition: 0, has_leader, assigned: 3, in_sync };
            let check = verdict(&ClusterName::new("b").unwrap(), &[partition], 2);
            assert_eq!(check.status, expected);
            assert_eq!(check.detail == "b has no leader for partition 0", !has_leader);
        }
    }
}
