//! Reads the log ends of many topics at once. A dry run examines its topics in the order of their names, so
//! the request for one topic includes those that follow it.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::{Duration, Instant},
};

use zms_core::{metadata::name::TopicName, migration::PartitionEnds};

use crate::kafka::{
    admin::{KafkaAdmin, end_offsets::list_offsets},
    ffi::{End, ErrorCode, Overviews},
};

const MAX_TOPICS: usize = 100;
const MAX_PARTITIONS: usize = 1000;
/// The checks compare a reading with groups' offsets and with later readings, so it must be recent.
const MAX_AGE: Duration = Duration::from_secs(3);

#[derive(Default)]
pub(super) struct ReadAhead {
    requested: BTreeSet<String>,
    /// Each reading is used once, because a check that reads a topic again is watching it.
    unused: BTreeMap<String, (Instant, Vec<PartitionEnds>)>,
    /// A leader has not responded. It may have only other topics, which must not delay the dry run again.
    has_failed: bool,
}

impl ReadAhead {
    /// Returns the partitions to request together with those of `topic`.
    fn next_batch<'a>(&mut self, listing: &'a Overviews, topic: &str) -> Vec<(&'a str, i32)> {
        let mut batch = Vec::new();
        if self.has_failed || self.requested.contains(topic) {
            return batch;
        }
        for (name, overview) in listing.range(topic.to_owned()..).take(MAX_TOPICS) {
            let Ok(overview) = overview else { continue };
            if batch.len() + overview.partitions.len() > MAX_PARTITIONS {
                break;
            }
            if self.requested.insert(name.clone()) && overview.partitions.iter().all(|it| it.leader >= 0) {
                batch.extend((0..).take(overview.partitions.len()).map(|id| (name.as_str(), id)));
            }
        }
        batch
    }
}

impl KafkaAdmin {
    /// Returns `None` if the caller has to request the topic by itself, as it always has outside a dry run.
    /// Waits for the requests of other callers, and then gives its own half of `timeout`.
    pub(in crate::kafka::admin) fn ends_read_ahead(
        &self,
        topic: &TopicName,
        timeout: Duration,
    ) -> Option<Vec<PartitionEnds>> {
        let cache = self.dry_run.get()?;
        let listing = cache.listing.get()?.as_ref()?;
        let mut ahead = cache.ends.lock();
        let batch = ahead.next_batch(listing, topic.as_str());
        let began = Instant::now();
        let [start, high, stable] = [End::Low, End::High, End::Stable]
            .map(|end| list_offsets(self.client(), &batch, end, timeout / 6).unwrap_or_default());
        for partitions in batch.chunk_by(|one, other| one.0 == other.0) {
            let ends = partitions.iter().map(|(name, partition)| {
                let key = ((*name).to_owned(), *partition);
                let [start, high, stable] = [&start, &high, &stable].map(|found| {
                    let entry = found.get(&key).filter(|it| it.error == ErrorCode::NO_ERROR);
                    entry.map(|it| it.offset).filter(|offset| *offset >= 0)
                });
                Some(PartitionEnds { start: start?, high: high?, stable: stable? })
            });
            if let Some(ends) = ends.collect() {
                ahead.unused.insert(partitions[0].0.to_owned(), (began, ends));
            } else {
                ahead.has_failed = true;
            }
        }
        let (read_at, ends) = ahead.unused.remove(topic.as_str())?;
        (read_at.elapsed() < MAX_AGE).then_some(ends)
    }
}

#[cfg(all(test, feature = "testing"))]
mod tests {
    use super::*;
    use crate::{
        engine::{ClusterAdmin, migration::MigrationClient},
        kafka::{tests::spec, tokens::TokenCache},
        testing::MockCluster,
    };

    const TIMEOUT: Duration = Duration::from_secs(30);

    #[test]
    fn a_reading_covers_the_following_topics_and_serves_each_once() {
        let mock = MockCluster::start(1).unwrap();
        let [audit, orders, refunds] = ["audit", "orders", "refunds"].map(|name| {
            mock.create_topic(name, 2).unwrap();
            TopicName::new(name).unwrap()
        });
        let admin = KafkaAdmin::open(&spec(&mock), &TokenCache::default()).unwrap();
        assert_eq!(admin.ends_read_ahead(&orders, TIMEOUT), None);

        admin.serve_dry_run();
        assert_eq!(admin.log_ranges(&orders, TIMEOUT).unwrap().len(), 2);
        assert_eq!(admin.ends_read_ahead(&orders, TIMEOUT), None);
        let ahead = admin.dry_run.get().unwrap().ends.lock();
        assert!(ahead.unused.contains_key(refunds.as_str()) && !ahead.requested.contains(audit.as_str()));
    }
}
