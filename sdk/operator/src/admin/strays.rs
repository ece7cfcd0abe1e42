//! Finds the clients that a change of the registry may not reach, because it has been restored.

use std::fmt;

use zms_core::{
    metadata::{
        name::{GroupName, TopicName},
        path,
    },
    migration::{failover::ClientReport, registration::RegistrationName, restore::KeptRoute},
};

use super::{Admin, AdminError, LiveClient};

/// A client of one topic that keeps its route instead of following the registry.
#[derive(Debug, Clone)]
pub struct StrayClient {
    /// The name of its registration.
    pub node: String,
    /// The group of a consumer.
    pub group: Option<GroupName>,
    /// The route that it keeps.
    pub route: Box<KeptRoute>,
}

impl StrayClient {
    /// Returns a client from [`Admin::unlisted_clients`], if it uses `topic`.
    pub fn unlisted(client: &LiveClient, topic: &TopicName) -> Option<Self> {
        let route = client.kept_route().filter(|route| route.topic == *topic)?;
        Some(Self { node: client.node.clone(), group: route.group.clone(), route })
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
        write!(f, "{} {}", self.name(), self.route)
    }
}

impl LiveClient {
    /// Returns the route that the client keeps, because it takes the registry for older than that route.
    pub fn kept_route(&self) -> Option<Box<KeptRoute>> {
        ClientReport::parse(self.data.as_ref()?.to_string().as_bytes()).kept_route
    }
}

impl Admin {
    /// Lists the clients whose topic or group has no entry.
    #[doc(hidden)]
    pub async fn unlisted_clients(&self) -> Result<Vec<LiveClient>, AdminError> {
        let names = self.store.registry.children(path::UNLISTED).await?.unwrap_or_default();
        self.store.clients_under(path::UNLISTED, names).await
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
        let is_of_topic = |client: &LiveClient| match client.kept_route() {
            Some(route) => route.topic == *topic,
            None => client.is_for_topic(topic),
        };
        clients.retain(is_of_topic);
        let stray = |client: &LiveClient| {
            Some(StrayClient {
                node: client.node.clone(),
                group: group.cloned(),
                route: client.kept_route()?,
            })
        };
        let strays: Vec<_> = clients.iter().filter_map(stray).collect();
        let has_others = strays.len() < clients.len();
        Ok((strays, has_others))
    }
}
