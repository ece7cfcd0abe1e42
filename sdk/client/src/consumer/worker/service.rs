//! Calls a `tower::Service` as the handler.

use std::{
    error::Error,
    future::{pending, poll_fn},
    panic::AssertUnwindSafe,
};

use futures_util::FutureExt;
use tokio::sync::{Mutex, MutexGuard, oneshot};
use tower_service::Service;

use super::{
    handlers::{AsyncHandler, call_async},
    run::WorkerRun,
};
use crate::{
    consumer::handler::{
        delivery::Delivery,
        error_chain::describe,
        outcome::{IntoOutcome, Outcome},
    },
    util::panic::panic_message,
};

type BoxError = Box<dyn Error + Send + Sync>;

/// A service that all workers share. A worker locks it from `poll_ready` to `call`, but not while it awaits the response.
/// The service is never cloned, so layers that keep their state in the value, such as a rate limit, apply to the whole
/// subscription.
pub(crate) struct SharedService<S>(Mutex<State<S>>);

struct State<S> {
    service: S,
    /// Reports the failure of `poll_ready`. `None` afterwards, when the service must not be used again.
    failure: Option<oneshot::Sender<String>>,
}

impl<S: Service<Delivery, Error: Into<BoxError> + 'static>> SharedService<S> {
    /// Also returns a receiver for the reason why the service has failed.
    pub(crate) fn new(service: S) -> (Self, oneshot::Receiver<String>) {
        let (failure, failed) = oneshot::channel();
        (Self(Mutex::new(State { service, failure: Some(failure) })), failed)
    }

    /// Waits until the service accepts a call. Never completes if it has failed.
    async fn ready(&self) -> MutexGuard<'_, State<S>> {
        let mut state = self.0.lock().await;
        if state.failure.is_some() {
            let ready = poll_fn(|cx| {
                state.service.poll_ready(cx).map_err(|error| describe::<BoxError>(&error.into()))
            });
            let reason = match AssertUnwindSafe(ready).catch_unwind().await {
                Ok(Ok(())) => return state,
                Ok(Err(reason)) => reason,
                Err(panic) => format!("panicked: {}", panic_message(panic)),
            };
            // Nothing receives the reason if the subscription is stopping already.
            drop(state.failure.take().map(|failure| failure.send(reason)));
        }
        drop(state);
        pending().await
    }
}

impl<S> AsyncHandler for SharedService<S>
where
    S: Service<Delivery, Response: IntoOutcome + 'static, Error: Into<BoxError> + 'static, Future: Send>,
    S: Send + 'static,
{
    async fn handle(&self, run: &mut WorkerRun) {
        while let Some(delivery) = run.next() {
            let ready = tokio::select! {
                biased;
                state = self.ready() => Some(state),
                () = delivery.cancelled() => None,
            };
            match ready {
                // The service can take any time to become ready.
                Some(_) if run.retract_if_paused() => return,
                Some(mut state) => call_async(run, delivery, move |it| state.service.call(it)).await,
                // The run ignores this result, because the signal was seen.
                None => run.end(Ok((Outcome::Retry, None))),
            }
        }
    }
}
