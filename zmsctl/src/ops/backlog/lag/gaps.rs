//! Finds offsets without a record, which compaction and transactions leave.

use std::{
    collections::HashMap,
    sync::atomic::{AtomicUsize, Ordering},
    time::{Duration, Instant},
};

use parking_lot::Mutex;
use zms_sdk_client::{ClusterName, TopicName, engine::ClusterAdmin};

use super::Part;

/// How long the facts about a topic are kept.
const MAX_AGE: Duration = Duration::from_secs(60);
/// Each read opens a consumer, so a round of samples makes at most this many on a cluster.
const READS_PER_ROUND: usize = 16;
const READ_TIMEOUT: Duration = Duration::from_secs(3);

type Key = (ClusterName, TopicName);

/// Remembers what earlier samples have found.
#[derive(Default)]
pub(crate) struct Gaps(Mutex<HashMap<Key, Known>>);

struct Known {
    since: Instant,
    has_gaps: bool,
    /// Whether an offset has a record, by partition. Only the last one that was read is kept.
    offsets: HashMap<i32, (i64, bool)>,
}

impl Gaps {
    /// Drops the facts that are too old.
    pub(crate) fn expire(&self) {
        self.0.lock().retain(|_, known| known.since.elapsed() < MAX_AGE);
    }

    /// Notes the gaps in `part`. `reads` counts the reads of this round. Blocks.
    ///
    /// A consumer of another library commits the offset of the marker that ends a transaction, and so seems
    /// to lag by one. Larger backlogs are not read.
    pub(crate) fn examine(
        &self,
        client: &dyn ClusterAdmin,
        part: &mut Part,
        reads: &AtomicUsize,
        timeout: Duration,
    ) {
        if !client.capabilities().topic_settings || part.lag().count == 0 {
            return;
        }
        let key = (part.cluster.clone(), part.topic.clone());
        let known = self.0.lock().get(&key).map(|known| (known.has_gaps, known.offsets.clone()));
        let (mut has_gaps, mut offsets) = known.unwrap_or_else(|| {
            let policy =
                client.topic_settings(&part.topic, timeout).map(|mut all| all.remove("cleanup.policy"));
            (policy.ok().flatten().is_none_or(|policy| policy.contains("compact")), HashMap::new())
        });
        let mut is_unchecked = false;
        let unread = part.logs().map(|(partition, log)| (partition, part.unread(partition, log)));
        let single: Vec<_> =
            unread.filter(|(_, unread)| unread.start > 0 && unread.end - unread.start == 1).collect();
        for (partition, unread) in single {
            let offset = unread.start;
            let earlier = offsets.get(&partition).filter(|(at, _)| *at == offset).map(|(_, found)| *found);
            let has_record = earlier.or_else(|| {
                (reads.fetch_add(1, Ordering::Relaxed) < READS_PER_ROUND).then_some(())?;
                client.has_messages(&part.topic, (partition, unread), timeout.min(READ_TIMEOUT)).ok()
            });
            offsets.extend(has_record.map(|found| (partition, (offset, found))));
            is_unchecked |= has_record.is_none();
            if has_record == Some(false) {
                part.finished.insert(partition);
                has_gaps = true;
            }
        }
        part.has_gaps = has_gaps || is_unchecked;
        let mut all = self.0.lock();
        let since = all.get(&key).map_or_else(Instant::now, |known| known.since);
        all.insert(key, Known { since, has_gaps, offsets });
    }
}
