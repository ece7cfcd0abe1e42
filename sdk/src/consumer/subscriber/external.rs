//! Configures and starts a subscription for the bindings.

use std::sync::Arc;

use super::{Subscriber, batch_size_of, startup::start};
use crate::{
    config::ConfigError,
    consumer::{
        options::configured::apply_settings,
        status::error::SubscribeError,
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
        let binding = self.pending.resolve(&mut self.options).await?;
        let batch_size = max.map_or(Ok(BatchSize::One), |max| batch_size_of(&binding, max))?;
        start(binding, self.options.for_blocking(), batch_size, Arc::new(External(start_worker)))
    }
}
