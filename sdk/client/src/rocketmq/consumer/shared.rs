//! The state that a consumer shares with its background tasks.

use std::{
    collections::BTreeMap,
    sync::{
        Arc, Weak,
        atomic::{AtomicBool, Ordering::SeqCst},
    },
    task::Waker,
    time::Instant,
};

use parking_lot::{Condvar, Mutex};
use serde::Deserialize;
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;
use zms_core::metadata::name::TopicName;

use super::{
    commit::CommitOrder,
    group_start::GroupStartStore,
    lease::{Lease, Stage},
    logs::Logs,
    progress::Progress,
    retry_queue,
};
use crate::{
    engine::{ConsumerSpec, EngineError, FailureKind, OpenError},
    rocketmq::{
        RocketMqEngine, assignor,
        broker::{Broker, Pull},
        cluster::Cluster,
        config::Settings,
        connection::NoticeHandler,
        error::failure,
        group::TopicQueue,
        io_thread::IoThread,
        names,
        protocol::{code::request, frame::Frame, json, record::MAX_INFLATED},
        route::Route,
    },
};

pub(super) struct Shared {
    pub(super) cluster: Cluster,
    pub(super) topic_name: TopicName,
    /// The names on the brokers.
    pub(super) topic: String,
    pub(super) group: String,
    pub(super) retry_topic: String,
    pub(super) member_id: String,
    /// The largest size of a body after decompression.
    pub(super) max_body: usize,
    pub(super) signal: Signal,
    pub(super) leases: Mutex<BTreeMap<i32, Arc<Lease>>>,
    /// The partitions of a slow handover.
    pub(super) awaited_locks: Mutex<Vec<i32>>,
    pub(super) commit_order: CommitOrder,
    pub(super) progress: Progress,
    pub(super) logs: Logs,
    pub(super) group_start: GroupStartStore,
    /// Set while the member's share is empty, or it has waited long for its locks.
    expects_no_lease: AtomicBool,
    pub(super) rebalance: Notify,
    pub(super) closed: CancellationToken,
    route: Mutex<Option<Arc<Route>>>,
    error: Mutex<Option<EngineError>>,
}

impl Shared {
    pub(super) fn open(
        engine: &RocketMqEngine,
        spec: &ConsumerSpec,
    ) -> Result<(Arc<Self>, Arc<IoThread>), OpenError> {
        let settings = Settings::new(&spec.cluster, &spec.properties);
        let invalid = |error: EngineError| settings.invalid(&error.reason);
        let topic = names::topic(spec.topic.as_str()).map_err(invalid)?;
        let group = names::group(spec.group.as_str()).map_err(invalid)?;
        let io = IoThread::shared()
            .map_err(|error| settings.invalid(&format!("cannot start a thread: {error}")))?;
        let cluster = Cluster::new(engine, &settings)?;
        let max_body = (settings.number("receive.message.max.bytes", 0_u32)? as usize).max(MAX_INFLATED);
        let shared = Arc::new_cyclic(|shared: &Weak<Self>| Self {
            cluster: cluster.with_notices(notice_handler(shared.clone())),
            topic_name: spec.topic.clone(),
            topic,
            retry_topic: format!("{}{group}", names::RETRY_PREFIX),
            group,
            member_id: assignor::member_id(&spec.client_id, &spec.topic),
            max_body,
            signal: Signal::default(),
            leases: Mutex::default(),
            awaited_locks: Mutex::default(),
            commit_order: CommitOrder::default(),
            progress: Progress::default(),
            logs: Logs::default(),
            group_start: GroupStartStore::default(),
            expects_no_lease: AtomicBool::new(false),
            rebalance: Notify::new(),
            closed: CancellationToken::new(),
            route: Mutex::default(),
            error: Mutex::default(),
        });
        Ok((shared, io))
    }

    /// Returns the last route, if there is one.
    pub(super) async fn route(&self) -> Result<Arc<Route>, EngineError> {
        let known = self.route.lock().clone();
        match known {
            Some(route) => Ok(route),
            None => self.refresh_route().await,
        }
    }

    pub(super) async fn refresh_route(&self) -> Result<Arc<Route>, EngineError> {
        let route = Arc::new(self.cluster.existing_route(&self.topic).await?);
        let mut known = self.route.lock();
        match known.as_ref() {
            Some(known) if route.queues.iter().zip(&known.queues).any(|(new, old)| new != old) => {
                let error =
                    failure(FailureKind::Fatal, "the topic's queues have changed their partition numbers");
                self.report(error.clone());
                Err(error)
            }
            _ => Ok(Arc::clone(known.insert(route))),
        }
    }

