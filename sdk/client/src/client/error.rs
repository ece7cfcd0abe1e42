//! Errors of connecting and closing a handle.

use std::time::Duration;

use zms_core::text::plural;

use crate::{config::ConfigError, producer::ProducerConfigError, registry::port::RegistryError};

/// An error from [`Zms::connect`](super::Zms::connect).
#[derive(thiserror::Error)]
#[non_exhaustive]
pub enum ConnectError {
    /// No registry is configured.
    #[error(
        "no registry is configured: set ZMS_ZK, `connect` in the file's [zookeeper] section, or `zookeeper(\"host:2181\")` \
         on the builder; to use one Kafka cluster without a registry, set ZMS_KAFKA or `kafka` instead"
    )]
    NoRegistry,
    /// The configuration file or the environment has invalid settings.
    #[error("{0}")]
    Config(ConfigError),
    /// The registry is unavailable and there is no snapshot on disk. Check the address and that `ZooKeeper` is running. A
    /// retry may succeed.
    #[error("cannot connect to the registry: {0}")]
    Registry(RegistryError),
    /// The producer settings are inconsistent.
    #[error("producer settings: {0}")]
    Producer(ProducerConfigError),
}

crate::util::error::debug_as_display!(ConnectError);

// `#[from]` would also make each cause the `source`, and a report of the whole chain would then print it twice.
impl From<ConfigError> for ConnectError {
    fn from(cause: ConfigError) -> Self {
        Self::Config(cause)
    }
}

impl From<RegistryError> for ConnectError {
    fn from(cause: RegistryError) -> Self {
        Self::Registry(cause)
    }
}

impl From<ProducerConfigError> for ConnectError {
    fn from(cause: ProducerConfigError) -> Self {
        Self::Producer(cause)
    }
}

/// [`Zms::close`](super::Zms::close) has ended with undelivered messages or running handlers.
#[derive(Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error(
    "the close ended with {} undelivered or unconfirmed, and {} \
     still stopping (its limit was {limit:?}); the result of each send has its cause",
    plural(.undelivered, "message"),
    plural(.subscriptions, "subscription")
)]
pub struct CloseError {
    /// The timeout passed to `close`.
    pub limit: Duration,
    /// The number of sends that failed during the close, or that still have no result.
    pub undelivered: usize,
    /// The number of subscriptions whose handlers were still running. Their messages will be redelivered.
    pub subscriptions: usize,
}

crate::util::error::debug_as_display!(CloseError);

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{consumer::SubscribeError, routing::ResolveError};

    #[test]
    fn a_report_of_the_whole_chain_prints_a_cause_once() {
        let unresolved =
            crate::SendError::unresolved("orders", ResolveError::Closed, crate::Message::default());
        for error in [anyhow::Error::new(ConnectError::from(RegistryError::Closed)), unresolved.into()] {
            assert_eq!(format!("{error:#}").matches("handle is closed").count(), 1, "{error:#}");
        }
    }

    #[test]
    fn an_error_returned_from_main_names_the_fix() {
        let unknown = ResolveError::UnknownGroup { group: "billing".to_owned(), waited: Duration::ZERO };
        let error: Box<dyn std::error::Error> = SubscribeError::from(unknown).into();
        let shown = format!("{error:?}");
        assert!(shown.contains("add it with `zmsctl group add billing --topic <topic>`"), "{shown}");
    }
}
