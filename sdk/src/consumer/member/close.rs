//! Closes clients in the background.

use std::time::{Duration, Instant};

use crossbeam_channel::{Receiver, TryRecvError, bounded};
use tracing::warn;

use crate::{engine::ConsumerClient, util::thread::spawn_detached};

/// Clients that are closing. Each has its own thread, because closing takes many seconds if the cluster is down.
#[derive(Default)]
pub(crate) struct ClosingClients(Vec<Receiver<()>>);

impl ClosingClients {
    /// No new client is created while this many are closing.
    const MAX_CLOSING: usize = 4;

    /// Closes a client and waits for it until `deadline`. Closing then continues in the background.
    pub(crate) fn close(&mut self, client: Box<dyn ConsumerClient>, deadline: Instant) {
        let (closed, ended) = bounded::<()>(1);
        let spawned = spawn_detached("zms-closing", move || {
            client.close();
            drop(closed);
        });
        if let Err(error) = spawned {
            warn!(%error, "cannot start a thread to close a consumer client; dropped it instead");
        }
        // Nothing is ever sent. The channel disconnects when the client has closed.
        let _ = ended.recv_deadline(deadline);
        self.0.push(ended);
        self.has_capacity();
    }

    /// Adds the clients of `others`.
    pub(crate) fn take_over(&mut self, others: Self) {
        self.0.extend(others.0);
    }

    /// Returns `true` if another client may be created.
    pub(crate) fn has_capacity(&mut self) -> bool {
        self.0.retain(|ended| ended.try_recv() == Err(TryRecvError::Empty));
        self.0.len() < Self::MAX_CLOSING
    }

    /// Waits for all clients until `deadline`. Returns `true` if they have all closed.
    pub(crate) fn finish(mut self, deadline: Instant) -> bool {
        for ended in &self.0 {
            let _ = ended.recv_deadline(deadline);
        }
        self.has_capacity();
        self.0.is_empty()
    }
}

/// How long a replacement client waits for its predecessor to close before it joins. Until the old member has left, the
/// two would share the partitions.
pub(crate) const REJOIN_TIMEOUT: Duration = Duration::from_secs(5);
