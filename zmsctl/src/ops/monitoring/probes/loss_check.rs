//! Distinguishes lost messages from late ones by the group's committed offsets.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use tokio::time::{Instant, sleep};
use zms_core::consumer::start_offset::unread_offsets;
use zms_sdk_client::{ClusterName, Subscription, engine::ClusterAdmin};
use zms_sdk_operator::admin::Admin;

use super::{POLL_INTERVAL, Probes, RunState, tracker::ConsumedOffsets};
use crate::{context::run_blocking, error::CommandError, ops::brokers::endpoint::Endpoint};

pub(crate) struct LossCheck<'a> {
    admin: &'a Admin,
    probes: &'a Probes,
    timeout: Duration,
    clients: BTreeMap<String, Arc<dyn ClusterAdmin>>,
}

impl<'a> LossCheck<'a> {
    pub(crate) fn new(admin: &'a Admin, probes: &'a Probes, timeout: Duration) -> Self {
        Self { admin, probes, timeout, clients: BTreeMap::new() }
    }

    /// Marks the messages that the group has skipped as lost. Those on an unresponsive cluster stay outstanding.
    pub(crate) async fn run(&mut self, state: &RunState) {
        let waiting = state.tracker.lock().waiting_on();
        for cluster in waiting {
            if let Ok(consumed) = self.consumed_offsets(&cluster).await {
                state.tracker.lock().mark_lost(&cluster, &consumed);
            }
        }
    }

    /// Waits until the subscription has read up to the current end offsets. Gives up if the cluster does not respond or
    /// the consumer stops advancing, as it may before a transaction marker.
    pub(crate) async fn backlog_read(&mut self, subscription: &Subscription) {
        let cluster = subscription.inspect().cluster;
        let Ok(client) = self.client(cluster.as_str()).await else { return };
        let (topic, timeout) = (self.probes.topic.clone(), self.timeout);
        let Ok(Ok(logs)) = run_blocking(move || Ok(client.log_ranges(&topic, timeout))).await else { return };
        let (mut least, mut advanced) = (i64::MAX, Instant::now());
        while advanced.elapsed() < timeout {
            let inspection = subscription.inspect();
            let unread = inspection.partitions.iter().filter_map(|assigned| {
                let log = logs.get(usize::try_from(assigned.partition).ok()?)?;
                Some((log.high - assigned.position.unwrap_or(log.low)).max(0))
            });
            let unread: i64 = unread.sum();
            if unread == 0 || inspection.cluster != cluster {
                return;
            }
            if unread < least {
                (least, advanced) = (unread, Instant::now());
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    async fn consumed_offsets(&mut self, cluster: &str) -> Result<ConsumedOffsets, CommandError> {
        let client = self.client(cluster).await?;
        let (group, topic, timeout) = (self.probes.group.clone(), self.probes.topic.clone(), self.timeout);
        run_blocking(move || {
            let unavailable =
                |error: zms_sdk_client::engine::EngineError| CommandError::Unavailable(error.to_string());
            let committed = client.committed(&group, &topic, timeout).map_err(unavailable)?;
            let mut consumed: ConsumedOffsets =
                committed.into_iter().map(|at| (at.partition, at.offset)).collect();
            // Messages below the log start offset will never be delivered.
            for (partition, log) in (0..).zip(client.log_ranges(&topic, timeout).map_err(unavailable)?) {
                let consumed = consumed.entry(partition).or_insert(log.low);
                *consumed = unread_offsets(Some(*consumed), log.low..log.high).start;
            }
            Ok(consumed)
        })
        .await
    }

    async fn client(&mut self, cluster: &str) -> Result<Arc<dyn ClusterAdmin>, CommandError> {
        if let Some(client) = self.clients.get(cluster) {
            return Ok(Arc::clone(client));
        }
        let name = ClusterName::new(cluster)?;
        let client = Endpoint::read(self.admin, &name).await?.admin()?;
        self.clients.insert(cluster.to_owned(), Arc::clone(&client));
        Ok(client)
    }
}
