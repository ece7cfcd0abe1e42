//! Simulates the best possible utilisation for the `waits` workload, with no dispatch overhead. It is below 1 because
//! the last handlers, and the keys with the most messages, finish alone.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BinaryHeap, VecDeque},
    time::Duration,
};

use super::payload;

/// The rule that picks a free worker's next key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Policy {
    /// The key whose next message has the lowest offset.
    LowestOffset,
    /// The key that has waited longest.
    LongestWait,
}

/// Returns the total wait per worker divided by the elapsed time, with all messages available from the start.
pub(crate) fn of_the_ideal(messages: u64, keys: u64, workers: u32, policy: Policy) -> f64 {
    let mut waiting: BTreeMap<u64, VecDeque<u64>> = BTreeMap::new();
    for number in 0..messages {
        waiting.entry(payload::key_of(number, keys)).or_default().push_back(number);
    }
    let mut ready: BinaryHeap<Reverse<(u64, u64)>> =
        waiting.iter().filter_map(|(key, numbers)| Some(Reverse((*numbers.front()?, *key)))).collect();
    let mut running: BinaryHeap<Reverse<(Duration, u64)>> = BinaryHeap::new();
    let (mut now, mut spent, mut turns) = (Duration::ZERO, Duration::ZERO, messages);
    loop {
        while running.len() < workers as usize {
            let Some(Reverse((_, key))) = ready.pop() else { break };
            let Some(number) = waiting.get_mut(&key).and_then(VecDeque::pop_front) else { break };
            let wait = payload::wait_of(number);
            spent += wait;
            running.push(Reverse((now + wait, key)));
        }
        let Some(Reverse((end, key))) = running.pop() else { break };
        now = end;
        if let Some(number) = waiting.get(&key).and_then(VecDeque::front) {
            turns += 1;
            let priority = if policy == Policy::LowestOffset { *number } else { turns };
            ready.push(Reverse((priority, key)));
        }
    }
    (spent / workers).as_secs_f64() / now.as_secs_f64()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_worker_is_never_idle_and_one_key_uses_one_worker() {
        for policy in [Policy::LowestOffset, Policy::LongestWait] {
            assert!((of_the_ideal(100, 10, 1, policy) - 1.0).abs() < 1e-6);
            assert!((of_the_ideal(100, 1, 4, policy) - 0.25).abs() < 1e-6);
        }
    }

    #[test]
    fn longest_wait_is_worse_than_lowest_offset() {
        let (by_offset, in_turns) = (
            of_the_ideal(10_000, 1000, 64, Policy::LowestOffset),
            of_the_ideal(10_000, 1000, 64, Policy::LongestWait),
        );
        assert!(in_turns < by_offset && by_offset < 1.0, "{in_turns} {by_offset}");
    }
}
