//! Closes clients in the background.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use crossbeam_channel::{Receiver, RecvTimeoutError, bounded};
use tracing::warn;
use zms_core::text::escaped;

use super::{Member, REQUEST_TIMEOUT};
use crate::{
    consumer::{options::client_spec::property, worker::pool::Pool},
    engine::FailureKind,
    util::thread::spawn_detached,
};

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
    /// Disconnects when the client has closed. If the client expects to take long, it first sends the time
    /// after which waiting for it gains nothing.
    ended: Receiver<Instant>,
    awaited_until: Option<Instant>,
}

/// The action of a closing client when handler calls are still running after their cancellation.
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
        let release = assigned.begin_release();
        let is_unreachable =
            member.failure().is_some_and(|(error, _)| error.kind == FailureKind::Unreachable);
        let has_responded = member.commits.is_final_acknowledged();
        // The successor of a static member takes its partitions without asking.
        let is_static = property(&member.lookup_clients.spec, "group.instance.id").is_some();
        let (client, pool) = member.into_parts();
        let keeps_partitions = stuck_calls == StuckCalls::Await && !is_static && release.has_calls();
        let (closed, ended) = bounded(1);
        let spawned = spawn_detached("zms-closing", move || {
            // A frozen cluster causes no error for a minute.
            let is_silent =
                || client.partitions(REQUEST_TIMEOUT).is_err_and(|it| it.kind == FailureKind::Unreachable);
            // The sends fail only if nothing waits any more.
            if keeps_partitions {
                let _ = closed.send(Instant::now());
                release.await_cancelled(Instant::now() + assigned.drain_limit);
            } else if !has_responded && (is_unreachable || is_silent()) {
                let _ = closed.send(Instant::now() + CUT_OFF_TIMEOUT);
            }
            release.finish(&assigned);
            client.close();
            drop(closed);
        });
        if let Err(error) = spawned {
            warn!(error = %escaped(&error),
                "cannot start a thread to close a consumer client; dropped it instead");
        }
        let mut closing = ClosingClient { ended, awaited_until: None };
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
        self.0.retain_mut(|closing| !closing.wait(Instant::now()));
        self.0.len() < Self::MAX_CLOSING
    }

    /// Waits for the clients until `deadline`. Returns `true` if they have all closed.
    pub(crate) fn finish(mut self, deadline: Instant) -> bool {
        for closing in &mut self.0 {
            closing.wait(deadline);
        }
        self.has_capacity();
        self.0.is_empty()
    }
}

impl ClosingClient {
    /// Returns `true` if the client has closed.
    fn wait(&mut self, deadline: Instant) -> bool {
        loop {
            match self.ended.recv_deadline(self.awaited_until.map_or(deadline, |until| until.min(deadline))) {
                Ok(until) => self.awaited_until = Some(until),
                Err(error) => return error == RecvTimeoutError::Disconnected,
            }
        }
    }
}
