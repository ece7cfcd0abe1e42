//! Prints a fixed range of a topic's records on one cluster.

use std::{collections::BTreeMap, ops::Range, str::FromStr, time::Duration};

use tokio::sync::mpsc;
use zms_sdk_client::{
    ClusterName, GroupName, TopicName,
    consumer::ConsumeFrom,
    engine::{EngineError, LogRange},
};

use crate::{
    context::{Context, Output, run_blocking},
    error::CommandError,
    ops::{
        backlog::failures::log_reader::{ClusterLog, LogReader},
        brokers::endpoint::Endpoint,
    },
    output::{
        message::{record_json, record_text},
        print::{self, note},
        view::View,
    },
    signal::Interrupt,
    text::plural,
};

/// The place of a record, written as `cluster/partition@offset`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Location {
    cluster: ClusterName,
    partition: u32,
    offset: i64,
}

impl FromStr for Location {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let parse = || {
            let (place, offset) = text.rsplit_once('@')?;
            let (cluster, partition) = place.rsplit_once('/')?;
            let offset = offset.parse().ok().filter(|offset| *offset >= 0)?;
            Some(Self { cluster: cluster.parse().ok()?, partition: partition.parse().ok()?, offset })
        };
        parse().ok_or_else(|| "expected CLUSTER/PARTITION@OFFSET, such as a/3@17".to_owned())
    }
}

pub(super) struct Excerpt<'a> {
    pub(super) topic: &'a TopicName,
    pub(super) max: Option<u64>,
    /// How long the reader may stand still before the command fails.
    pub(super) timeout: Option<Duration>,
}

impl Excerpt<'_> {
    /// Prints one partition from `location` to its end.
    pub(super) async fn print_partition(
        &self,
        context: &Context,
        interrupt: &mut Interrupt,
        Location { cluster, partition, offset }: &Location,
    ) -> Result<View, CommandError> {
        let mut log = self.log(context, cluster, ConsumeFrom::Earliest).await?;
        let place = format!("topic {} on cluster {cluster}", self.topic);
        let Some((_, LogRange { low, high })) = (0..).zip(log.ranges.clone()).find(|(id, _)| id == partition)
        else {
            let count = plural(log.ranges.len() as u64, "partition");
            return Err(CommandError::Missing(format!("{place} has {count}, and no partition {partition}")));
        };
        if !(low..high).contains(offset) {
            let held =
                if low < high { format!("offsets {low} to {}", high - 1) } else { "no record".to_owned() };
            let reason = format!("partition {partition} of {place} has no offset {offset}; it holds {held}");
            return Err(CommandError::Missing(reason));
        }
        for (id, range) in (0..).zip(&mut log.ranges) {
            range.low = if id == *partition { *offset } else { range.high };
        }
        self.print(context, interrupt, log, Some(*offset)).await
    }

    /// Prints all partitions from `from` to their ends.
    pub(super) async fn print_topic(
        &self,
        context: &Context,
        interrupt: &mut Interrupt,
        cluster: &ClusterName,
        from: ConsumeFrom,
    ) -> Result<View, CommandError> {
        if from == ConsumeFrom::Latest {
            return Err(CommandError::Usage(
                "--from latest is already at the end; give an earlier start".to_owned(),
            ));
        }
        self.print(context, interrupt, self.log(context, cluster, from).await?, None).await
    }

    async fn log(
        &self,
        context: &Context,
        name: &ClusterName,
        from: ConsumeFrom,
    ) -> Result<ClusterLog, CommandError> {
        let registry = context.admin().await?;
        let endpoint = Endpoint::read(&registry, name).await?;
        let (admin, cluster) = (endpoint.admin()?, endpoint.spec);
        let (topic, timeout) = (self.topic.clone(), context.timeout());
        run_blocking(move || {
            let failed = |error| unreadable(&cluster.name, &topic, error);
            let mut ranges = admin.log_ranges(&topic, timeout).map_err(failed)?;
            if let ConsumeFrom::Timestamp(unix_ms) = from {
                let starts = admin.offsets_for_times(&topic, unix_ms, timeout).map_err(failed)?;
                for (id, range) in (0..).zip(&mut ranges) {
                    if let Some((_, start)) = starts.iter().find(|(partition, _)| *partition == id) {
                        range.low = start.unwrap_or(range.high);
                    }
                }
            }
            Ok(ClusterLog { topic, cluster, admin, ranges })
        })
        .await
    }

    /// `wanted` is the offset at which the caller expects the first record.
    async fn print(
        &self,
        context: &Context,
        interrupt: &mut Interrupt,
        log: ClusterLog,
        mut wanted: Option<i64>,
    ) -> Result<View, CommandError> {
        let (output, timeout) = (context.output(), self.timeout.unwrap_or(context.timeout()));
        let (group, registry) = (GroupName::new(self.topic.as_str())?, context.registry().await?);
        let max = self.max.unwrap_or(u64::MAX);
        // Dropping the receiver stops the reader after an interrupt.
        let (is_wanted, _receiver) = mpsc::channel::<()>(1);
        let printing = run_blocking(move || {
            let (cluster, topic) = (log.cluster.name.clone(), log.topic.clone());
            let mut gaps = Gaps::of(&log);
            let mut reader = LogReader::open(log, &group, &registry)?;
            let (mut printed, mut written) = (0, Ok(()));
            while printed < max && written.is_ok() && !reader.remaining().is_empty() && !is_wanted.is_closed()
            {
                reader.advance(&reader.unfinished(), timeout, |record| {
                    if printed < max && written.is_ok() {
                        gaps.pass(record.partition, record.offset..record.offset + 1);
                        if let Some(wanted) = wanted.take().filter(|wanted| *wanted != record.offset) {
                            note(&format!(
                                "offset {wanted} holds no message; the next is at {}",
                                record.offset
                            ));
                        }
                        let text = || record_text(&cluster, record);
                        written = print::line(output, text, || record_json(&cluster, &topic, record));
                        printed += u64::from(written.is_ok());
                    }
                })?;
            }
            if let Err(error) = written {
                return error.outcome().map(|()| printed);
            }
            gaps.check(reader.remaining(), printed < max, timeout).map(|()| printed)
        });
        let printed = tokio::select! {
            printed = printing => printed?,
            () = interrupt.received() => return Err(CommandError::Other("interrupted before the end offsets".to_owned())),
        };
        if output == Output::Table {
            note(&format!("{} printed", plural(printed, "message")));
        }
        Ok(View::Printed)
    }
}

