//! Searches a queue by the time and the master that stored each record.

use std::{net::SocketAddr, ops::Range};

use zms_core::consumer::log_table::Landmark;

use super::{
    broker::{Broker, Pull},
    names::READER_GROUP,
    protocol::{code::response, record::StoredRecord},
};
use crate::engine::{EngineError, FailureKind};

impl Broker {
    /// Returns the first offset that was stored at or after a time.
    ///
    /// The brokers' own search returns the nearest record instead, and any one of those with the same time.
    pub(super) async fn offset_for_time(
        &self,
        pull: Pull<'_>,
        unix_ms: i64,
    ) -> Result<Option<i64>, EngineError> {
        let log = self.consumed_range(pull).await?;
        let offset = self.first_match(pull, log.low..log.high, |record| record.stored_ms >= unix_ms).await?;
        Ok((offset < log.high).then_some(offset))
    }

    /// Returns the offset after the last record that was stored by `unix_ms`.
    pub(super) async fn end_at(&self, pull: Pull<'_>, unix_ms: i64) -> Result<i64, EngineError> {
        let log = self.consumed_range(pull).await?;
        self.first_match(pull, log.low..log.high, |record| record.stored_ms > unix_ms).await
    }

    /// Returns the offset after the last record that another master stored, which is where this broker's copy
    /// of that master's log ends, or the log start if there is none.
    pub(super) async fn end_of_copy(&self, pull: Pull<'_>) -> Result<i64, EngineError> {
        let log = self.consumed_range(pull).await?;
        if log.low == log.high {
            return Ok(log.low);
        }
        let own = match self.connection.address.parse::<SocketAddr>() {
            Ok(address) => Some(address),
            // Records name their master by its IP address. If the last one is not this broker's, the result
            // is too low, which only causes repetitions.
            Err(_) => self.read(pull, log.high - 1, |record| record.store_host).await?,
        };
        let is_own = |record: &StoredRecord<'_>| own.is_none_or(|own| record.store_host == own);
        // The search starts at the end, because this broker may have been the master earlier too.
        let mut newer = log.high;
        let mut step = 1_i64;
        while newer > log.low {
            let older = newer.saturating_sub(step).max(log.low);
            if !self.matches(pull, older, is_own).await? {
                return self.first_match(pull, older + 1..newer, is_own).await;
            }
            newer = older;
            step = step.saturating_mul(2);
        }
        Ok(log.low)
    }

    /// Returns the first record from `offset` on, or `None` if the broker gives none, as for a sealed topic.
    pub(super) async fn landmark(
        &self,
        pull: Pull<'_>,
        offset: i64,
    ) -> Result<Option<Landmark>, EngineError> {
        let mut response = self.pull_one(pull, offset).await?;
        if response.code == response::NO_GROUP {
            response = self.pull_one(Pull { group: READER_GROUP, ..pull }, offset).await?;
        } else if response.remark().contains("OFFSET_RESET") {
            response = self.pull_one(pull, offset).await?;
        }
        let record = StoredRecord::parse(&response.body).ok().filter(|_| response.code == response::SUCCESS);
        Ok(record.map(|(record, _)| Landmark { offset: record.offset, stored_ms: record.stored_ms }))
    }

    /// Returns whether the queue has another log than the one with `landmark`. That cannot be seen once
    /// retention has deleted the offset. A slave that lacks the offset may only be behind.
    pub(super) async fn has_replaced(
        &self,
        pull: Pull<'_>,
        landmark: Landmark,
        is_master: bool,
    ) -> Result<bool, EngineError> {
        if let Some(found) = self.landmark(pull, landmark.offset).await? {
            // Compaction may have removed the record.
            return Ok(found.offset == landmark.offset && found.stored_ms > landmark.stored_ms);
        }
        if !is_master || self.consumed_range(pull).await?.high > landmark.offset {
            return Ok(false);
        }
        // A master that has just started or been promoted may still be building its queues.
        match self.await_dispatch().await {
            Err(error) if !matches!(error.kind, FailureKind::Denied | FailureKind::Unsuited) => Err(error),
            _ => Ok(self.consumed_range(pull).await?.high <= landmark.offset),
        }
    }

    /// Returns the first of `offsets` from which all records match, or the end of `offsets`.
    async fn first_match(
        &self,
        pull: Pull<'_>,
        mut offsets: Range<i64>,
        test: impl Fn(&StoredRecord<'_>) -> bool + Copy,
    ) -> Result<i64, EngineError> {
        while !offsets.is_empty() {
            let middle = offsets.start + (offsets.end - offsets.start) / 2;
            offsets = if self.matches(pull, middle, test).await? {
                offsets.start..middle
            } else {
                middle + 1..offsets.end
            };
        }
        Ok(offsets.start)
    }

    /// A record that retention has deleted meanwhile does not match.
    async fn matches(
        &self,
        pull: Pull<'_>,
        offset: i64,
        test: impl Fn(&StoredRecord<'_>) -> bool,
    ) -> Result<bool, EngineError> {
        Ok(self.read(pull, offset, test).await?.unwrap_or(false))
    }

    async fn read<T>(
        &self,
        pull: Pull<'_>,
        offset: i64,
        part: impl Fn(&StoredRecord<'_>) -> T,
    ) -> Result<Option<T>, EngineError> {
        let mut response = self.pull_one(pull, offset).await?;
        // A broker reports a reset of the group's offset once, in place of the records.
        if response.remark().contains("OFFSET_RESET") {
            response = self.pull_one(pull, offset).await?;
        }
        match response.code {
            response::SUCCESS => Ok(Some(part(&StoredRecord::parse(&response.body)?.0))),
            response::OFFSET_MOVED | response::PULL_AGAIN if !response.remark().contains("OFFSET_RESET") => {
                Ok(None)
            }
            _ => Err(self.error(&response)),
        }
    }
}
