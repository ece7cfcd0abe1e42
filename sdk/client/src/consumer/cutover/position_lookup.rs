//! Reads a consumer's offsets on one cluster, to find its place in the topic's history.

use std::{
    collections::{BTreeMap, HashMap},
    io,
    sync::Arc,
    time::{Duration, Instant},
};

use tokio::runtime::Handle;
use tracing::warn;
use zms_core::{
    consumer::commit_metadata::{CommitMetadata, HistoryWords, StoredProgress},
    routing::{history::LogFacts, route::GroupRoute},
    text::escaped,
};

use super::{
    ClientDriver,
    locate::{has_barrier, history_of},
};
use crate::{
    consumer::{
        handler::{
            assignment::{AssignmentCallback, AssignmentChange, AssignmentKind},
            delivery::Origin,
            log_id::TopicCopy,
        },
        member::start_offset_lookup::LookupClientFactory,
        options::{client_spec::consumer_spec, mode::Mode},
        partition::{assigned::SubscriptionShared, timer::Timer},
    },
    engine::{
        CommittedOffset, ConsumerClient, ConsumerControl, ConsumerSpec, EngineError, FailureKind, LogIds,
        Membership, TopicId, admin_spec::admin_spec,
    },
    util::background::{BackgroundQuery, ResultSender},
};

const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// How often the thread looks whether it is cancelled while it waits for the service's callback.
const CALLBACK_POLL: Duration = Duration::from_millis(50);

/// Why an attempt has failed. The lookup tries again until it is dropped.
pub(super) enum LookupFailure {
    /// No client can be created with the consumer's settings.
    Refused(String),
    Broker(EngineError),
    Callback {
        partitions: Vec<i32>,
        reason: String,
    },
}

impl From<EngineError> for LookupFailure {
    fn from(error: EngineError) -> Self {
        Self::Broker(error)
    }
}

/// Sends each failure, and then the facts.
pub(super) type PositionLookup = BackgroundQuery<Result<LogFacts, LookupFailure>>;
type Results = ResultSender<Result<LogFacts, LookupFailure>>;

struct Lookup {
    route: Arc<GroupRoute>,
    clients: LookupClientFactory,
    /// The subscription's own client properties.
    properties: Vec<(String, String)>,
    shared: Arc<SubscriptionShared>,
    /// The callback for start offsets, and its runtime.
    store: Option<(AssignmentCallback, Handle)>,
    stuck_after: Duration,
}

impl ClientDriver {
    /// Prepares clients on the cluster of `route` that join no group.
    pub(super) fn lookup_clients(&self, route: &GroupRoute) -> Result<LookupClientFactory, String> {
        let spec = consumer_spec(route, &self.options, &Mode::of(&self.options.mode, route)?)?;
        let spec = ConsumerSpec { membership: Membership::Alone, ..spec };
        Ok(LookupClientFactory { engine: Arc::clone(&self.engine), spec, offset_store: None })
    }

    /// Starts to read the offsets on the cluster of `route`.
    pub(super) fn look_up_position(&self, route: Arc<GroupRoute>) -> Result<PositionLookup, String> {
        let options = &self.options;
        let lookup = Lookup {
            clients: self.lookup_clients(&route)?,
            route,
            properties: options.properties.clone(),
            shared: Arc::clone(&self.context.shared),
            store: options
                .start_offsets
                .as_ref()
                .map(AssignmentCallback::for_client)
                .zip(options.runtime.clone()),
            stuck_after: options.stuck_after,
        };
        BackgroundQuery::spawn("zms-position", self.context.shared.wakeup.waker(), 1, move |results| {
            lookup.run(results);
        })
        .map_err(|error: io::Error| format!("cannot start a thread to read the offsets: {error}"))
    }
}

impl Lookup {
    fn run(&self, results: &Results) {
        let mut retry = Timer::new(Instant::now());
        while results.sleep_until(retry.due()) {
            let facts = self.read(results);
            let is_done = facts.is_ok();
            if !results.send(facts) || is_done {
                return;
            }
            retry.fail(Instant::now());
        }
    }

    /// Uses a consumer, because an admin client needs further rights on `RocketMQ`.
    fn read(&self, results: &Results) -> Result<LogFacts, LookupFailure> {
        let client = self.clients.open().map_err(|error| LookupFailure::Refused(error.reason))?;
        let facts = self.read_with(&client, results);
        Box::new(client).close();
        facts
    }

    fn read_with(&self, client: &dyn ConsumerControl, results: &Results) -> Result<LogFacts, LookupFailure> {
        let Some(topic) = client.topic_metadata(REQUEST_TIMEOUT)? else { return Ok(LogFacts::default()) };
        let partitions: Vec<i32> = (0..topic.partitions).collect();
        // On RocketMQ, the table of log ids also says where the service began each log.
        let copy = self.store.as_ref().map(|_| self.copy(client, topic.id, &partitions)).transpose()?;
        let commits = client.committed(&partitions, REQUEST_TIMEOUT)?;
        // A partition without a leader must not keep the others from starting.
        let logs = client.log_ranges(&partitions, REQUEST_TIMEOUT).map(BTreeMap::from_iter).ok();
        let logs = logs.filter(|logs| logs.len() == partitions.len());
        let mut facts = LogFacts {
            offsets: commits.iter().map(|commit| (commit.partition, commit.offset)).collect(),
            logs: logs.map(|logs| logs.values().map(|log| log.low..log.high).collect()),
            reached: commits.iter().filter_map(|it| HistoryWords::decode(&it.metadata, None).stay).collect(),
            is_stored: false,
            is_prepared: commits.iter().any(|it| {
                CommitMetadata::decode(it.offset, &it.metadata).is_some_and(|it| it.start.is_some())
            }),
        };
        if let Some((store, copy)) = self.store.as_ref().zip(copy) {
            let logs = AssignmentChange::new(AssignmentKind::Assigned, &self.origin(), &copy, partitions);
            let rows = self.ask(store, &logs, results)?;
            let behind = apply_rows(&mut facts, &commits, &logs, &rows);
            self.lower_commits(&behind)?;
        }
        Ok(facts)
    }

