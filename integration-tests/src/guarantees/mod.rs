//! Checkers for the SDK's delivery guarantees. A scenario reports its sends, handler calls and commits to them, and
//! asks for the verdict at the end.
//!
//! ```
//! use zms_integration_tests::guarantees::{Check, Guarantees, Position, Record, Stream};
//!
//! let guarantees = Guarantees::of_group("billing", Check::ALWAYS);
//! let stream = Stream { producer: "p".into(), key: "k".into() };
//! let at = Position { cluster: "a".into(), partition: 0, offset: 0 };
//! let record = Record { stream, number: 0, at };
//! guarantees.acknowledged(&record); // from the producer, with the receipt's offset
//! let call = guarantees.handling(&record); // first thing in the handler
//! call.done(); // last thing in the handler; dropping it instead means a redelivery
//! guarantees.committed("a", 0, 1); // whenever the scenario reads the committed offsets
//! guarantees.assert_holds();
//! ```

mod at_least_once;
mod counts;
mod new_epoch;
mod no_redelivery;
mod order;
mod receipts;
mod record;
mod send_results;
mod violations;

#[cfg(test)]
mod tests;

use std::sync::Arc;

use parking_lot::Mutex;
use zms_core::verify::{Checker, Report};

use at_least_once::AtLeastOnce;
use counts::MustBeZero;
use no_redelivery::NoCommittedRedelivery;
use order::LaneOrder;
use receipts::{FixedPartition, StoredInOrder};

pub use new_epoch::CopiesOnlyInNewEpochs;
#[cfg(test)]
pub(crate) use new_epoch::batch_of_two;
pub use record::Record;
pub use send_results::{CheckedSends, Claim, Log, LogRecord, SendResults};
pub use violations::Violations;
pub use zms_core::verify::{Anomaly, Position, Stream};

/// Checks one guarantee by observing one group's events.
///
/// Events arrive in the order in which they happened, from any thread but never concurrently.
pub trait Guarantee: Send {
    /// Returns the guarantee's name.
    fn name(&self) -> &'static str;
    /// A send was acknowledged.
    fn acknowledged(&mut self, _record: &Record) {}
    /// A handler call started.
    fn started(&mut self, _record: &Record) {}
    /// A handler call ended. If `done` is `false`, the message will be redelivered.
    fn ended(&mut self, _record: &Record, _done: bool) {}
    /// The group's committed offset for a partition was observed.
    fn committed(&mut self, _cluster: &str, _partition: i32, _position: i64) {}
    /// The commit metadata lists `offset` as done.
    fn listed_done(&mut self, _cluster: &str, _partition: i32, _offset: i64) {}
    /// Checks that the guarantee has held so far.
    ///
    /// # Errors
    /// Returns a description of the violations, with examples.
    fn verdict(&self) -> Result<(), String>;
}

/// The available checks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Check {
    /// Every acknowledged message is handled.
    NoLoss,
    /// A committed offset passes only completed messages, and never decreases.
    AtLeastOnce,
    /// The calls for one partition are sequential and in offset order.
    PartitionOrder,
    /// The calls for one producer's key are sequential and in send order.
    KeyOrder,
    /// No completed message is redelivered, and no message is stored twice.
    NoDuplicates,
    /// No message is stored twice. Redelivery is allowed.
    NoCopies,
    /// No completed message is redelivered. A message may be stored twice.
    NoRedelivery,
    /// No message below a committed offset, or listed as done in its metadata, is redelivered. Report a commit only
    /// after all calls that preceded it.
    NoCommittedRedelivery,
    /// According to the receipts, each key's messages are stored in send order. This needs no consumer.
    StoredInOrder {
        /// How often every key changes its cluster.
        switches: usize,
    },
    /// According to the receipts, each key stays in one partition of a cluster.
    FixedPartition,
}

impl Check {
    /// The guarantees that hold even through crashes.
    pub const ALWAYS: &'static [Self] = &[Self::NoLoss, Self::AtLeastOnce];
    /// The guarantees for partition ordering without crashes: rebalance, resize, shutdown and planned migration.
    pub const CLEAN: &'static [Self] =
        &[Self::NoLoss, Self::AtLeastOnce, Self::PartitionOrder, Self::KeyOrder, Self::NoDuplicates];

    /// The same for key ordering.
    pub const CLEAN_BY_KEY: &'static [Self] =
        &[Self::NoLoss, Self::AtLeastOnce, Self::KeyOrder, Self::NoDuplicates];
}

/// The state of one group's checks.
#[derive(Default)]
struct Checkers {
    /// Counts the lost, repeated and reordered messages, whichever checks are selected.
    messages: Checker,
    must_be_zero: Vec<MustBeZero>,
    observers: Vec<Box<dyn Guarantee>>,
    checks_loss: bool,
}

impl Checkers {
    fn add(&mut self, check: Check) {
        self.checks_loss |= check == Check::NoLoss;
        match check {
            Check::NoLoss => self.must_be_zero.push(MustBeZero::LOST),
            Check::NoDuplicates => self.must_be_zero.push(MustBeZero::DUPLICATES),
            Check::NoCopies => self.must_be_zero.push(MustBeZero::COPIES),
            Check::NoRedelivery => self.must_be_zero.push(MustBeZero::REDELIVERIES),
            Check::AtLeastOnce => self.observers.push(Box::new(AtLeastOnce::default())),
            Check::PartitionOrder => self.observers.push(Box::new(LaneOrder::partitions())),
            Check::KeyOrder => self.observers.push(Box::new(LaneOrder::keys())),
            Check::NoCommittedRedelivery => self.observers.push(Box::new(NoCommittedRedelivery::default())),
            Check::StoredInOrder { switches } => self.observers.push(Box::new(StoredInOrder::new(switches))),
            Check::FixedPartition => self.observers.push(Box::new(FixedPartition::default())),
        }
    }

