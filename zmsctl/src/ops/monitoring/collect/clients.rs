//! Lists the registered clients of the topics and groups in the last traffic sample.

use zms_sdk_client::{GroupName, TopicName};

use super::{Collectors, Schedule};
use crate::{
    error::CommandError,
    ops::{
        monitoring::store::Rows,
        registry::clients::{self, ClientRow},
    },
};

impl Collectors {
    pub(super) async fn list_clients(&self) {
        self.store.traffic.first_round().await;
        self.repeat(&self.store.clients, Schedule::CLIENTS, async || self.clients().await).await;
    }

    async fn clients(&self) -> Result<Rows<ClientRow>, CommandError> {
        if let Some(error) = self.store.traffic.error() {
            return Err(CommandError::Unavailable(error));
        }
        let traffic = self.store.traffic.get();
        // The sample has counted each topic's registrations, but a group's members at the brokers.
        let topics = traffic
            .topics
            .iter()
            .filter(|row| row.figures.cluster.is_some() && row.figures.instances != Some(0));
        let topics: Vec<_> = topics.filter_map(|row| TopicName::new(&row.topic).ok()).collect();
        let groups = traffic.groups.iter().filter(|row| row.figures.cluster.is_some());
        let groups: Vec<_> = groups.filter_map(|row| GroupName::new(&row.group).ok()).collect();

        let mut rows = clients::rows(&self.admin().await?, &topics, &groups, true).await?;
        for row in &mut rows {
            // A client can write anything there, at any length.
            row.data = None;
        }
        Ok(rows.into())
    }
}
