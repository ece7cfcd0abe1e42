//! Encodes records as a send request, and interprets the response.

use std::{borrow::Cow, collections::VecDeque, sync::Arc, time::Duration};

use tokio::time::Instant;

use crate::{
    engine::{EngineError, FailureKind, OpenError, Outcome, RecordBlock},
    message::{Message, MessageRef},
    rocketmq::{
        config::Settings,
        connection::Unanswered,
        error::{failure, from_response, is_missing_queue},
        protocol::{
            code::{request, response},
            frame::{Frame, MAX_FRAME, Request},
            properties::{self, Attributes, NoPayload},
            record,
        },
    },
    util::clock::unix_ms,
};

/// The highest level of the brokers' default `messageDelayLevel`. They would lower a higher one silently.
const MAX_DELAY_LEVEL: u8 = 18;
/// Leaves room for the header.
const MAX_BODY: usize = MAX_FRAME - (256 << 10);
/// The response lists an id for each record.
const MAX_BATCH_RECORDS: usize = 2048;
/// The Java client compresses bodies from this size on.
const MIN_COMPRESSED: usize = 4096;
/// The approximate bytes of a record besides its key, payload and headers.
const OVERHEAD: usize = 80;
const FIRST_WITH_DLEDGER: i32 = crate::rocketmq::protocol::release::V4_5_0;
const NO_TIMEOUT: Duration = Duration::from_hours(365 * 24);

/// The producer's properties, with librdkafka's defaults.
#[derive(Debug, Clone, Copy)]
pub(super) struct Limits {
    pub(super) linger: Duration,
    pub(super) delivery_timeout: Duration,
    pub(super) request_timeout: Duration,
    pub(super) batch_bytes: usize,
    pub(super) batch_records: usize,
    max_message: usize,
}

impl Limits {
    pub(super) fn read(settings: &Settings<'_>) -> Result<Self, OpenError> {
        let time = |property: &str, default_ms: f64| {
            let time = Duration::try_from_secs_f64(settings.number(property, default_ms)? / 1e3);
            time.map(|time| time.min(NO_TIMEOUT))
                .map_err(|_| settings.invalid(&format!("{property} is out of range")))
        };
        Ok(Self {
            linger: time("linger.ms", 5.0)?,
            delivery_timeout: Some(time("message.timeout.ms", 300e3)?)
                .filter(|it| !it.is_zero())
                .unwrap_or(NO_TIMEOUT),
            request_timeout: time("request.timeout.ms", 30e3)?,
            batch_bytes: settings.number("batch.size", 1_000_000)?.clamp(1, MAX_BODY),
            batch_records: settings.number("batch.num.messages", 10_000)?.clamp(1, MAX_BATCH_RECORDS),
            max_message: settings.number("message.max.bytes", 1_000_000)?.min(MAX_BODY),
        })
    }

    pub(super) fn validate(&self, message: &Message) -> Result<(), EngineError> {
        if message.size() > self.max_message {
            let reason = format!("the message is larger than message.max.bytes ({})", self.max_message);
            return Err(failure(FailureKind::TooLarge, reason));
        }
        let reason = match *message {
            Message { timestamp_ms: Some(timestamp @ ..=0), .. } => {
                format!("timestamp {timestamp} cannot be sent")
            }
            Message { partition: Some(partition @ ..0), .. } => format!("partition {partition} cannot exist"),
            _ => match message.delay.level().filter(|level| *level > MAX_DELAY_LEVEL) {
                Some(level) => {
                    format!("there is no delay level {level}; the levels are 1 to {MAX_DELAY_LEVEL}")
                }
                None => return Ok(()),
            },
        };
        Err(failure(FailureKind::Rejected, reason))
    }
}

/// An accepted record without an outcome.
pub(super) struct Pending {
    pub(super) block: Arc<dyn RecordBlock>,
    pub(super) index: usize,
    /// The position among the topic's records.
    pub(super) sequence: u64,
    pub(super) accepted_at: Instant,
    /// The approximate size in a batch.
    pub(super) bytes: usize,
    /// Set after a broker has rejected the plain body as too large.
    pub(super) is_compressed: bool,
}

impl Pending {
    pub(super) fn new(
        block: Arc<dyn RecordBlock>,
        index: usize,
        sequence: u64,
        accepted_at: Instant,
    ) -> Self {
        let bytes = block.records().get(index).size() + OVERHEAD;
        Self { block, index, sequence, accepted_at, bytes, is_compressed: false }
    }

