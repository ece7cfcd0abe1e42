//! The facts that the topics of one cluster share.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use futures_util::{StreamExt, TryStreamExt, stream};
use tokio::sync::OnceCell;
use zms_core::migration::HistoryCopy;
use zms_sdk_client::{
    ClusterName,
    engine::{BrokerSettings, inspect::BrokerGroup},
};
use zms_sdk_operator::migration::Migrator;

use crate::{
    error::CommandError,
    ops::{CONCURRENCY, brokers::Brokers, problem::Problem},
};

type Fact<T> = OnceCell<Result<T, Problem>>;

pub(crate) struct Cluster {
    pub(crate) brokers: Arc<Brokers>,
    groups: Fact<BTreeMap<String, BrokerGroup>>,
    unlisted_groups: Fact<BTreeSet<String>>,
    groups_of_unknown_topics: Fact<BTreeSet<String>>,
    creates_topics: Fact<bool>,
    settings: Fact<Vec<BrokerSettings>>,
}

impl Cluster {
    pub(super) fn new(brokers: Arc<Brokers>) -> Self {
        Self {
            brokers,
            groups: Fact::new(),
            unlisted_groups: Fact::new(),
            groups_of_unknown_topics: Fact::new(),
            creates_topics: Fact::new(),
            settings: Fact::new(),
        }
    }

    pub(crate) fn name(&self) -> &ClusterName {
        self.brokers.cluster()
    }

    /// Returns every consumer group, whether it is registered or not.
    pub(super) async fn groups(&self) -> Result<&BTreeMap<String, BrokerGroup>, Problem> {
        once(&self.groups, Box::pin(self.read_groups())).await
    }

    async fn read_groups(&self) -> Result<BTreeMap<String, BrokerGroup>, Problem> {
        let listing = self.brokers.groups().await?;
        if !listing.is_complete {
            return Err(Problem::refused(format!(
                "cluster {} lists only the groups that this principal may describe; grant Describe on all groups",
                self.name()
            )));
        }
        let names = &listing.names | self.unlisted_groups().await?;
        let names = names.into_iter().filter(|name| !name.starts_with(HistoryCopy::GROUP_PREFIX));
        let groups = stream::iter(names).map(|name| async move {
            let group = self.brokers.group(&name).await?;
            Ok((name, group))
        });
        groups.buffer_unordered(CONCURRENCY).try_collect().await
    }

    async fn unlisted_groups(&self) -> Result<&BTreeSet<String>, Problem> {
        once(&self.unlisted_groups, self.brokers.unlisted_groups()).await
    }

    /// Returns the share groups, and the unknown streams groups without offsets. Each may read any topic.
    pub(super) async fn groups_of_unknown_topics(
        &self,
        migrator: &Migrator,
    ) -> Result<&BTreeSet<String>, Problem> {
        let read = async {
            let groups = self.groups().await?;
            let mut names = self.unlisted_groups().await?.clone();
            names.retain(|name| groups.get(name).is_none_or(|group| group.offsets.is_empty()));
            Ok(migrator.groups_of_unknown_topics(self.name(), names).await.map_err(CommandError::from)?)
        };
        once(&self.groups_of_unknown_topics, Box::pin(read)).await
    }

    /// Returns whether a broker would create a missing topic for a producer.
    pub(crate) async fn creates_topics(&self) -> Result<bool, Problem> {
        let read = self.brokers.request("cannot read the brokers' settings", |it| {
            it.topic_admin()?.creates_topics_on_demand(it.timeout)
        });
        once(&self.creates_topics, read).await.copied()
    }

    /// Returns `true` if a broker reports that it deletes no topics.
    pub(crate) async fn forbids_deletion(&self) -> bool {
        let forbids =
            |it: &BrokerSettings| it.settings.get("delete.topic.enable").is_some_and(|it| it == "false");
        self.settings().await.is_ok_and(|brokers| brokers.iter().any(forbids))
    }

    /// Returns the configs of a topic that sets none, as far as the brokers agree on them.
    pub(crate) async fn topic_defaults(&self) -> Result<BTreeMap<String, String>, Problem> {
        Ok(zms_sdk_operator::migration::topic_defaults(self.settings().await?))
    }

    async fn settings(&self) -> Result<&Vec<BrokerSettings>, Problem> {
        let read = self
            .brokers
            .request("cannot read the brokers' settings", |it| it.admin.broker_settings(it.timeout));
        once(&self.settings, read).await
    }
}

async fn once<T>(fact: &Fact<T>, read: impl Future<Output = Result<T, Problem>>) -> Result<&T, Problem> {
    fact.get_or_init(|| read).await.as_ref().map_err(Clone::clone)
}
