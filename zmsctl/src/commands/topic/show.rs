//! `zmsctl topic show`: a topic's registry entry, its groups, and its state at the brokers.

use std::{collections::BTreeMap, time::Duration};

use serde_json::{Value, json};
use zms_core::migration::Record;
use zms_sdk::{
    ClusterName, TopicName,
    admin::Admin,
    spi::{EngineError, MigrationClient},
};

use crate::{
    context::{Context, run_blocking},
    error::CommandError,
    failover,
    output::{print::note, view::View},
};

/// Shows whatever can be read. Only the topic's own entry is required.
pub(super) async fn run(context: &Context, name: TopicName) -> Result<View, CommandError> {
    let admin = context.admin().await?;
    let mut topic = admin.topic(&name).await?;
    failover::show_effective_standby(&admin, &name, &mut topic).await;
    let mut shown = super::json(name.as_str(), &topic);
    shown["groups"] = or_warn("its groups", context.groups_of(&name).await.map(|names| json!(names)));
    shown["migration"] = or_warn("its migration", migration(&admin, &name).await);
    let with_standby = Vec::from_iter(topic.standby.is_some().then(|| name.clone()));
    let ((kafka, failure), statuses) = tokio::join!(
        describe(context, &admin, &name, &topic.cluster),
        failover::statuses(context, &with_standby)
    );
    if topic.standby.is_some() {
        let status = or_warn("its failover state", statuses.map(|statuses| json!(statuses.first())));
        shown["failover"] = status["state"].clone();
        shown["failoverReason"] = status["reason"].clone();
    }
    shown["partitions"] = json!(kafka.partitions);
    shown["replication"] = json!(kafka.replication);
    shown["leaderless"] = json!(kafka.leaderless);
    shown["underReplicated"] = json!(kafka.under_replicated);
    shown["config"] = json!(kafka.config);
    if let Some(failure) = failure {
        shown["kafkaError"] = failure.to_string().into();
    }
    Ok(View::One(shown))
}

fn or_warn(what: &str, value: Result<Value, CommandError>) -> Value {
    value.inspect_err(|error| note(&format!("warning: cannot read {what}: {error}"))).unwrap_or_default()
}

async fn migration(admin: &Admin, topic: &TopicName) -> Result<Value, CommandError> {
    let Some(record) = admin.migration(topic).await?.filter(Record::is_running) else {
        return Ok(Value::Null);
    };
    let [from, to] = [&record.from, &record.to].map(|cluster| cluster.as_ref().map(ClusterName::as_str));
    Ok(json!({ "from": from, "to": to, "phase": record.phase.to_string() }))
}

/// The facts that the brokers have reported.
#[derive(Default)]
struct KafkaTopic {
    partitions: Option<usize>,
    replication: Option<i32>,
    leaderless: Option<Vec<i32>>,
    under_replicated: Option<Vec<i32>>,
    /// The settings that differ from the brokers' defaults.
    config: Option<BTreeMap<String, String>>,
}

/// Returns the facts that were read before the first failure, and that failure.
async fn describe(
    context: &Context,
    admin: &Admin,
    topic: &TopicName,
    cluster: &ClusterName,
) -> (KafkaTopic, Option<CommandError>) {
    let described = async {
        let client = context.cluster_inspector(admin, cluster).await?;
        let (topic, cluster, timeout) = (topic.clone(), cluster.clone(), context.timeout());
        run_blocking(move || {
            let mut kafka = KafkaTopic::default();
            let what = format!("cannot describe topic {topic}");
            let failure = kafka.read(&*client, &topic, timeout).err();
            Ok((kafka, failure.map(|error| CommandError::Cluster { cluster, what, error })))
        })
        .await
    };
    described.await.unwrap_or_else(|failure| (KafkaTopic::default(), Some(failure)))
}

impl KafkaTopic {
    /// Blocks.
    fn read(
        &mut self,
        client: &dyn MigrationClient,
        topic: &TopicName,
        timeout: Duration,
    ) -> Result<(), EngineError> {
        if let Some(inspector) = client.inspector() {
            let mut replicas = inspector.replicas(topic, timeout)?;
            replicas.sort_by_key(|it| it.partition);
            let all = || replicas.iter();
            self.partitions = Some(replicas.len());
            self.replication = all().map(|it| it.assigned).min();
            self.leaderless = Some(all().filter(|it| !it.has_leader).map(|it| it.partition).collect());
            self.under_replicated =
                Some(all().filter(|it| it.in_sync < it.assigned).map(|it| it.partition).collect());
        }
        if let Some(mut config) = client.topic_config(topic, timeout)? {
            config.settings.retain(|name, _| config.overrides.contains(name));
            self.config = Some(config.settings);
        }
        Ok(())
    }
}
