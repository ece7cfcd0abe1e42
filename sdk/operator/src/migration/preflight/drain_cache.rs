//! The state that the checks of several topics share.

use std::collections::BTreeMap;

use tokio::{
    sync::{OnceCell, watch},
    time::Instant,
};
use zms_core::{metadata::name::TopicName, migration::Check};

use super::Preflight;
use crate::migration::{
    inventory::{SCAN_AGE, ScanCache},
    options::MigrationOptions,
};

/// The topics of one command, and the cluster-wide listings that their checks share.
#[derive(Debug, Default)]
pub(in crate::migration) struct DrainCache {
    pub(in crate::migration) groups: ScanCache,
    pub(super) topics: BTreeMap<TopicName, Listed>,
    /// For each topic with a retry or dead-letter topic that cannot follow it, the check that says so.
    pub(in crate::migration) obstacles: BTreeMap<TopicName, Check>,
}

#[derive(Debug, Default)]
pub(super) struct Listed {
    /// The options of its start, if they may differ from those of a linked topic.
    pub(super) options: Option<MigrationOptions>,
    /// The results of a linked topic.
    pub(super) checked: OnceCell<Preflight>,
    /// When it and its linked topics had all passed their checks.
    admitted_at: watch::Sender<Option<Instant>>,
}

impl DrainCache {
    pub(in crate::migration) fn of<'a>(topics: impl Iterator<Item = &'a TopicName>) -> Self {
        Self { topics: topics.map(|topic| (topic.clone(), Listed::default())).collect(), ..Self::default() }
    }

    /// Returns a cache for the same topics and options, in which nothing has been read or checked.
    pub(in crate::migration) fn without_results(&self) -> Self {
        let listed = |listed: &Listed| Listed { options: listed.options.clone(), ..Listed::default() };
        let topics = self.topics.iter().map(|(topic, old)| (topic.clone(), listed(old))).collect();
        Self { topics, ..Self::default() }
    }

    pub(in crate::migration) fn contains(&self, topic: &TopicName) -> bool {
        self.topics.contains_key(topic)
    }

    pub(in crate::migration) fn set_options(&mut self, topic: &TopicName, options: &MigrationOptions) {
        if let Some(listed) = self.topics.get_mut(topic) {
            listed.options = Some(options.clone());
        }
    }

    /// Lets linked topics start at once, beyond the limit of the concurrency and without further checks.
    pub(in crate::migration) fn admit(&self, topics: &[TopicName]) {
        for listed in topics.iter().filter_map(|topic| self.topics.get(topic)) {
            listed.admitted_at.send_modify(|at| _ = at.get_or_insert_with(Instant::now));
        }
    }

    pub(in crate::migration) fn is_admitted(&self, topic: &TopicName) -> bool {
        self.topics.get(topic).is_some_and(|listed| listed.admitted_at.borrow().is_some())
    }

    /// Completes once the topic [is admitted](Self::admit), which may be never.
    pub(in crate::migration) async fn admission(&self, topic: &TopicName) {
        match self.topics.get(topic) {
            Some(listed) => drop(listed.admitted_at.subscribe().wait_for(Option::is_some).await),
            None => std::future::pending().await,
        }
    }

    /// Returns the results with which the topic was admitted, unless it has had to wait since.
    pub(super) fn fresh_admission(&self, topic: &TopicName) -> Option<&Preflight> {
        let listed = self.topics.get(topic)?;
        let is_fresh = listed.admitted_at.borrow().is_some_and(|at| at.elapsed() < SCAN_AGE);
        listed.checked.get().filter(|_| is_fresh)
    }
}
