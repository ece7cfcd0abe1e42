//! Expands a rule with a wildcard into one rule for each matching topic, group or cluster.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use tokio::{sync::Semaphore, task::AbortHandle};
use zms_sdk_operator::admin::{Admin, AdminError};

use super::rule::{Metric, Rule};
use crate::{ops::backlog::target::Kind, pattern};

/// How many names of one wildcard are measured at a time.
const CONCURRENT_NAMES: usize = 16;

/// A rule with a wildcard, and the tasks that evaluate it.
pub(crate) struct WildcardRule {
    pub(crate) rule: Rule,
    tasks: BTreeMap<String, AbortHandle>,
    permits: Arc<Semaphore>,
    note: fn(&str),
}

impl WildcardRule {
    pub(crate) fn new(rule: Rule, note: fn(&str)) -> Self {
        Self { rule, note, tasks: BTreeMap::new(), permits: Arc::new(Semaphore::new(CONCURRENT_NAMES)) }
    }

    pub(crate) fn has_matches(&self) -> bool {
        !self.tasks.is_empty()
    }

    /// Starts a task for each new match, and stops those whose names no longer match.
    pub(crate) async fn update(
        &mut self,
        admin: &Admin,
        mut start: impl FnMut(Rule, Arc<Semaphore>) -> AbortHandle,
    ) -> Result<(), AdminError> {
        let names = self.names(admin).await?;
        self.tasks.retain(|name, task| {
            if !names.contains(name) {
                (self.note)(&format!("{}: {name} no longer matches, and is not watched any more", self.rule));
                task.abort();
            }
            names.contains(name)
        });
        for name in names {
            let start = |name: &String| start(self.rule.for_name(name), Arc::clone(&self.permits));
            self.tasks.entry(name).or_insert_with_key(start);
        }
        Ok(())
    }

    async fn names(&self, admin: &Admin) -> Result<BTreeSet<String>, AdminError> {
        let wanted = &self.rule.name;
        if self.rule.metric == Metric::Load {
            let mut clusters = pattern::matching(wanted, admin.clusters().await?);
            clusters.retain(|entry| matches!(&entry.meta, Ok(Some(it)) if !it.pool_settings().is_ok_and(|it| it.pool.is_none())));
            return Ok(clusters.into_iter().map(|entry| entry.name).collect());
        }
        if self.rule.metric.kind() == Some(Kind::Topic) {
            return Ok(pattern::matching(wanted, admin.topics().await?)
                .into_iter()
                .map(|it| it.name)
                .collect());
        }
        let mut groups = pattern::matching(wanted, admin.groups().await?);
        if matches!(self.rule.metric, Metric::Lag | Metric::Age) {
            groups.retain(|entry| !matches!(&entry.meta, Ok(Some(group)) if group.broadcast));
        }
        Ok(groups.into_iter().map(|entry| entry.name).collect())
    }
}
