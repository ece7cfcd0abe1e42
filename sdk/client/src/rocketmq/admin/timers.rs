//! Finds out whether a broker's timer still holds messages for a topic.
//!
//! The default timer reports how far it has read the queue of timer messages, and counts them by topic. With
//! `timerRocksDBEnable`, that position is constant and the counts never fall. This client then reads the
//! queue itself, and looks for a topic's last messages in the broker's index of delivered ones.

use std::{
    collections::{BTreeMap, HashMap},
    sync::Arc,
    time::Duration,
};

use parking_lot::Mutex;
use serde::Deserialize;
use tokio::time::Instant;

use crate::{
    engine::EngineError,
    rocketmq::{
        broker::{Broker, Pull},
        names::READER_GROUP,
        protocol::{
            Malformed,
            code::{request, response},
            frame::Request,
            json, properties,
            record::StoredRecord,
            release,
        },
    },
};

/// Receives the timer messages of all topics, in one queue.
pub(super) const TIMER_TOPIC: &str = "rmq_sys_wheel_timer";
/// One query reads that queue for this long, which leaves most of its 5 s for other requests. The next
/// continues.
const SEARCH_TIME: Duration = Duration::from_secs(1);
/// A timer may deliver early by its precision, which is 1 s by default, and the index rounds to seconds.
const MAX_EARLY_MS: i64 = 60_000;
/// The index returns messages by a hash of the key, so some may be others.
const MAX_CANDIDATES: i32 = 32;

/// What a broker's timer has yet to do for a topic.
pub(super) struct TimerBacklog {
    /// The offset of [`TIMER_TOPIC`] below which `waiting` covers the messages.
    pub(super) position: i64,
    /// The number of undelivered messages, which is 0 only if there is none.
    pub(super) waiting: i64,
    /// Where those wait, for a message to the operator.
    pub(super) place: String,
}

/// The progress of the search on each master, by its address.
#[derive(Default)]
pub(super) struct Timers(Mutex<HashMap<String, Arc<tokio::sync::Mutex<Search>>>>);

impl Timers {
    /// Returns `None` if the broker has no timer.
    pub(super) async fn backlog(
        &self,
        broker: &Broker,
        topic: &str,
    ) -> Result<Option<TimerBacklog>, EngineError> {
        let [has_timer, has_rocksdb] = broker.settings(["timerWheelEnable", "timerRocksDBEnable"]).await?;
        match has_timer.as_deref() {
            Some("false") => return Ok(None),
            None if broker.connection.release().await?.is_in(..release::V5_0_0) => return Ok(None),
            Some("true") if has_rocksdb.is_none_or(|value| value == "false") => {
                if let Some(backlog) = reported_backlog(broker, topic).await? {
                    return Ok(Some(backlog));
                }
            }
            _ => {}
        }
        let deadline = Instant::now() + SEARCH_TIME;
        let search = Arc::clone(self.0.lock().entry(broker.connection.address.clone()).or_default());
        let (position, last) = {
            let mut search = search.lock().await;
            search.advance(broker, deadline).await?;
            (search.next, search.last.get(topic).map_or_default(LastMessages::to_vec))
        };
        let mut waiting = 0;
        for message in last {
            waiting += i64::from(!message.is_delivered(broker, topic).await?);
        }
        let place = format!("the timer of {}, and for those that are due earlier", broker.name);
        Ok(Some(TimerBacklog { position, waiting, place }))
    }
}

/// Returns `None` if a response lacks one of the numbers.
async fn reported_backlog(broker: &Broker, topic: &str) -> Result<Option<TimerBacklog>, EngineError> {
    #[derive(Deserialize)]
    #[serde(rename_all = "camelCase")]
    struct Counts {
        timing_count: Option<BTreeMap<String, Count>>,
    }
    #[derive(Deserialize)]
    struct Count {
        count: Option<i64>,
    }
    // The broker reports only its distance from the end, and counts a message once it has read it.
    let log = broker.log_range(TIMER_TOPIC, 0).await?;
    let Some(behind) = broker.statistics().await?.number("timerOffsetBehind") else { return Ok(None) };
    let response = broker.connection.call(Request::new(request::TIMER_COUNTS)).await?;
    let counts = json::parse::<Counts>(&response.body)?.timing_count;
    let count = counts.and_then(|counts| counts.get(topic).map_or(Some(0), |entry| entry.count));
    Ok(count.map(|count| TimerBacklog {
        position: log.high.saturating_sub(behind).max(log.low),
        waiting: count.max(0),
        place: format!("the timer wheel of {}", broker.name),
    }))
}

