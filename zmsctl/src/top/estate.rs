//! What the registry has, with the lag of each group: looked at again and again.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use futures_util::future::join_all;
use tokio::task::{JoinError, JoinSet};
use zms_core::path;
use zms_sdk::{
    ClusterName, GroupName,
    admin::{Admin, Entry, GroupMeta},
    registry::port::SharedRegistry,
};

use crate::{
    failure::Failure,
    live::{Groups, Kind, Progress},
};

/// Topics and groups with their clusters.
#[derive(Debug, Clone, Default)]
pub(super) struct Estate {
    pub(super) topics: BTreeMap<String, String>,
    pub(super) groups: BTreeMap<String, Group>,
    /// The number of registered producers of each topic and consumers of each group, where known.
    pub(super) instances: BTreeMap<(Kind, String), usize>,
    /// Why nothing newer is known.
    pub(super) trouble: Option<String>,
}

#[derive(Debug, Clone)]
pub(super) struct Group {
    pub(super) cluster: String,
    /// `None`: its cluster does not tell, or it has none as a broadcast group.
    pub(super) lag: Option<i64>,
}

/// The exit code of a cluster that does not answer.
const UNANSWERED: u8 = 8;
/// Groups asked about at a time.
const AT_ONCE: usize = 8;
/// Registry requests in flight at a time.
const PIPELINED: usize = 64;

impl Estate {
    /// Reads the registry and asks the clusters. What is unreadable or does not answer is left out.
    pub(super) async fn look(registry: &SharedRegistry, asked: &Arc<Groups>) -> Result<Self, Failure> {
        let admin = Admin::new(Arc::clone(registry));
        let topics = admin.topics().await?.into_iter();
        let topics = topics.filter_map(|topic| Some((topic.name, topic.meta.ok()??.cluster.to_string())));
        let mut estate = Self { topics: topics.collect(), ..Self::default() };
        let mut questions = JoinSet::new();
        let mut silent = BTreeSet::new();
        for Entry { name, meta } in admin.groups().await? {
            let (Ok(Some(meta)), Ok(group)) = (meta, GroupName::new(&name)) else { continue };
            if questions.len() == AT_ONCE {
                silent.extend(estate.note(questions.join_next().await));
            }
            // One that does not answer is not waited for once for each of its groups.
            if silent.contains(&meta.cluster) {
                estate.groups.insert(name, Group { cluster: meta.cluster.to_string(), lag: None });
                continue;
            }
            let asked = Arc::clone(asked);
            questions.spawn(async move {
                let progress = asked.progress_of(&group, &meta).await;
                (name, meta, progress)
            });
        }
        while !questions.is_empty() {
            estate.note(questions.join_next().await);
        }
        estate.count_instances(registry).await;
        Ok(estate)
    }

    /// Clients register as children of their topic's or group's node.
    async fn count_instances(&mut self, registry: &SharedRegistry) {
        let topics = self.topics.keys().map(|name| (Kind::Topic, name, format!("{}/{name}", path::TOPICS)));
        let groups = self.groups.keys().map(|name| (Kind::Group, name, format!("{}/{name}", path::GROUPS)));
        let nodes: Vec<_> = topics.chain(groups).collect();
        for nodes in nodes.chunks(PIPELINED) {
            let requests: Vec<_> = nodes.iter().map(|(_, _, path)| registry.children(path)).collect();
            let answers = join_all(requests).await;
            for ((kind, name, _), answer) in nodes.iter().zip(answers) {
                if let Ok(Some(clients)) = answer {
                    self.instances.insert((*kind, (*name).clone()), clients.len());
                }
            }
        }
    }

    /// Looks again. Without the registry the names stay, but nobody knows how far groups are.
    pub(super) async fn look_again(&mut self, registry: &SharedRegistry, asked: &Arc<Groups>) {
        match Self::look(registry, asked).await {
            Ok(seen) => *self = seen,
            Err(error) => self.lose_sight(&error),
        }
    }

    fn lose_sight(&mut self, error: &Failure) {
        self.groups.values_mut().for_each(|group| group.lag = None);
        self.instances.clear();
        self.trouble = Some(format!("lag is not known: {error}"));
    }

    /// The cluster, if it did not answer.
    fn note(&mut self, answer: Option<Result<Answer, JoinError>>) -> Option<ClusterName> {
        let (name, meta, progress) = answer?.ok()?;
        let lag = progress.as_ref().ok().map(|progress| progress.lag);
        self.groups.insert(name, Group { cluster: meta.cluster.to_string(), lag });
        let is_silent = progress.is_err_and(|error| error.code() == UNANSWERED);
        is_silent.then_some(meta.cluster)
    }
}

type Answer = (String, GroupMeta, Result<Progress, Failure>);