    pub(super) fn message(&self) -> MessageRef<'_> {
        self.block.records().get(self.index)
    }

    pub(super) fn can_compress(&self) -> bool {
        !self.is_compressed && self.message().payload_len() >= MIN_COMPRESSED
    }

    pub(super) fn returned(&self, error: &EngineError) -> Outcome {
        Outcome::Returned(error.clone(), Box::new(self.block.records().message(self.index)))
    }
}

/// Reports outcomes to the records' blocks, and counts them.
#[derive(Default)]
pub(super) struct Reporter {
    pub(super) reported: usize,
    outcomes: Vec<(usize, Outcome)>,
}

impl Reporter {
    pub(super) fn report(
        &mut self,
        records: impl IntoIterator<Item = Pending>,
        mut outcome: impl FnMut(&Pending) -> Outcome,
    ) {
        let mut records = records.into_iter().peekable();
        while let Some(record) = records.next() {
            self.outcomes.push((record.index, outcome(&record)));
            if records.peek().is_none_or(|next| !Arc::ptr_eq(&next.block, &record.block)) {
                self.reported += self.outcomes.len();
                record.block.complete(&self.outcomes);
                self.outcomes.clear();
            }
        }
    }
}

/// Builds send requests.
pub(super) struct Encoder {
    /// With the count, this makes a message id like that of the Java client: 32 hexadecimal digits.
    id_prefix: String,
    count: u64,
    properties: String,
}

/// The records of one request.
#[derive(Default)]
pub(super) struct Batch {
    pub(super) records: Vec<Pending>,
    pub(super) bytes: usize,
    pub(super) born_ms: i64,
}

impl Encoder {
    pub(super) fn new() -> Self {
        Self { id_prefix: format!("{:016X}", fastrand::u64(..)), count: 0, properties: String::new() }
    }

    /// Takes the next batch from `records`, and returns it with its request. Fails the records that cannot be encoded.
    pub(super) fn next_batch(
        &mut self,
        records: &mut VecDeque<Pending>,
        (max_bytes, max_records): (usize, usize),
        reporter: &mut Reporter,
    ) -> Option<(Batch, Request)> {
        let mut batch = Batch { born_ms: i64::try_from(unix_ms()).unwrap_or(0), ..Batch::default() };
        let mut body = Vec::with_capacity(
            records.iter().take(max_records).map(|it| it.bytes).sum::<usize>().min(max_bytes),
        );
        while let Some(record) = records.pop_front() {
            let message = record.message();
            // A batch can be neither delayed nor compressed.
            let is_single = message.delay.is_set() || record.is_compressed || record.bytes * 2 > max_bytes;
            let is_full = batch.records.len() == max_records || body.len() + record.bytes > max_bytes;
            if !batch.records.is_empty() && (is_single || is_full) {
                records.push_front(record);
                break;
            }
            let payload = match self.encode_properties(&message) {
                Ok(payload) => payload,
                Err(error) => {
                    reporter.report([record], |_| Outcome::NotSent(error.clone()));
                    continue;
                }
            };
            if is_single || (batch.records.is_empty() && records.is_empty()) {
                let (flags, body) = if record.is_compressed {
                    (record::COMPRESSED, record::compress(payload))
                } else {
                    (0, payload.to_vec())
                };
                let request =
                    send_request(request::SEND, flags, batch.born_ms).field("i", &self.properties).body(body);
                (batch.bytes, batch.records) = (record.bytes, vec![record]);
                return Some((batch, request));
            }
            record::append_to_batch(&mut body, payload, &self.properties);
            batch.bytes += record.bytes;
            batch.records.push(record);
        }
        let request = send_request(request::SEND_BATCH, 0, batch.born_ms).field("m", true).body(body);
        (!batch.records.is_empty()).then_some((batch, request))
    }

