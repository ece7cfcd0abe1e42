//! The messages that a broker holds outside a topic, and delivers later in spite of a seal.

use std::{collections::BTreeMap, ops::Range};

use serde::Deserialize;
use zms_core::{metadata::name::GroupName, migration::PendingDeliveries};

use super::timers::{TIMER_TOPIC, Timers};
use crate::{
    engine::EngineError,
    rocketmq::{
        broker::{Broker, QueueCounts},
        error::unreported,
        names::{self, RETRY_PREFIX},
        protocol::{code::request, frame::Request, json},
    },
};

/// Holds the delayed messages of all topics, with one queue for each level.
const SCHEDULE_TOPIC: &str = "SCHEDULE_TOPIC_XXXX";

/// Adds one broker's queues to `pending`, and reads them in the order that [`PendingDeliveries`] requires.
pub(super) async fn add_pending(
    pending: &mut PendingDeliveries,
    timers: &Timers,
    broker: &Broker,
    topic: &str,
    groups: &[GroupName],
) -> Result<(), EngineError> {
    let [levels] = broker.settings(["messageDelayLevel"]).await?;
    let levels = levels.ok_or_else(|| unreported(&broker.name, "messageDelayLevel"))?;
    let positions = delay_positions(broker).await?;
    let timer = timers.backlog(broker, topic).await?;

    broker.await_dispatch().await?;
    let topics = broker.topics().await?;
    // A group with a name that the brokers do not accept has no retries.
    for (group, stored) in groups.iter().filter_map(|it| Some((it, names::group(it.as_str()).ok()?))) {
        let config = topics.get(&format!("{RETRY_PREFIX}{stored}"));
        let queues = config.map(|config| config.counts(broker)).transpose()?.map_or(0, QueueCounts::total);
        let left = retries(broker, &stored, queues).await?.into_iter().enumerate();
        let name = |queue| PendingDeliveries::retry_key(group, &format!("queue {queue} of {}", broker.name));
        pending.retries.extend(left.map(|(queue, left)| (name(queue), left)));
    }
    if let Some(timer) = &timer {
        // Timers expire in any order, so they are awaited like retries: until none is left.
        pending.retries.insert(timer.place.clone(), 0..timer.waiting);
    }

    broker.await_dispatch().await?;
    for (level, delay) in (1..).zip(levels.split_whitespace()) {
        let log = broker.log_range(SCHEDULE_TOPIC, level - 1).await?;
        let position = positions.get(&level).copied().unwrap_or(0).max(log.low);
        pending.delayed.insert(format!("the {delay} delay queue of {}", broker.name), position..log.high);
    }
    if let Some(timer) = timer {
        let end = broker.log_range(TIMER_TOPIC, 0).await?.high;
        pending.delayed.insert(format!("the timer queue of {}", broker.name), timer.position..end);
    }
    Ok(())
}

/// Returns the next offset that the broker delivers, by delay level.
async fn delay_positions(broker: &Broker) -> Result<BTreeMap<i32, i64>, EngineError> {
    #[derive(Deserialize)]
    #[serde(rename_all = "camelCase")]
    struct Positions {
        offset_table: BTreeMap<i32, i64>,
    }
    let response = broker.connection.call(Request::new(request::DELAY_OFFSETS)).await?;
    Ok(json::parse::<Positions>(&response.body)?.offset_table)
}

/// Returns the unconsumed part of each of a group's retry queues.
async fn retries(broker: &Broker, group: &str, queues: i32) -> Result<Vec<Range<i64>>, EngineError> {
    let (topic, mut left) = (format!("{RETRY_PREFIX}{group}"), Vec::new());
    for queue in 0..queues {
        let log = broker.log_range(&topic, queue).await?;
        let committed = if log.high == 0 {
            None
        } else {
            broker.group(group).committed(&topic, &[queue]).await?.pop().flatten()
        };
        left.push(committed.unwrap_or(0).max(log.low)..log.high);
    }
    Ok(left)
}
