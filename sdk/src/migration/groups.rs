//! A cache of which group consumes which topic, shared by all migrations in a process.
//!
//! Only a group's own entry names its topic. Reading every entry in every coordinator step would lengthen the
//! pause of producers in proportion to the number of groups. Entries are therefore cached until their watch
//! fires, and only the names are listed each time. The cache can lag by the latency of a watch event, which
//! is equivalent to the group having been created a moment later; the coordinator checks for late groups in
//! every phase. Callers read the entries of the topic's own groups themselves.

use std::{
    collections::{BTreeMap, HashSet},
    sync::{Arc, Weak},
};

use futures_util::{StreamExt, TryStreamExt, stream};
use parking_lot::Mutex;
use zms_core::metadata::{
    GroupMeta,
    name::{GroupName, TopicName},
    path,
};

use crate::registry::port::{ChangeListener, RegistryError, SharedRegistry};

const CONCURRENT_REQUESTS: usize = 64;

/// The cached topics of every group in the registry.
#[derive(Debug)]
pub(super) struct Groups {
    registry: SharedRegistry,
    changed: Arc<Changed>,
    known: tokio::sync::Mutex<Known>,
}

#[derive(Debug, Default)]
struct Known {
    /// The registry connection that the watches belong to.
    connection: u64,
    groups: Arc<Bindings>,
}

/// Keyed by znode name.
pub(super) type Bindings = BTreeMap<String, Binding>;

/// The topics that a group's entry names.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Binding {
    /// The group consumes these topics.
    To(GroupName, Vec<TopicName>),
    /// The entry was created but not yet filled.
    Empty,
    /// The entry cannot be parsed.
    Unreadable {
        path: String,
        reason: String,
        /// The topics that could still be extracted, or `None` if it may be any topic.
        topics: Option<Vec<String>>,
    },
}

impl Groups {
    pub(super) fn new(registry: SharedRegistry) -> Self {
        let changed = Arc::new(Changed::default());
        registry.listen(Arc::downgrade(&changed) as Weak<dyn ChangeListener>);
        Self { registry, changed, known: tokio::sync::Mutex::default() }
    }

    pub(super) async fn read(&self) -> Result<Arc<Bindings>, RegistryError> {
        let mut known = self.known.lock().await;
        loop {
            let connection = self.connection();
            if known.connection != connection {
                // The watches may have been lost.
                *known = Known { connection, ..Known::default() };
            }
            self.refresh(&mut known.groups).await?;
            if self.connection() == connection {
                return Ok(Arc::clone(&known.groups));
            }
        }
    }

    fn connection(&self) -> u64 {
        self.registry.session().borrow().connection
    }

    async fn refresh(&self, known: &mut Arc<Bindings>) -> Result<(), RegistryError> {
        let names = self.registry.children(path::GROUPS).await?.unwrap_or_default();
        let changed = self.changed.take();
        let is_known = |name: &String| known.contains_key(name) && !changed.names.contains(name);
        let stale: Vec<String> = names.iter().filter(|name| !is_known(name)).cloned().collect();
        if stale.is_empty() && names.len() == known.len() {
            changed.complete();
            return Ok(());
        }
        let read = stream::iter(stale).map(|name| async move {
            let binding = self.binding(&name).await?;
            Ok::<_, RegistryError>((name, binding))
        });
        let read: Vec<_> = read.buffered(CONCURRENT_REQUESTS).try_collect().await?;
        changed.complete();
        let known = Arc::make_mut(known);
        for (name, binding) in read {
            match binding {
                Some(binding) => known.insert(name, binding),
                None => known.remove(&name),
            };
        }
        let names: HashSet<&String> = names.iter().collect();
        known.retain(|name, _| names.contains(name));
        Ok(())
    }

    async fn binding(&self, name: &str) -> Result<Option<Binding>, RegistryError> {
        let path = format!("{}/{name}", path::GROUPS);
        let Some(node) = self.registry.watch(&path).await? else { return Ok(None) };
        let group = GroupName::new(name).map_err(|error| error.to_string());
        let meta = GroupMeta::parse_entry(&path, &node.data).map_err(|error| error.to_string());
        Ok(Some(match group.and_then(|group| Ok((group, meta?))) {
            Ok((group, Some(meta))) => Binding::To(group, meta.topic_names()),
            Ok((_, None)) => Binding::Empty,
            Err(reason) => {
                let topics = GroupMeta::topics(&path, &node.data);
                Binding::Unreadable { path, reason, topics }
            }
        }))
    }
}

/// The groups whose entries have changed since they were cached.
#[derive(Debug, Default)]
struct Changed(Mutex<HashSet<String>>);

impl Changed {
    fn take(&self) -> PendingNames<'_> {
        PendingNames { names: std::mem::take(&mut self.0.lock()), from: self }
    }
}

/// Changed groups that are being read. Their watches have fired, so they are put back if the read fails or is
/// cancelled.
struct PendingNames<'a> {
    names: HashSet<String>,
    from: &'a Changed,
}

impl PendingNames<'_> {
    fn complete(mut self) {
        self.names.clear();
    }
}

impl Drop for PendingNames<'_> {
    fn drop(&mut self) {
        self.from.0.lock().extend(self.names.drain());
    }
}

impl ChangeListener for Changed {
    fn changed(&self, path: &str) {
        let name = path.strip_prefix(path::GROUPS).and_then(|name| name.strip_prefix('/'));
        if let Some(name) = name.filter(|name| !name.contains('/')) {
            self.0.lock().insert(name.to_owned());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cancelled_read_keeps_the_changed_names() {
        let changed = Changed::default();
        changed.changed("/zms/consumergroup/billing");
        drop(changed.take());
        let taken = changed.take();
        assert!(taken.names.contains("billing"));
        taken.complete();
        assert!(changed.take().names.is_empty());
    }
}
