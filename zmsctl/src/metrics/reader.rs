//! Reads the statistics topics.

use std::{
    collections::BTreeMap,
    sync::{Arc, MutexGuard},
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use tokio::time::{Instant, timeout};
use zms_core::stats::statistics;
use zms_sdk::{
    Delivery, Outcome, Subscription, TopicName, Zms,
    admin::{Admin, AdminError},
    consumer::ConsumeFrom,
    status::{Cause, Health},
};

use super::{
    Board, Figures, Kind, Unknown,
    read_state::{Intake, Start},
};
use crate::{
    context::{Context, ask, open_cluster},
    error::CommandError,
    output::print::note,
};

/// Where clients report, and about what.
const TOPICS: [(&str, Kind); 2] =
    [(statistics::PRODUCERS, Kind::Topic), (statistics::CONSUMERS, Kind::Group)];

/// Reports of this age and younger are read at the start: at least one of each client.
const BACK: Duration = Duration::from_secs(25);

/// Reads statistics from its making until it is closed.
pub(crate) struct Feed {
    zms: Zms,
    intake: Arc<Intake>,
    /// They end with the handle.
    subscriptions: Vec<(Kind, Subscription)>,
}

impl Feed {
    /// Begins to read. A registry without the statistics topics is said, and gives an empty board.
    pub(crate) async fn open(context: &Context, admin: &Admin) -> Result<Self, CommandError> {
        let zms = context.zms().await?;
        let intake = Arc::new(Intake::default());
        let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().saturating_sub(BACK);
        let since = i64::try_from(since.as_millis()).unwrap_or(i64::MAX);
        let mut subscriptions = Vec::new();
        for (topic, kind) in TOPICS {
            let name = TopicName::new(topic).map_err(|error| CommandError::Usage(error.to_string()))?;
            match admin.topic(&name).await {
                Ok(meta) => {
                    let owed = owed(admin, (name, meta.cluster), since, context.wait()).await;
                    // An outage is when people look: what there is comes as soon as it can be read.
                    let owed = owed.inspect_err(|error| note(&format!("no statistics yet: {error}")));
                    intake.begin(kind, Start::new(owed.ok()));
                }
                Err(AdminError::Missing { .. }) => {
                    note(&format!(
                        "failures and latency are not known: the registry has no topic {topic}; \
                         do: zmsctl topic create {topic} --cluster CLUSTER --partitions 3 --register"
                    ));
                    continue;
                }
                Err(error) => return Err(error.into()),
            }
            let handler = {
                let intake = Arc::clone(&intake);
                move |delivery: Delivery| {
                    intake.take(kind, &delivery);
                    std::future::ready(Outcome::Done)
                }
            };
            let reader = zms.standalone(topic).workers(1).consume_from(ConsumeFrom::Timestamp(since));
            subscriptions.push((kind, reader.handle(handler).await?));
        }
        Ok(Self { zms, intake, subscriptions })
    }

    /// Whether these clients have a topic to report to.
    pub(crate) fn has(&self, kind: Kind) -> bool {
        self.subscriptions.iter().any(|(reported, _)| *reported == kind)
    }

    /// Waits until everything is read that was there at the start, for `limit` at most.
    pub(crate) async fn caught_up(&self, limit: Duration) {
        if timeout(limit, self.intake.caught_up()).await.is_err() {
            note("not all statistics were read in time; what is shown may lack some clients");
        }
    }

    pub(crate) fn board(&self) -> MutexGuard<'_, Board> {
        self.intake.board()
    }

    /// What the clients of a topic or group report; nothing from nobody. An error while that cannot be told.
    pub(crate) fn figures(&self, kind: Kind, of: &str) -> Result<Figures, CommandError> {
        self.check(kind)?;
        Ok(self.board().figures(Instant::now()).get(&(kind, of.to_owned())).copied().unwrap_or_default())
    }

    /// Explains, for each kind of client whose reports may be missing from the board, why they are.
    pub(crate) fn problems(&self) -> BTreeMap<Kind, Unknown> {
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
        if let Some(failure) = reader.and_then(|(_, reader)| trouble(&reader.health())) {
            self.intake.interrupt(now, kind);
            return Err(failure);
        }
        if !self.intake.is_complete(now, kind) {
            return Err(CommandError::NoAnswer("the clients' statistics are not all read yet".to_owned()));
        }
        Ok(())
    }

    pub(crate) async fn close(self, limit: Duration) {
        // Nothing is owed to anybody.
        let _late = self.zms.close(limit).await;
    }
}

/// Why reports do not arrive, if they do not.
fn trouble(health: &Health) -> Option<CommandError> {
    let unread = |reason: &str| format!("the clients' statistics cannot be read: {reason}");
    let causes = match health {
        Health::Starting { causes } | Health::Degraded { causes } => causes,
        Health::Failed { failure } => return Some(CommandError::Refused(unread(&failure.reason))),
        Health::Stopped { .. } => return Some(CommandError::Other(unread("reading has ended"))),
        _ => return None,
    };
    let reason = causes.iter().find_map(|cause| match cause {
        Cause::Broker { reason, .. } => Some(reason.as_str()),
        Cause::Joining { .. } => Some("the client is being opened anew"),
        Cause::Stalled { .. } => Some("the client does not answer"),
        // Reports arrive all the same.
        _ => None,
    });
    reason.map(|reason| CommandError::NoAnswer(unread(reason)))
}

/// The last offset of each partition that has messages since then.
async fn owed(
    admin: &Admin,
    (topic, cluster): (TopicName, zms_sdk::ClusterName),
    since: i64,
    limit: Duration,
) -> Result<BTreeMap<i32, i64>, CommandError> {
    let client = open_cluster(&cluster, &admin.connectable_cluster(&cluster).await?)?;
    ask(move || {
        let first = client.offsets_for_times(&topic, since, limit);
        let found = first.and_then(|first| Ok((first, client.log_ranges(&topic, limit)?)));
        let (first, logs) = found.map_err(|error| {
            let what = format!("statistics topic {topic}");
            CommandError::Cluster { cluster, what, error }
        })?;
        let last = |partition: i32| {
            let log = usize::try_from(partition).ok().and_then(|partition| logs.get(partition))?;
            Some(log.high - 1)
        };
        let owed = first.into_iter().filter_map(|(partition, first)| {
            last(partition)
                .filter(|last| first.is_some_and(|first| first <= *last))
                .map(|last| (partition, last))
        });
        Ok(owed.collect())
    })
    .await
}
