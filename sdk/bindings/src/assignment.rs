//! Passes the calls of the assignment callback to the other language.

use std::{collections::HashMap, sync::Arc};

use futures_util::{FutureExt, future::BoxFuture};
use tokio::sync::{Mutex, OwnedMutexGuard, oneshot, watch};
use zms_sdk::consumer::{AssignmentChange, AssignmentKind};

/// Starts a call in the other language, without blocking.
pub type StartCall = Arc<dyn Fn(AssignmentCall) + Send + Sync>;

/// One call of the application's callback. Dropping it without [`finish`](Self::finish) is a failure.
#[derive(Debug)]
pub struct AssignmentCall {
    /// The callback's argument.
    pub change: AssignmentChange,
    reply: oneshot::Sender<Result<(), String>>,
    /// Its sender is dropped when the SDK stops waiting.
    awaited: watch::Receiver<()>,
    /// The SDK cannot interrupt a thread, so the next call for the topic and cluster waits for this one.
    _turn: OwnedMutexGuard<()>,
}

impl AssignmentCall {
    /// Returns `assigned`, `revoked` or `lost`.
    pub fn kind(&self) -> &'static str {
        match self.change.kind {
            AssignmentKind::Assigned => "assigned",
            AssignmentKind::Revoked => "revoked",
            AssignmentKind::Lost => "lost",
        }
    }

    /// Completes once the SDK no longer waits for the call.
    pub fn abandoned(&self) -> impl Future<Output = ()> + Send + use<> {
        let mut awaited = self.awaited.clone();
        async move { while awaited.changed().await.is_ok() {} }
    }

    /// Ends the call, with the reason if it has failed.
    pub fn finish(self, failure: Option<String>) {
        drop(self.reply.send(failure.map_or(Ok(()), Err)));
    }
}

/// Returns a callback for [`Subscriber::on_assignment`](zms_sdk::Subscriber::on_assignment).
pub(crate) fn callback(
    start: StartCall,
) -> impl FnMut(AssignmentChange) -> BoxFuture<'static, Result<(), String>> + Send {
    let mut turns: HashMap<_, Arc<Mutex<()>>> = HashMap::new();
    move |change| {
        let turn = Arc::clone(turns.entry((change.cluster.clone(), change.topic.clone())).or_default());
        let start = Arc::clone(&start);
        async move {
            let (reply, result) = oneshot::channel();
            let (_waiting, awaited) = watch::channel(());
            let turn = turn.lock_owned().await;
            start(AssignmentCall { change, reply, awaited, _turn: turn });
            result.await.unwrap_or_else(|_| Err("it has not run to its end".to_owned()))
        }
        .boxed()
    }
}
