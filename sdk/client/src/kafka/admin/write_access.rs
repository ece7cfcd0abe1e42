//! Owns the client of a [`WriteAccessQuery`], and replaces one that the query has stopped.

use std::{
    mem,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use parking_lot::Mutex;
use zms_core::metadata::{ClusterSpec, name::TopicName};

use super::KafkaAdmin;
use crate::{
    engine::{EngineError, FailureKind},
    kafka::{
        error::{failure, from_code, other},
        ffi::WriteAccessQuery,
        tokens::TokenCache,
    },
};

/// A stopped client keeps its threads, so the process sends no further query after this many.
const MAX_STOPPED_CLIENTS: usize = 256;
static STOPPED_CLIENTS: AtomicUsize = AtomicUsize::new(0);

/// Opens its client for the first query. All calls must name the same cluster.
#[derive(Default)]
pub(in crate::kafka) struct WriteAccess(Mutex<Option<(Arc<KafkaAdmin>, Arc<WriteAccessQuery>)>>);

impl WriteAccess {
    /// Returns whether the cluster's credentials have Write on a topic, or `None` if that is unknown.
    pub(in crate::kafka) fn is_granted(
        &self,
        cluster: &ClusterSpec,
        tokens: &TokenCache,
        topic: &TopicName,
        timeout: Duration,
    ) -> Result<Option<bool>, EngineError> {
        if STOPPED_CLIENTS.load(Ordering::Relaxed) >= MAX_STOPPED_CLIENTS {
            let reason = "cannot query the right to write, because metadata errors have stopped too many \
                          clients; restart this process";
            return Err(failure(FailureKind::Other, reason));
        }
        let (admin, query) = match &mut *self.0.lock() {
            Some(open) => open.clone(),
            slot => {
                let query = Arc::<WriteAccessQuery>::default();
                let admin = KafkaAdmin::open_with(cluster, tokens, Some(query.clone())).map_err(other)?;
                slot.insert((Arc::new(admin), query)).clone()
            }
        };
        let result = admin.request(timeout, |client, left| {
            query.may_write(client, topic.as_str(), left).map_err(from_code)
        });
        if let Some(stopped) = self.0.lock().take_if(|(_, query)| query.has_stopped_client()) {
            STOPPED_CLIENTS.fetch_add(1, Ordering::Relaxed);
            tracing::warn!(cluster = %cluster.name, "giving up a client that cannot parse a metadata error");
            mem::forget(stopped);
        }
        result
    }
}
