//! A failover controller's probe: which masters respond, and whether they accept the writes of each topic.

use std::{collections::BTreeSet, time::Duration};

use futures_util::{StreamExt, future::join, stream};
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

/// The time for the routes of all topics, and for each master's response. Slower routes stay undescribed.
const MIN_PATIENCE: Duration = Duration::from_millis(750);
const CONCURRENT_ROUTES: usize = 32;

impl RocketMqAdmin {
    /// Asks each master too, because the name servers keep listing one that hangs for two minutes.
    pub(super) async fn survey_masters(&self, topics: &WatchedTopics) -> Result<Survey, EngineError> {
        let began = Instant::now();
        self.cluster.ping().await?;
        let round_trip = began.elapsed();
        let patience = MIN_PATIENCE + round_trip * 4;
        let routes = stream::iter(topics.keys().cloned().collect::<Vec<_>>())
            .map(|topic| self.named_route(topic))
            .buffer_unordered(CONCURRENT_ROUTES)
            .take_until(sleep(patience))
            .filter_map(std::future::ready)
            .collect::<Vec<_>>();
        let (routes, responding) = join(routes, self.cluster.responding_masters(patience)).await;
        let writes = routes.into_iter().map(|(topic, route)| (topic, writes(&route, &responding))).collect();
        Ok(Survey { writes, round_trip, ..Survey::default() })
    }

    async fn named_route(&self, topic: TopicName) -> Option<(TopicName, Route)> {
        let route = self.cluster.route(&names::topic(topic.as_str()).ok()?).await.ok()??;
        Some((topic, route))
    }
}

/// A seal does not count, because the migration that needs the topic removes it. One of several masters
/// that is read-only, silent or missing may be restarting, so it counts as an interruption.
fn writes(route: &Route, responding: &BTreeSet<String>) -> Writes {
    let accepts = |broker: &String| {
        responding.contains(broker)
            && route.has_master(broker)
            && route
                .listed
                .get(broker)
                .is_some_and(|live| live.counts.is_sealed() || live.counts.writable() > 0)
    };
    match route.counts().keys().partition::<Vec<_>, _>(|broker| accepts(broker)) {
        (_, refusing) if refusing.is_empty() => Writes::Accepted,
        (accepting, _) if accepting.is_empty() => Writes::Lost,
        _ => Writes::Interrupted,
    }
}
