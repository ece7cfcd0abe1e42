//! Runs a service until a signal or a failure, and then shuts it down in order.

use std::{
    convert::Infallible,
    error::Error,
    io,
    pin::{Pin, pin},
    task::{Context, Poll},
    time::Duration,
};

use futures_util::future::join_all;
use tokio::{sync::oneshot, time::Instant};
use tracing::{error, info};
use zms_core::{metadata::name::GroupName, text::escaped};

use super::{error::CloseError, handle::Zms};
use crate::{
    consumer::{Fault, SubscriptionControl},
    util::timeout::bounded,
};

/// The reason why a service did not end cleanly. The handle is closed regardless.
#[derive(thiserror::Error)]
#[non_exhaustive]
pub enum RunError {
    /// The signal handlers cannot be installed.
    #[error("cannot listen for signals: {0}")]
    Signal(#[source] io::Error),
    /// A subscription ended with a fault.
    #[error(transparent)]
    Subscription(Fault),
    /// The server returned an error.
    #[error("the server failed: {0}")]
    Server(#[source] Box<dyn Error + Send + Sync>),
    /// The server did not stop in time.
    #[error("the server did not stop within {limit:?}; requests in progress may have failed")]
    ServerTimeout {
        /// The server's share of the timeout.
        limit: Duration,
    },
    /// Messages or handlers were outstanding at the deadline.
    #[error(transparent)]
    Close(CloseError),
    /// A subscription's final commit failed, or was skipped because its assignment callback failed. This includes partitions
    /// that were revoked or lost during the shutdown.
    #[error(
        "group {group}: the final offsets were not committed; messages handled since the previous commit will be redelivered"
    )]
    Uncommitted {
        /// The group.
        group: GroupName,
    },
}

crate::util::error::debug_as_display!(RunError);

/// A future that completes when the server of [`Zms::serve_until_signal`] should stop.
#[derive(Debug)]
#[must_use = "the server must stop when this future completes"]
pub struct ShutdownSignal(oneshot::Receiver<Infallible>);

impl Future for ShutdownSignal {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<()> {
        if self.0.is_terminated() { Poll::Ready(()) } else { Pin::new(&mut self.0).poll(context).map(drop) }
    }
}

impl Zms {
    /// Waits for SIGINT or SIGTERM, and then [closes](Self::close) the handle within `timeout`. Needs the feature `signal`.
    ///
    /// It also stops waiting when one of the handle's subscriptions ends with a [`Fault`], or when another task closes the
    /// handle. Return the result from `main`, so that the process exits with 0 only after a clean shutdown.
    ///
    /// From the first poll on, these signals no longer kill the process. On other systems than Unix, only Ctrl-C is handled.
    ///
    /// ```no_run
    /// # use std::time::Duration;
    /// # use zms_sdk::{Delivery, Zms};
    /// # async fn service() -> Result<(), Box<dyn std::error::Error>> {
    /// let zms = Zms::connect("zk1:2181").await?;
    /// zms.subscribe("billing").handle(|order: Delivery| async move { println!("{order:?}") }).await?;
    /// zms.run_until_signal(Duration::from_secs(20)).await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// The first failure. Any later ones are logged.
    ///
    /// # Panics
    /// If the runtime's I/O driver is not enabled. `#[tokio::main]` enables it.
    pub async fn run_until_signal(&self, timeout: Duration) -> Result<(), RunError> {
        self.serve_until_signal(timeout, async |shutdown| {
            shutdown.await;
            Ok::<(), Infallible>(())
        })
        .await
    }

