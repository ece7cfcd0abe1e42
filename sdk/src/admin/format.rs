//! Chooses and changes the format of entries.

use futures_util::{StreamExt, TryStreamExt, stream};
use zms_core::{
    meta::{ClusterMeta, Format},
    name::ClusterName,
};

use super::{Admin, AdminError, store::Kind};
use crate::registry::port::RegistryError;

const CONCURRENT_READS: usize = 64;

impl Admin {
    /// Returns the format for a new topic or group on `cluster`, or for a new cluster if `cluster` is `None`.
    ///
    /// A topic or group gets the format of its cluster. A cluster gets [`Format::Properties`] if any cluster has that
    /// format. Only cluster entries are read, because ZMS cannot use a registry in which all of them are JSON.
    ///
    /// # Errors
    /// [`AdminError::Missing`] or [`AdminError::Unreadable`] for `cluster`; [`AdminError::Registry`].
    pub async fn default_format(&self, cluster: Option<&ClusterName>) -> Result<Format, AdminError> {
        if let Some(cluster) = cluster {
            return Ok(self.cluster(cluster).await?.format());
        }
        let has_properties = self.any_cluster(|cluster| cluster.format() == Format::Properties).await?;
        Ok(if has_properties { Format::Properties } else { Format::Json })
    }

    /// Skips entries that are invalid or hidden from this identity, so that they do not block the creation of others.
    pub(super) async fn any_cluster(&self, matches: fn(&ClusterMeta) -> bool) -> Result<bool, AdminError> {
        let names = unless_denied(self.registry.children(ClusterMeta::ROOT).await)?.unwrap_or_default();
        let results = stream::iter(names).map(|name| async move {
            let path = ClusterMeta::path(&name);
            let node = unless_denied(self.registry.read(&path).await)?;
            Ok(node
                .and_then(|node| ClusterMeta::parse(&path, &node.data).ok()?)
                .is_some_and(|it| matches(&it)))
        });
        results.buffered(CONCURRENT_READS).try_any(std::future::ready).await
    }
}

fn unless_denied<T>(result: Result<Option<T>, RegistryError>) -> Result<Option<T>, RegistryError> {
    match result {
        Err(RegistryError::Denied { .. }) => Ok(None),
        other => other,
    }
}
