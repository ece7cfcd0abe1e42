//! The callbacks for assignments and start offsets, and the changes that they receive.

use std::{
    collections::HashMap,
    fmt::Display,
    panic::AssertUnwindSafe,
    sync::Arc,
    time::{Duration, Instant},
};

use crossbeam_channel::{Receiver, RecvTimeoutError, bounded};
use futures_util::{FutureExt, future::BoxFuture};
use tokio::{runtime::Handle, sync::Mutex, task::AbortHandle};
use zms_core::metadata::name::{ClusterName, TopicName};

use super::{
    delivery::Origin,
    error_chain,
    log_id::TopicCopy,
    outcome::{IntoOutcome, Outcome},
    running_calls::{Call, RunningCalls},
};
use crate::util::panic::panic_message;

/// A change of the partitions that a subscription handles. See [`Subscriber::on_assignment`](crate::Subscriber::on_assignment).
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct AssignmentChange {
    /// Whether the partitions were assigned, revoked or lost.
    pub kind: AssignmentKind,
    /// The cluster. In a migration, a subscription can have the same partition number on two clusters.
    pub cluster: ClusterName,
    /// The topic.
    pub topic: TopicName,
    /// The affected partitions, in ascending order. Never empty.
    pub partitions: Vec<i32>,
    /// The [log id](crate::Delivery::log_id) of each of `partitions`, in the same order.
    pub log_ids: Vec<String>,
}

impl AssignmentChange {
    pub(crate) fn new(kind: AssignmentKind, origin: &Origin, copy: &TopicCopy, partitions: Vec<i32>) -> Self {
        let log_ids = partitions.iter().map(|partition| copy.log_id(*partition)).collect();
        Self { kind, cluster: origin.cluster.clone(), topic: origin.topic.clone(), partitions, log_ids }
    }
}

/// The kind of an [`AssignmentChange`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AssignmentKind {
    /// The subscription starts to handle the partitions once the callback has succeeded. Load their state.
    Assigned,
    /// The partitions' handlers have finished, or were cancelled at [`drain_limit`](crate::Subscriber::drain_limit).
    /// The final commit and the next owner wait for the callback. Flush their state.
    Revoked,
    /// Another member may own the partitions already, and handlers may still be running. Discard their state.
    ///
    /// This happens when the group evicts the member or its client fails, and in place of `Revoked` if the callback has not
    /// succeeded for `Assigned`.
    Lost,
}

/// The start offsets by log id, of which the assignment callback returns none, or the reason of a failure.
pub(crate) type CallResult = Result<HashMap<String, i64>, String>;

type Function = dyn FnMut(AssignmentChange) -> BoxFuture<'static, CallResult> + Send;

/// A call of a callback. It counts as running while a reference to it exists.
#[derive(Debug)]
pub struct CallbackCall {
    /// The client whose partitions the callback has been told of.
    origin: Arc<Origin>,
    change: AssignmentChange,
}

impl CallbackCall {
    /// Returns the call that the current task runs. A binding keeps it until its own thread has returned.
    pub fn current() -> Option<Arc<Self>> {
        CALL.try_with(Arc::clone).ok()
    }
}

impl Call for CallbackCall {
    fn is_of_other_log(&self, partition: i32, log_id: &str) -> bool {
        self.change
            .partitions
            .iter()
            .zip(&self.change.log_ids)
            .any(|(own, id)| *own == partition && id != log_id)
    }
}

tokio::task_local! {
    static CALL: Arc<CallbackCall>;
}

/// Returns the client that has called the current task, if that task runs a callback.
pub(crate) fn calling_client() -> Option<Arc<Origin>> {
    CallbackCall::current().map(|call| Arc::clone(&call.origin))
}

/// The application's callback.
#[derive(Clone)]
pub(crate) struct AssignmentCallback {
    /// Shared by all clients of a subscription, and locked only to create a call's future.
    function: Arc<Mutex<Box<Function>>>,
    /// Locked during a call, so that a client's next call starts only after a cancelled one was dropped.
    running: Arc<Mutex<()>>,
}

impl AssignmentCallback {
    pub(crate) fn new<F, O>(mut callback: impl FnMut(AssignmentChange) -> F + Send + 'static) -> Self
    where
        F: Future<Output = O> + Send + 'static,
        O: IntoOutcome + 'static,
    {
        let to_result = |output: O| match output.into_outcome() {
            (Outcome::Done, _) => Ok(HashMap::new()),
            (outcome, reason) => Err(reason.unwrap_or_else(|| format!("it returned {outcome:?}"))),
        };
        Self::of(Box::new(move |change| callback(change).map(to_result).boxed()))
    }

    pub(crate) fn for_start_offsets<F, O, E>(
        mut callback: impl FnMut(AssignmentChange) -> F + Send + 'static,
    ) -> Self
    where
        F: Future<Output = Result<O, E>> + Send + 'static,
        O: IntoIterator<Item = (String, i64)> + 'static,
        E: Display + 'static,
    {
        let to_result =
            |output: Result<O, E>| output.map(HashMap::from_iter).map_err(|it| error_chain::describe(&it));
        Self::of(Box::new(move |change| callback(change).map(to_result).boxed()))
    }

    fn of(function: Box<Function>) -> Self {
        Self { function: Arc::new(Mutex::new(function)), running: Arc::default() }
    }

    /// Returns the callback for one client. Its calls do not wait for those of other clients.
    pub(crate) fn for_client(&self) -> Self {
        Self { function: Arc::clone(&self.function), running: Arc::default() }
    }

    /// Starts a call as a task of `runtime`.
    pub(crate) fn spawn(
        &self,
        runtime: &Handle,
        origin: &Arc<Origin>,
        calls: &RunningCalls,
        change: AssignmentChange,
    ) -> CallbackTask {
        let (sender, result) = bounded(1);
        let Self { function, running } = self.clone();
        let current = Arc::new(CallbackCall { origin: Arc::clone(origin), change: change.clone() });
        calls.add(&current);
        let task = runtime.spawn(async move {
            let _running = running.lock().await;
            let call = async {
                let future = function.lock().await(change);
                future.await
            };
            let caught = AssertUnwindSafe(CALL.scope(current, call)).catch_unwind().await;
            // The poll thread may have stopped waiting.
            let _ = sender
                .send(caught.unwrap_or_else(|panic| Err(format!("it panicked: {}", panic_message(panic)))));
        });
        CallbackTask { result, task: task.abort_handle(), started: Instant::now() }
    }
}

/// One call of the callback. Dropping it cancels the call.
pub(crate) struct CallbackTask {
    result: Receiver<CallResult>,
    task: AbortHandle,
    pub(crate) started: Instant,
}

impl CallbackTask {
    /// Blocks until the call ends, and returns its result. Returns `None` after `timeout`.
    pub(crate) fn wait(&self, timeout: Duration) -> Option<CallResult> {
        match self.result.recv_timeout(timeout) {
            Ok(result) => Some(result),
            Err(RecvTimeoutError::Timeout) => None,
            Err(RecvTimeoutError::Disconnected) => Some(Err("its runtime has shut down".to_owned())),
        }
    }

    /// Like [`wait`](Self::wait), and cancels the call after `timeout`.
    pub(crate) fn finish(self, timeout: Duration) -> CallResult {
        self.wait(timeout)
            .unwrap_or_else(|| Err(format!("it was cancelled after {:.1?}", self.started.elapsed())))
    }
}

impl Drop for CallbackTask {
    fn drop(&mut self) {
        self.task.abort();
    }
}
