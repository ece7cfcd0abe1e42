//! Reads the statistics topics.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use tokio::time::Instant;
use zms_core::{stats::statistics, zmsctl};
use zms_sdk_client::{
    ClusterName, Delivery, Outcome, Subscription, TopicName, Zms,
    consumer::ConsumeFrom,
    status::{Cause, Health},
};
use zms_sdk_operator::admin::{Admin, AdminError};

use super::{
    ClientStats,
    read_state::{CatchUp, ReadState},
};
use crate::{
    context::{Context, run_blocking},
    error::CommandError,
    ops::{backlog::target::Kind, brokers::endpoint::Endpoint, problem::Problem},
    time::now_ms,
};

/// The statistics topics, and the subject of their reports.
const TOPICS: [(&str, Kind); 2] =
    [(statistics::PRODUCERS, Kind::Topic), (statistics::CONSUMERS, Kind::Group)];

/// Reading starts this far in the past, to include at least one report of each client.
const LOOKBACK_MS: u64 = 25_000;

/// Consumes the statistics topics until it is closed.
pub(crate) struct StatsReader {
    zms: Zms,
    state: Arc<ReadState>,
    /// Closing `zms` ends them.
    subscriptions: Vec<(Kind, Subscription)>,
}

impl StatsReader {
    /// Starts reading. A statistics topic that is not registered causes a call of `note`, not an error.
    pub(crate) async fn open(context: &Context, admin: &Admin, note: fn(&str)) -> Result<Self, CommandError> {
        let zms = context.zms().await?;
        let state = Arc::new(ReadState::default());
        let since = i64::try_from(now_ms().saturating_sub(LOOKBACK_MS)).unwrap_or(i64::MAX);
        let mut subscriptions = Vec::new();
        for (topic, kind) in TOPICS {
            let name = TopicName::new(topic)?;
            match admin.topic(&name).await {
                Ok(meta) => {
                    let backlog_ends =
                        backlog_ends(admin, name, meta.cluster, since, context.timeout()).await;
                    // Operators need this most during an outage, so the reader starts anyway.
                    let backlog_ends =
                        backlog_ends.inspect_err(|error| note(&format!("no statistics yet: {error}")));
                    state.begin(kind, CatchUp::new(backlog_ends.ok()));
                }
                Err(AdminError::Missing { .. }) => {
                    note(&format!(
                        "failures and latency are unavailable: the registry has no topic {topic}; do: {}",
                        zmsctl!("topic create {} --cluster CLUSTER --partitions 3 --register", topic)
                    ));
                    continue;
                }
                Err(error) => return Err(error.into()),
            }
            let handler = {
                let state = Arc::clone(&state);
                move |delivery: Delivery| {
                    state.record(kind, &delivery);
                    std::future::ready(Outcome::Done)
                }
            };
            let reader = zms.standalone(topic).workers(1).consume_from(ConsumeFrom::Timestamp(since));
            subscriptions.push((kind, reader.handle(handler).await?));
        }
        Ok(Self { zms, state, subscriptions })
    }

    /// Returns the kinds whose statistics topic is in the registry.
    pub(crate) async fn registered(admin: &Admin) -> Result<Vec<Kind>, CommandError> {
        let mut kinds = Vec::new();
        for (topic, kind) in TOPICS {
            match admin.topic(&TopicName::new(topic)?).await {
                Ok(_) => kinds.push(kind),
                Err(AdminError::Missing { .. }) => {}
                Err(error) => return Err(error.into()),
            }
        }
        Ok(kinds)
    }

    /// Whether the statistics topic for this kind was registered when the reader opened.
    pub(crate) fn has(&self, kind: Kind) -> bool {
        self.subscriptions.iter().any(|(reported, _)| *reported == kind)
    }

    /// Waits at most `timeout` for the initial backlog to be read.
    pub(crate) async fn caught_up(&self, timeout: Duration, note: fn(&str)) {
        if tokio::time::timeout(timeout, self.state.caught_up()).await.is_err() {
            note("timed out reading statistics; some clients may be missing");
        }
    }

