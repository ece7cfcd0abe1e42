//! The ephemeral node by which operators and the Java console see this client.

use bytes::Bytes;
use zms_core::{
    migration::registration::{RegistrationData, RegistrationName, StartedAt},
    stats::statistics::is_internal,
};

use super::{RoutingConfig, chance::random, snapshot::now_ms, target::RouteTarget};
use crate::registry::port::{Registry, RegistryError};

/// One entry's registration. Made once per session; locked across the call, so that a registration under way and the
/// leaving never cross.
#[derive(Debug)]
pub(super) struct Registration {
    /// `None`: an entry that is not registered (statistics, pings, readers without a group).
    node: Option<OwnNode>,
    /// The session epoch in which it was made.
    made_in: Option<u64>,
    /// A call was made whose effect may stand, whatever it answered.
    may_stand: bool,
    left: bool,
    complained: bool,
}

#[derive(Debug)]
struct OwnNode {
    path: String,
    /// What it says when it is made: nothing of any move.
    plain: Bytes,
    /// What it has to say in this session instead.
    said: Option<(u64, Bytes)>,
    /// What `said` was last known to be written as, and the version of the node then.
    written: Option<(Bytes, i32)>,
}

/// How a registration stands.
#[derive(Debug)]
pub(super) enum Standing {
    /// As it should; or there is none to make.
    Good,
    /// The entry's own node does not exist, so nothing can stand under it.
    NoParent,
    /// The registry refuses it. Traffic goes on without. The error, when it is the first in a row.
    Refused(Option<RegistryError>),
}

impl Registration {
    /// The registration of a client of `subject`; its name stays the same across sessions.
    pub(super) fn of(subject: &RouteTarget, config: &RoutingConfig) -> Self {
        let address = config.addresses.first().map_or("127.0.0.1", String::as_str);
        let started_at = StartedAt::from_unix_ms(i64::try_from(now_ms()).unwrap_or_default());
        let version = env!("CARGO_PKG_VERSION");
        let name = RegistrationName::new(address, &config.instance, version, started_at, random());
        let plain = Bytes::from(subject.registration().to_json());
        let node = OwnNode { path: format!("{}/{name}", subject.path()), plain, said: None, written: None };
        let node = (subject.is_visible() && !is_internal(subject.name())).then_some(node);
        Self { node, made_in: None, may_stand: false, left: false, complained: false }
    }

    /// Makes sure that it stands in session `epoch`, and says there what it has to.
    ///
    /// A node of a former session is replaced by one that says nothing of a move: whoever made that statement has to
    /// read what is true now before it is made again.
    ///
    /// # Errors
    /// When the registry did not answer: nothing read after it may be used.
    pub(super) async fn ensure(
        &mut self,
        registry: &dyn Registry,
        epoch: u64,
    ) -> Result<Standing, RegistryError> {
        let Some(node) = self.node.as_mut().filter(|_| !self.left) else { return Ok(Standing::Good) };
        if self.made_in == Some(epoch) {
            let renewed = self.renew(registry).await;
            return self.judge(renewed);
        }
        node.written = None;
        node.said.take_if(|(session, _)| *session != epoch);
        self.may_stand = true;
        match registry.register(&node.path, node.plain.clone()).await {
            Ok(made_in) => {
                self.made_in = Some(made_in);
                // Deleted by somebody in the middle of the session: what was said is as true as before.
                let renewed = self.renew(registry).await;
                self.judge(renewed)
            }
            Err(RegistryError::Missing { .. }) => Ok(Standing::NoParent),
            Err(error) => self.judge(Err(error)),
        }
    }

    fn judge(&mut self, written: Result<(), RegistryError>) -> Result<Standing, RegistryError> {
        use RegistryError as Error;
        match written {
            Ok(()) => {
                self.complained = false;
                Ok(Standing::Good)
            }
            Err(error @ (Error::Unavailable { .. } | Error::Closed)) => Err(error),
            // Somebody was at the node: try again.
            Err(error) if matches!(error, Error::Missing { .. } | Error::Conflict { .. }) => Err(error),
            Err(error) => {
                let first = !std::mem::replace(&mut self.complained, true);
                Ok(Standing::Refused(first.then_some(error)))
            }
        }
    }

