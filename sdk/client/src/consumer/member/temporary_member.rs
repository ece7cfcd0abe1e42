//! Makes a group rebalance.
//!
//! A member cannot do that with its own client. The coordinator starts no rebalance for a member that joins
//! again with the same subscription, unless it is the leader, nor for a static member that restarts.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    task::Waker,
    time::{Duration, Instant},
};

use tracing::warn;
use zms_core::text::escaped;

use super::start_offset_lookup::LookupClientFactory;
use crate::{
    engine::{AssignmentListener, ConsumerControl, EngineError, Membership, Start},
    util::background::{BackgroundQuery, ResultSender},
};

const JOIN_POLL: Duration = Duration::from_millis(100);

/// Joins the group with another client, and leaves it again. The query ends with that.
pub(super) fn start_rebalance(clients: &LookupClientFactory) -> Option<BackgroundQuery<()>> {
    let mut clients = clients.clone();
    clients.spec.membership = Membership::Group;
    clients.spec.properties.retain(|(name, _)| name != "group.instance.id");
    let (group, topic) = (clients.spec.group.clone(), clients.spec.topic.clone());
    BackgroundQuery::spawn("zms-rebalance", Waker::noop().clone(), 0, move |query| {
        if let Err(error) = join_and_leave(&clients, query) {
            warn!(%group, %topic, error, "cannot start a rebalance");
        }
    })
    .inspect_err(|error| warn!(error = %escaped(&error), "cannot start a thread for a rebalance"))
    .ok()
}

fn join_and_leave(clients: &LookupClientFactory, query: &ResultSender<()>) -> Result<(), String> {
    let listener = Arc::new(JoinListener::default());
    let mut client =
        clients.engine.open_consumer(&clients.spec, listener.clone()).map_err(|error| error.to_string())?;
    let mut failure: Option<EngineError> = None;
    while !listener.has_joined.load(Relaxed) && failure.is_none() && query.sleep_until(Instant::now()) {
        failure = client.poll(JOIN_POLL, 1, &mut Vec::new()).err().filter(|error| error.kind.is_lasting());
    }
    client.close();
    failure.map_or(Ok(()), |error| Err(error.to_string()))
}

/// Leaves its partitions paused, so the temporary member neither fetches nor commits.
#[derive(Default)]
struct JoinListener {
    has_joined: AtomicBool,
}

impl AssignmentListener for JoinListener {
    fn assigned(&self, _: &dyn ConsumerControl, _: &[i32]) -> Vec<(i32, Start)> {
        self.has_joined.store(true, Relaxed);
        Vec::new()
    }

    fn revoked(&self, _: &dyn ConsumerControl, _: &[i32], _: bool) {}
}
