//! Starts a subscription with a `tower::Service`.

use std::{error::Error, future::pending, sync::Arc};

use tower_service::Service;

use super::{
    Subscriber,
    startup::{runtime_of, start},
};
use crate::consumer::{
    handler::{delivery::Delivery, outcome::IntoOutcome},
    status::error::{Fault, SubscribeError},
    subscription::Subscription,
    worker::{lanes::BatchSize, runner::Tasks, service::SharedService},
};

impl Subscriber {
    /// Like [`handle`](Self::handle), with a `tower::Service` as the handler. Needs the feature `tower`.
    ///
    /// All workers share the one service, which need not be `Clone`. Each waits for `poll_ready` before its call. That
    /// wait does not count towards the [`timeout`](Self::timeout), and ends at a shutdown or revocation.
    ///
    /// The error of a call is a failed attempt. An error from `poll_ready` means that the service cannot be used any
    /// more, and ends the subscription with [`Fault::Service`].
    ///
    /// ```no_run
    /// # async fn bill(_: zms_sdk::Delivery) -> Result<(), tower::BoxError> { Ok(()) }
    /// # async fn subscribe(zms: &zms_sdk::Zms) -> Result<zms_sdk::Subscription, zms_sdk::SubscribeError> {
    /// let timeout = std::time::Duration::from_secs(5);
    /// let layers = tower::ServiceBuilder::new().concurrency_limit(8).timeout(timeout);
    /// zms.subscribe("billing").handle_service(layers.service_fn(bill)).await
    /// # }
    /// ```
    ///
    /// # Errors
    /// See [`handle`](Self::handle).
    pub async fn handle_service<S>(mut self, service: S) -> Result<Subscription, SubscribeError>
    where
        S: Service<Delivery> + Send + 'static,
        S::Response: IntoOutcome + 'static,
        S::Error: Into<Box<dyn Error + Send + Sync>> + 'static,
        S::Future: Send,
    {
        let binding = self.pending.resolve(&mut self.options).await?;
        let (runtime, group) = (runtime_of(&binding)?, binding.group.clone());
        let (service, failed) = SharedService::new(service);
        let runner = Tasks { runtime: runtime.clone(), handler: Arc::new(service) };
        let subscription = start(binding, self.options, BatchSize::One, Arc::new(runner))?;
        subscription.stop_with(&runtime);
        runtime.spawn(subscription.stop_after(async {
            let Ok(reason) = failed.await else { return pending().await };
            Fault::Service { group, reason }
        }));
        Ok(subscription)
    }
}
