//! Records the campaign's sends and handler calls, and passes them to the checkers of the guarantees.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::SystemTime,
};

use parking_lot::Mutex;
use zms_integration_tests::{
    guarantees::{Check, Claim, Guarantees, Log, Position, Record, SendResults, Stream},
    wait::await_that,
};
use zms_sdk::{Delivery, Receipt, SendError, producer::SendOutcome};

use crate::java::JavaConsumer;

/// The key of a message is its number modulo this.
pub(super) const KEYS: usize = 16;

#[derive(Default)]
pub(super) struct Ledger(Mutex<Events>);

#[derive(Default)]
struct Events {
    acknowledged: BTreeMap<usize, Receipt>,
    not_sent: BTreeSet<usize>,
    results: SendResults,
    /// The time of each message's first handler call, in Unix milliseconds.
    first_calls: BTreeMap<usize, u128>,
    /// The messages that the SDK member has received. The Java member does not print their positions.
    sdk_calls: Vec<Record>,
    java_calls: usize,
}

impl Events {
    fn called(&mut self, number: usize, at: u128) {
        let first = self.first_calls.entry(number).or_insert(at);
        *first = at.min(*first);
    }
}

impl Ledger {
    pub(super) fn sent(&self, number: usize, result: Result<Receipt, SendError>) {
        let mut events = self.0.lock();
        events.results.add(format!("key-{}", number % KEYS), number.to_string(), Claim::of(&result));
        match result {
            Ok(receipt) => drop(events.acknowledged.insert(number, receipt)),
            Err(error) if error.outcome() == SendOutcome::NotSent => drop(events.not_sent.insert(number)),
            Err(_) => {}
        }
    }

    pub(super) fn handled_by_sdk(&self, number: usize, delivery: &Delivery) {
        let mut events = self.0.lock();
        events.called(number, SystemTime::UNIX_EPOCH.elapsed().unwrap().as_millis());
        let (cluster, partition) = (delivery.cluster().to_string(), delivery.partition());
        events.sdk_calls.push(record(number, Position { cluster, partition, offset: delivery.offset() }));
    }

    pub(super) fn take_from(&self, java: &JavaConsumer) {
        self.take_calls(&java.handled);
    }

    pub(super) fn stop(&self, java: JavaConsumer) {
        let handled = Arc::clone(&java.handled);
        java.stop();
        await_that("the consumer's output has ended", || Arc::strong_count(&handled) == 1);
        self.take_calls(&handled);
    }

    fn take_calls(&self, handled: &Mutex<Vec<Vec<String>>>) {
        let mut events = self.0.lock();
        for fields in handled.lock().drain(..) {
            events.called(fields[0].parse().unwrap(), fields[4].parse().unwrap());
            events.java_calls += 1;
        }
    }

    /// Returns the last acknowledged number of each key.
    pub(super) fn last_acknowledged(&self) -> BTreeMap<usize, usize> {
        self.0.lock().acknowledged.keys().map(|number| (number % KEYS, *number)).collect()
    }

    /// Returns whether each key has a later message than in `last` that was both acknowledged and handled.
    pub(super) fn has_handled_beyond(&self, last: &BTreeMap<usize, usize>) -> bool {
        let events = self.0.lock();
        (0..KEYS).all(|key| {
            let mut later = events.acknowledged.range(last.get(&key).map_or(0, |number| number + 1)..);
            later.any(|(number, _)| number % KEYS == key && events.first_calls.contains_key(number))
        })
    }

    pub(super) fn unhandled(&self) -> usize {
        let events = self.0.lock();
        events.acknowledged.keys().filter(|number| !events.first_calls.contains_key(number)).count()
    }

    /// Returns a summary. A message may be handled again after a fault, so order applies to first calls.
    pub(super) fn assert_guarantees(&self, logs: [(&str, Log); 2]) -> String {
        let events = self.0.lock();
        let checked = events.results.check(logs).unwrap_or_else(|violation| panic!("{violation}"));

        let first_calls =
            Guarantees::of_group("both members", &[Check::NoLoss, Check::KeyOrder, Check::FixedPartition]);
        let mut handled = BTreeMap::new();
        for (number, receipt) in &events.acknowledged {
            let (cluster, partition) = (receipt.cluster.to_string(), receipt.partition);
            let record =
                record(*number, Position { cluster, partition, offset: receipt.offset.unwrap_or(-1) });
            first_calls.acknowledged(&record);
            handled.extend(events.first_calls.get(number).map(|time| ((time, number), record)));
        }
        for record in handled.values() {
            first_calls.handling(record).done();
        }
        first_calls.assert_holds();

        // `Check::NoCopies` needs every call's position, or it takes a late copy for a redelivery.
        let mut positions = BTreeMap::new();
        for call in &events.sdk_calls {
            let first = *positions.entry(call.number).or_insert(&call.at);
            assert_eq!(*first, call.at, "message {} was stored twice", call.number);
        }

        // A handler may have received a record that was later erased with its master's log.
        for number in &events.not_sent {
            assert!(!events.first_calls.contains_key(number), "message {number} was reported as not sent");
        }
        assert!(events.java_calls > 0 && !events.sdk_calls.is_empty());
        format!(
            "{checked}; {} calls in the SDK and {} in Java, of which {} were repeats",
            events.sdk_calls.len(),
            events.java_calls,
            events.sdk_calls.len() + events.java_calls - events.first_calls.len()
        )
    }
}

fn record(number: usize, at: Position) -> Record {
    let stream = Stream { producer: "campaign".to_owned(), key: format!("key-{}", number % KEYS) };
    Record { stream, number: number as u64, at }
}