/// Finds the offsets that were passed without a record. Compaction and transactions leave such gaps, and so
/// does retention that overtakes the reader.
struct Gaps {
    next: BTreeMap<i32, i64>,
    /// The start of each partition's first gap.
    first: BTreeMap<i32, i64>,
}

impl Gaps {
    fn of(log: &ClusterLog) -> Self {
        Self { next: (0..).zip(log.ranges.iter().map(|range| range.low)).collect(), first: BTreeMap::new() }
    }

    fn pass(&mut self, partition: i32, offsets: Range<i64>) {
        if let Some(next) = self.next.insert(partition, offsets.end).filter(|next| *next < offsets.start) {
            self.first.entry(partition).or_insert(next);
        }
    }

    /// Fails if the log now starts behind a gap.
    fn check(
        mut self,
        log: &ClusterLog,
        has_reached_ends: bool,
        timeout: Duration,
    ) -> Result<(), CommandError> {
        for (partition, range) in (0..).zip(&log.ranges).filter(|_| has_reached_ends) {
            self.pass(partition, range.high..range.high);
        }
        if self.first.is_empty() {
            return Ok(());
        }
        let ranges = log
            .admin
            .log_ranges(&log.topic, timeout)
            .map_err(|error| unreadable(&log.cluster.name, &log.topic, error))?;
        let is_overtaken =
            |(id, range): &(i32, LogRange)| self.first.get(id).is_some_and(|gap| *gap < range.low);
        match (0..).zip(ranges).find(is_overtaken) {
            Some((partition, LogRange { low, .. })) => Err(CommandError::Other(format!(
                "messages may be missing: partition {partition} was deleted up to offset {low} while it was read"
            ))),
            None => Ok(()),
        }
    }
}

fn unreadable(cluster: &ClusterName, topic: &TopicName, error: EngineError) -> CommandError {
    let what = format!("cannot read the offsets of topic {topic}");
    CommandError::Cluster { cluster: cluster.clone(), what, error }
}
