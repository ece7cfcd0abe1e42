//! Which groups are bound to which topic, for many moves at once.
//!
//! It stands only in the groups' own nodes. Reading all of them at each look at a topic would take the longer the more
//! groups there are, just while senders hold. So they are read once, and again when a watch says that they changed; names
//! are listed at each look. What this says may be late by as long as a notice takes, as if the group had been bound a
//! moment later: moves look more than once. The groups of the topic itself are read by whoever asks.

use std::{
    collections::{BTreeMap, HashSet},
    sync::{Arc, Mutex, MutexGuard, PoisonError, Weak},
};

use futures_util::{StreamExt, TryStreamExt, stream};
use zms_core::metadata::{
    GroupMeta,
    name::{GroupName, TopicName},
    path,
};

use crate::registry::port::{ChangeListener, RegistryError, SharedRegistry};

/// Requests under way at a time.
const PIPELINED: usize = 64;

/// All groups of the registry, as far as they concern any topic.
#[derive(Debug)]
pub(super) struct Groups {
    registry: SharedRegistry,
    changed: Arc<Changed>,
    known: tokio::sync::Mutex<Known>,
}

#[derive(Debug, Default)]
struct Known {
    /// The registry's connection that the watches belong to.
    connection: u64,
    groups: Arc<Bindings>,
}

/// By the names of the groups' nodes.
pub(super) type Bindings = BTreeMap<String, Binding>;

/// What a group's node says of its topic.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Binding {
    /// It is bound to this one.
    To(GroupName, TopicName),
    /// Created, and not yet filled.
    Empty,
    /// It cannot be understood.
    Unreadable {
        path: String,
        reason: String,
        /// The topics that it names all the same; `None`: it may be bound to any.
        topics: Option<Vec<String>>,
    },
}

impl Groups {
    pub(super) fn new(registry: SharedRegistry) -> Self {
        let changed = Arc::new(Changed::default());
        registry.listen(Arc::downgrade(&changed) as Weak<dyn ChangeListener>);
        Self { registry, changed, known: tokio::sync::Mutex::default() }
    }

    /// All bindings as they are now.
    pub(super) async fn read(&self) -> Result<Arc<Bindings>, RegistryError> {
        let mut known = self.known.lock().await;
        loop {
            let connection = self.connection();
            if known.connection != connection {
                // Watches may be lost.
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
            changed.are_read();
            return Ok(());
        }
        let read = stream::iter(stale).map(|name| async move {
            let binding = self.binding(&name).await?;
            Ok::<_, RegistryError>((name, binding))
        });
        let read: Vec<_> = read.buffered(PIPELINED).try_collect().await?;
        changed.are_read();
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
        let meta = GroupMeta::parse(&path, &node.data).map_err(|error| error.to_string());
        Ok(Some(match group.and_then(|group| Ok((group, meta?))) {
            Ok((group, Some(meta))) => Binding::To(group, meta.topic),
            Ok((_, None)) => Binding::Empty,
            Err(reason) => {
                let topics = GroupMeta::topics(&path, &node.data);
                Binding::Unreadable { path, reason, topics }
            }
        }))
    }
}

/// The names of groups whose nodes have changed since they were read.
#[derive(Debug, Default)]
struct Changed(Mutex<HashSet<String>>);

impl Changed {
    fn take(&self) -> Taken<'_> {
        Taken { names: std::mem::take(&mut self.lock()), from: self }
    }

    fn lock(&self) -> MutexGuard<'_, HashSet<String>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Names that are being read. Unless that comes to its end they go back: their watches are used up.
struct Taken<'a> {
    names: HashSet<String>,
    from: &'a Changed,
}

impl Taken<'_> {
    fn are_read(mut self) {
        self.names.clear();
    }
}

impl Drop for Taken<'_> {
    fn drop(&mut self) {
        self.from.lock().extend(self.names.drain());
    }
}

impl ChangeListener for Changed {
    fn changed(&self, path: &str) {
        let name = path.strip_prefix(path::GROUPS).and_then(|name| name.strip_prefix('/'));
        if let Some(name) = name.filter(|name| !name.contains('/')) {
            self.lock().insert(name.to_owned());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_whose_reading_is_given_up_are_read_next_time() {
        let changed = Changed::default();
        changed.changed("/zms/consumergroup/billing");
        drop(changed.take());
        let taken = changed.take();
        assert!(taken.names.contains("billing"));
        taken.are_read();
        assert!(changed.take().names.is_empty());
    }
}
