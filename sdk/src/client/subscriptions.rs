//! What a handle subscribes to: each group once, all ended with it.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use futures_util::future::join_all;
use parking_lot::Mutex;
use zms_core::metadata::name::GroupName;

use super::SubscriptionHealth;
use crate::{
    consumer::{Dropped, Ending, Fault, Health, SubscribeError},
    producer::Producers,
    telemetry::statistics::{Clients, Look},
};

/// What a subscription gets to end that begins while its handle closes.
const LATE_LIMIT: Duration = Duration::from_secs(5);

/// How many ended subscriptions each list of the health report keeps.
const MAX_ENDED: usize = 64;

/// The subscriptions of a handle.
#[derive(Debug, Default)]
pub(super) struct Subscriptions {
    seats: Mutex<Seats>,
}

#[derive(Debug, Default)]
struct Seats {
    taken: BTreeMap<Subscribed, Option<Ending>>,
    readers: u64,
    /// Those that have ended by themselves or were dropped unused, the latest last, until their group is subscribed to again.
    failed: Vec<(GroupName, Option<Fault>)>,
    /// Groups whose subscription was dropped, until they are subscribed to again.
    dropped: Vec<GroupName>,
    closed: bool,
}

/// Who has a place.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Subscribed {
    Group(GroupName),
    /// One of any number without a group.
    Reader(u64),
}

/// A subscription's place; free again when dropped.
#[derive(Debug)]
pub(super) struct Seat {
    all: Arc<Subscriptions>,
    who: Subscribed,
}

/// Those whom statistics are about, for as long as the handle is there.
pub(super) fn clients(producers: &Arc<Producers>, subscriptions: &Arc<Subscriptions>) -> Look {
    let (producers, subscriptions) = (Arc::downgrade(producers), Arc::downgrade(subscriptions));
    Box::new(move || {
        let (topics, members) = (producers.upgrade()?.figures(), subscriptions.upgrade()?.members());
        Some(Clients { topics, groups: members.iter().map(Ending::figures).collect() })
    })
}

impl Subscriptions {
    /// Takes a group's place.
    pub(super) fn take(self: &Arc<Self>, group: &GroupName) -> Result<Seat, SubscribeError> {
        let mut seats = self.seats.lock();
        if seats.closed {
            return Err(SubscribeError::Unresolved(crate::routing::ResolveError::Closed));
        }
        let who = Subscribed::Group(group.clone());
        if seats.taken.contains_key(&who) {
            return Err(SubscribeError::AlreadySubscribed { group: group.clone() });
        }
        seats.taken.insert(who.clone(), None);
        Ok(Seat { all: Arc::clone(self), who })
    }

    /// Takes a place for one that reads without a group.
    pub(super) fn take_alone(self: &Arc<Self>) -> Result<Seat, SubscribeError> {
        let mut seats = self.seats.lock();
        if seats.closed {
            return Err(SubscribeError::Unresolved(crate::routing::ResolveError::Closed));
        }
        seats.readers += 1;
        let who = Subscribed::Reader(seats.readers);
        seats.taken.insert(who.clone(), None);
        Ok(Seat { all: Arc::clone(self), who })
    }

    /// Ends all subscriptions within `limit`, at the same time; how many did not end cleanly. None begins after it.
    pub(super) async fn end_all(&self, limit: Duration) -> usize {
        let endings: Vec<Ending> = {
            let mut seats = self.seats.lock();
            seats.closed = true;
            seats.taken.values().flatten().cloned().collect()
        };
        let ended = join_all(endings.iter().map(|ending| ending.end(limit))).await;
        ended.into_iter().filter(Result::is_err).count()
    }

    /// How each one is.
    pub(super) fn health(&self) -> Vec<SubscriptionHealth> {
        // Outside of the lock: each takes locks of its own.
        let (endings, failed) = {
            let seats = self.seats.lock();
            (seats.taken.values().flatten().cloned().collect::<Vec<_>>(), seats.failed.clone())
        };
        let running = endings.iter().map(|one| (one.group().clone(), one.health()));
        let ended = failed.into_iter().map(|(group, fault)| (group, Health::Stopped { fault }));
        running.chain(ended).map(|(group, health)| SubscriptionHealth { group, health }).collect()
    }

    /// Groups whose subscription ended because it was dropped.
    pub(super) fn dropped(&self) -> Vec<GroupName> {
        self.seats.lock().dropped.clone()
    }

    /// Those that are members of a group; not those who read without one.
    pub(super) fn members(&self) -> Vec<Ending> {
        let member = |(who, ending): (&Subscribed, &Option<Ending>)| match who {
            Subscribed::Group(_) => ending.clone(),
            Subscribed::Reader(_) => None,
        };
        self.seats.lock().taken.iter().filter_map(member).collect()
    }

    /// How many subscriptions there are.
    pub(super) fn len(&self) -> usize {
        self.seats.lock().taken.len()
    }
}

impl Seat {
    /// The group's subscription runs. One that begins while the handle closes is ended at once.
    pub(super) fn began(&self, ending: Ending) {
        let mut seats = self.all.seats.lock();
        if seats.closed {
            ending.order(LATE_LIMIT);
        } else {
            seats.failed.retain(|(group, _)| group != ending.group());
            seats.dropped.retain(|group| group != ending.group());
            seats.taken.insert(self.who.clone(), Some(ending));
        }
    }
}

impl Drop for Seat {
    fn drop(&mut self) {
        let mut seats = self.all.seats.lock();
        let Some(ended) = seats.taken.remove(&self.who).flatten() else { return };
        let group = ended.group();
        // A panicking poll thread releases its seat before it records the fault.
        let panicked = std::thread::panicking().then(|| Fault::Panicked { group: group.clone() });
        let fault = ended.fault().or(panicked);
        if fault.is_some() || ended.dropped() == Some(Dropped::Unused) {
            push_bounded(&mut seats.failed, (group.clone(), fault));
        }
        if ended.dropped().is_some() && !seats.dropped.contains(group) {
            push_bounded(&mut seats.dropped, group.clone());
        }
    }
}

fn push_bounded<T>(list: &mut Vec<T>, item: T) {
    if list.len() == MAX_ENDED {
        list.remove(0);
    }
    list.push(item);
}
