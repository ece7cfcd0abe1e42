//! The topics and groups that viewers have open. The collectors read only these partition by partition.

use std::{
    collections::HashMap,
    sync::Arc,
    time::{Duration, Instant},
};

use parking_lot::Mutex;
use serde_json::Value;
use tokio::{sync::Notify, time::sleep_until};
use zms_sdk_client::{GroupName, TopicName};

use super::store::Source;

/// Bounds the load that viewers can put on the brokers.
const MAX_WATCHED: usize = 32;
/// A detail is dropped this long after its last request.
const KEPT_FOR: Duration = Duration::from_secs(15);

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) enum Detail {
    Partitions(TopicName),
    Lag(GroupName),
    /// The topic is `None` for the group's default dead-letter topic.
    DeadLetters(GroupName, Option<TopicName>),
}

#[derive(Default)]
pub(crate) struct Details {
    watched: Mutex<HashMap<Detail, Watched>>,
    added: Notify,
}

struct Watched {
    source: Arc<Source<Value>>,
    requested_at: Instant,
    has_collector: bool,
}

impl Details {
    /// Returns the detail's source, which a collector fills from now on, or `None` if too many are watched.
    pub(crate) fn watch(&self, detail: Detail) -> Option<Arc<Source<Value>>> {
        let mut all = self.watched.lock();
        if !all.contains_key(&detail) {
            if all.len() >= MAX_WATCHED {
                return None;
            }
            self.added.notify_one();
        }
        let now = Instant::now();
        let new = || Watched { source: Arc::default(), requested_at: now, has_collector: false };
        let watched = all.entry(detail).or_insert_with(new);
        watched.requested_at = now;
        Some(Arc::clone(&watched.source))
    }

    /// Waits for details that have no collector yet, and hands them to the caller. Cancel safe.
    pub(crate) async fn next(&self) -> Vec<(Detail, Arc<Source<Value>>)> {
        self.added.notified().await;
        let mut all = self.watched.lock();
        let new = all.iter_mut().filter_map(|(detail, watched)| {
            let is_new = !std::mem::replace(&mut watched.has_collector, true);
            is_new.then(|| (detail.clone(), Arc::clone(&watched.source)))
        });
        new.collect()
    }

    /// Waits until nobody requests the detail any more, and drops it.
    pub(crate) async fn expire(&self, detail: &Detail) {
        while let Some(at) = self.expiry(detail, Instant::now()) {
            sleep_until(at.into()).await;
        }
    }

    fn expiry(&self, detail: &Detail, now: Instant) -> Option<Instant> {
        let mut all = self.watched.lock();
        let at = all.get(detail)?.requested_at + KEPT_FOR;
        if at <= now {
            all.remove(detail);
            return None;
        }
        Some(at)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_bounded_number_of_details_is_collected_while_they_are_requested() {
        let details = Details::default();
        let detail = |number: usize| Detail::Partitions(format!("t{number}").parse().unwrap());
        assert!((0..MAX_WATCHED).all(|number| details.watch(detail(number)).is_some()));
        assert_eq!(details.next().await.len(), MAX_WATCHED);
        assert!(details.watch(detail(MAX_WATCHED)).is_none());
        assert!(details.watch(detail(0)).is_some());

        assert!(details.expiry(&detail(0), Instant::now()).is_some());
        assert!(details.expiry(&detail(0), Instant::now() + KEPT_FOR).is_none());
        assert!(details.watch(detail(MAX_WATCHED)).is_some());
        assert_eq!(details.next().await.len(), 1);
    }
}
