//! `zmsctl topic show`: a topic's registry entry, its groups, and its state at the brokers.

use serde_json::{Value, json};
use zms_core::migration::Record;
use zms_sdk_client::{ClusterName, TopicName};
use zms_sdk_operator::admin::Admin;

use crate::{
    context::Context,
    error::CommandError,
    ops::{
        brokers::description::{Description, Partition, Setting},
        migration::failover,
    },
    output::{
        print::note,
        view::{View, fields},
    },
};

/// Shows whatever can be read. Only the topic's own entry is required.
pub(crate) async fn run(context: &Context, name: TopicName) -> Result<View, CommandError> {
    let admin = context.admin().await?;
    let mut topic = admin.topic(&name).await?;
    failover::show_effective_standby(&admin, &name, &mut topic).await;
    let mut shown = super::json(name.as_str(), &topic);
    shown["groups"] = or_warn("its groups", context.groups_of(&name).await.map(|names| json!(names)));
    shown["migration"] = or_warn("its migration", migration(&admin, &name).await);
    let with_standby = Vec::from_iter(topic.standby.is_some().then(|| name.clone()));
    let (description, statuses) = tokio::join!(
        Description::read(context, &admin, &name, &topic.cluster),
        failover::statuses(context, &with_standby)
    );
    if topic.standby.is_some() {
        let status = or_warn("its failover state", statuses.map(|statuses| json!(statuses.first())));
        shown["failover"] = status["state"].clone();
        shown["failoverReason"] = status["reason"].clone();
    }
    let partitions = description.partitions.as_deref();
    let those = |holds: fn(&Partition) -> bool| {
        json!(partitions.map(|all| all.iter().filter(|it| holds(it)).map(|it| it.id).collect::<Vec<_>>()))
    };
    shown["partitions"] = json!(partitions.map(<[_]>::len));
    shown["replication"] = json!(partitions.and_then(|all| all.iter().map(|it| it.replicas).min()));
    shown["leaderless"] = those(|it| !it.has_leader);
    shown["underReplicated"] = those(|it| it.in_sync < it.replicas);
    let own = |value: fn(&Setting) -> &String| {
        let own = description.settings.as_ref().map(|all| all.iter().filter(|it| it.is_own));
        own.map_or_default(|own| own.map(|it| (it.name.as_str(), value(it).as_str())).collect::<Value>())
    };
    let with_units = own(|it| &it.shown);
    shown["config"] = own(|it| &it.value);
    if let Some(failure) = description.failure {
        shown["kafkaError"] = failure.to_string().into();
    }
    let value = shown.clone();
    shown["config"] = with_units;
    Ok(View::Report { value, text: fields(&shown), failure: None })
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
