//! Reads a topic's partitions and settings from its brokers, for `topic show` and the web page.

use std::time::Duration;

use serde::Serialize;
use zms_sdk_client::{
    ClusterName, TopicName,
    engine::{EngineError, migration::MigrationClient},
};
use zms_sdk_operator::admin::{Admin, GrayRelease};

use super::configs;
use crate::{
    context::{Context, run_blocking},
    error::CommandError,
    ops::brokers::endpoint::Endpoint,
};

/// The facts that were read before the first failure, and that failure.
#[derive(Default)]
pub(crate) struct Description {
    pub(crate) partitions: Option<Vec<Partition>>,
    pub(crate) settings: Option<Vec<Setting>>,
    pub(crate) failure: Option<CommandError>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Partition {
    #[serde(rename = "partition")]
    pub(crate) id: i32,
    #[serde(skip)]
    pub(crate) has_leader: bool,
    leader: Option<String>,
    pub(crate) replicas: i32,
    pub(crate) in_sync: i32,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Setting {
    pub(crate) name: String,
    pub(crate) value: String,
    /// The value with its unit.
    pub(crate) shown: String,
    /// The topic overrides the brokers' default.
    pub(crate) is_own: bool,
}

impl Description {
    pub(crate) async fn read(
        context: &Context,
        admin: &Admin,
        topic: &TopicName,
        cluster: &ClusterName,
    ) -> Self {
        let described = async {
            let client = Endpoint::read(admin, cluster).await?.inspector()?;
            let topic = topic.clone();
            let cluster = cluster.clone();
            let timeout = context.timeout();
            run_blocking(move || {
                let mut description = Self::default();
                let what = format!("cannot describe topic {topic}");
                let failure = description.fill(&*client, &topic, timeout).err();
                description.failure = failure.map(|error| CommandError::Cluster { cluster, what, error });
                Ok(description)
            })
            .await
        };
        described.await.unwrap_or_else(|failure| Self { failure: Some(failure), ..Self::default() })
    }

    /// Blocks.
    fn fill(
        &mut self,
        client: &dyn MigrationClient,
        topic: &TopicName,
        timeout: Duration,
    ) -> Result<(), EngineError> {
        if let Some(inspector) = client.inspector() {
            let mut replicas = inspector.replicas(topic, timeout)?;
            let mut leaders = inspector.leaders(topic, timeout)?;
            replicas.sort_by_key(|it| it.partition);
            let partitions = replicas.iter().map(|it| Partition {
                id: it.partition,
                has_leader: it.has_leader,
                leader: leaders.remove(&it.partition),
                replicas: it.assigned,
                in_sync: it.in_sync,
            });
            self.partitions = Some(partitions.collect());
        }
        if let Some(config) = client.topic_config(topic, timeout)? {
            let settings = config.settings.into_iter().map(|(name, value)| Setting {
                is_own: config.overrides.contains(&name),
                shown: configs::shown(&name, &value),
                name,
                value,
            });
            self.settings = Some(settings.collect());
        }
        Ok(())
    }
}

pub(crate) fn gray_release_json(gate: Option<&GrayRelease>) -> serde_json::Value {
    gate.map_or(
        serde_json::Value::Null,
        |gate| serde_json::json!({ "addresses": gate.addresses, "cluster": gate.cluster.as_str() }),
    )
}
