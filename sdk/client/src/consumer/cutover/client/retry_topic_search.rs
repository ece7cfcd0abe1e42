//! Keeps the reader of a retry topic back until the brokers have said that the topic exists.
//!
//! Without a registry, only the brokers know whether a group has a retry topic, which may hold retries even if
//! the policy stores none. A subscription also starts while they are unreachable.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use tracing::{debug, warn};
use zms_core::{
    metadata::{ClusterSpec, name::TopicName},
    routing::route::GroupRoute,
    text::escaped,
};

use super::ClientDriver;
use crate::{
    consumer::partition::timer::Timer,
    engine::{Engine, FailureKind, admin_spec::admin_spec},
    util::background::BackgroundQuery,
};

const TIMEOUT: Duration = Duration::from_secs(5);

impl ClientDriver {
    /// Returns `true` if the client would read a retry topic that is not known to exist. Does not block.
    pub(super) fn awaits_retry_topic(&mut self, route: &GroupRoute) -> bool {
        let Some((group, store)) = self.options.retries_of.as_ref().zip(self.context.retries.as_ref()) else {
            return false;
        };
        if store.exists.get().is_none() && self.retry_topic_search.is_none() {
            let (engine, store, own) =
                (Arc::clone(&self.engine), Arc::clone(store), group.borrow().topic.clone());
            let cluster = admin_spec(&route.cluster, &self.options.properties);
            let waker = self.context.shared.wakeup.waker();
            let search = BackgroundQuery::spawn("zms-retry-topic", waker, 0, move |query| {
                let mut retry = Timer::new(Instant::now());
                while store.exists.get().is_none() && query.sleep_until(retry.due()) {
                    match look_up(&*engine, &cluster, &own, &store.topic) {
                        Ok(exists) => _ = store.exists.set(exists),
                        Err(error) => {
                            debug!(topic = %store.topic, error, "cannot check whether the topic exists");
                        }
                    }
                    retry.fail(Instant::now());
                }
            });
            self.retry_topic_search = search
                .inspect_err(|error| {
                    warn!(error = %escaped(&error),
                    "cannot start a thread to look for the retry topic");
                })
                .ok();
        }
        store.exists.get() != Some(&true)
    }
}

/// Blocks. A topic that the service may not describe counts as absent, because it could not read that either.
fn look_up(
    engine: &dyn Engine,
    cluster: &ClusterSpec,
    own: &TopicName,
    retries: &TopicName,
) -> Result<bool, String> {
    let admin = engine.open_admin(cluster).map_err(|error| error.to_string())?;
    // A failed login is a denial too, but would also concern the group's own topic.
    admin.topic(own, TIMEOUT).map_err(|error| error.reason)?;
    match admin.topic(retries, TIMEOUT) {
        Err(error) if error.kind != FailureKind::Denied => Err(error.reason),
        described => Ok(described.is_ok_and(|info| info.is_some())),
    }
}
