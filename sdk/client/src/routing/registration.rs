//! The ephemeral node that makes a client visible to operators, the migration coordinator and the ZMS console.

use bytes::Bytes;
use zms_core::{
    metadata::{BrokerKind, name::TopicName, path},
    migration::{
        failover::ClientReport,
        registration::{RegistrationData, RegistrationName, StartedAt},
    },
    stats::statistics::is_internal,
};

use super::{config::RoutingConfig, snapshot::now_ms, target::RouteTarget, watch_index::EntryId};
use crate::registry::port::{Registry, RegistryError};

/// The registration of one entry, created once per session. Its lock is held across registry calls, so that registering
/// and unregistering cannot race.
#[derive(Debug)]
pub(super) struct Registration {
    /// `None` for entries that do not register: statistics, pings and standalone readers.
    node: Option<EphemeralNode>,
    /// The session epoch in which the node was created.
    created_in: Option<u64>,
    /// Whether a create request was sent. The node may then exist even if the request failed.
    may_exist: bool,
    /// The node that stands in for this one while its parent is missing, if it may exist.
    unlisted: Option<String>,
    left: bool,
    warned: bool,
}

#[derive(Debug)]
struct EphemeralNode {
    path: String,
    /// Set for a member that consumes one of its group's several topics.
    topic: Option<TopicName>,
    /// The fields that all data of the node has.
    engines: ClientReport,
    /// The data at creation, which acknowledges no migration.
    initial: Bytes,
    /// The acknowledgement that replaces the initial data, and the session that it is valid in.
    ack: Option<(u64, Bytes)>,
    /// The report for failover controllers and operators, which is added to either of these.
    report: Option<ClientReport>,
    /// The last data known to be written, and the resulting node version.
    written: Option<(Bytes, i32)>,
}

/// The result of [`Registration::ensure`].
#[derive(Debug)]
pub(super) enum RegistrationStatus {
    /// The node exists, or the entry does not register.
    Registered,
    /// The topic or group node does not exist.
    NoParent,
    /// The registry rejected the node, and the client continues unregistered. Carries the first of consecutive errors.
    Refused(Option<RegistryError>),
}

impl Registration {
    /// Creates the registration for a client of `target`. The node name stays the same across sessions.
    pub(super) fn of(target: &RouteTarget, config: &RoutingConfig) -> Self {
        let address = config.addresses.first().map_or("127.0.0.1", String::as_str);
        let started_at = StartedAt::from_unix_ms(i64::try_from(now_ms()).unwrap_or_default());
        let suffix = config.language.as_ref().map_or_default(|language| format!("+{language}"));
        let version = &format!("{}{suffix}", env!("CARGO_PKG_VERSION"));
        let name = RegistrationName::new(address, &config.instance, version, started_at, fastrand::u64(..));
        let path = format!("{}/{name}", target.path());
        let data = target.registration().filter(|_| !is_internal(target.name()));
        let topic = target.share().map(|share| share.topic.clone());
        let other_kinds = config.broker_kinds.iter().filter(|kind| **kind != BrokerKind::Kafka);
        let engines = ClientReport {
            engines: other_kinds.map(ToString::to_string).collect(),
            ..ClientReport::default()
        };
        let initial = data.map(|data| encode(data.to_json(), topic.as_ref(), &engines));
        let node = initial.map(|initial| EphemeralNode {
            path,
            topic,
            engines,
            initial,
            ack: None,
            report: None,
            written: None,
        });
        Self { node, created_in: None, may_exist: false, unlisted: None, left: false, warned: false }
    }

    /// Ensures that the node exists in session `epoch` and holds the current acknowledgement.
    ///
    /// A node from an earlier session is replaced by one that acknowledges nothing: the client must read the current
    /// migration state before it acknowledges again.
    ///
    /// # Errors
    /// Fails if the registry did not respond. The caller must then abandon the round.
    pub(super) async fn ensure(
        &mut self,
        registry: &dyn Registry,
        epoch: u64,
    ) -> Result<RegistrationStatus, RegistryError> {
        let Some(node) = self.node.as_mut().filter(|_| !self.left) else {
            return Ok(RegistrationStatus::Registered);
        };
        if self.created_in != Some(epoch) {
            node.written = None;
            // If the node was deleted within this session, its acknowledgement is still valid.
            node.ack.take_if(|(session, _)| *session != epoch);
            self.may_exist = true;
            match registry.register(&node.path, node.initial.clone()).await {
                Ok(created_in) => self.created_in = Some(created_in),
                Err(RegistryError::Missing { .. }) => {
                    self.created_in = None;
                    return Ok(RegistrationStatus::NoParent);
                }
                Err(error) => return self.check_write(Err(error)),
            }
        }
        let renewed = async {
            self.renew(registry).await?;
            self.remove_unlisted(registry).await
        };
        let renewed = renewed.await;
        self.check_write(renewed)
    }

