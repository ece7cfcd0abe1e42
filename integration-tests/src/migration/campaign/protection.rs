//! Checks what `protected` promises: the standby acknowledges sends soon after the topic's cluster has stopped
//! accepting writes.

use std::time::Duration;

use parking_lot::Mutex;
use zms_core::migration::{Mode, Record};

use super::audit::{Audit, DELAY};
use super::serve::protected_on;
use super::site::{CLUSTERS, Site, Topic};
use super::{PATIENCE, ensure, fail, try_until, until};
use crate::multiprocess::journal::now;

const LIMIT: Duration = Duration::from_secs(15);

/// The topics that are protected on a cluster that is about to fail.
pub(super) struct Promise<'a> {
    cluster: usize,
    /// Each with its migration record.
    topics: Vec<(&'a Topic, Option<Record>)>,
    made_at: Duration,
}

impl<'a> Promise<'a> {
    pub(super) fn read(site: &Site, controller: &str, topics: &'a [Topic], cluster: usize) -> Self {
        let records = site.records(topics.iter());
        let protected = until(PATIENCE, || protected_on(site, controller, topics, cluster));
        // The metrics may not show a migration that has just begun.
        let is_idle = |record: &Option<Record>| record.as_ref().is_some_and(|record| !record.is_running());
        let is_promised = |(topic, record): &(&Topic, _)| {
            is_idle(record) && protected.iter().any(|it| it.name == topic.name)
        };
        Self { cluster, topics: topics.iter().zip(records).filter(is_promised).collect(), made_at: now() }
    }

    /// Fails the campaign unless the standby acknowledges a new send to each topic in time.
    pub(super) fn check(self, site: &Site, audit: &Mutex<Audit>) {
        let standby = CLUSTERS[1 - self.cluster];
        let is_acknowledged = |audit: &Audit, topic: &Topic| {
            let all = audit
                .topics
                .iter()
                .filter(|it| it.topic.name == topic.name)
                .flat_map(|it| &it.acknowledgements);
            all.into_iter().any(|((_, cluster), sends)| cluster == standby && sends.last_call > self.made_at)
        };
        // An operator may have begun a migration or an increase since.
        let is_operated = |topic: &Topic, before: &Option<Record>| {
            let record = site.record(topic);
            record != *before && record.is_some_and(|record| record.mode != Mode::Forced)
        };
        let kept = try_until((self.made_at + LIMIT).saturating_sub(now()), || {
            let mut audit = audit.lock();
            audit.poll(site, DELAY);
            self.topics.iter().try_for_each(|(topic, before)| {
                ensure(is_acknowledged(&audit, topic) || is_operated(topic, before), || {
                    format!("{} was protected, but {standby} has acknowledged no send", topic.name)
                })
            })
        });
        kept.unwrap_or_else(|reason| fail(reason));
        site.log(&format!(
            "{} protected topics have resumed after {:.1?}",
            self.topics.len(),
            now().saturating_sub(self.made_at)
        ));
        self.topics.iter().for_each(|_| site.count("protected topic resumed in time"));
    }
}