    /// Notes what it has to say in `session`. False when there is nobody to say it: another session has begun, it was
    /// left, or the entry is not registered.
    pub(super) fn say(&mut self, session: u64, data: &RegistrationData) -> bool {
        let Some(node) = self.node.as_mut().filter(|_| !self.left && self.made_in == Some(session)) else {
            return false;
        };
        node.said = Some((session, Bytes::from(data.to_json())));
        true
    }

    /// Writes what it has to say, if that does not stand yet.
    ///
    /// By the node's version, read from the very node: in a session that began meanwhile there is another node, or none,
    /// and nothing of an earlier session gets into it.
    ///
    /// # Errors
    /// When it may not stand: try again.
    pub(super) async fn renew(&mut self, registry: &dyn Registry) -> Result<(), RegistryError> {
        let (Some(node), Some(made_in)) = (self.node.as_mut().filter(|_| !self.left), self.made_in) else {
            return Ok(());
        };
        let Some((_, said)) = node.said.clone().filter(|(session, _)| *session == made_in) else {
            return Ok(());
        };
        let stands = match node.written.take() {
            Some((written, version)) if written == said => Some((written, version)),
            Some((_, version)) => node.write(registry, said, version).await?,
            None => match registry.read(&node.path).await? {
                Some(found) if found.data == said => Some((said, found.version)),
                Some(found) => node.write(registry, said, found.version).await?,
                None => None,
            },
        };
        let path = node.path.clone();
        node.written = stands;
        if node.written.is_none() {
            // Somebody deleted it: to be made again.
            self.made_in = None;
            return Err(RegistryError::Missing { path });
        }
        Ok(())
    }

    /// The entry's node was deleted, and with it everything below: to be made again.
    pub(super) fn parent_was_deleted(&mut self) {
        self.made_in = None;
    }

    /// Removes it, for good.
    ///
    /// # Errors
    /// As the registry answers; while it is unavailable, try again.
    pub(super) async fn leave(&mut self, registry: &dyn Registry) -> Result<(), RegistryError> {
        self.left = true;
        if let Some(node) = self.node.as_ref().filter(|_| self.may_stand) {
            registry.unregister(&node.path).await?;
            self.may_stand = false;
        }
        Ok(())
    }

    /// The session in which it was last known to stand.
    pub(super) fn made_in(&self) -> Option<u64> {
        self.made_in
    }
}

impl OwnNode {
    /// `None` when the node is gone.
    async fn write(
        &self,
        registry: &dyn Registry,
        data: Bytes,
        version: i32,
    ) -> Result<Option<(Bytes, i32)>, RegistryError> {
        match registry.set(&self.path, data.clone(), version).await {
            Ok(version) => Ok(Some((data, version))),
            Err(RegistryError::Missing { .. }) => Ok(None),
            Err(error) => Err(error),
        }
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
    async fn one_who_left_is_never_registered_again() {
        let registry = MemoryRegistry::new();
        registry.create("/zms/consumergroup/g", Bytes::new()).await.unwrap();
        let subject = RouteTarget::group(GroupName::new("g").unwrap(), RegistrationData::new(Role::Member));
        let mut registration = Registration::of(&subject, &RoutingConfig::new("memory", "tests"));
        assert!(matches!(registration.ensure(&registry, 1).await, Ok(Standing::Good)));
        assert_eq!(registry.children("/zms/consumergroup/g").await.unwrap().unwrap().len(), 1);
        registration.leave(&registry).await.unwrap();
        // A round that was about to register when the lease was given back.
        assert!(matches!(registration.ensure(&registry, 2).await, Ok(Standing::Good)));
        assert_eq!(registry.children("/zms/consumergroup/g").await.unwrap().unwrap(), Vec::<String>::new());
    }
}
