//! Connects to both clusters of a migration before the cutover.
//!
//! A group switches when a member has read its offsets on both. Opening clients and finding the group's coordinators takes
//! longer than the rest of the switch, and handlers would wait for it.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use crossbeam_channel::TryRecvError;
use zms_core::{metadata::ClusterSpec, migration::Phase, routing::route::GroupRoute};

use super::{
    client::ClientDriver,
    probe::{Connections, OffsetsReader, PendingReading},
};
use crate::{consumer::options::mode::Mode, util::background::BackgroundQuery};

/// How often the connections are used, so that they stay open while history is copied.
const REFRESH_INTERVAL: Duration = Duration::from_secs(30);
/// The delay after a failed reading. The first one can time out while a new cluster creates its offsets topic.
const RETRY_BACKOFF: Duration = Duration::from_secs(1);

/// The connections for the probe that will switch the group. They are opened by a reading whose result is discarded.
#[derive(Default)]
pub(super) struct EarlyConnections {
    connections: Connections,
    pending: Option<PendingReading>,
    due: Option<Instant>,
}

impl EarlyConnections {
    /// Opens, refreshes or closes the connections, as the route requires. Does not block.
    pub(super) fn poll(&mut self, client: &ClientDriver, route: &Arc<GroupRoute>) {
        let clusters = clusters_to_read(route)
            .filter(|_| matches!(Mode::of(&client.options.mode, route), Ok(Mode::Member)));
        let Some(clusters) = clusters else { return *self = Self::default() };
        if !self.connections.iter().map(|(cluster, _)| cluster).eq(clusters) {
            *self = Self {
                connections: clusters.map(|cluster| (Arc::clone(cluster), None)).into(),
                ..Self::default()
            };
        }
        match self.pending.as_ref().map(BackgroundQuery::try_recv) {
            Some(Err(TryRecvError::Empty)) => return,
            Some(Ok((reading, connections))) => {
                self.connections = connections;
                if reading.is_err() {
                    self.due = Some(Instant::now() + RETRY_BACKOFF);
                }
            }
            Some(Err(TryRecvError::Disconnected)) | None => {}
        }
        self.pending = None;
        if self.due.is_none_or(|due| Instant::now() >= due) {
            self.due = Some(Instant::now() + REFRESH_INTERVAL);
            self.pending =
                OffsetsReader::new(client, route).without_logs().start(self.connections.clone()).ok();
        }
    }

    /// Returns the connections to `clusters`, which have no admin clients yet unless these are the migration's clusters.
    /// Returns `None` while they are being opened or refreshed, which new ones would not do faster.
    pub(super) fn to(&self, clusters: &[Arc<ClusterSpec>]) -> Option<Connections> {
        if self.connections.iter().map(|(cluster, _)| cluster).eq(clusters) {
            return self.pending.is_none().then(|| self.connections.clone());
        }
        Some(clusters.iter().map(|cluster| (Arc::clone(cluster), None)).collect())
    }
}

/// Returns the source and the target of a migration in which the group has yet to switch.
fn clusters_to_read(route: &GroupRoute) -> Option<[&Arc<ClusterSpec>; 2]> {
    let migration = route.moving.as_ref()?;
    let record = &migration.record.value;
    let (from, to) = (record.from.as_ref()?, record.to.as_ref()?);
    let is_due =
        matches!(record.phase, Phase::Prepare | Phase::Fence | Phase::Cut | Phase::Settle | Phase::Drain)
            && !record.mode.is_grow()
            && route.cluster.name == *from;
    is_due.then_some([migration.spec(from)?, migration.spec(to)?])
}
