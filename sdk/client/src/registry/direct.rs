//! The registry of a service that has only a Kafka address.

use std::sync::Weak;

use bytes::Bytes;
use tokio::sync::watch;
use zms_core::metadata::{
    ChangeId, ClusterMeta, Format, GroupMeta, TopicMeta,
    name::{ClusterName, GroupName, TopicName},
    path, unregistered,
};

use super::{
    memory::MemoryRegistry,
    port::{
        AnonymousRights, BoxFuture, ChangeListener, Node, Op, Registry, RegistryError, Right, Session,
        SharedRegistry,
    },
};

/// A registry in memory that has one cluster, and every topic on it.
///
/// A topic gets its entry when it is first read. The name of a group does not tell its topics, so a
/// subscription must declare it.
#[derive(Debug)]
pub struct DirectRegistry {
    store: MemoryRegistry,
    cluster: ClusterName,
}

impl DirectRegistry {
    /// Creates the registry for the brokers at `bootstrap`.
    ///
    /// # Errors
    /// None in practice, because the store is new.
    pub async fn open(bootstrap: &str) -> Result<Self, RegistryError> {
        let cluster = unregistered::cluster();
        let (store, path) = (MemoryRegistry::new(), path::cluster(&cluster));
        store.create(&path, ClusterMeta::new(&path, Format::Json, bootstrap).encode()).await?;
        Ok(Self { store, cluster })
    }

    /// Writes the entry of a group that has no subscription. Does nothing if there are no `topics`.
    pub(crate) async fn declare_group(
        &self,
        group: &GroupName,
        topics: &[TopicName],
    ) -> Result<(), RegistryError> {
        let (Some(first), path) = (topics.first(), path::group(group)) else { return Ok(()) };
        let mut entry = GroupMeta::new(&path, Format::Json, first.clone(), self.cluster.clone());
        entry.set_topics(topics);
        match self.store.read(&path).await? {
            Some(node) => self.store.set(&path, entry.encode(), node.version).await.map(drop),
            None => self.store.create(&path, entry.encode()).await,
        }
    }

    /// Creates the entry at `path`, if that is the path of a topic.
    async fn supply_topic(&self, path: &str) -> Result<(), RegistryError> {
        let name = path.strip_prefix(path::TOPICS).and_then(|rest| rest.strip_prefix('/'));
        if name.is_none_or(|name| TopicName::new(name).is_err()) {
            return Ok(());
        }
        let entry = TopicMeta::new(path, Format::Json, self.cluster.clone());
        match self.store.create(path, entry.encode()).await {
            Err(RegistryError::Exists { .. }) => Ok(()),
            result => result,
        }
    }
}

impl Registry for DirectRegistry {
    fn read<'a>(&'a self, path: &'a str) -> BoxFuture<'a, Result<Option<Node>, RegistryError>> {
        Box::pin(async move {
            self.supply_topic(path).await?;
            self.store.read(path).await
        })
    }

    fn watch<'a>(&'a self, path: &'a str) -> BoxFuture<'a, Result<Option<Node>, RegistryError>> {
        Box::pin(async move {
            self.supply_topic(path).await?;
            self.store.watch(path).await
        })
    }

    fn children<'a>(&'a self, path: &'a str) -> BoxFuture<'a, Result<Option<Vec<String>>, RegistryError>> {
        self.store.children(path)
    }

    fn create<'a>(&'a self, path: &'a str, data: Bytes) -> BoxFuture<'a, Result<(), RegistryError>> {
        self.store.create(path, data)
    }

    fn created<'a>(&'a self, path: &'a str) -> BoxFuture<'a, Result<Option<ChangeId>, RegistryError>> {
        self.store.created(path)
    }

    fn set<'a>(
        &'a self,
        path: &'a str,
        data: Bytes,
        version: i32,
    ) -> BoxFuture<'a, Result<i32, RegistryError>> {
        self.store.set(path, data, version)
    }

    fn delete<'a>(&'a self, path: &'a str, version: i32) -> BoxFuture<'a, Result<(), RegistryError>> {
        self.store.delete(path, version)
    }

    fn commit(&self, ops: Vec<Op>) -> BoxFuture<'_, Result<(), RegistryError>> {
        self.store.commit(ops)
    }

    fn register<'a>(&'a self, path: &'a str, data: Bytes) -> BoxFuture<'a, Result<u64, RegistryError>> {
        self.store.register(path, data)
    }

    fn unregister<'a>(&'a self, path: &'a str) -> BoxFuture<'a, Result<(), RegistryError>> {
        self.store.unregister(path)
    }

    fn listen(&self, listener: Weak<dyn ChangeListener>) {
        self.store.listen(listener);
    }

    fn session(&self) -> watch::Receiver<Session> {
        self.store.session()
    }

    fn close(&self) -> BoxFuture<'_, ()> {
        self.store.close()
    }

    fn create_like<'a>(&'a self, path: &'a str, model: &'a str) -> BoxFuture<'a, Result<(), RegistryError>> {
        self.store.create_like(path, model)
    }

    fn restrict_like<'a>(
        &'a self,
        path: &'a str,
        model: &'a str,
    ) -> BoxFuture<'a, Result<(), RegistryError>> {
        self.store.restrict_like(path, model)
    }

    fn created_at_ms<'a>(&'a self, path: &'a str) -> BoxFuture<'a, Result<Option<u64>, RegistryError>> {
        self.store.created_at_ms(path)
    }

    fn children_changed<'a>(
        &'a self,
        path: &'a str,
    ) -> BoxFuture<'a, Result<Option<ChangeId>, RegistryError>> {
        self.store.children_changed(path)
    }

    fn has_had_children<'a>(&'a self, path: &'a str) -> BoxFuture<'a, Result<bool, RegistryError>> {
        self.store.has_had_children(path)
    }

    fn anonymous_rights<'a>(
        &'a self,
        path: &'a str,
    ) -> BoxFuture<'a, Result<Option<AnonymousRights>, RegistryError>> {
        self.store.anonymous_rights(path)
    }

    fn grant_anonymous<'a>(
        &'a self,
        path: &'a str,
        rights: &'a [Right],
    ) -> BoxFuture<'a, Result<(), RegistryError>> {
        self.store.grant_anonymous(path, rights)
    }

    fn let_services_write<'a>(
        &'a self,
        path: &'a str,
        may_write: bool,
    ) -> BoxFuture<'a, Result<(), RegistryError>> {
        self.store.let_services_write(path, may_write)
    }

    fn cached(&self) -> Option<SharedRegistry> {
        None
    }
}
