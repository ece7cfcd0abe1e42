//! Prints a fixed range of a topic's records on one cluster.

use std::{str::FromStr, sync::Arc, time::Duration};

use tokio::sync::mpsc;
use zms_sdk::{
    ClusterName, GroupName, TopicName,
    consumer::ConsumeFrom,
    spi::{EngineError, LogRange},
};

use crate::{
    context::{Context, Output, connect_cluster, run_blocking},
    error::CommandError,
    ops::backlog::failures::log_reader::{ClusterLog, LogReader},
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
        self.print(context, interrupt, log).await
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
        self.print(context, interrupt, self.log(context, cluster, from).await?).await
    }

    async fn log(
        &self,
        context: &Context,
        name: &ClusterName,
        from: ConsumeFrom,
    ) -> Result<ClusterLog, CommandError> {
        let registry = context.admin().await?;
        let cluster = Arc::new(context.cluster_spec(&registry, name).await?);
        let admin = connect_cluster(&registry, name).await?;
        let (topic, timeout) = (self.topic.clone(), context.timeout());
        run_blocking(move || {
            let failed = |error: EngineError| {
                let what = format!("cannot read the offsets of topic {topic}");
                CommandError::Cluster { cluster: cluster.name.clone(), what, error }
            };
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

    async fn print(
        &self,
        context: &Context,
        interrupt: &mut Interrupt,
        log: ClusterLog,
    ) -> Result<View, CommandError> {
        let (output, timeout) = (context.output(), self.timeout.unwrap_or(context.timeout()));
        let (group, registry) = (GroupName::new(self.topic.as_str())?, context.registry().await?);
        let max = self.max.unwrap_or(u64::MAX);
        // Dropping the receiver stops the reader after an interrupt.
        let (is_wanted, _receiver) = mpsc::channel::<()>(1);
        let printing = run_blocking(move || {
            let (cluster, topic) = (log.cluster.name.clone(), log.topic.clone());
            let mut reader = LogReader::open(log, &group, &registry)?;
            let (mut printed, mut written) = (0, Ok(()));
            while printed < max && written.is_ok() && !reader.remaining().is_empty() && !is_wanted.is_closed()
            {
                reader.advance(&reader.unfinished(), timeout, |record| {
                    if printed < max && written.is_ok() {
                        let text = || record_text(&cluster, record);
                        written = print::line(output, text, || record_json(&cluster, &topic, record));
                        printed += u64::from(written.is_ok());
                    }
                })?;
            }
            written.or_else(|error| error.outcome()).map(|()| printed)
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
