//! Reads which kinds of consumers share a group, for the choice of its assignor.

use std::{
    collections::BTreeMap,
    sync::{
        Arc, Weak,
        mpsc::{Receiver, sync_channel},
    },
    task::{Poll, Waker},
};

use futures_util::{StreamExt, TryStreamExt, stream};
use tokio::sync::Mutex;
use zms_core::{
    consumer::assignor::Peer,
    metadata::{Format, GroupMeta, path::GROUPS},
    text::escaped,
};

use super::{entry::Entry, router::Router, snapshot::Nodes};
use crate::registry::port::RegistryError;

const CONCURRENT_READS: usize = 16;

/// Registrations by node name. The kind of a registered consumer never changes, so each node is read once.
type KnownPeers = BTreeMap<String, Option<Peer>>;

/// Access to a group's entry and registrations.
pub(crate) struct PeerReader {
    router: Weak<Router>,
    entry: Weak<Entry>,
    known: Arc<Mutex<KnownPeers>>,
}

impl PeerReader {
    pub(super) fn new(router: &Arc<Router>, entry: &Arc<Entry>) -> Self {
        Self { router: Arc::downgrade(router), entry: Arc::downgrade(entry), known: Arc::default() }
    }

    /// Returns the format of the adopted entry, which may come from the snapshot. Pending while a route is being adopted.
    pub(crate) fn format(&self) -> Poll<Option<Format>> {
        let Some(entry) = self.entry.upgrade() else { return Poll::Ready(None) };
        entry.adoption.try_lock().map_or(Poll::Pending, |adoption| Poll::Ready(adoption.group_format))
    }

    /// Starts to list the registered consumers, and calls `waker` when that has ended. The channel disconnects if it fails.
    /// Returns `None` if the registry cannot be asked now.
    pub(crate) fn list(&self, waker: Waker) -> Option<Receiver<Vec<Peer>>> {
        let router = self.router.upgrade().filter(|router| router.away_since().is_none())?;
        let path = self.entry.upgrade()?.target.path();
        let mut known = Arc::clone(&self.known).try_lock_owned().ok()?;
        let (sender, receiver) = sync_channel(1);
        router.runtime.clone().spawn(async move {
            match list(&router, &path, &known).await {
                Ok(listed) => {
                    *known = listed;
                    drop(sender.try_send(known.values().flatten().copied().collect()));
                }
                Err(error) => {
                    tracing::debug!(path, error = %escaped(&error), "cannot list the group's registrations");
                }
            }
            drop((known, sender));
            waker.wake();
        });
        Some(receiver)
    }
}

async fn list(router: &Router, path: &str, known: &KnownPeers) -> Result<KnownPeers, RegistryError> {
    let _permit = router.calls.acquire().await;
    let names = router.registry.children(path).await?.unwrap_or_default();
    let classify = |name: String| async move {
        if let Some(peer) = known.get(&name) {
            return Ok(Some((name, *peer)));
        }
        let node = router.registry.read(&format!("{path}/{name}")).await?;
        Ok(node.map(|node| (name, zms_core::migration::registration::classify_consumer(&node.data))))
    };
    let listed: Result<Vec<_>, RegistryError> =
        stream::iter(names).map(classify).buffer_unordered(CONCURRENT_READS).try_collect().await;
    Ok(listed?.into_iter().flatten().collect())
}

/// Returns the group entry among the nodes of a route.
pub(super) fn group_entry(nodes: &Nodes) -> Option<GroupMeta> {
    let (path, node) = nodes.iter().find(|(path, _)| path.starts_with(GROUPS))?;
    GroupMeta::parse_entry(path, &node.as_ref()?.data).ok()?
}