    /// Returns the aggregate of each topic and group that has a live client.
    pub(crate) fn snapshot(&self) -> BTreeMap<(Kind, String), ClientStats> {
        self.state.aggregator.lock().stats(Instant::now())
    }

    /// Returns the aggregate of a topic or group, or an error if reports may be missing.
    pub(crate) fn stats(&self, kind: Kind, name: &str) -> Result<ClientStats, CommandError> {
        self.check(kind)?;
        Ok(self.snapshot().get(&(kind, name.to_owned())).copied().unwrap_or_default())
    }

    /// Returns the reason for each kind whose reports may be missing.
    pub(crate) fn problems(&self) -> BTreeMap<Kind, Problem> {
        TOPICS.into_iter().filter_map(|(_, kind)| Some((kind, self.check(kind).err()?.into()))).collect()
    }

    /// Fails unless all current reports of this kind have been read.
    fn check(&self, kind: Kind) -> Result<(), CommandError> {
        if let Some((topic, _)) = TOPICS.iter().find(|(_, reported)| *reported == kind && !self.has(kind)) {
            return Err(CommandError::Missing(format!(
                "no statistics: create topic {topic} (see zmsctl top --help)"
            )));
        }
        let now = Instant::now();
        let reader = self.subscriptions.iter().find(|(reported, _)| *reported == kind);
        if let Some(failure) = reader.and_then(|(_, reader)| read_error(&reader.health())) {
            self.state.interrupt(now, kind);
            return Err(failure);
        }
        if !self.state.is_complete(now, kind) {
            return Err(CommandError::Unavailable("the clients' statistics are still being read".to_owned()));
        }
        Ok(())
    }

    pub(crate) async fn close(self, timeout: Duration) {
        // The readers commit nothing, so a timeout loses nothing.
        let _ = self.zms.close(timeout).await;
    }
}

/// Returns the error that keeps reports from arriving, if any.
fn read_error(health: &Health) -> Option<CommandError> {
    let unread = |reason: &str| format!("the clients' statistics cannot be read: {reason}");
    let causes = match health {
        Health::Starting { causes } | Health::Degraded { causes } => causes,
        Health::Failed { failure } => return Some(CommandError::Refused(unread(&failure.reason))),
        Health::Stopped { .. } => return Some(CommandError::Other(unread("the reader has stopped"))),
        _ => return None,
    };
    let reason = causes.iter().find_map(|cause| match cause {
        Cause::Broker { reason, .. } => Some(reason.as_str()),
        Cause::Joining { .. } => Some("the consumer is reconnecting"),
        Cause::Stalled { .. } => Some("the consumer has stalled"),
        // Other causes do not interrupt reading.
        _ => None,
    });
    reason.map(|reason| CommandError::Unavailable(unread(reason)))
}

/// Returns the last offset of each partition that has messages newer than `since`.
async fn backlog_ends(
    admin: &Admin,
    topic: TopicName,
    cluster: ClusterName,
    since: i64,
    timeout: Duration,
) -> Result<BTreeMap<i32, i64>, CommandError> {
    let client = Endpoint::read(admin, &cluster).await?.admin()?;
    run_blocking(move || {
        let first = client.offsets_for_times(&topic, since, timeout);
        let found = first.and_then(|first| Ok((first, client.log_ranges(&topic, timeout)?)));
        let (first, logs) = found.map_err(|error| {
            let what = format!("statistics topic {topic}");
            CommandError::Cluster { cluster, what, error }
        })?;
        let last = |partition: i32| {
            let log = usize::try_from(partition).ok().and_then(|partition| logs.get(partition))?;
            Some(log.high - 1)
        };
        let backlog_ends = first.into_iter().filter_map(|(partition, first)| {
            last(partition)
                .filter(|last| first.is_some_and(|first| first <= *last))
                .map(|last| (partition, last))
        });
        Ok(backlog_ends.collect())
    })
    .await
}
