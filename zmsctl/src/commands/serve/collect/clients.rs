//! Lists the registered clients of the topics and groups in the last traffic sample.

use serde_json::Value;
use zms_sdk::{GroupName, TopicName};

use super::{Collectors, Schedule};
use crate::{error::CommandError, ops::clients};

impl Collectors {
    pub(super) async fn list_clients(&self) {
        self.store.traffic.first_round().await;
        self.repeat(&self.store.clients, Schedule::CLIENTS, async || self.clients().await).await;
    }

    async fn clients(&self) -> Result<Vec<Value>, CommandError> {
        if let Some(error) = self.store.traffic.error() {
            return Err(CommandError::Unavailable(error));
        }
        let traffic = self.store.traffic.get();
        let is_registered = |row: &&Value| !row["cluster"].is_null();
        // The sample has counted each topic's registrations, but a group's members at the brokers.
        let topics = traffic.topics.iter().filter(is_registered).filter(|row| row["instances"] != 0);
        let topics: Vec<_> = topics.filter_map(|row| TopicName::new(row["topic"].as_str()?).ok()).collect();
        let groups = traffic.groups.iter().filter(is_registered);
        let groups: Vec<_> = groups.filter_map(|row| GroupName::new(row["group"].as_str()?).ok()).collect();

        let mut rows = clients::rows(&self.admin().await?, &topics, &groups, true).await?;
        for row in rows.iter_mut().filter_map(Value::as_object_mut) {
            // A client can write anything there, at any length.
            row.shift_remove("data");
        }
        Ok(rows)
    }
}
