//! A handle whose sends start without blocking.

use std::{
    path::PathBuf,
    pin::pin,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::SeqCst},
    },
    time::Duration,
};

use futures_util::{FutureExt, future::BoxFuture};
use tokio::sync::Notify;
use zms_sdk::{Message, Receipt, SendError, Zms, ZmsBuilder, testing::Sandbox};

use crate::{
    failure::{Failure, FailureKind},
    metrics,
    process::runtime,
};

/// Names and values as in `zms.toml`.
pub type Settings = Vec<(String, String)>;

/// The arguments of [`Client::connect`].
#[derive(Debug)]
pub struct ConnectOptions {
    /// The name that registrations add to the version.
    pub language: &'static str,
    /// The default instance name, unless that is the executable's.
    pub program: Option<String>,
    /// The configuration file.
    pub file: Option<PathBuf>,
    /// They override the file and the environment.
    pub settings: Settings,
    /// Replaces `ZooKeeper`.
    pub sandbox: Option<Arc<Sandbox>>,
}

/// The wait of a send for a route or for memory. Dropping it cancels the send unless that has begun.
pub type Admission = BoxFuture<'static, ()>;

/// A connected handle. Clones share it.
#[derive(Debug, Clone)]
pub struct Client {
    pub(crate) zms: Zms,
    sends: Arc<Sends>,
    /// Its clusters must outlive the handle.
    _sandbox: Option<Arc<Sandbox>>,
}

/// The sends that have no result yet.
#[derive(Debug, Default)]
struct Sends {
    count: AtomicUsize,
    none_left: Notify,
}

impl Client {
    /// Connects to the registry.
    ///
    /// # Errors
    /// Fails if a setting is invalid or the registry is unreachable.
    pub async fn connect(options: ConnectOptions) -> Result<Self, Failure> {
        let ConnectOptions { language, program, file, settings, sandbox } = options;
        metrics::install();
        let read = move || ZmsBuilder::for_binding(language, program.as_deref(), file.as_deref(), &settings);
        let mut builder = tokio::task::spawn_blocking(read).await.map_err(std::io::Error::from)??;
        if let Some(sandbox) = &sandbox {
            builder = builder.registry(sandbox.registry().connect().shared()).metrics_every(Duration::ZERO);
        }
        Ok(Self { zms: builder.connect().await?, sends: Arc::default(), _sandbox: sandbox })
    }

    /// Starts a send, and calls `done` exactly once. `room` is a wait that must succeed first. With
    /// `awaits_route`, the admission lasts until the topic has a route.
    ///
    /// Returns `None` if the message has its place in the send order. Otherwise the caller must await the
    /// admission before it sends a message that has to follow this one.
    pub fn send(
        &self,
        topic: &str,
        mut message: Message,
        room: Option<BoxFuture<'static, Result<(), Failure>>>,
        awaits_route: bool,
        done: impl FnOnce(Result<Receipt, Failure>) + Send + 'static,
    ) -> Option<Admission> {
        self.sends.count.fetch_add(1, SeqCst);
        let mut reply = Reply { done: Some(done), sends: Arc::clone(&self.sends) };
        if room.is_none() {
            reply = self.zms.stage_for_binding(topic, &mut message, reply, Reply::finish).err()?;
        }
        let _context = runtime().inspect_err(|failure| reply.send(Err(failure.clone()))).ok()?.enter();
        let (zms, topic) = (self.zms.clone(), topic.to_owned());
        let mut admission: Admission = Box::pin(async move {
            if let Some(room) = room
                && let Err(failure) = room.await
            {
                return reply.send(Err(failure));
            }
            let finish = move |result| reply.finish(result);
            if awaits_route {
                zms.send_when_routed(&topic, message, finish).await;
            } else {
                zms.send_with(&topic, message, finish).await;
            }
        });
        (&mut admission).now_or_never().is_none().then_some(admission)
    }

    /// Waits until no send is without its result.
    pub async fn flush(&self) {
        let none_left = pin!(self.sends.none_left.notified());
        if self.sends.count.load(SeqCst) > 0 {
            none_left.await;
        }
    }

    /// Returns the health report as JSON, with the additional keys `ready` and `alive`.
    pub fn health(&self) -> String {
        let health = self.zms.health();
        let mut report = serde_json::json!(health);
        report["ready"] = health.is_ready().into();
        report["alive"] = health.is_alive().into();
        report.to_string()
    }

    /// Stops the subscriptions, and waits for the results of all sends.
    ///
    /// # Errors
    /// Fails if messages or handlers were unfinished after `timeout`.
    pub async fn close(&self, timeout: Duration) -> Result<(), Failure> {
        Ok(self.zms.close(timeout).await?)
    }
}

/// Reports a send's result. A send that is dropped without one was never accepted.
struct Reply<F: FnOnce(Result<Receipt, Failure>)> {
    done: Option<F>,
    sends: Arc<Sends>,
}

impl<F: FnOnce(Result<Receipt, Failure>)> Reply<F> {
    fn finish(mut self, result: Result<Receipt, SendError>) {
        self.send(result.map_err(Failure::from));
    }

    fn send(&mut self, result: Result<Receipt, Failure>) {
        if let Some(done) = self.done.take() {
            done(result);
        }
    }
}

impl<F: FnOnce(Result<Receipt, Failure>)> Drop for Reply<F> {
    fn drop(&mut self) {
        if self.done.is_some() {
            self.send(Err(
                Failure::new(FailureKind::NotSent, "the send was cancelled; not sent").retryable_if(true)
            ));
        }
        if self.sends.count.fetch_sub(1, SeqCst) == 1 {
            self.sends.none_left.notify_waiters();
        }
    }
}
