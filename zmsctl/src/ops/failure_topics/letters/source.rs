//! Finds the logs of a dead-letter topic. A migration or a manual switch leaves letters on the old cluster, and a switch
//! is not recorded anywhere, so every registered cluster is searched.

use std::sync::Arc;

use zms_core::command::quoted;
use zms_sdk_client::{ClusterName, GroupName, TopicName, registry::port::SharedRegistry};
use zms_sdk_operator::admin::{Admin, AdminError, Link};

use crate::{
    context::Context,
    error::CommandError,
    ops::backlog::{
        failures::{dead_letters::unsearched, hosts::Hosts, log_reader::ClusterLog, survey::Survey},
        offset_reader::OffsetReader,
    },
};

/// Says whose letters to look for, and where.
pub(crate) struct Search {
    pub(crate) group: GroupName,
    /// `None` selects the group's own dead-letter topic.
    pub(crate) dead_letter_topic: Option<TopicName>,
    pub(crate) skip_cluster: Vec<ClusterName>,
}

/// The logs that may hold a group's dead letters, with the offsets that they had when they were found.
#[derive(Clone)]
pub(crate) struct Source {
    pub(crate) group: GroupName,
    pub(crate) topic: TopicName,
    /// The topic's current cluster comes last.
    pub(crate) logs: Vec<ClusterLog>,
    /// Every registered cluster was searched.
    pub(crate) is_complete: bool,
    pub(crate) registry: SharedRegistry,
}

impl Search {
    /// Fails if a cluster that is known to have hosted the topic cannot be searched, and warns for any other.
    pub(crate) async fn find(
        &self,
        context: &Context,
        mut warn: impl FnMut(String),
    ) -> Result<Source, CommandError> {
        let admin = context.admin().await?;
        let topic = self.topic(&admin).await?;
        let hosts = Hosts::read(context, &topic).await?;
        let is_skipped =
            |name: &ClusterName| self.skip_cluster.contains(name) || hosts.copy_target() == Some(name);
        let timeout = |name: &ClusterName| (!is_skipped(name)).then_some(context.timeout());
        let brokers = OffsetReader::new(admin.clone(), context.timeout());
        let survey = Survey::take(context, &brokers, std::slice::from_ref(&topic), timeout).await?;
        for (name, warning) in survey.unregistered(&topic, &hosts) {
            if !is_skipped(&name) {
                warn(warning);
            }
        }
        let mut copies = survey.copies(&topic);
        copies.sort_by_key(|(name, _)| Some(name) == hosts.current.as_ref());

        let mut logs = Vec::new();
        let mut is_complete = self.skip_cluster.is_empty() && hosts.copy_target().is_none();
        for (name, copy) in copies {
            match async { copy?.log(context.timeout()).await }.await {
                Ok(log) => logs.push(log),
                Err(error) if hosts.all.contains(&name) => {
                    let message = format!(
                        "{error}; to go on without the letters there, add --skip-cluster {}",
                        quoted(&name)
                    );
                    return Err(CommandError::WithCode { message, code: error.code() });
                }
                Err(error) => {
                    is_complete = false;
                    warn(unsearched(&error));
                }
            }
        }
        if logs.is_empty() {
            return Err(CommandError::Missing(format!(
                "topic {topic} exists on none of the clusters that were searched"
            )));
        }
        Ok(Source {
            group: self.group.clone(),
            topic,
            logs,
            is_complete,
            registry: Arc::clone(admin.registry()),
        })
    }

    /// Returns the dead-letter topic, which is registered.
    pub(crate) async fn topic(&self, admin: &Admin) -> Result<TopicName, CommandError> {
        const HINT: &str = "name the group's dead-letter topic with --dead-letter-topic";
        if let Some(topic) = &self.dead_letter_topic {
            admin.topic(topic).await?;
            return Ok(topic.clone());
        }
        // The letters of a group can outlast its entry.
        let links = match admin.group(&self.group).await {
            Ok(group) => admin.group_links(&self.group, &group).await?.dead_letters,
            Err(AdminError::Missing { .. } | AdminError::Unreadable(_)) => Vec::new(),
            Err(error) => return Err(error.into()),
        };
        let default = TopicName::new(format!("dlq.{}", self.group));
        // A topic that only a running member names is the last choice, because it changes with the members.
        let is_stable = |link: &&Link| link.is_in_entry || Ok(&link.topic) == default.as_ref();
        let topic = match links.iter().find(is_stable).or(links.first()) {
            Some(link) => link.topic.clone(),
            None => default.map_err(|error| CommandError::Usage(format!("{error}; {HINT}")))?,
        };
        match admin.topic(&topic).await {
            Ok(_) => Ok(topic),
            Err(AdminError::Missing { .. }) => {
                Err(CommandError::Missing(format!("topic {topic} is not in the registry; {HINT}")))
            }
            Err(error) => Err(error.into()),
        }
    }
}
