//! Reads the timestamp of each partition's oldest unhandled record.

use std::{
    cmp::Reverse,
    collections::BTreeMap,
    time::{Duration, Instant},
};

use zms_sdk_client::{GroupName, engine::LogRange};

use super::Part;
use crate::{
    context::{Context, run_blocking},
    error::CommandError,
    ops::{
        backlog::{
            failures::log_reader::{ClusterLog, LogReader},
            offset_reader::OffsetReader,
        },
        brokers::endpoint::Endpoint,
    },
};

/// Each partition costs a fetch of up to a megabyte, which the page repeats while someone views the group.
const MAX_PARTITIONS: usize = 64;
/// An open transaction keeps a record from being read, and the lag must not wait for that.
const READ_LIMIT: Duration = Duration::from_secs(3);
/// Every RocketMQ broker has this group. A pull in the name of the real one could take an operator's reset of
/// its offsets away from the members.
const READER: &str = "TOOLS_CONSUMER";

/// The oldest unhandled records of one [`Part`].
#[derive(Default)]
pub(super) struct Oldest {
    pub(super) timestamps_ms: BTreeMap<i32, i64>,
    /// Why some are missing, other than for the limit on their number.
    pub(super) failure: Option<CommandError>,
}

impl Oldest {
    /// Reads the partitions that `is_troubled` selects, and then those with the highest lag.
    pub(super) async fn read(
        context: &Context,
        brokers: &OffsetReader,
        part: &Part,
        is_troubled: impl Fn(i32) -> bool,
    ) -> Self {
        let mut lagging: Vec<_> =
            part.logs().filter(|(id, log)| part.partition_lag(*id, *log).count > 0).collect();
        lagging.sort_by_key(|(id, log)| Reverse((is_troubled(*id), part.partition_lag(*id, *log).count)));
        let wanted: Vec<i32> = lagging.iter().take(MAX_PARTITIONS).map(|(id, _)| *id).collect();
        if wanted.is_empty() {
            return Self::default();
        }
        let range = |(id, log)| {
            let unread = if wanted.contains(&id) { part.unread(id, log) } else { 0..0 };
            LogRange { low: unread.start, high: unread.end }
        };
        let ranges = part.logs().map(range).collect();
        let read = async {
            let admin = context.admin().await?;
            let log = ClusterLog {
                topic: part.topic.clone(),
                cluster: Endpoint::read(&admin, &part.cluster).await?.spec,
                admin: brokers.client_unless_skipped(&part.cluster).await?,
                ranges,
            };
            let (group, registry) = (GroupName::new(READER)?, admin.registry().clone());
            run_blocking(move || Ok(Self::first_records(LogReader::open(log, &group, &registry)?))).await
        };
        read.await.unwrap_or_else(|failure| Self { failure: Some(failure), ..Self::default() })
    }

    fn first_records(mut reader: LogReader) -> Self {
        let deadline = Instant::now() + READ_LIMIT;
        let mut found: BTreeMap<i32, Option<i64>> = BTreeMap::new();
        let failure = loop {
            let mut awaited = reader.unfinished();
            awaited.retain(|partition| !found.contains_key(partition));
            if awaited.is_empty() {
                break None;
            }
            let left = deadline.saturating_duration_since(Instant::now());
            let advanced = reader.advance(&awaited, left, |record| {
                found.entry(record.partition).or_insert(record.timestamp_ms);
            });
            if let Err(failure) = advanced {
                break Some(failure);
            }
        };
        Self { timestamps_ms: found.into_iter().filter_map(|(id, at)| Some((id, at?))).collect(), failure }
    }
}