    fn origin(&self) -> Arc<Origin> {
        let GroupRoute { group, cluster, topic, .. } = &*self.route;
        Arc::new(Origin {
            group: group.clone(),
            cluster: cluster.name.clone(),
            topic: topic.clone(),
            retries_of: None,
        })
    }

    fn copy(
        &self,
        client: &dyn ConsumerControl,
        topic_id: Option<TopicId>,
        partitions: &[i32],
    ) -> Result<TopicCopy, EngineError> {
        let mut copy = topic_id.map_or_else(|| TopicCopy::of_route(&self.route), TopicCopy::Identified);
        let TopicCopy::Named(name, _) = copy else { return Ok(copy) };
        match client.log_ids(name, partitions, REQUEST_TIMEOUT)? {
            LogIds::Derived => {}
            LogIds::Listed(logs) => copy.adopt(&logs),
            LogIds::Unknown => return Err(LogIds::needed_for_stored_offsets()),
        }
        Ok(copy)
    }

    fn ask(
        &self,
        (callback, runtime): &(AssignmentCallback, Handle),
        logs: &AssignmentChange,
        results: &Results,
    ) -> Result<HashMap<String, i64>, LookupFailure> {
        let failure = |reason| LookupFailure::Callback { partitions: logs.partitions.clone(), reason };
        let call = callback.spawn(runtime, &self.origin(), &self.shared.calls, logs.clone());
        let mut is_reported = false;
        while results.sleep_until(Instant::now()) {
            if let Some(rows) = call.wait(CALLBACK_POLL) {
                return rows
                    .inspect_err(|_| self.shared.stats.callback_failures.increment())
                    .map_err(failure);
            }
            if call.started.elapsed() >= self.stuck_after && !std::mem::replace(&mut is_reported, true) {
                results.send(Err(failure(format!("it has not returned for {:?}", self.stuck_after))));
            }
        }
        Err(failure("it was cancelled".to_owned()))
    }

    /// The members tell from the commits when their group has finished a former cluster, or has reached a
    /// barrier. One would otherwise find the old commits of the others' partitions, and go on too early.
    fn lower_commits(&self, behind: &[CommittedOffset]) -> Result<(), LookupFailure> {
        if behind.is_empty() || !(self.has_former_stay() || has_barrier(&self.route)) {
            return Ok(());
        }
        let ConsumerSpec { group, topic, .. } = &self.clients.spec;
        let admin = self.clients.engine.open_admin(&admin_spec(&self.route.cluster, &self.properties));
        let admin = admin.map_err(|error| LookupFailure::Refused(error.to_string()))?;
        match admin.set_positions(group, topic, behind, REQUEST_TIMEOUT) {
            // The group has a member there, and each member lowers its own commits once it has joined.
            Err(error) if error.kind == FailureKind::Superseded => Ok(()),
            Err(error) if error.kind == FailureKind::Denied => {
                warn!(%group, cluster = %self.route.cluster.name, error = %escaped(&error),
                    "cannot lower the group's commits to its stored offsets; if several members start at once, \
                     one may read a key's newer records before another has read its older ones");
                Ok(())
            }
            result => Ok(result?),
        }
    }

    fn has_former_stay(&self) -> bool {
        let stays = history_of(&self.route).map_or_default(|(history, _)| history.stays);
        stays.iter().rev().skip(1).any(|stay| stay.cluster == self.route.cluster.name)
    }
}

/// Replaces the commits in `facts` by the service's positions. Returns those that are below their commits.
fn apply_rows(
    facts: &mut LogFacts,
    commits: &[CommittedOffset],
    logs: &AssignmentChange,
    rows: &HashMap<String, i64>,
) -> Vec<CommittedOffset> {
    let commits: BTreeMap<_, _> = commits.iter().map(|commit| (commit.partition, commit)).collect();
    let (mut behind, mut positions) = (Vec::new(), BTreeMap::new());
    for (&partition, log_id) in logs.partitions.iter().zip(&logs.log_ids) {
        let (row, commit) = (rows.get(log_id).copied(), commits.get(&partition));
        let progress = commit.and_then(|it| HistoryWords::decode(&it.metadata, Some(log_id)).stored);
        let position = progress.zip(commit).map(|(progress, commit)| progress.position(row, commit.offset));
        let Some(offset) = position.or(row) else { continue };
        // Without a row, a commit has passed only filtered records, which the service may have yet to reach.
        positions.insert(partition, progress.filter(|_| row.is_none()).map_or(offset, |it| it.began));
        if commit.is_some_and(|commit| (0..commit.offset).contains(&offset)) {
            let (stored, mut metadata) =
                (progress.map(|it| StoredProgress { handled: offset, ..it }), String::new());
            HistoryWords { stored, ..HistoryWords::default() }.append_to(&mut metadata, log_id);
            behind.push(CommittedOffset { partition, offset, metadata });
        }
    }
    if !positions.is_empty() {
        (facts.offsets, facts.is_stored) = (positions, true);
    }
    behind
}
