//! Tells late messages from lost ones by asking the clusters how far the group is.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use tokio::time::{Instant, sleep};
use zms_sdk::{ClusterName, GroupName, Subscription, TopicName, admin::Admin, spi::ClusterAdmin};

use super::{LOOK, Shared, VerifyArgs, tracker::Passed};
use crate::{
    context::{ask, open_cluster},
    error::CommandError,
};

/// Asks about one topic and group.
pub(super) struct Judge<'a> {
    admin: &'a Admin,
    topic: TopicName,
    group: GroupName,
    limit: Duration,
    clients: BTreeMap<String, Arc<dyn ClusterAdmin>>,
}

impl<'a> Judge<'a> {
    pub(super) fn new(admin: &'a Admin, args: &VerifyArgs, limit: Duration) -> Self {
        Self { admin, topic: args.topic.clone(), group: args.group.clone(), limit, clients: BTreeMap::new() }
    }

    /// Enters what is lost by now. A cluster that does not answer tells nothing: its messages stay late.
    pub(super) async fn judge(&mut self, shared: &Shared) {
        let waiting = shared.tally().waiting_on();
        for cluster in waiting {
            if let Ok(passed) = self.passed(&cluster).await {
                shared.tally().passed(&cluster, &passed);
            }
        }
    }

    /// Waits until the subscription has read up to the current end offsets. Gives up if the cluster does not answer or
    /// the consumer stops advancing, as it may before a transaction marker.
    pub(super) async fn backlog_read(&mut self, subscription: &Subscription) {
        let cluster = subscription.inspect().cluster;
        let Ok(client) = self.client(cluster.as_str()).await else { return };
        let (topic, timeout) = (self.topic.clone(), self.limit);
        let Ok(Ok(logs)) = ask(move || Ok(client.log_ranges(&topic, timeout))).await else { return };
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
            sleep(LOOK).await;
        }
    }

    async fn passed(&mut self, cluster: &str) -> Result<Passed, CommandError> {
        let client = self.client(cluster).await?;
        let (group, topic, limit) = (self.group.clone(), self.topic.clone(), self.limit);
        ask(move || {
            let unanswered = |error: zms_sdk::spi::EngineError| CommandError::NoAnswer(error.to_string());
            let committed = client.committed(&group, &topic, limit).map_err(unanswered)?;
            let mut passed: Passed = committed.into_iter().map(|at| (at.partition, at.offset)).collect();
            // What the log no longer holds nobody will be given.
            for (partition, log) in (0..).zip(client.log_ranges(&topic, limit).map_err(unanswered)?) {
                let passed = passed.entry(partition).or_insert(log.low);
                *passed = log.low.max(*passed);
            }
            Ok(passed)
        })
        .await
    }

    async fn client(&mut self, cluster: &str) -> Result<Arc<dyn ClusterAdmin>, CommandError> {
        if let Some(client) = self.clients.get(cluster) {
            return Ok(Arc::clone(client));
        }
        let name = ClusterName::new(cluster).map_err(|error| CommandError::Usage(error.to_string()))?;
        let client = open_cluster(&name, &self.admin.connectable_cluster(&name).await?)?;
        self.clients.insert(cluster.to_owned(), Arc::clone(&client));
        Ok(client)
    }
}