    /// Returns whether the client should have a node, and has none.
    pub(super) fn lacks_parent(&self) -> bool {
        self.node.is_some() && !self.left && self.created_in.is_none()
    }

    /// Publishes the report below [`path::UNLISTED`], until the client can register under its own entry.
    pub(super) async fn register_unlisted(
        &mut self,
        registry: &dyn Registry,
        id: EntryId,
    ) -> Result<(), RegistryError> {
        let Some(EphemeralNode { path, initial, report: Some(report), .. }) = &self.node else {
            return Ok(());
        };
        let (Some((_, name)), Some(data)) = (path.rsplit_once('/'), report.added_to(initial)) else {
            return Ok(());
        };
        if registry.read(path::UNLISTED).await?.is_none() {
            let created = match registry.create_like(path::UNLISTED, path::CLUSTERS).await {
                // ZooKeeper hides the digests of an ACL from a client that may not change it.
                Err(RegistryError::Denied { .. }) => registry.create(path::UNLISTED, Bytes::new()).await,
                created => created,
            };
            match created {
                Ok(()) | Err(RegistryError::Exists { .. }) => {}
                Err(error) => return Err(error),
            }
        }
        // The entries of one process now share a parent, and their random numbers may be equal.
        let path = self.unlisted.insert(format!("{}/{name}-{}", path::UNLISTED, id.0));
        registry.register(path, data.into()).await.map(drop)
    }

    async fn remove_unlisted(&mut self, registry: &dyn Registry) -> Result<(), RegistryError> {
        if let Some(path) = &self.unlisted {
            registry.unregister(path).await?;
            self.unlisted = None;
        }
        Ok(())
    }

    fn check_write(
        &mut self,
        written: Result<(), RegistryError>,
    ) -> Result<RegistrationStatus, RegistryError> {
        use RegistryError as Error;
        match written {
            Ok(()) => {
                self.warned = false;
                Ok(RegistrationStatus::Registered)
            }
            Err(error @ (Error::Unavailable { .. } | Error::Closed)) => Err(error),
            // Another client changed or deleted the node. Retry.
            Err(error) if matches!(error, Error::Missing { .. } | Error::Conflict { .. }) => Err(error),
            Err(error) => {
                let first = !std::mem::replace(&mut self.warned, true);
                Ok(RegistrationStatus::Refused(first.then_some(error)))
            }
        }
    }

    /// Sets the acknowledgement for `session`. Returns `false` if the node does not exist in that session, was removed,
    /// or the entry does not register.
    pub(super) fn set_ack(&mut self, session: u64, json: String) -> bool {
        let Some(node) = self.node.as_mut().filter(|_| !self.left && self.created_in == Some(session)) else {
            return false;
        };
        node.ack = Some((session, encode(json, node.topic.as_ref(), &node.engines)));
        true
    }

    /// Sets the report. Returns `true` if it has changed.
    pub(super) fn set_report(&mut self, report: Option<ClientReport>) -> bool {
        self.node.as_mut().is_some_and(|node| std::mem::replace(&mut node.report, report) != node.report)
    }