    fn notify(&mut self, event: impl Fn(&mut dyn Guarantee)) {
        self.observers.iter_mut().for_each(|observer| event(observer.as_mut()));
    }

    fn ended(&mut self, record: &Record, done: bool) {
        if done {
            self.messages.handled(&record.stream, record.number, &record.at);
        }
        self.notify(|observer| observer.ended(record, done));
    }
}

/// The checkers of one group. Clones share their state.
#[derive(Clone)]
pub struct Guarantees {
    group: Arc<str>,
    checkers: Arc<Mutex<Checkers>>,
}

impl Guarantees {
    /// Creates the checkers for `group`. Each group needs its own, since each receives every message.
    pub fn of_group(group: &str, checks: &[Check]) -> Self {
        let mut checkers = Checkers::default();
        for check in checks {
            checkers.add(*check);
        }
        Self { group: group.into(), checkers: Arc::new(Mutex::new(checkers)) }
    }

    /// Adds a custom checker. Call it before the first event.
    #[must_use]
    pub fn and(self, guarantee: Box<dyn Guarantee>) -> Self {
        self.checkers.lock().observers.push(guarantee);
        self
    }

    /// Reports that a send was acknowledged at `record.at`. Report only messages that this group should receive.
    pub fn acknowledged(&self, record: &Record) {
        let mut checkers = self.checkers.lock();
        checkers.messages.acknowledged(&record.stream, record.number);
        checkers.notify(|observer| observer.acknowledged(record));
    }

    /// Returns the anomaly that handling `record` now would be, for a scenario whose faults permit some.
    pub fn anomaly_of(&self, record: &Record) -> Option<Anomaly> {
        self.checkers.lock().messages.anomaly_of(&record.stream, record.number, &record.at)
    }

    /// Reports the start of a handler call, and returns a guard for its end.
    pub fn handling(&self, record: &Record) -> HandlerCall {
        self.checkers.lock().notify(|observer| observer.started(record));
        HandlerCall { guarantees: self.clone(), record: record.clone(), done: false }
    }

    /// Reports that the retry policy completed a message by dead-lettering or skipping it.
    pub fn settled(&self, record: &Record) {
        self.checkers.lock().ended(record, true);
    }

    /// Reports a committed offset that was just read. Use a single observer, since two could report out of order.
    pub fn committed(&self, cluster: &str, partition: i32, offset: i64) {
        self.checkers.lock().notify(|observer| observer.committed(cluster, partition, offset));
    }

    /// Reports that the commit metadata lists `offset` as done. See [`committed`](Self::committed).
    pub fn listed_done(&self, cluster: &str, partition: i32, offset: i64) {
        self.checkers.lock().notify(|observer| observer.listed_done(cluster, partition, offset));
    }

    /// Returns the number of acknowledged messages that are not yet handled, or 0 without [`Check::NoLoss`].
    /// Wait for 0 before asking for the verdict.
    pub fn outstanding(&self) -> u64 {
        let checkers = self.checkers.lock();
        if checkers.checks_loss { checkers.messages.outstanding() } else { 0 }
    }

    /// Returns the counts of lost, repeated and reordered messages, including those that no check forbids.
    pub fn report(&self) -> Report {
        self.checkers.lock().messages.report()
    }

    /// Checks that all guarantees have held so far.
    ///
    /// # Errors
    /// Returns a description of the violations, with examples.
    pub fn verdict(&self) -> Result<(), String> {
        let checkers = self.checkers.lock();
        let report = checkers.messages.report();
        let counted = checkers.must_be_zero.iter().map(|count| (count.name, count.verdict(&report)));
        let observed = checkers.observers.iter().map(|observer| (observer.name(), observer.verdict()));
        let describe = |(name, verdict): (_, Result<(), String>)| Some(format!("{name}: {}", verdict.err()?));
        let violations: Vec<String> = counted.chain(observed).filter_map(describe).collect();
        if violations.is_empty() { Ok(()) } else { Err(violations.join("\n")) }
    }

    /// Asserts that all guarantees have held.
    ///
    /// # Panics
    /// If one was violated.
    #[track_caller]
    pub fn assert_holds(&self) {
        if let Err(violations) = self.verdict() {
            panic!("group `{}` violates its guarantees\n{violations}", self.group);
        }
    }
}

impl std::fmt::Debug for Guarantees {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Guarantees").field("group", &self.group).finish_non_exhaustive()
    }
}

/// A running handler call. Dropping it reports the message as not done: the handler failed, panicked or was cancelled.
#[derive(Debug)]
#[must_use = "dropping it ends the call as not done"]
pub struct HandlerCall {
    guarantees: Guarantees,
    record: Record,
    done: bool,
}

impl HandlerCall {
    /// Reports the message as done. Call it before the handler returns, since the commit may follow immediately.
    pub fn done(mut self) {
        self.done = true;
    }
}

impl Drop for HandlerCall {
    fn drop(&mut self) {
        self.guarantees.checkers.lock().ended(&self.record, self.done);
    }
}
