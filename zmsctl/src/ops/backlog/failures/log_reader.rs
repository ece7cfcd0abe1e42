//! Reads offset ranges of a topic on one cluster, without joining a group or committing. Every call blocks.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use zms_core::metadata::ClusterSpec;
use zms_sdk_client::{
    GroupName, TopicName,
    engine::{
        AssignmentListener, ClusterAdmin, ConsumerClient, ConsumerControl, ConsumerSpec, Engine, EngineError,
        Engines, LogRange, Membership, Record, Start,
    },
    producer::FailureKind,
    registry::port::SharedRegistry,
};

use crate::error::CommandError;

const POLL_RECORDS: usize = 256;
const POLL_TIMEOUT: Duration = Duration::from_millis(100);

/// Offsets of a topic on one cluster.
#[derive(Clone)]
pub(crate) struct ClusterLog {
    pub(crate) topic: TopicName,
    pub(crate) cluster: Arc<ClusterSpec>,
    pub(crate) admin: Arc<dyn ClusterAdmin>,
    /// By partition.
    pub(crate) ranges: Vec<LogRange>,
}

impl ClusterLog {
    pub(crate) fn is_empty(&self) -> bool {
        self.ranges.iter().all(|range| range.low >= range.high)
    }
}

pub(crate) struct LogReader {
    /// Its ranges are the offsets that have not been read yet.
    log: ClusterLog,
    client: Box<dyn ConsumerClient>,
}

impl LogReader {
    /// A client needs a `group`, even if it neither joins nor commits.
    pub(crate) fn open(
        log: ClusterLog,
        group: &GroupName,
        registry: &SharedRegistry,
    ) -> Result<Self, CommandError> {
        let spec = ConsumerSpec {
            cluster: Arc::clone(&log.cluster),
            client_id: "zmsctl".to_owned(),
            group: group.clone(),
            topic: log.topic.clone(),
            membership: Membership::Alone,
            properties: Vec::new(),
        };
        let starts: Vec<_> = unread(&log).map(|(id, range)| (id, Start::At(range.low))).collect();
        let ids: Vec<i32> = starts.iter().map(|(id, _)| *id).collect();
        let client = Engines::default().using(registry).open_consumer(&spec, Arc::new(StartOffsets(starts)));
        let client = client.map_err(|error| CommandError::Refused(error.to_string()))?;
        let mut reader = Self { log, client };
        reader.client.assign(&ids).map_err(|error| reader.failed(error))?;
        Ok(reader)
    }

    /// Returns the offsets that have not been read yet.
    pub(crate) fn remaining(&self) -> &ClusterLog {
        &self.log
    }

    /// Returns the partitions that have not been read to their end.
    pub(crate) fn unfinished(&self) -> Vec<i32> {
        unread(&self.log).map(|(id, _)| id).collect()
    }

    /// Polls the `awaited` partitions, which must be unfinished, until one advances. The others are paused.
    /// Fails if none advances for `timeout`.
    pub(crate) fn advance(
        &mut self,
        awaited: &[i32],
        timeout: Duration,
        mut visit: impl FnMut(&Record<'_>),
    ) -> Result<(), CommandError> {
        let Some((id, first)) = unread(&self.log).find(|(id, _)| awaited.contains(id)) else { return Ok(()) };
        let deadline = Instant::now() + timeout;
        let before = self.log.ranges.clone();
        let mut last_error = None;
        while self.log.ranges == before {
            if Instant::now() >= deadline {
                let LogRange { low, high } = first;
                let has_responded = self.client.known_end(id).is_some();
                let hint = match (has_responded, self.log.admin.capabilities().readable_when_fenced) {
                    (false, _) => "",
                    (true, true) => "; a transaction may be open there",
                    (true, false) => "; a migration may have sealed the topic there",
                };
                let reason = format!("partition {id} was not read from offset {low} to {high} in time{hint}");
                let timed_out = EngineError { kind: FailureKind::Unreachable, reason };
                return Err(self.failed(last_error.unwrap_or(timed_out)));
            }
            // The client retries by itself, and also reports errors that do not affect fetching.
            let Err(error) = self.poll(awaited, &mut visit) else { continue };
            // A denial may concern only the group. One of the topic need not wait for the timeout.
            if error.kind == FailureKind::Denied
                && last_error.is_none()
                && let Err(error) =
                    self.log.admin.has_messages(&self.log.topic, (id, first.low..first.high), timeout)
                && error.kind == FailureKind::Denied
            {
                return Err(self.failed(error));
            }
            last_error = Some(error);
        }
        Ok(())
    }

    fn poll(&mut self, awaited: &[i32], visit: &mut impl FnMut(&Record<'_>)) -> Result<(), EngineError> {
        let others = (0..).zip(&self.log.ranges).map(|(id, _)| id).filter(|id| !awaited.contains(id));
        self.client.pause(&others.collect::<Vec<_>>());
        self.client.resume(awaited);
        let mut batches = Vec::new();
        let polled = self.client.poll(POLL_TIMEOUT, POLL_RECORDS, &mut batches);
        for batch in &batches {
            let index = usize::try_from(batch.partition()).ok();
            let Some(range) = index.and_then(|index| self.log.ranges.get_mut(index)) else { continue };
            for record in batch.iter() {
                if (range.low..range.high).contains(&record.offset) {
                    visit(&record);
                }
                skip_to(range, record.offset + 1);
            }
        }
        // Transaction markers and deleted records advance the position without a record.
        for (id, range) in (0..).zip(&mut self.log.ranges) {
            if polled.is_ok() && awaited.contains(&id) {
                skip_to(range, self.client.fetch_position(id).unwrap_or(0));
            }
        }
        polled
    }

    fn failed(&self, error: EngineError) -> CommandError {
        let what = format!("cannot read topic {}", self.log.topic);
        CommandError::Cluster { cluster: self.log.cluster.name.clone(), what, error }
    }
}

fn unread(log: &ClusterLog) -> impl Iterator<Item = (i32, LogRange)> {
    (0..).zip(log.ranges.iter().copied()).filter(|(_, range)| range.low < range.high)
}

fn skip_to(range: &mut LogRange, offset: i64) {
    range.low = range.low.max(offset.min(range.high));
}

struct StartOffsets(Vec<(i32, Start)>);

impl AssignmentListener for StartOffsets {
    fn assigned(&self, _: &dyn ConsumerControl, _: &[i32]) -> Vec<(i32, Start)> {
        self.0.clone()
    }

    fn revoked(&self, _: &dyn ConsumerControl, _: &[i32], _: bool) {}
}