/// The part of [`TIMER_TOPIC`] that has been read.
#[derive(Default)]
struct Search {
    next: i64,
    /// By topic.
    last: HashMap<String, LastMessages>,
}

impl Search {
    async fn advance(&mut self, broker: &Broker, deadline: Instant) -> Result<(), EngineError> {
        let log = broker.log_range(TIMER_TOPIC, 0).await?;
        // The broker has lost its log, or retention has deleted messages whose delivery can no longer be
        // found.
        if self.next > log.high || self.last.values().any(|last| last.due.offset < log.low) {
            *self = Self::default();
        }
        self.next = self.next.max(log.low);
        let pull = Pull { group: READER_GROUP, topic: TIMER_TOPIC, queue: 0 };
        while self.next < log.high {
            let response = broker.connection.successful(broker.pull(pull, self.next, usize::MAX).await?)?;
            let records = records(&response.body)?;
            let last =
                records.last().ok_or_else(|| Malformed("a successful pull has no records".to_owned()))?;
            for record in &records {
                self.add(record);
            }
            self.next = last.offset + 1;
            if Instant::now() >= deadline {
                break;
            }
        }
        Ok(())
    }

    fn add(&mut self, record: &StoredRecord<'_>) {
        let is_recall = properties::find(record.properties, "TIMER_DEL_UNIQKEY").is_some();
        let Some(topic) = properties::find(record.properties, "REAL_TOPIC").filter(|_| !is_recall) else {
            return;
        };
        let message = TimerMessage::of(record);
        let earlier = self.last.remove(topic).map(|last| last.due);
        let due =
            earlier.filter(|earlier| earlier.due_ms > message.due_ms).unwrap_or_else(|| message.clone());
        self.last.insert(topic.to_owned(), LastMessages { sent: message, due });
    }
}

/// A timer reads its queue in order, and delivers in the order of the times. Once it has delivered these two
/// messages, it has therefore delivered all of a topic's.
struct LastMessages {
    sent: TimerMessage,
    due: TimerMessage,
}

impl LastMessages {
    fn to_vec(&self) -> Vec<TimerMessage> {
        let mut messages = vec![self.sent.clone(), self.due.clone()];
        messages.dedup_by_key(|message| message.offset);
        messages
    }
}

#[derive(Clone)]
struct TimerMessage {
    offset: i64,
    due_ms: Option<i64>,
    id: Option<String>,
}

impl TimerMessage {
    fn of(record: &StoredRecord<'_>) -> Self {
        Self {
            offset: record.offset,
            due_ms: properties::find(record.properties, "TIMER_OUT_MS").and_then(|time| time.parse().ok()),
            id: properties::find(record.properties, properties::MESSAGE_ID).map(str::to_owned),
        }
    }

    /// Asks the index, because a sealed topic cannot be pulled. A message that cannot be identified stays
    /// undelivered.
    async fn is_delivered(&self, broker: &Broker, topic: &str) -> Result<bool, EngineError> {
        let (Some(id), Some(due_ms)) = (&self.id, self.due_ms) else { return Ok(false) };
        let request = Request::new(request::FIND_BY_KEY)
            .field("topic", topic)
            .field("key", id)
            .field("_UNIQUE_KEY_QUERY", true)
            .field("maxNum", MAX_CANDIDATES)
            .field("beginTimestamp", due_ms.saturating_sub(MAX_EARLY_MS))
            .field("endTimestamp", i64::MAX);
        let response = broker.connection.request(request).await?;
        if response.code == response::NOT_FOUND {
            return Ok(false);
        }
        let response = broker.connection.successful(response)?;
        let is_same = |found: Self| found.id == self.id && found.due_ms == self.due_ms;
        Ok(records(&response.body)?.iter().map(Self::of).any(is_same))
    }
}

fn records(mut data: &[u8]) -> Result<Vec<StoredRecord<'_>>, Malformed> {
    let mut records = Vec::new();
    while !data.is_empty() {
        let (record, rest) = StoredRecord::parse(data)?;
        records.push(record);
        data = rest;
    }
    Ok(records)
}
