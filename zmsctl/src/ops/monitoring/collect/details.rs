//! Reads the partitions, lag and dead letters of the topics and groups that viewers have open.

use std::sync::Arc;

use futures_util::stream::{FuturesUnordered, StreamExt};
use serde_json::{Value, json};
use zms_sdk_client::GroupName;

use super::{Collectors, Schedule};
use crate::{
    error::CommandError,
    ops::{
        backlog::{
            lag::{Diagnosis, TopicLag},
            offset_reader::OffsetReader,
            offsets::broadcast_notice,
        },
        failure_topics::letters::recent::RecentLetters,
        monitoring::{
            details::Detail,
            store::{ClusterState, Source},
        },
    },
};

impl Collectors {
    pub(super) async fn read_details(&self) {
        let mut running = FuturesUnordered::new();
        loop {
            tokio::select! {
                new = self.store.details.next() => {
                    running.extend(new.into_iter().map(|(detail, source)| self.follow(detail, source)));
                }
                Some(()) = running.next() => {}
            }
        }
    }

    async fn follow(&self, detail: Detail, source: Arc<Source<Value>>) {
        let schedule = if matches!(detail, Detail::Lag(_)) { Schedule::LAG } else { Schedule::DETAILS };
        let read = async || match &detail {
            Detail::Partitions(topic) => Box::pin(self.partitions(topic)).await,
            Detail::Lag(group) => Box::pin(self.lag(group)).await,
            Detail::DeadLetters(group, topic) => {
                let down = self.clusters_in(&[ClusterState::Down]).into_keys().collect();
                let with_payloads = self.with_payloads;
                RecentLetters { group: group.clone(), topic: topic.clone(), down, with_payloads }
                    .read(&self.context)
                    .await
            }
        };
        tokio::select! {
            () = Box::pin(self.repeat(&source, schedule, read)) => {}
            () = self.store.details.expire(&detail) => {}
        }
    }

    async fn lag(&self, name: &GroupName) -> Result<Value, CommandError> {
        let admin = self.admin().await?;
        let group = admin.group(name).await?;
        if group.broadcast {
            return Ok(json!({ "partitions": [], "problems": [broadcast_notice(name)] }));
        }
        let brokers = OffsetReader::new(admin, self.context.timeout());
        let mut down = self.clusters_in(&[ClusterState::Down]);
        down.retain(|cluster, _| !group.topic_clusters().contains(&cluster));
        brokers.skip(down);
        let lags = brokers.group_lags((name, &group), None).await?;
        let Diagnosis { rows, causes, warnings } =
            Diagnosis::of(&self.context, &brokers, name, &lags, self.with_payloads).await;
        let problems: Vec<_> = lags.iter().flat_map(TopicLag::warnings).collect();
        Ok(json!({
            "partitions": rows,
            "suspend": group.suspend,
            "problems": problems,
            "causes": causes,
            "warnings": warnings,
        }))
    }
}
