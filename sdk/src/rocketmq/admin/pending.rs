//! The messages that a broker holds outside a topic, and delivers later in spite of a seal.

use std::{collections::BTreeMap, ops::Range};

use serde::Deserialize;
use zms_core::{metadata::name::GroupName, migration::PendingDeliveries};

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
/// Receives the timer messages of all topics, in one queue. The broker counts a message once it has read it from there.
const TIMER_TOPIC: &str = "rmq_sys_wheel_timer";

/// Adds one broker's queues to `pending`, and reads them in the order that [`PendingDeliveries`] requires.
pub(super) async fn add_pending(
    pending: &mut PendingDeliveries,
    broker: &Broker,
    topic: &str,
    groups: &[GroupName],
) -> Result<(), EngineError> {
    let [levels, timers] = broker.settings(["messageDelayLevel", "timerWheelEnable"]).await?;
    let levels = levels.ok_or_else(|| unreported(&broker.name, "messageDelayLevel"))?;
    let positions = delay_positions(broker).await?;
    let timer_position = match timers.as_deref() {
        Some("true") => Some(timer_position(broker).await?),
        _ => None,
    };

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
    if timer_position.is_some() {
        // Timers expire in any order, so they are awaited like retries: until none is left.
        let count = timer_count(broker, topic).await?;
        pending.retries.insert(format!("the timer wheel of {}", broker.name), 0..count);
    }

    broker.await_dispatch().await?;
    for (level, delay) in (1..).zip(levels.split_whitespace()) {
        let log = broker.log_range(SCHEDULE_TOPIC, level - 1).await?;
        let position = positions.get(&level).copied().unwrap_or(0).max(log.low);
        pending.delayed.insert(format!("the {delay} delay queue of {}", broker.name), position..log.high);
    }
    if let Some(position) = timer_position {
        let end = broker.log_range(TIMER_TOPIC, 0).await?.high;
        pending.delayed.insert(format!("the timer queue of {}", broker.name), position..end);
    }
    Ok(())
}

/// Returns an offset of [`TIMER_TOPIC`] up to which the broker has read. It reports only its distance from the end.
async fn timer_position(broker: &Broker) -> Result<i64, EngineError> {
    let log = broker.log_range(TIMER_TOPIC, 0).await?;
    let behind = broker.statistics().await?.number("timerOffsetBehind");
    let behind = behind.ok_or_else(|| unreported(&broker.name, "timerOffsetBehind"))?;
    Ok(log.high.saturating_sub(behind).max(log.low))
}

/// Returns the number of the topic's timer messages that have not expired.
async fn timer_count(broker: &Broker, topic: &str) -> Result<i64, EngineError> {
    #[derive(Deserialize)]
    #[serde(rename_all = "camelCase")]
    struct Counts {
        timing_count: BTreeMap<String, Count>,
    }
    #[derive(Deserialize)]
    struct Count {
        count: i64,
    }
    let response = broker.connection.call(Request::new(request::TIMER_COUNTS)).await?;
    Ok(json::parse::<Counts>(&response.body)?.timing_count.get(topic).map_or(0, |it| it.count.max(0)))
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
