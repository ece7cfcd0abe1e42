//! Refuses the loss of a cluster's security settings where the backup is missing or out of date.

use std::{collections::BTreeMap, fmt};

use parking_lot::Mutex;
use zms_core::{
    metadata::{MetaError, settings::EntrySettings},
    zmsctl,
};

use super::{
    Backup, ReadError, is_cluster,
    read::{RestoredEntry, restore},
};
use crate::registry::port::{Node, Registry};

/// Remembers the settings that this process last used for each cluster.
#[derive(Default)]
pub struct SecurityGuard {
    /// By path. Never held across an await.
    clusters: Mutex<BTreeMap<String, KnownCluster>>,
}

struct KnownCluster {
    stored: Node,
    in_use: Node,
    is_retained: bool,
}

impl SecurityGuard {
    /// Like [`restore`], but a cluster that has lost its `security.protocol` retains its previous settings. Its new
    /// bootstrap servers still apply. `saved` yields the entry that an earlier process used.
    ///
    /// # Errors
    /// [`ReadError`] if the settings of the entry are unknown.
    pub async fn restore(
        &self,
        registry: &dyn Registry,
        path: &str,
        node: Node,
        saved: impl Future<Output = Option<Node>>,
    ) -> Result<RestoredEntry, ReadError> {
        if !is_cluster(path) {
            return restore(registry, path, node).await;
        }
        // Thousands of topics share a cluster: read its backup once per change.
        if let Some(known) = self.clusters.lock().get(path).filter(|known| known.stored == node) {
            return Ok(RestoredEntry { node: known.in_use.clone(), ..RestoredEntry::unchanged(node) });
        }
        let mut restored = restore(registry, path, node).await?;
        let Some(entry) = EntrySettings::of_entry(path, &restored.stored.data) else { return Ok(restored) };
        let saved = if entry.security_protocol().is_none() { saved.await } else { None };

        let mut clusters = self.clusters.lock();
        let known = clusters.get(path);
        let is_latest = known.is_none_or(|known| known.stored.changed < restored.stored.changed);
        let previous = known.map(|known| &known.in_use).or(saved.as_ref());
        let retained = previous.and_then(|previous| retained(path, &entry, &restored.backup, previous));
        if let Some(retained) = &retained {
            restored.node.data = retained.encode();
            restored.erased.clear();
        } else if restored.backup.shows_downgrade(&entry) {
            let reason =
                format!("it replaces a secured cluster and has no security.protocol; {}", remedy(path));
            return Err(MetaError::SettingsLost { path: path.to_owned(), reason }.into());
        }
        if is_latest {
            if retained.is_some() {
                tracing::error!("{}", warning(path));
            } else if let Some((from, to)) = previous.and_then(|it| protocol_change(path, it, &restored.node))
            {
                tracing::warn!(cluster = name(path), from, to, "the cluster's security.protocol has changed");
            }
            if entry.is_secured()
                && entry.may_be_rewritten()
                && !matches!(restored.backup, Backup::Valid { .. })
            {
                tracing::warn!(
                    cluster = name(path),
                    "the cluster's security settings have no backup, and the ZMS console can erase them; \
                     run `zmsctl settings sync`"
                );
            }
            let (stored, in_use) = (restored.stored.clone(), restored.node.clone());
            clusters
                .insert(path.to_owned(), KnownCluster { stored, in_use, is_retained: retained.is_some() });
        }
        Ok(restored)
    }

    /// Returns the path and a warning for each cluster whose settings are retained.
    pub fn warnings(&self) -> Vec<(String, String)> {
        let clusters = self.clusters.lock();
        let retained = clusters.iter().filter(|(_, known)| known.is_retained);
        retained.map(|(path, _)| (path.clone(), warning(path))).collect()
    }
}

impl fmt::Debug for SecurityGuard {
    /// Omits the entries, which may hold secrets.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SecurityGuard").finish_non_exhaustive()
    }
}

/// Returns `entry` with the settings of `previous`, if it has lost its security and the backup cannot restore it.
fn retained(path: &str, entry: &EntrySettings, backup: &Backup, previous: &Node) -> Option<EntrySettings> {
    let earlier = EntrySettings::of_entry(path, &previous.data)?;
    if !entry.has_lost_security(&earlier, previous.version) {
        return None;
    }
    let retained = entry.retaining(&earlier);
    let Backup::Valid { settings, changed } = backup else { return Some(retained) };
    let is_newer = *changed > previous.changed && settings.security_protocol().is_some();
    let is_same = entry.restored_from(settings).differences(&retained).is_empty();
    (!is_newer && !is_same).then_some(retained)
}

/// Returns the old and the new protocol of a secured cluster, if they differ.
fn protocol_change(path: &str, previous: &Node, current: &Node) -> Option<(String, String)> {
    let [previous, current] = [previous, current].map(|node| EntrySettings::of_entry(path, &node.data));
    let from = previous.filter(EntrySettings::is_secured)?.security_protocol()?;
    let to = current?.security_protocol().unwrap_or_else(|| "PLAINTEXT".to_owned());
    (!from.eq_ignore_ascii_case(&to)).then_some((from, to))
}

fn warning(path: &str) -> String {
    format!(
        "cluster {} lost its security.protocol, probably in a rewrite by the ZMS console, and has no current backup; \
         this process keeps its previous settings; {}",
        name(path),
        remedy(path)
    )
}

fn remedy(path: &str) -> String {
    let name = name(path);
    format!(
        "set the cluster's properties again, or allow plaintext with `{}`",
        zmsctl!("cluster set {} --property security.protocol=PLAINTEXT", name)
    )
}

fn name(path: &str) -> &str {
    path.rsplit_once('/').map_or(path, |(_, name)| name)
}
