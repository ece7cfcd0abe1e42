//! Reads what the clusters store of one topic, and its past migrations.

use futures_util::future::join_all;
use serde_json::{Value, json};
use zms_core::migration::failover::standby_of;
use zms_sdk_client::{ClusterName, TopicName};

use super::Collectors;
use crate::{
    error::CommandError,
    ops::{
        brokers::description::Description,
        inventory::{Inventory, TopicCopy},
        monitoring::store::{ClusterState, FinishedRow},
        problem::Problem,
    },
};

impl Collectors {
    pub(super) async fn partitions(&self, name: &TopicName) -> Result<Value, CommandError> {
        let admin = self.admin().await?;
        let entry = admin.topic(name).await?;
        let cluster = &entry.cluster;
        let Description { partitions, settings, failure } =
            match Description::read(&self.context, &admin, name, cluster).await {
                Description { partitions: None, failure: Some(failure), .. } => return Err(failure),
                description => description,
            };
        let mut problems = Vec::from_iter(failure.map(|failure| failure.to_string()));

        let inventory = &Inventory::new(&self.context).await?;
        let topic = &inventory.topic(name).await?;
        let former = &topic.idle_copies();
        let used = [
            (Some(cluster), "current"),
            (entry.gate.as_ref().map(|gate| &gate.cluster), "gray release"),
            (standby_of(&entry, Some(&topic.record)), "standby"),
        ];
        let used = used.into_iter().filter_map(|(cluster, role)| Some((cluster?, role)));
        let idle_role = if topic.record.is_running() { "migrating" } else { "former" };
        let role_of = |it: &ClusterName| {
            let is_in_migration = topic.record.from.iter().chain(&topic.record.to).any(|used| used == it);
            if is_in_migration { idle_role } else { "former" }
        };
        let places: Vec<_> = used.chain(former.iter().map(|it| (it, role_of(it)))).collect();
        let down = &self.clusters_in(&[ClusterState::Down]);
        let copies = join_all(places.iter().map(|(cluster, _)| async move {
            match down.get(*cluster) {
                Some(unknown) => Err(Problem::from(CommandError::from(unknown.clone()))),
                None if former.contains(*cluster) => inventory.idle_copy(topic, cluster).await,
                None => inventory.copy(topic, cluster).await,
            }
        }));
        let mut partitions = json!(partitions);
        let mut rows = Vec::new();
        for ((at, role), copy) in places.iter().zip(copies.await) {
            let copy = match copy {
                Ok(None) => continue,
                Ok(copy) => copy,
                Err(problem) => {
                    problems.push(format!("the copy on {at} cannot be read: {problem}"));
                    None
                }
            };
            if let Some(copy) = copy.as_ref().filter(|_| *at == cluster) {
                add_offsets(&mut partitions, copy);
            }
            let count = copy.as_ref().map(|copy| copy.logs.len());
            let records = copy.as_ref().map(TopicCopy::records);
            rows.push(
                json!({ "cluster": at.as_str(), "role": role, "partitions": count, "records": records }),
            );
        }
        let past = inventory.migrator.history(name).await?;
        let past = past
            .iter()
            .rev()
            .map(|it| FinishedRow::new(name, (&it.from, &it.to), it.outcome, it.ended_at_ms));
        Ok(json!({
            "cluster": cluster.as_str(),
            "partitions": partitions,
            "settings": settings,
            "copies": rows,
            "migrations": past.collect::<Vec<_>>(),
            "problems": problems,
        }))
    }
}

fn add_offsets(partitions: &mut Value, copy: &TopicCopy) {
    for (row, log) in partitions.as_array_mut().into_iter().flatten().zip(&copy.logs) {
        row["start"] = log.low.into();
        row["end"] = log.high.into();
        row["records"] = log.high.abs_diff(log.low).into();
    }
}