    /// Encodes the properties, and returns the body.
    fn encode_properties<'a>(&mut self, message: &MessageRef<'a>) -> Result<&'a [u8], EngineError> {
        let (body, no_payload) = match message.payload {
            None => (properties::PLACEHOLDER, Some(NoPayload::Null)),
            Some([]) => (properties::PLACEHOLDER, Some(NoPayload::Empty)),
            Some(payload) => (payload, None),
        };
        let headers =
            message.headers.map(|(name, value)| (String::from_utf8_lossy(name), value.map(Cow::from)));
        let (key, timestamp_ms) = (message.key.map(Cow::from), message.timestamp_ms);
        self.properties.clear();
        // Encoding takes quadratic time. This many headers exceed the limit already, which is checked below.
        let headers = headers.take(properties::MAX_LENGTH / 2);
        Attributes { key, headers: headers.collect(), timestamp_ms, no_payload }.encode(&mut self.properties);
        if let Some(level) = message.delay.level() {
            properties::append(&mut self.properties, properties::DELAY, &level.to_string());
        }
        if let Some(time_ms) = message.delay.time_ms() {
            properties::append(&mut self.properties, properties::DELIVERY_TIME, &time_ms.to_string());
        }
        self.append_id();
        if self.properties.len() > properties::MAX_LENGTH {
            let reason = format!(
                "the key and the headers exceed RocketMQ's limit of {} bytes",
                properties::MAX_LENGTH
            );
            return Err(failure(FailureKind::TooLarge, reason));
        }
        Ok(body)
    }

    fn append_id(&mut self) {
        self.count += 1;
        self.id_prefix.truncate(16);
        let digit = |shift: u32| char::from(b"0123456789ABCDEF"[(self.count >> (shift * 4) & 15) as usize]);
        self.id_prefix.extend((0..16).rev().map(digit));
        properties::append(&mut self.properties, properties::MESSAGE_ID, &self.id_prefix);
    }
}

/// The fields have one-letter names.
fn send_request(code: i32, system_flags: i32, born_ms: i64) -> Request {
    const PRODUCER_GROUP: &str = "zms";
    Request::new(code).field("a", PRODUCER_GROUP).field("f", system_flags).field("g", born_ms).field("h", 0)
}

/// Completes a request of [`Encoder::next_batch`]. Naming the topic as its own template keeps a broker from creating it.
pub(super) fn address(request: Request, topic: &str, queue: i32) -> Request {
    request.field("b", topic).field("c", topic).field("d", 1).field("e", queue)
}

/// The result of a send request.
pub(super) enum SendResult {
    /// With the offset of the first record.
    Stored(Option<i64>),
    /// Nothing was stored, and the same request may succeed later.
    Retriable(EngineError),
    /// Nothing was stored, because the broker lacks the topic or the queue.
    StaleRoute(EngineError),
    /// Nothing was stored, and the request would fail again.
    Rejected(EngineError),
    Unknown(EngineError),
}

impl SendResult {
    pub(super) fn of(broker: &str, response: Result<Frame, Unanswered>) -> Self {
        let response = match response {
            Ok(response) if response.code == response::SUCCESS => {
                return Self::Stored(response.field("queueOffset").ok());
            }
            Ok(response) => response,
            Err(Unanswered { error, is_in_doubt: true }) => return Self::Unknown(error),
            Err(Unanswered { error, .. }) => return Self::Retriable(error),
        };
        let error = from_response(broker, &response);
        match (response.code, error.kind) {
            // A DLedger leader also says this after it has stored the records and has not found a quorum, or
            // has lost its role in the middle of a batch.
            _ if response.release.may_be_in(FIRST_WITH_DLEDGER..)
                && response.remark().contains("[PC_SYNCHRONIZED]") =>
            {
                Self::Unknown(error)
            }
            // A master that has become a slave responds this way, so the route is looked up again.
            (response::UNAVAILABLE, _) => {
                Self::Retriable(EngineError { kind: FailureKind::Unreachable, ..error })
            }
            (response::BUSY, _) => Self::Retriable(error),
            // Version 4.1 reports a busy page cache this way.
            (response::SYSTEM_ERROR, _) if response.remark().contains("broker busy") => {
                Self::Retriable(error)
            }
            // The timer has too many messages for that second.
            (response::SYSTEM_ERROR, _) if response.remark().contains("under flow control") => {
                Self::Rejected(EngineError { kind: FailureKind::Other, ..error })
            }
            (_, kind) if kind == FailureKind::UnknownTopic || is_missing_queue(&response) => {
                Self::StaleRoute(error)
            }
            // Among these are the timeouts of a flush or of replication, after which the master has the records.
            (_, FailureKind::Other) => Self::Unknown(error),
            _ => Self::Rejected(error),
        }
    }
}
