//! `zmsctl migrate wait`.

use std::time::Duration;

use clap::{Args, ValueEnum};
use futures_util::{StreamExt, TryStreamExt, stream};
use serde_json::json;
use tokio::time::{Instant, sleep};
use zms_core::zmsctl;
use zms_sdk_client::{ClusterName, TopicName};
use zms_sdk_operator::{
    admin::{Admin, AdminError},
    migration::{
        Migrator, Phase,
        hand_over::{HandOver, State},
    },
};

use crate::{
    context::{Context, Output},
    error::CommandError,
    exit::Exit,
    ops::{
        CONCURRENCY,
        migration::{drain_job::DrainJob, plain_groups},
        registry::snapshot::Snapshot,
    },
    output::{print::note, view::View},
    text::first_few,
    time::parse_duration,
};

pub(super) const WAIT_HELP: &str = "\
The exit code is 33 if a group has missed records, or if the time has run out. Without group names, it is also
33 if the source does not list all of its groups.

Examples:
  zmsctl migrate wait orders connect-lake && systemctl restart connect
  zmsctl migrate wait orders --until moved --timeout 10m
  zmsctl migrate wait --cluster a --until moved
";
const INTERVAL: Duration = Duration::from_secs(1);

#[derive(Debug, Args)]
pub(crate) struct WaitArgs {
    /// The topic.
    #[arg(required_unless_present = "cluster")]
    topic: Option<TopicName>,
    /// Wait for the groups of all topics that have left this cluster, or that its drain has yet to move.
    #[arg(long, value_name = "CLUSTER", conflicts_with = "topic")]
    cluster: Option<ClusterName>,
    /// The groups to wait for. Default: all groups of the topic that do not use the SDK.
    groups: Vec<String>,
    /// The state to wait for. A later state counts too.
    #[arg(long, value_enum, default_value_t)]
    until: Until,
    /// How long to wait. Default: without a limit.
    #[arg(long, value_parser = parse_duration, value_name = "DURATION")]
    timeout: Option<Duration>,
}

#[derive(Debug, Clone, Copy, Default, ValueEnum)]
enum Until {
    /// The group has read the old cluster to its end, so a Streams application can be stopped.
    Drained,
    /// The group can restart on the new cluster.
    #[default]
    Ready,
    /// The group has run on the new cluster.
    Moved,
}

/// One reading of the groups of one or more topics.
#[derive(Default)]
struct Reading {
    states: Vec<HandOver>,
    /// The named groups that a running migration has yet to find.
    absent: Vec<String>,
    /// A topic has not cut over. A migration finds the groups before its cutover, or soon after it.
    is_early: bool,
    /// The reasons why groups may be missing.
    gaps: Vec<String>,
}

impl WaitArgs {
    pub(super) async fn run(self, context: &Context) -> Result<View, CommandError> {
        let (admin, migrator) = (context.admin().await?, context.migrator().await?);
        let began = Instant::now();
        let mut shown = Vec::new();
        loop {
            let Reading { states, absent, is_early, gaps } = self.read(&admin, &migrator).await?;
            let mut pending: Vec<_> = absent.iter().map(String::as_str).collect();
            pending.extend(states.iter().filter(|it| !self.is_reached(it)).map(|it| it.group.as_str()));
            pending.sort_unstable();
            pending.dedup();
            let failure = if let Some(missed) = states.iter().find(|it| it.state == State::Missed) {
                Some(format!("group {} has missed records", missed.group))
            } else if pending.is_empty() && !is_early {
                gaps.first()
                    .map(|gap| format!("other groups may exist, because {gap}; name the groups to wait for"))
            } else if self.timeout.is_some_and(|timeout| began.elapsed() >= timeout) {
                let awaited = if is_early { "the cutover".to_owned() } else { first_few(&pending) };
                Some(format!("timed out while waiting for {awaited}"))
            } else {
                let remedies: Vec<_> = states.iter().map(|it| (it.state, it.remedy.clone())).collect();
                let previous = std::mem::replace(&mut shown, remedies);
                if previous != shown && context.output() == Output::Table {
                    note(self.describe(&states).trim_end());
                }
                sleep(INTERVAL).await;
                continue;
            };
            let failure = failure.map(|message| CommandError::WithCode { message, code: Exit::Unverified });
            return Ok(View::Report { value: json!(states), text: self.describe(&states), failure });
        }
    }

