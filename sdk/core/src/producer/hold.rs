//! The FIFO queue of sends that wait while a topic is held.

use std::{collections::VecDeque, time::Instant};

/// One topic's held sends, each with a deadline. The queue is unbounded: the buffer pool limits what enters it.
#[derive(Debug)]
pub struct HoldQueue<T> {
    /// Boxed, so that a long queue can reuse the memory that other sends have freed.
    sends: VecDeque<Box<Held<T>>>,
    /// Whether deadlines ascend along the queue, so that only the front needs checking. They do unless the timeout
    /// has changed.
    is_sorted: bool,
}

/// A held send.
#[derive(Debug, PartialEq, Eq)]
pub struct Held<T> {
    /// The send.
    pub item: T,
    /// When the send expires.
    pub deadline: Instant,
}

impl<T> HoldQueue<T> {
    /// Creates an empty queue.
    pub fn new() -> Self {
        Self { sends: VecDeque::new(), is_sorted: true }
    }

    /// Adds a send at the back.
    pub fn push(&mut self, item: T, deadline: Instant) {
        self.is_sorted = match self.sends.back() {
            Some(last) => self.is_sorted && last.deadline <= deadline,
            None => true,
        };
        self.sends.push_back(Box::new(Held { item, deadline }));
    }

    /// Returns a send that was [popped](Self::pop) and could not be sent to the front.
    pub fn put_back(&mut self, held: Held<T>) {
        self.is_sorted = match self.sends.front() {
            Some(first) => self.is_sorted && held.deadline <= first.deadline,
            None => true,
        };
        self.sends.push_front(Box::new(held));
    }

    /// Returns the oldest send.
    pub fn first(&self) -> Option<&T> {
        self.sends.front().map(|held| &held.item)
    }

    /// Removes the oldest send.
    pub fn pop(&mut self) -> Option<Held<T>> {
        self.sends.pop_front().map(|held| *held)
    }

    /// Removes the sends whose deadline has passed, in order.
    pub fn expire(&mut self, now: Instant) -> Vec<T> {
        if !self.is_sorted {
            return self.extract_where(|held| held.deadline <= now);
        }
        let count = self.sends.partition_point(|held| held.deadline <= now);
        self.sends.drain(..count).map(|held| held.item).collect()
    }

    /// Removes the sends that match, in order.
    pub fn extract_if(&mut self, mut matches: impl FnMut(&T) -> bool) -> Vec<T> {
        self.extract_where(|held| matches(&held.item))
    }

    fn extract_where(&mut self, matches: impl FnMut(&Held<T>) -> bool) -> Vec<T> {
        let (extracted, kept): (Vec<_>, Vec<_>) = self.take_all().into_iter().partition(matches);
        for Held { item, deadline } in kept {
            self.push(item, deadline);
        }
        extracted.into_iter().map(|held| held.item).collect()
    }

    /// Iterates over the sends, oldest first.
    pub fn iter_mut(&mut self) -> impl Iterator<Item = &mut T> {
        self.sends.iter_mut().map(|held| &mut held.item)
    }

    /// Removes all sends, in order.
    pub fn drain(&mut self) -> Vec<T> {
        self.take_all().into_iter().map(|held| held.item).collect()
    }

    /// Like [`drain`](Self::drain), but keeps the deadlines.
    pub fn take_all(&mut self) -> Vec<Held<T>> {
        self.is_sorted = true;
        self.sends.drain(..).map(|held| *held).collect()
    }

    /// Returns when to call [`expire`](Self::expire) next, or `None` if the queue is empty.
    pub fn next_deadline(&self) -> Option<Instant> {
        if self.is_sorted {
            self.sends.front().map(|held| held.deadline)
        } else {
            self.sends.iter().map(|held| held.deadline).min()
        }
    }

    /// Returns the number of held sends.
    pub fn len(&self) -> usize {
        self.sends.len()
    }

    /// Returns whether the queue is empty.
    pub fn is_empty(&self) -> bool {
        self.sends.is_empty()
    }
}

impl<T> Default for HoldQueue<T> {
    fn default() -> Self {
        Self::new()
    }
}

#[cfg(all(test, not(loom)))]
mod tests {
    use std::{sync::LazyLock, time::Duration};

    use proptest::prelude::*;

    use super::*;

    static START: LazyLock<Instant> = LazyLock::new(|| {
        #[expect(clippy::disallowed_methods, reason = "an origin for made-up times")]
        Instant::now()
    });

    fn at(ms: u64) -> Instant {
        *START + Duration::from_millis(ms)
    }

    #[test]
    fn sends_leave_in_the_order_of_their_arrival() {
        let mut queue = HoldQueue::new();
        for (n, deadline) in [(1, 30), (2, 10), (3, 20)] {
            queue.push(n, at(deadline));
        }
        let first = queue.pop().unwrap();
        assert_eq!(first.item, 1);
        queue.put_back(first);
        assert_eq!(queue.drain(), [1, 2, 3]);
        assert_eq!(queue.next_deadline(), None);
    }

    #[test]
    fn a_deadline_ends_its_own_send_only() {
        let mut queue = HoldQueue::new();
        for (n, deadline) in [(1, 30), (2, 10), (3, 20)] {
            queue.push(n, at(deadline));
        }
        assert_eq!(queue.next_deadline(), Some(at(10)));
        assert_eq!(queue.expire(at(9)), Vec::<i32>::new());
        assert_eq!(queue.expire(at(20)), [2, 3]);
        assert_eq!(queue.next_deadline(), Some(at(30)));
        assert_eq!(queue.len(), 1);
    }

    #[derive(Debug, Clone)]
    enum Op {
        Push(u64),
        Pop,
        PutBack,
        Expire(u64),
    }

    fn op() -> impl Strategy<Value = Op> {
        prop_oneof![
            3 => (0..60u64).prop_map(Op::Push),
            1 => Just(Op::Pop),
            1 => Just(Op::PutBack),
            2 => (0..60u64).prop_map(Op::Expire),
        ]
    }

    proptest! {
        #[test]
        fn any_history_matches_a_plain_list(ops in prop::collection::vec(op(), 0..80)) {
            let mut queue = HoldQueue::new();
            let mut naive: Vec<(usize, u64)> = Vec::new();
            let mut out = None;
            for (n, op) in ops.into_iter().enumerate() {
                match op {
                    Op::Push(deadline) => {
                        queue.push(n, at(deadline));
                        naive.push((n, deadline));
                    }
                    Op::Pop => {
                        let popped = queue.pop();
                        let expected = (!naive.is_empty()).then(|| naive.remove(0));
                        prop_assert_eq!(popped.as_ref().map(|held| held.item), expected.map(|(n, _)| n));
                        out = popped.zip(expected);
                    }
                    Op::PutBack => {
                        if let Some((held, entry)) = out.take() {
                            queue.put_back(held);
                            naive.insert(0, entry);
                        }
                    }
                    Op::Expire(now) => {
                        let due: Vec<_> =
                            naive.iter().filter(|(_, deadline)| *deadline <= now).map(|(n, _)| *n).collect();
                        naive.retain(|(_, deadline)| *deadline > now);
                        prop_assert_eq!(queue.expire(at(now)), due);
                    }
                }
                let earliest = naive.iter().map(|(_, deadline)| at(*deadline)).min();
                prop_assert_eq!(queue.next_deadline(), earliest);
                prop_assert_eq!(queue.len(), naive.len());
            }
        }
    }
}