    /// Returns a partition's queue, and a connection to its broker: that of the lease, if there is one.
    pub(super) async fn locate(
        &self,
        partition: i32,
        lease: Option<&Lease>,
    ) -> Result<(TopicQueue, Broker), EngineError> {
        if let Some(lease) = lease {
            return Ok((lease.queue.clone(), lease.broker.clone()));
        }
        let known = self.route.lock().clone();
        let is_usable = |route: &Arc<Route>| {
            self.queue(route, partition).is_some_and(|it| route.listed.contains_key(&it.queue.broker))
        };
        let route = match known.filter(is_usable) {
            Some(route) => route,
            None => self.refresh_route().await?,
        };
        let missing = || failure(FailureKind::UnknownTopic, format!("partition {partition} does not exist"));
        let queue = self.queue(&route, partition).ok_or_else(missing)?;
        let broker = self.cluster.reader(&route, &queue.queue.broker).await?;
        Ok((queue, broker))
    }

    pub(super) fn queue(&self, route: &Route, partition: i32) -> Option<TopicQueue> {
        Some(match retry_queue::queue(route, partition) {
            Some(queue) => TopicQueue { topic: self.retry_topic.clone(), queue },
            None => TopicQueue { topic: self.topic.clone(), queue: route.queue(partition)?.clone() },
        })
    }

    pub(super) fn pull<'a>(&'a self, queue: &'a TopicQueue) -> Pull<'a> {
        Pull { group: &self.group, topic: &queue.topic, queue: queue.queue.id }
    }

    /// Takes over the leases that the membership task has acquired.
    pub(super) fn accept_leases(&self) -> Vec<Arc<Lease>> {
        let leases = self.leases.lock();
        leases
            .values()
            .filter(|it| it.stage() == Stage::Offered && it.is_valid() && it.accept())
            .cloned()
            .collect()
    }

    pub(super) fn expects_no_lease(&self) -> bool {
        self.expects_no_lease.load(SeqCst)
    }

    pub(super) fn set_expects_no_lease(&self, value: bool) {
        if self.expects_no_lease.swap(value, SeqCst) != value {
            self.signal.notify();
        }
    }

    pub(super) fn request_rebalance(&self) {
        self.rebalance.notify_one();
    }

    /// Passes an error to the next poll.
    pub(super) fn report(&self, error: EngineError) {
        let mut pending = self.error.lock();
        if pending.as_ref().is_none_or(|pending| !pending.kind.is_lasting())
            || error.kind == FailureKind::Fatal
        {
            *pending = Some(error);
        }
        self.signal.notify();
    }

    pub(super) fn take_error(&self) -> Result<(), EngineError> {
        self.error.lock().take().map_or(Ok(()), Err)
    }

    pub(super) fn close(&self) {
        self.closed.cancel();
    }

    /// Restarts a leased partition at the offset that an operator has set through the brokers.
    pub(super) fn reset(&self, lease: &Lease, offset: i64) {
        lease.reset_to(offset);
        self.request_rebalance();
        self.signal.notify();
    }

    fn handle_notice(&self, notice: &Frame) {
        #[derive(Deserialize)]
        #[serde(rename_all = "camelCase")]
        struct Reset {
            offset_table: BTreeMap<String, i64>,
        }
        match notice.code {
            request::MEMBERS_CHANGED => self.request_rebalance(),
            request::RESET_OFFSETS => match json::parse::<Reset>(&notice.body) {
                Ok(reset) => {
                    for (queue, offset) in reset.offset_table {
                        let queue = json::parse::<TopicQueue>(queue.as_bytes()).ok();
                        let lease =
                            self.leases.lock().values().find(|it| Some(&it.queue) == queue.as_ref()).cloned();
                        lease.inspect(|lease| self.reset(lease, offset));
                    }
                }
                Err(error) => self.report(error.into()),
            },
            _ => {}
        }
    }
}

fn notice_handler(shared: Weak<Shared>) -> NoticeHandler {
    Arc::new(move |notice| {
        if let Some(shared) = shared.upgrade() {
            shared.handle_notice(notice);
        }
    })
}

/// Tells the polling thread that there is something new.
#[derive(Default)]
pub(super) struct Signal {
    state: Mutex<(bool, Option<Waker>)>,
    changed: Condvar,
}

impl Signal {
    pub(super) fn set_waker(&self, waker: Waker) {
        self.state.lock().1 = Some(waker);
    }

    pub(super) fn notify(&self) {
        let mut state = self.state.lock();
        state.0 = true;
        state.1.iter().for_each(Waker::wake_by_ref);
        self.changed.notify_one();
    }

    pub(super) fn reset(&self) {
        self.state.lock().0 = false;
    }

    /// Returns whether there has been a notification since the last reset.
    pub(super) fn wait_until(&self, deadline: Instant) -> bool {
        let mut state = self.state.lock();
        self.changed.wait_while_until(&mut state, |state| !state.0, deadline);
        state.0
    }
}