    async fn read(&self, admin: &Admin, migrator: &Migrator) -> Result<Reading, CommandError> {
        let mut all = Reading::default();
        let mut topics = Vec::from_iter(self.topic.clone());
        if let Some(cluster) = &self.cluster {
            admin.cluster(cluster).await?;
            // The drain is read first, so that a topic which starts meanwhile is not overlooked.
            if let Some(job) = DrainJob::read(&**admin.registry(), cluster).await.map_err(AdminError::from)? {
                all.is_early = job.status(admin, cluster).await?.not_started() > 0;
            }
            topics = departures(admin, cluster).await?;
            if topics.is_empty() && !all.is_early {
                return Err(CommandError::Refused(format!("no topic has migrated from {cluster}")));
            }
        }
        let readings = stream::iter(&topics).map(|topic| self.read_topic(admin, migrator, topic));
        for reading in readings.buffered(CONCURRENCY).try_collect::<Vec<_>>().await? {
            all.states.extend(reading.states);
            all.absent.extend(reading.absent);
            all.is_early |= reading.is_early;
            all.gaps.extend(reading.gaps);
        }
        Ok(all)
    }

    async fn read_topic(
        &self,
        admin: &Admin,
        migrator: &Migrator,
        topic: &TopicName,
    ) -> Result<Reading, CommandError> {
        admin.topic(topic).await?;
        let record = admin.migration(topic).await?.unwrap_or_default();
        if record.id.is_empty() {
            return Err(CommandError::Refused(format!("{topic} was never migrated")));
        }
        let (states, gaps) = if self.groups.is_empty() {
            migrator.follow_hand_overs(topic, true).await?
        } else {
            (migrator.follow_groups(topic, &self.groups).await?, Vec::new())
        };
        let absent: Vec<_> =
            self.groups.iter().filter(|name| states.iter().all(|it| it.group != **name)).cloned().collect();
        if !absent.is_empty() && record.phase == Phase::Idle {
            return Err(no_such_group(topic, &absent.join(", ")));
        }
        let gaps = gaps.into_iter().map(|gap| gap.detail).collect();
        Ok(Reading { states, absent, is_early: record.phase.is_before_the_flip(), gaps })
    }

    fn describe(&self, states: &[HandOver]) -> String {
        match self.cluster {
            _ if states.is_empty() => "no plain group is known\n".to_owned(),
            Some(_) => plain_groups::folded("", states),
            None => plain_groups::text_of_all("", states),
        }
    }

    fn is_reached(&self, status: &HandOver) -> bool {
        match self.until {
            Until::Drained => status.drained,
            Until::Ready => matches!(status.state, State::Ready | State::Moved),
            Until::Moved => status.state == State::Moved,
        }
    }
}

/// Returns the registered topics that are leaving `cluster`, or have left it and not returned.
async fn departures(admin: &Admin, cluster: &ClusterName) -> Result<Vec<TopicName>, AdminError> {
    let snapshot = Snapshot::read(admin.registry()).await?;
    let departed = snapshot
        .migrations
        .readable()
        .filter(|(name, nodes)| snapshot.topics.contains(name) && nodes.is_leaving_or_has_left(cluster));
    Ok(departed.flat_map(|(name, _)| TopicName::new(name)).collect())
}

pub(super) fn no_such_group(topic: &TopicName, name: &str) -> CommandError {
    CommandError::Missing(format!(
        "{topic} has no plain group {name}; `{}` lists its groups",
        zmsctl!("migrate status {}", topic)
    ))
}
