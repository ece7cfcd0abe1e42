//! Configures and starts a subscription for the bindings.

use std::{future::pending, sync::Arc};

use tokio::sync::mpsc;

use super::{
    Subscriber, batch_size_of,
    startup::{runtime_of, start},
};
use crate::{
    config::ConfigError,
    consumer::{
        options::configured::apply_settings,
        status::error::{Fault, SubscribeError},
        subscription::Subscription,
        worker::{
            external::{External, ExternalWorker},
            lanes::BatchSize,
        },
    },
};

impl Subscriber {
    /// Applies settings with the names and values of the configuration file's `[consumer]` section.
    ///
    /// # Errors
    /// [`ConfigError`] lists every unknown name and invalid value.
    #[doc(hidden)]
    pub fn with_settings(mut self, settings: &[(String, String)]) -> Result<Self, ConfigError> {
        apply_settings(&mut self.options, settings)?;
        Ok(self)
    }

    /// Starts the subscription with workers that the caller drives. They take single messages, or batches of
    /// up to `max`. `start_worker` gets each new one, also later in a migration, and must not block.
    ///
    /// # Errors
    /// See [`handle`](Self::handle).
    #[doc(hidden)]
    pub async fn handle_external(
        mut self,
        max: Option<usize>,
        start_worker: impl Fn(ExternalWorker) + Send + Sync + 'static,
    ) -> Result<Subscription, SubscribeError> {
        let mut binding = self.pending.resolve(&mut self.options).await?;
        // A binding keeps its subscriptions itself. It drops a running one only if its start was cancelled.
        let _handle = binding.owner.take();
        let batch_size = max.map_or(Ok(BatchSize::One), |max| batch_size_of(&binding, max))?;
        let runtime = runtime_of(&binding)?;
        let group = binding.group.clone();
        let (losses, mut lost) = mpsc::channel(1);
        let runner = Arc::new(External { start_worker, losses });
        let subscription = start(binding, self.options.for_blocking(), batch_size, runner)?;
        runtime.spawn(subscription.stop_after(async move {
            let Some(reason) = lost.recv().await else { return pending().await };
            Fault::WorkerLost { group, reason }
        }));
        Ok(subscription)
    }
}
