//! An operator deletes the copy that a migration has left, while another migrates the topic back.

use super::{
    nodes::{RECORD, TOPIC},
    scenario::Scenario,
    state::{Broker, Budgets, State, cluster, topic_name},
    tests::{fails, holds},
};
use crate::migration::{DeletionLock, Safeguard, Written, without};

/// The command, which can stall before each step.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Deleter {
    /// The cluster of the copy.
    at: usize,
    basis: DeletionLock,
    /// Its last step.
    stage: Event,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Event {
    Checks,
    Locks,
    Confirms,
    Deletes,
    /// It removes the fence from the record, and then the lock.
    Unlocks,
    /// Its session ends, and the lock with it.
    Dies,
}

impl Deleter {
    pub(super) fn holds_lock(&self) -> bool {
        self.stage != Event::Checks && !without(Safeguard::LockedDeletion)
    }
}

impl State {
    pub(super) fn deletion_events(&self) -> Vec<Event> {
        let Some(deleter) = &self.deleter else {
            return Vec::from_iter(
                (self.budgets.deletions > 0 && self.may_retire()).then_some(Event::Checks),
            );
        };
        let next = match deleter.stage {
            Event::Checks => Event::Locks,
            Event::Locks => Event::Confirms,
            Event::Confirms => Event::Deletes,
            _ => Event::Unlocks,
        };
        vec![next, Event::Dies]
    }

    fn may_retire(&self) -> bool {
        let at = 1 - self.topic_on();
        self.record().is_some_and(|record| !record.value.is_running())
            && self.brokers[at].closed
            && self.members.iter().all(|member| member.joined[at].is_none())
    }

    pub(super) fn deletion_step(&mut self, event: Event) {
        let mut deleter = self.deleter.take().map_or_else(|| self.begin_deletion(), |it| *it);
        deleter.stage = event;
        let at = deleter.at;
        match event {
            Event::Confirms if !without(Safeguard::ConfirmedDeletion) => {
                if self.commit(&deleter.basis.confirmation(&topic_name())) != Written::Done {
                    return;
                }
            }
            Event::Checks | Event::Locks | Event::Confirms => {}
            Event::Deletes => {
                if self.topic_on() == at || self.running().is_some() {
                    self.record_violation("a copy was deleted that the topic uses");
                }
                // A migration to the cluster creates the topic again.
                *self.brokers[at] = Broker::with(self.brokers[at].logs.len(), 0);
            }
            Event::Unlocks => {
                let stored = self.record().expect("the record is never deleted");
                let mut record = stored.value.clone();
                record.forget_fence(&cluster(at));
                return self.put(RECORD, &record.encode(), stored.version + 1);
            }
            Event::Dies => return,
        }
        self.deleter = Some(Box::new(deleter));
    }

    fn begin_deletion(&mut self) -> Deleter {
        self.budgets.deletions -= 1;
        let record = self.record().expect("the topic has migrated").value.clone();
        let basis =
            DeletionLock { record, record_version: self.version(RECORD), entry_version: self.version(TOPIC) };
        Deleter { at: 1 - self.topic_on(), basis, stage: Event::Checks }
    }
}

fn there_and_back() -> Scenario {
    let budgets = Budgets { migrations: 2, deletions: 1, ..Budgets::default() };
    Scenario { producers: 0, members: 0, budgets, ..Scenario::default() }
}

#[test]
fn a_deletion_never_overlaps_a_migration_back() {
    const LOSS: &str = "a copy was deleted";
    holds("deletion", there_and_back());
    fails("no lock", (Safeguard::LockedDeletion, LOSS), there_and_back());
    fails("no confirmation", (Safeguard::ConfirmedDeletion, LOSS), there_and_back());
}
