//! Closes clients in the background.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use crossbeam_channel::{Receiver, TryRecvError, bounded};
use tracing::warn;

use super::Member;
use crate::{consumer::worker::pool::Pool, util::thread::spawn_detached};

/// How long a replacement client waits for its predecessor to close before it joins. Until the old member has left, the
/// two would share the partitions.
pub(crate) const REJOIN_TIMEOUT: Duration = Duration::from_secs(5);
/// How long anything waits for a client that cannot reach a broker. Its coordinator may be on another broker,
/// and leaving the group then takes one request. If the cluster is dead, closing takes many seconds.
const CUT_OFF_TIMEOUT: Duration = Duration::from_millis(500);

/// Clients that are closing, each on its own thread.
#[derive(Default)]
pub(crate) struct ClosingClients(Vec<ClosingClient>);

struct ClosingClient {
    /// Nothing is ever sent. The channel disconnects when the client has closed.
    ended: Receiver<()>,
    /// Set if the client is expected to take long, so that waiting beyond this time would gain nothing.
    awaited_until: Option<Instant>,
}

/// What a closing client does about calls that have not ended at their cancellation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum StuckCalls {
    /// It lets go of their partitions, because it has lost them or has waited as long as it may.
    Release,
    /// It keeps their partitions until they end, for up to the drain limit. A shutdown cannot wait that long,
    /// but the process may live on after it.
    Await,
}

impl ClosingClients {
    /// No new client is created while this many are closing.
    const MAX_CLOSING: usize = 4;

    /// Closes a member's client and waits for it until `deadline`. Closing then continues in the background.
    /// Returns the member's workers.
    pub(crate) fn close(&mut self, member: Member, stuck_calls: StuckCalls, deadline: Instant) -> Pool {
        let assigned = Arc::clone(&member.assigned);
        let (release, is_cut_off) = (assigned.begin_release(), member.is_cut_off());
        let (client, pool) = member.into_parts();
        let keeps_partitions = stuck_calls == StuckCalls::Await && release.has_calls();
        let now = Instant::now();
        let awaited_until =
            if keeps_partitions { Some(now) } else { is_cut_off.then(|| now + CUT_OFF_TIMEOUT) };
        let (closed, ended) = bounded::<()>(1);
        let spawned = spawn_detached("zms-closing", move || {
            if keeps_partitions {
                release.await_cancelled(now + assigned.drain_limit);
            }
            release.finish(&assigned);
            client.close();
            drop(closed);
        });
        if let Err(error) = spawned {
            warn!(%error, "cannot start a thread to close a consumer client; dropped it instead");
        }
        let closing = ClosingClient { ended, awaited_until };
        closing.wait(deadline);
        self.0.push(closing);
        self.has_capacity();
        pool
    }

    /// Adds the clients of `others`.
    pub(crate) fn take_over(&mut self, others: Self) {
        self.0.extend(others.0);
    }

    /// Returns `true` if another client may be created.
    pub(crate) fn has_capacity(&mut self) -> bool {
        self.0.retain(|closing| closing.ended.try_recv() == Err(TryRecvError::Empty));
        self.0.len() < Self::MAX_CLOSING
    }

    /// Waits for the clients until `deadline`. Returns `true` if they have all closed.
    pub(crate) fn finish(mut self, deadline: Instant) -> bool {
        for closing in &self.0 {
            closing.wait(deadline);
        }
        self.has_capacity();
        self.0.is_empty()
    }
}

impl ClosingClient {
    fn wait(&self, deadline: Instant) {
        let _ = self.ended.recv_deadline(self.awaited_until.map_or(deadline, |until| until.min(deadline)));
    }
}
