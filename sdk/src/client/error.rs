//! Why a handle did not come to be, or did not end as asked.

use std::time::Duration;

use crate::{config::ConfigError, producer::ProducerConfigError, registry::port::RegistryError};

/// Why [`Zms::connect`](super::Zms::connect) failed.
#[derive(thiserror::Error)]
#[non_exhaustive]
pub enum ConnectError {
    /// No registry was named.
    #[error(
        "no registry given: set ZMS_ZK, `connect` in the file's section [zookeeper], or `zookeeper(\"host:2181\")` on the builder"
    )]
    NoRegistry,
    /// The configuration file or the environment has settings that are wrong.
    #[error("{0}")]
    Config(#[from] ConfigError),
    /// The registry cannot be used, and no snapshot of it stands on disk. Check the address, and that `ZooKeeper`
    /// runs; retrying may help.
    #[error("cannot connect to the registry: {0}")]
    Registry(#[from] RegistryError),
    /// Producer settings do not fit one another.
    #[error("producer settings: {0}")]
    Producer(#[from] ProducerConfigError),
}

crate::util::error::debug_as_display!(ConnectError);

/// What a [`Zms::close`](super::Zms::close) had to give up at its deadline.
#[derive(Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error(
    "not closed cleanly within {limit:?}: {undelivered} messages given up, {subscriptions} subscriptions still ending"
)]
pub struct CloseError {
    /// The deadline given.
    pub limit: Duration,
    /// Messages whose senders got an error.
    pub undelivered: usize,
    /// Subscriptions with handlers still running; their messages are handled again.
    pub subscriptions: usize,
}

crate::util::error::debug_as_display!(CloseError);

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{consumer::SubscribeError, routing::ResolveError};

    #[test]
    fn an_error_returned_from_main_names_the_fix() {
        let unknown = ResolveError::UnknownGroup { group: "billing".to_owned(), waited: Duration::ZERO };
        let error: Box<dyn std::error::Error> = SubscribeError::from(unknown).into();
        let shown = format!("{error:?}");
        assert!(shown.contains("add it with `zmsctl group add billing --topic <topic>`"), "{shown}");
    }
}