    /// Writes the acknowledgement and the report unless they are already written.
    ///
    /// The write is conditional on a version read from this node. If a new session has started, the node is missing or
    /// different, so an acknowledgement cannot leak from one session into the next.
    ///
    /// # Errors
    /// Fails if the acknowledgement may not have been written. The caller retries.
    pub(super) async fn renew(&mut self, registry: &dyn Registry) -> Result<(), RegistryError> {
        let (Some(node), Some(created_in)) = (self.node.as_mut().filter(|_| !self.left), self.created_in)
        else {
            return Ok(());
        };
        let ack = node.ack.clone().filter(|(session, _)| *session == created_in).map(|(_, ack)| ack);
        if ack.is_none() && node.report.is_none() {
            return Ok(());
        }
        let wanted = ack.clone().unwrap_or_else(|| node.initial.clone());
        let wanted = node.report.as_ref().and_then(|it| it.added_to(&wanted)).map_or(wanted, Bytes::from);
        let current = match node.written.take() {
            None => registry.read(&node.path).await?.map(|found| (found.data, found.version)),
            known => known,
        };
        node.written = match current {
            Some((data, version)) if data != wanted => {
                match registry.set(&node.path, wanted.clone(), version).await {
                    Err(RegistryError::Missing { .. }) => None,
                    Err(error) => {
                        // ZooKeeper drops a connection whose request is too large. The offset ranges are optional.
                        if let Some(plain) = ack.as_deref().and_then(RegistrationData::parse) {
                            node.ack = Some((
                                created_in,
                                encode(plain.to_json(), node.topic.as_ref(), &node.engines),
                            ));
                        }
                        return Err(error);
                    }
                    Ok(version) => Some((wanted, version)),
                }
            }
            current => current,
        };
        if node.written.is_none() {
            // Another client deleted the node. The next round recreates it.
            self.created_in = None;
            return Err(RegistryError::Missing { path: node.path.clone() });
        }
        Ok(())
    }

    /// Records that the parent node was deleted, so that the next round registers again.
    pub(super) fn parent_was_deleted(&mut self) {
        self.created_in = None;
    }

    /// Removes the node permanently. The caller retries while the registry is unavailable.
    pub(super) async fn leave(&mut self, registry: &dyn Registry) -> Result<(), RegistryError> {
        self.left = true;
        if let Some(node) = self.node.as_ref().filter(|_| self.may_exist) {
            registry.unregister(&node.path).await?;
            self.may_exist = false;
        }
        self.remove_unlisted(registry).await
    }

    /// Returns the last session in which the node was known to exist.
    pub(super) fn created_in(&self) -> Option<u64> {
        self.created_in
    }
}

/// Adds the client's engines, and the field `topic`, by which a migration tells the members of its topic from
/// those of the group's other topics.
fn encode(json: String, topic: Option<&TopicName>, engines: &ClientReport) -> Bytes {
    let json =
        (!engines.engines.is_empty()).then(|| engines.added_to(json.as_bytes())).flatten().unwrap_or(json);
    match topic.zip(json.strip_suffix('}')) {
        // A topic's name needs no escaping.
        Some((topic, fields)) => format!(r#"{fields},"topic":"{topic}"}}"#).into(),
        None => json.into(),
    }
}

#[cfg(test)]
mod tests {
    use zms_core::{metadata::name::GroupName, migration::registration::Role};

    use super::*;
    use crate::registry::MemoryRegistry;

    #[test]
    fn statistics_and_pings_are_not_registered() {
        assert!(!is_internal("orders") && !is_internal("statistic_orders"));
        for name in ["statistic_topic_producerinfo", "statistic_ping_consumer", "statistic_consumer_x"] {
            assert!(is_internal(name), "{name}");
        }
    }

    #[tokio::test]
    async fn a_removed_registration_is_never_recreated() {
        let registry = MemoryRegistry::new();
        registry.create("/zms/consumergroup/g", Bytes::new()).await.unwrap();
        let target = RouteTarget::group(GroupName::new("g").unwrap(), RegistrationData::new(Role::Member));
        let mut registration = Registration::of(&target, &RoutingConfig::new("memory", "tests"));
        assert!(matches!(registration.ensure(&registry, 1).await, Ok(RegistrationStatus::Registered)));
        assert_eq!(registry.children("/zms/consumergroup/g").await.unwrap().unwrap().len(), 1);
        registration.leave(&registry).await.unwrap();
        // Simulates a round that was about to register when the lease was dropped.
        assert!(matches!(registration.ensure(&registry, 2).await, Ok(RegistrationStatus::Registered)));
        assert_eq!(registry.children("/zms/consumergroup/g").await.unwrap().unwrap(), Vec::<String>::new());
    }
}