    /// Like [`run_until_signal`](Self::run_until_signal), and runs a server that uses the handle.
    ///
    /// `server` gets a future that completes when it should stop. It then has half of `timeout` to finish its requests, which
    /// can still send. The handle closes afterwards, in the remaining time. It also closes if the server ends by itself.
    ///
    /// With axum, pass `|shutdown| axum::serve(listener, app).with_graceful_shutdown(shutdown)`.
    ///
    /// # Errors
    /// The first failure. Any later ones are logged.
    ///
    /// # Panics
    /// If the runtime's I/O driver is not enabled. `#[tokio::main]` enables it.
    pub async fn serve_until_signal<S, E>(
        &self,
        timeout: Duration,
        server: impl FnOnce(ShutdownSignal) -> S,
    ) -> Result<(), RunError>
    where
        S: IntoFuture<Output = Result<(), E>>,
        E: Into<Box<dyn Error + Send + Sync>>,
    {
        let timeout = bounded(timeout);
        let signal = match signal() {
            Ok(signal) => signal,
            Err(error) => {
                return first_failure([
                    Err(RunError::Signal(error)),
                    self.close(timeout).await.map_err(RunError::Close),
                ]);
            }
        };
        let subscriptions = &self.inner.subscriptions;
        let (stop, stopped) = oneshot::channel();
        let server = server(ShutdownSignal(stopped)).into_future();
        let mut server = pin!(async { server.await.map_err(|error| RunError::Server(error.into())) });
        let (cause, ended) = tokio::select! {
            name = signal => (name, None),
            () = subscriptions.failed_or_closed() => ("a subscription has failed or the handle is closed", None),
            result = &mut server => ("the server has ended", Some(result)),
        };
        info!(cause, "shutting down");
        let (deadline, limit) = (Instant::now() + timeout, timeout / 2);
        // Before the server stops, because that may end a subscription.
        let running = subscriptions.running();
        let final_commits: Vec<_> = running.iter().cloned().map(FinalCommit::watch).collect();
        let earlier_fault = subscriptions
            .faults()
            .into_iter()
            .chain(running.iter().filter_map(SubscriptionControl::fault))
            .next();

        drop(stop);
        let result = match ended {
            Some(result) => result,
            None => {
                tokio::time::timeout(limit, server).await.unwrap_or(Err(RunError::ServerTimeout { limit }))
            }
        };
        let left = || deadline.saturating_duration_since(Instant::now());
        let mut closed = self.close(left()).await;
        if closed.is_ok() {
            // `close` does not know the subscriptions that have ended while the server was stopping.
            let ended = join_all(running.iter().map(|subscription| subscription.shutdown(left()))).await;
            let unfinished = ended.into_iter().filter(Result::is_err).count();
            if unfinished > 0 {
                closed = Err(CloseError { limit: timeout, undelivered: 0, subscriptions: unfinished });
            }
        }
        // A server that stops may drop its streams.
        let is_failure = |fault: &Fault| !matches!(fault, Fault::StreamDropped { .. });
        let fault = earlier_fault.or_else(|| subscriptions.faults().into_iter().find(is_failure));
        let fault = fault.map_or(Ok(()), |fault| Err(RunError::Subscription(fault)));
        let results = [fault, result, closed.map_err(RunError::Close)];
        first_failure(results.into_iter().chain(final_commits.iter().map(FinalCommit::result)))
    }
}

/// Detects that a subscription fails to commit while it shuts down.
struct FinalCommit {
    subscription: SubscriptionControl,
    earlier_failures: u64,
}

impl FinalCommit {
    fn watch(subscription: SubscriptionControl) -> Self {
        Self { earlier_failures: subscription.failed_final_commits(), subscription }
    }

    fn result(&self) -> Result<(), RunError> {
        if self.subscription.failed_final_commits() == self.earlier_failures {
            return Ok(());
        }
        Err(RunError::Uncommitted { group: self.subscription.group().clone() })
    }
}

/// Returns the first error, and logs the others.
fn first_failure(results: impl IntoIterator<Item = Result<(), RunError>>) -> Result<(), RunError> {
    let mut errors = results.into_iter().filter_map(Result::err);
    let first = errors.next();
    for error in errors {
        error!(error = %escaped(&error), "another failure during the shutdown");
    }
    first.map_or(Ok(()), Err)
}

/// Installs the signal handlers. The future returns the name of the first signal.
#[cfg(unix)]
fn signal() -> io::Result<impl Future<Output = &'static str>> {
    use tokio::signal::unix::{SignalKind, signal};

    let (mut interrupt, mut terminate) = (signal(SignalKind::interrupt())?, signal(SignalKind::terminate())?);
    Ok(async move {
        tokio::select! {
            _ = interrupt.recv() => "SIGINT",
            _ = terminate.recv() => "SIGTERM",
        }
    })
}

#[cfg(windows)]
fn signal() -> io::Result<impl Future<Output = &'static str>> {
    let mut ctrl_c = tokio::signal::windows::ctrl_c()?;
    Ok(async move {
        ctrl_c.recv().await;
        "Ctrl-C"
    })
}
