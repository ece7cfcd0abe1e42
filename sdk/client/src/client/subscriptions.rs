//! Tracks a handle's subscriptions, allows one per group, and stops them at shutdown.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use futures_util::future::join_all;
use parking_lot::Mutex;
use tokio::sync::Notify;
use zms_core::metadata::name::GroupName;

use super::health::SubscriptionHealth;
use crate::{
    consumer::{Fault, Health, SubscribeError, SubscriptionControl},
    producer::Producers,
    routing::ResolveError,
    telemetry::statistics::{ClientSampler, Clients},
};

/// The shutdown timeout of a subscription that starts while its handle is closing.
const LATE_START_TIMEOUT: Duration = Duration::from_secs(5);

/// How many failed subscriptions the health report keeps.
const MAX_FAILED: usize = 64;

#[derive(Debug, Default)]
pub(super) struct Subscriptions {
    table: Mutex<SubscriptionTable>,
    /// Notified when a subscription has failed, and when the handle starts to close.
    ending: Notify,
}

#[derive(Debug, Default)]
struct SubscriptionTable {
    running: BTreeMap<SubscriptionKey, Option<SubscriptionControl>>,
    readers: u64,
    /// Subscriptions that have failed, oldest first, until their group is subscribed to again.
    failed: Vec<(GroupName, Fault)>,
    closed: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
enum SubscriptionKey {
    Group(GroupName),
    /// A standalone subscription, by sequence number.
    Reader(u64),
}

/// A subscription's entry in [`Subscriptions`]. Dropping it removes the entry.
#[derive(Debug)]
pub(super) struct SubscriptionGuard {
    subscriptions: Arc<Subscriptions>,
    key: SubscriptionKey,
}

/// Returns a function that samples the handle for its statistics, and returns `None` once the handle is dropped.
pub(super) fn client_sampler(
    producers: &Arc<Producers>,
    subscriptions: &Arc<Subscriptions>,
) -> ClientSampler {
    let (producers, subscriptions) = (Arc::downgrade(producers), Arc::downgrade(subscriptions));
    Box::new(move || {
        let (topics, members) = (producers.upgrade()?.topic_metrics(), subscriptions.upgrade()?.members());
        Some(Clients { topics, groups: members.iter().map(SubscriptionControl::figures).collect() })
    })
}

impl Subscriptions {
    /// Reserves the entry of a group, or a new one for a standalone subscription.
    pub(super) fn reserve(
        self: &Arc<Self>,
        group: Option<&GroupName>,
    ) -> Result<SubscriptionGuard, SubscribeError> {
        let mut table = self.table.lock();
        if table.closed {
            return Err(SubscribeError::Unresolved(ResolveError::Closed));
        }
        let key = if let Some(group) = group {
            let key = SubscriptionKey::Group(group.clone());
            if table.running.contains_key(&key) {
                return Err(SubscribeError::AlreadySubscribed { group: group.clone() });
            }
            key
        } else {
            table.readers += 1;
            SubscriptionKey::Reader(table.readers)
        };
        table.running.insert(key.clone(), None);
        Ok(SubscriptionGuard { subscriptions: Arc::clone(self), key })
    }

    /// Stops all subscriptions concurrently and refuses new ones. Returns how many did not stop cleanly within `timeout`.
    pub(super) async fn stop_all(&self, timeout: Duration) -> usize {
        let controls: Vec<SubscriptionControl> = {
            let mut table = self.table.lock();
            table.closed = true;
            table.running.values().flatten().cloned().collect()
        };
        self.ending.notify_waiters();
        let ended = join_all(controls.iter().map(|control| control.shutdown(timeout))).await;
        ended.into_iter().filter(Result::is_err).count()
    }

    pub(super) fn health(&self) -> Vec<SubscriptionHealth> {
        // Each subscription takes its own locks, so ours is released first.
        let (controls, failed) = {
            let table = self.table.lock();
            (table.running.values().flatten().cloned().collect::<Vec<_>>(), table.failed.clone())
        };
        let running = controls.iter().map(|one| (one.group().clone(), one.health()));
        let ended = failed.into_iter().map(|(group, fault)| (group, Health::Stopped { fault: Some(fault) }));
        running.chain(ended).map(|(group, health)| SubscriptionHealth { group, health }).collect()
    }

    pub(super) fn is_closed(&self) -> bool {
        self.table.lock().closed
    }

    pub(super) fn running(&self) -> Vec<SubscriptionControl> {
        self.table.lock().running.values().flatten().cloned().collect()
    }

    /// Returns the subscriptions that belong to a group.
    pub(super) fn members(&self) -> Vec<SubscriptionControl> {
        let member = |(key, control): (&SubscriptionKey, &Option<SubscriptionControl>)| match key {
            SubscriptionKey::Group(_) => control.clone(),
            SubscriptionKey::Reader(_) => None,
        };
        self.table.lock().running.iter().filter_map(member).collect()
    }

    pub(super) fn len(&self) -> usize {
        self.table.lock().running.len()
    }
}

#[cfg(feature = "signal")]
impl Subscriptions {
    /// Returns the faults of the subscriptions that have ended with one and were not restarted, oldest first.
    pub(super) fn faults(&self) -> Vec<Fault> {
        self.table.lock().failed.iter().map(|(_, fault)| fault.clone()).collect()
    }

    /// Waits until there are [`faults`](Self::faults) or the handle starts to close.
    pub(super) async fn failed_or_closed(&self) {
        loop {
            let ending = self.ending.notified();
            if !self.faults().is_empty() || self.is_closed() {
                return;
            }
            ending.await;
        }
    }
}

impl SubscriptionGuard {
    /// Records that the subscription has started. Stops it at once if the handle is closing.
    pub(super) fn started(&self, control: SubscriptionControl) {
        let mut table = self.subscriptions.table.lock();
        if table.closed {
            control.order(LATE_START_TIMEOUT);
        } else {
            table.failed.retain(|(group, _)| group != control.group());
            table.running.insert(self.key.clone(), Some(control));
        }
    }
}

impl Drop for SubscriptionGuard {
    fn drop(&mut self) {
        let mut table = self.subscriptions.table.lock();
        let Some(ended) = table.running.remove(&self.key).flatten() else { return };
        let group = ended.group();
        // A panicking poll loop releases its entry before it records the fault.
        let panicked = std::thread::panicking().then(|| Fault::Panicked { group: group.clone() });
        let Some(fault) = ended.fault().or(panicked) else { return };
        if table.failed.len() == MAX_FAILED {
            table.failed.remove(0);
        }
        table.failed.push((group.clone(), fault));
        self.subscriptions.ending.notify_waiters();
    }
}
