//! A topic's in-flight count and hold flag, in one atomic word.
//!
//! A send is counted *before* it reads the route, and until its delivery report. The opposite order allows this race:
//!
//! 1. A send reads "cluster A" and is descheduled.
//! 2. A migration holds the topic, sees nothing in flight, and cuts over.
//! 3. The send resumes and produces to A, past the cutover offset.
//!
//! The count and the flag share a word because acquire and release ordering cannot keep two words consistent: the
//! send could miss the hold while the holder misses the count.

#[cfg(loom)]
use ::loom::sync::atomic::{AtomicUsize, Ordering};
#[cfg(not(loom))]
use std::sync::atomic::{AtomicUsize, Ordering};

/// The hold flag. The lower bits are the count, which cannot overflow because every counted record occupies memory.
const HELD: usize = 1 << (usize::BITS - 1);

/// Counts a topic's records in flight, and holds new ones back.
///
/// A send calls [`enter`](Self::enter), reads the route, produces its record, and calls [`leave`](Self::leave) on the
/// delivery report. A route change calls [`hold`](Self::hold), waits until [`in_flight`](Self::in_flight) is 0, swaps
/// the route, sends the queued records with [`enter_held`](Self::enter_held), and calls [`open`](Self::open).
#[derive(Debug)]
pub struct TopicGate {
    word: AtomicUsize,
}

impl TopicGate {
    /// Creates a gate that is held, because there is no route yet.
    pub fn held() -> Self {
        Self { word: AtomicUsize::new(HELD) }
    }

    /// Counts one record unless the gate is held, and returns whether it did. Read the route only after that.
    #[must_use]
    pub fn enter(&self) -> bool {
        self.enter_all(1)
    }

    /// Like [`enter`](Self::enter), for all of `count` records or none.
    #[must_use]
    pub fn enter_all(&self, count: usize) -> bool {
        self.word
            .try_update(Ordering::AcqRel, Ordering::Acquire, |word| {
                (word & HELD == 0).then_some(word + count)
            })
            .is_ok()
    }

    /// Counts one queued record while the gate is held. Only the task that is about to open the gate may call this.
    pub fn enter_held(&self) {
        self.word.fetch_add(1, Ordering::AcqRel);
    }

    /// Ends the count of one record. Returns whether the gate is held, in which case the caller must wake the holder.
    /// If it is not, a later holder sees the count without this record.
    pub fn leave(&self) -> bool {
        self.leave_all(1)
    }

    /// Like [`leave`](Self::leave), for `count` records.
    pub fn leave_all(&self, count: usize) -> bool {
        let before = self.word.fetch_sub(count, Ordering::AcqRel);
        debug_assert!(before & !HELD >= count, "left more often than entered");
        before & HELD != 0
    }

    /// Holds new records back, and returns the number in flight. Until the gate opens, only
    /// [`enter_held`](Self::enter_held) can raise that number.
    pub fn hold(&self) -> usize {
        self.word.fetch_or(HELD, Ordering::AcqRel) & !HELD
    }

    /// Opens the gate. Every record that enters afterwards sees all earlier writes, in particular a new route.
    pub fn open(&self) {
        self.word.fetch_and(!HELD, Ordering::AcqRel);
    }

    /// Returns the number of records in flight.
    pub fn in_flight(&self) -> usize {
        self.word.load(Ordering::Acquire) & !HELD
    }

    /// Returns whether the gate is held.
    pub fn is_held(&self) -> bool {
        self.word.load(Ordering::Acquire) & HELD != 0
    }
}

#[cfg(all(test, not(loom)))]
mod tests {
    use super::*;

    #[test]
    fn a_new_gate_holds_until_opened() {
        let gate = TopicGate::held();
        assert!(gate.is_held());
        assert!(!gate.enter());
        gate.open();
        assert!(gate.enter());
        assert_eq!(gate.in_flight(), 1);
    }

    #[test]
    fn hold_blocks_new_records_and_returns_the_in_flight_count() {
        let gate = TopicGate::held();
        gate.open();
        assert!(gate.enter() && gate.enter());
        assert_eq!(gate.hold(), 2);
        assert!(!gate.enter());
        assert!(gate.leave() && gate.leave(), "each leave reports the hold");
        assert_eq!(gate.in_flight(), 0);
        assert!(gate.is_held());
    }

    #[test]
    fn several_messages_enter_and_leave_at_once() {
        let gate = TopicGate::held();
        gate.open();
        assert!(gate.enter() && gate.enter_all(2));
        assert!(!gate.leave_all(2));
        assert_eq!(gate.hold(), 1);
        assert!(!gate.enter_all(2));
        assert!(gate.leave_all(1), "the leave reports the hold");
        assert_eq!(gate.in_flight(), 0);
    }

    #[test]
    fn held_messages_count_while_the_gate_holds() {
        let gate = TopicGate::held();
        gate.enter_held();
        assert_eq!(gate.in_flight(), 1);
        gate.open();
        assert!(!gate.leave());
    }
}

#[cfg(all(test, loom))]
mod loom {
    // A failed model drops its threads outside the model, where loom's `Arc` would abort the process.
    use std::sync::Arc;

    use ::loom::{sync::atomic::AtomicBool, thread};

    use super::*;

    /// A topic that is switching from cluster A to B. `left` is set once the holder believes that nothing can reach
    /// A.
    struct Topic {
        gate: TopicGate,
        on_b: AtomicBool,
        left: AtomicBool,
    }

    impl Topic {
        fn open_on_a() -> Arc<Self> {
            let gate = TopicGate::held();
            gate.open();
            Arc::new(Self { gate, on_b: AtomicBool::new(false), left: AtomicBool::new(false) })
        }

        fn produce(&self, on_b: bool) {
            assert!(on_b || !self.left.load(Ordering::SeqCst), "sent to A after A was left");
        }

        fn send(&self) {
            if self.gate.enter() {
                self.produce(self.on_b.load(Ordering::Relaxed));
                self.gate.leave();
            }
        }

        fn send_with_the_route_read_first(&self) {
            let on_b = self.on_b.load(Ordering::Relaxed);
            if self.gate.enter() {
                self.produce(on_b);
                self.gate.leave();
            }
        }

        fn switch(&self) {
            if self.gate.hold() == 0 || self.gate.in_flight() == 0 {
                self.left.store(true, Ordering::SeqCst);
                self.on_b.store(true, Ordering::Relaxed);
            }
            self.gate.open();
        }
    }

    fn model(send: fn(&Topic)) {
        ::loom::model(move || {
            let topic = Topic::open_on_a();
            let senders: Vec<_> = (0..2)
                .map(|_| {
                    let topic = topic.clone();
                    thread::spawn(move || send(&topic))
                })
                .collect();
            topic.switch();
            for sender in senders {
                sender.join().unwrap();
            }
            assert_eq!(topic.gate.in_flight(), 0);
        });
    }

    #[test]
    fn nothing_reaches_the_old_cluster_after_it_was_left() {
        model(Topic::send);
    }

    #[test]
    #[should_panic(expected = "sent to A after A was left")]
    fn the_model_finds_a_route_read_before_the_count() {
        model(Topic::send_with_the_route_read_first);
    }

    #[test]
    fn the_holder_sees_a_leave_or_is_woken() {
        ::loom::model(|| {
            let topic = Topic::open_on_a();
            assert!(topic.gate.enter());
            let other = {
                let topic = topic.clone();
                thread::spawn(move || topic.gate.leave())
            };
            let still_in_flight = topic.gate.hold() == 1;
            assert_eq!(other.join().unwrap(), still_in_flight);
        });
    }
}
