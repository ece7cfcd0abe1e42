//! Finds the clients that a change of the registry may not reach, because it has been restored.

use std::fmt;

use zms_core::{
    metadata::{
        name::{GroupName, TopicName},
        path,
    },
    migration::{
        registration::RegistrationName,
        restore::{RESTORE_PROTO, Stray},
    },
};

use super::{Admin, AdminError, LiveClient};
use crate::registry::port::RegistryError;

/// A client of one topic that may not follow the registry.
#[derive(Debug, Clone)]
pub struct StrayClient {
    /// The name of its registration.
    pub node: String,
    /// The group of a consumer.
    pub group: Option<GroupName>,
    /// Why it may not follow.
    pub reason: Stray,
}

impl StrayClient {
    /// Returns a client from [`Admin::unlisted_clients`], if it uses `topic`.
    pub fn unlisted(client: &LiveClient, topic: &TopicName) -> Option<Self> {
        let reason = client.stray(0)?;
        let group = reason.kept_route().filter(|route| route.topic == *topic)?.group.clone();
        Some(Self { node: client.node.clone(), group, reason })
    }

    /// Names the client, as in `consumer billing-7 at 10.1.1.1 of group billing`.
    pub fn name(&self) -> String {
        let name = RegistrationName::describe(&self.node);
        self.group
            .as_ref()
            .map_or_else(|| format!("producer {name}"), |group| format!("consumer {name} of group {group}"))
    }
}

impl fmt::Display for StrayClient {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.name(), self.reason)
    }
}

impl LiveClient {
    /// Returns whether this is an SDK client that would not notice a restore.
    #[doc(hidden)]
    pub fn predates_restores(&self) -> bool {
        self.proto.is_some_and(|proto| proto < RESTORE_PROTO)
    }

    /// See [`Stray::of`].
    #[doc(hidden)]
    pub fn stray(&self, restored_at_ms: u64) -> Option<Stray> {
        Stray::of(&self.node, self.data.as_ref()?.to_string().as_bytes(), restored_at_ms)
    }
}

impl Admin {
    /// Lists the clients whose topic or group has no entry.
    #[doc(hidden)]
    pub async fn unlisted_clients(&self) -> Result<Vec<LiveClient>, AdminError> {
        let names = self.store.registry.children(path::UNLISTED).await?.unwrap_or_default();
        self.store.clients_under(path::UNLISTED, names).await
    }

    /// Returns the time for [`LiveClient::stray`] of these `clients` of `topics`. It reads nothing unless one
    /// of them is of an earlier version.
    #[doc(hidden)]
    pub async fn restored_at_ms(
        &self,
        clients: &[LiveClient],
        topics: &[TopicName],
    ) -> Result<u64, AdminError> {
        if !clients.iter().any(LiveClient::predates_restores) {
            return Ok(0);
        }
        let mut latest = match self.store.registry.created_at_ms(path::CLUSTERS).await {
            Err(RegistryError::Denied { .. }) => 0,
            created => created?.unwrap_or(0),
        };
        for topic in topics {
            match self.store.record(topic).await {
                // No client follows such a record, and other checks report it.
                Err(AdminError::Unreadable(_)) => {}
                record => latest = latest.max(record?.map_or(0, |record| record.repaired_at_ms())),
            }
        }
        Ok(latest)
    }

    /// Returns the stray clients among the producers of `topic`, or among its consumers in `group`, and
    /// whether any other client is registered there.
    #[doc(hidden)]
    pub async fn stray_clients(
        &self,
        topic: &TopicName,
        group: Option<&GroupName>,
    ) -> Result<(Vec<StrayClient>, bool), AdminError> {
        let parent = group.map_or_else(|| path::topic(topic), path::group);
        let names = self.store.registry.children(&parent).await?.unwrap_or_default();
        let mut clients = self.store.clients_under(&parent, names).await?;
        // A member that keeps its route may consume another topic than the one that the entry names.
        let is_of_topic = |client: &LiveClient| match client.stray(0) {
            Some(Stray::Keeps(route)) => route.topic == *topic,
            _ => client.is_for_topic(topic),
        };
        clients.retain(is_of_topic);
        let restored_at_ms = self.restored_at_ms(&clients, std::slice::from_ref(topic)).await?;
        let stray = |client: &LiveClient| {
            Some(StrayClient {
                node: client.node.clone(),
                group: group.cloned(),
                reason: client.stray(restored_at_ms)?,
            })
        };
        let strays: Vec<_> = clients.iter().filter_map(stray).collect();
        let has_others = strays.iter().filter(|it| it.reason.kept_route().is_some()).count() < clients.len();
        Ok((strays, has_others))
    }
}
