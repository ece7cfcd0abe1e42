//! A failover controller's probe: whether a master responds, and which queues of each topic accept writes.

use std::{collections::BTreeMap, time::Duration};

use futures_util::{StreamExt, stream};
use tokio::time::{Instant, sleep};
use zms_core::{metadata::name::TopicName, migration::failover::Writes};

use super::RocketMqAdmin;
use crate::{
    engine::{
        EngineError,
        survey::{Survey, WatchedTopics},
    },
    rocketmq::{names, route::Route},
};

/// The time for the routes of all topics. Those that take longer stay undescribed.
const ROUTES_TIMEOUT: Duration = Duration::from_millis(750);
const CONCURRENT_ROUTES: usize = 32;

impl RocketMqAdmin {
    pub(super) async fn survey_masters(&self, topics: &WatchedTopics) -> Result<Survey, EngineError> {
        let began = Instant::now();
        self.cluster.ping().await?;
        let round_trip = began.elapsed();
        let described = stream::iter(topics.keys().cloned().collect::<Vec<_>>())
            .map(|topic| self.describe_writes(topic))
            .buffer_unordered(CONCURRENT_ROUTES)
            .take_until(sleep(ROUTES_TIMEOUT + round_trip * 4));
        let writes: BTreeMap<_, _> = described.filter_map(std::future::ready).collect().await;
        Ok(Survey { writes, round_trip, ..Survey::default() })
    }

    async fn describe_writes(&self, topic: TopicName) -> Option<(TopicName, Writes)> {
        let route = self.cluster.route(&names::topic(topic.as_str()).ok()?).await.ok()??;
        Some((topic, writes(&route)))
    }
}

/// A seal does not count, because the migration that needs the topic removes it. One of several masters
/// that is read-only or missing may be restarting, so it counts as an interruption.
fn writes(route: &Route) -> Writes {
    let accepts = |broker: &String| {
        route.live.get(broker).is_some_and(|live| live.counts.is_sealed() || live.counts.writable() > 0)
    };
    match route.counts().keys().partition::<Vec<_>, _>(|broker| accepts(broker)) {
        (_, refusing) if refusing.is_empty() => Writes::Accepted,
        (accepting, _) if accepting.is_empty() => Writes::Lost,
        _ => Writes::Interrupted,
    }
}
