//! Passes the calls of the callbacks for assignments and start offsets to the other language.

use std::{collections::HashMap, sync::Arc};

use futures_util::{FutureExt, future::BoxFuture};
use tokio::sync::{Mutex, OwnedMutexGuard, oneshot, watch};
use zms_sdk::{
    Subscriber,
    consumer::{AssignmentChange, AssignmentKind},
};
use zms_sdk_client::consumer::CallbackCall;

/// Starts a call in the other language, without blocking.
pub type StartCall = Arc<dyn Fn(AssignmentCall) + Send + Sync>;

type Offsets = Vec<(String, i64)>;

/// One call of either callback. Dropping it without [`finish`](Self::finish) is a failure.
#[derive(Debug)]
pub struct AssignmentCall {
    /// The callback's argument.
    pub change: AssignmentChange,
    asks_for_offsets: bool,
    offsets: Offsets,
    reply: oneshot::Sender<Result<Offsets, String>>,
    /// Its sender is dropped when the SDK stops waiting.
    awaited: watch::Receiver<()>,
    /// The SDK cannot interrupt a thread, so the next call for the topic and cluster waits for this one.
    _turn: OwnedMutexGuard<()>,
    /// Keeps a seek from this call off any later log.
    _running: Option<Arc<CallbackCall>>,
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

    /// Returns whether this is a call of the callback for start offsets.
    pub fn asks_for_offsets(&self) -> bool {
        self.asks_for_offsets
    }

    /// Adds the start offset of a log to the call's result.
    pub fn add_offset(&mut self, log_id: String, offset: i64) {
        self.offsets.push((log_id, offset));
    }

    /// Completes once the SDK no longer waits for the call.
    pub fn abandoned(&self) -> impl Future<Output = ()> + Send + use<> {
        let mut awaited = self.awaited.clone();
        async move { while awaited.changed().await.is_ok() {} }
    }

    /// Ends the call, with the reason if it has failed.
    pub fn finish(self, failure: Option<String>) {
        drop(self.reply.send(failure.map_or(Ok(self.offsets), Err)));
    }
}

/// Gives `subscriber` the callback that is called `name`, or returns `None` if there is no such callback.
pub(crate) fn install(subscriber: Subscriber, name: &str, start: StartCall) -> Option<Subscriber> {
    match name {
        "on_assignment" => {
            let mut call = callback(start, false);
            Some(subscriber.on_assignment(move |change| call(change).map(|result| result.map(drop))))
        }
        "start_offsets" => Some(subscriber.start_offsets(callback(start, true))),
        _ => None,
    }
}

fn callback(
    start: StartCall,
    asks_for_offsets: bool,
) -> impl FnMut(AssignmentChange) -> BoxFuture<'static, Result<Offsets, String>> + Send {
    let mut turns: HashMap<_, Arc<Mutex<()>>> = HashMap::new();
    move |change| {
        let turn = Arc::clone(turns.entry((change.cluster.clone(), change.topic.clone())).or_default());
        let start = Arc::clone(&start);
        async move {
            let (reply, result) = oneshot::channel();
            let (_waiting, awaited) = watch::channel(());
            let turn = turn.lock_owned().await;
            start(AssignmentCall {
                change,
                asks_for_offsets,
                offsets: Vec::new(),
                reply,
                awaited,
                _turn: turn,
                _running: CallbackCall::current(),
            });
            result.await.unwrap_or_else(|_| Err("it has not run to its end".to_owned()))
        }
        .boxed()
    }
}
