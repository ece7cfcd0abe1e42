//! Says who owns a copy of a topic, who is attached to it, and which of its records are unhandled.
//!
//! Every command that deletes or hides records decides from these answers. An [`Inventory`] reads each fact
//! about the registry or a cluster once, so a command that asks again after a pause needs a new one. A fact
//! that cannot be read is an error.

mod cluster;
pub(crate) mod config_effect;
mod copy;
pub(crate) mod expiry;
pub(crate) mod former;
pub(crate) mod internal_names;
pub(crate) mod loss;
mod loss_search;
mod registry;
pub(crate) mod remainder;
mod usage;

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, PoisonError},
};

use tokio::sync::OnceCell;
use zms_core::migration::{CopyFacts, Owner};
use zms_sdk_client::{ClusterName, TopicName};
use zms_sdk_operator::{
    admin::{Admin, AdminError},
    migration::Migrator,
};

use self::registry::Users;
use super::{
    brokers::{Brokers, Connections},
    problem::Problem,
};
use crate::{context::Context, error::CommandError};

pub(crate) use self::{cluster::Cluster, copy::TopicCopy, loss_search::Removal, registry::Topic};

pub(crate) struct Inventory<'a> {
    pub(crate) context: &'a Context,
    pub(crate) admin: Admin,
    pub(crate) migrator: Migrator,
    connections: Connections,
    clusters: Mutex<BTreeMap<ClusterName, Arc<Cluster>>>,
    users: OnceCell<Result<Users, Problem>>,
}

impl<'a> Inventory<'a> {
    pub(crate) async fn new(context: &'a Context) -> Result<Self, CommandError> {
        Ok(Self {
            context,
            admin: context.admin().await?,
            migrator: context.migrator().await?,
            connections: Connections::default(),
            clusters: Mutex::default(),
            users: OnceCell::new(),
        })
    }

    /// Returns an inventory for a plan of many topics. The deletions that follow need a new one.
    pub(crate) async fn for_dry_run(context: &'a Context) -> Result<Self, CommandError> {
        Ok(Self { connections: Connections::for_dry_run(), ..Self::new(context).await? })
    }

    pub(crate) async fn topic(&self, name: &TopicName) -> Result<Arc<Topic>, Problem> {
        Ok(Arc::new(Topic::read(self.context, name).await?))
    }

    pub(crate) async fn cluster(&self, name: &ClusterName) -> Result<Arc<Cluster>, Problem> {
        Ok(self.cluster_at(self.connections.to(self.context, name).await?))
    }

    /// Like [`cluster`](Self::cluster), for a caller that has a connection.
    pub(crate) fn cluster_at(&self, brokers: Arc<Brokers>) -> Arc<Cluster> {
        let mut clusters = self.clusters.lock().unwrap_or_else(PoisonError::into_inner);
        let cluster = clusters.entry(brokers.cluster().clone());
        Arc::clone(cluster.or_insert_with(|| Arc::new(Cluster::new(brokers))))
    }

    /// Returns `None` if the topic does not exist on the cluster.
    pub(crate) async fn copy(
        &self,
        topic: &Arc<Topic>,
        cluster: &ClusterName,
    ) -> Result<Option<TopicCopy>, Problem> {
        TopicCopy::read(topic, &self.cluster(cluster).await?).await
    }

    /// Returns one of [`Topic::idle_copies`] if it still exists and is ours.
    pub(crate) async fn idle_copy(
        &self,
        topic: &Arc<Topic>,
        cluster: &ClusterName,
    ) -> Result<Option<TopicCopy>, Problem> {
        if matches!(self.admin.cluster(cluster).await, Err(AdminError::Missing { .. })) {
            return Ok(None);
        }
        let Some(copy) = self.copy(topic, cluster).await? else { return Ok(None) };
        Ok((self.owner(&copy).await? == Owner::Ours).then_some(copy))
    }

    pub(crate) async fn users(&self) -> Result<&Users, Problem> {
        let users = self.users.get_or_init(|| Box::pin(Users::read(&self.admin))).await;
        users.as_ref().map_err(Clone::clone)
    }

    /// Reads further facts only while those so far leave the answer open.
    pub(crate) async fn owner(&self, copy: &TopicCopy) -> Result<Owner, Problem> {
        let TopicCopy { topic, cluster, logs, .. } = copy;
        let judge = |facts: &CopyFacts| topic.record.owner(Some(&topic.history), cluster.name(), facts);
        let mut facts = CopyFacts {
            is_routed: topic.is_routed_to(cluster.name()),
            ends: logs.iter().map(|log| log.high).collect(),
            ..CopyFacts::default()
        };
        if judge(&facts) != Owner::Ours && topic.record.adopted_id(cluster.name()).is_some() {
            facts.topic_id = cluster.brokers.topic_id(&topic.name).await?;
        }
        if judge(&facts) != Owner::Ours && topic.record.has_fenced(cluster.name()) {
            let is_fenced = self.migrator.is_fenced(&topic.name, cluster.name()).await;
            facts.has_fence = is_fenced.map_err(CommandError::from)?;
        }
        if judge(&facts) != Owner::Ours {
            let users = self.users().await?;
            for (name, group) in cluster.groups().await? {
                if users.is_group_of(&topic.name, name) {
                    facts.has_own_offsets |= group.has_own_progress(topic.name.as_str());
                } else {
                    facts.has_other_readers |= !group.members_on(topic.name.as_str()).is_empty();
                }
            }
        }
        Ok(judge(&facts))
    }
}
