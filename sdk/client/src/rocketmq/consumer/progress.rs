//! Tracks the read and committed offsets of each queue, which a consumer needs when it changes replicas.
//!
//! A slave copies offsets only every 10 s, and a master never copies them back. An asynchronous slave may
//! also lack the last records, and reuses their offsets once it is promoted.

use std::{
    collections::HashMap,
    sync::{Arc, Weak},
};

use parking_lot::Mutex;

use crate::{
    engine::EngineError,
    rocketmq::{
        broker::{Broker, Pull},
        connection::Connection,
        protocol::record::StoredRecord,
    },
};

/// By partition.
#[derive(Default)]
pub(super) struct Progress {
    fetched: Mutex<HashMap<i32, LastRecord>>,
    /// The address of the replica that has acknowledged the last commit, and its offset.
    committed: Mutex<HashMap<i32, (String, i64)>>,
}

#[derive(Clone)]
struct LastRecord {
    connection: Weak<Connection>,
    offset: i64,
    stored_ms: i64,
}

impl Progress {
    pub(super) fn record_fetch(&self, partition: i32, broker: &Broker, records: &[u8]) {
        if let Some(StoredRecord { offset, stored_ms, .. }) = StoredRecord::last(records) {
            let connection = Arc::downgrade(&broker.connection);
            self.fetched.lock().insert(partition, LastRecord { connection, offset, stored_ms });
        }
    }

    pub(super) fn record_commit(&self, partition: i32, broker: &Broker, offset: i64) {
        self.committed.lock().insert(partition, (broker.connection.address.clone(), offset));
    }

    /// Forgets a queue that another member or an operator now decides about.
    pub(super) fn forget(&self, partition: i32) {
        self.fetched.lock().remove(&partition);
        self.committed.lock().remove(&partition);
    }

    /// Returns where `broker`'s log stops being the one that this consumer has read, if that is below `offset`.
    pub(super) async fn divergence(
        &self,
        partition: i32,
        broker: &Broker,
        pull: Pull<'_>,
        offset: i64,
    ) -> Result<Option<i64>, EngineError> {
        let last = self.fetched.lock().get(&partition).cloned();
        // A higher offset comes from another member, which has read this log.
        let is_in_doubt = |last: &LastRecord| {
            offset <= last.offset + 1 && !last.connection.ptr_eq(&Arc::downgrade(&broker.connection))
        };
        let Some(last) = last.filter(is_in_doubt) else { return Ok(None) };
        Ok(Some(broker.end_at(pull, last.stored_ms).await?).filter(|end| *end < offset))
    }

    /// Returns where to continue instead of an offset beyond the end of `broker`'s log.
    pub(super) async fn truncation(
        &self,
        partition: i32,
        broker: &Broker,
        pull: Pull<'_>,
        offset: i64,
    ) -> Result<i64, EngineError> {
        match self.divergence(partition, broker, pull, offset).await? {
            Some(end) => Ok(end),
            // The copy may have grown beyond the offset meanwhile.
            None => Ok(broker.end_of_copy(pull).await?.min(offset)),
        }
    }

    /// Repeats the last commit on another replica that has a lower offset. The member must hold the lock.
    pub(super) async fn carry_over(
        &self,
        partition: i32,
        broker: &Broker,
        pull: Pull<'_>,
    ) -> Result<(), EngineError> {
        let committed = self.committed.lock().get(&partition).cloned();
        let Some((_, own)) = committed.filter(|(address, _)| *address != broker.connection.address) else {
            return Ok(());
        };
        let group = broker.group(pull.group);
        let stored = group.committed(pull.topic, &[pull.queue]).await?.pop().flatten();
        if stored < Some(own) {
            let end = match self.divergence(partition, broker, pull, own).await? {
                Some(end) => end,
                None => broker.consumed_range(pull).await?.high,
            };
            if stored < Some(own.min(end)) {
                group.commit(pull.topic, pull.queue, own.min(end)).await?;
                self.record_commit(partition, broker, own.min(end));
            }
        }
        Ok(())
    }
}
