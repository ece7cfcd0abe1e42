//! Records the calls of all members of a group, and finds those that break the order of their key.

use std::{collections::BTreeMap, sync::Arc};

use parking_lot::Mutex;

/// Each key's messages are numbered from 0.
#[derive(Clone, Default)]
pub(super) struct Ledger(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    keys: BTreeMap<u64, Key>,
    faults: Vec<String>,
    repeats: Vec<String>,
}

#[derive(Default)]
struct Key {
    /// The member whose call is running, and the number of its message.
    running: Option<(String, u64)>,
    /// The number after the highest one that is done.
    next: u64,
}

/// A running call. Dropping it without [`finish`](Self::finish) is a cancellation.
pub(super) struct Call {
    ledger: Ledger,
    key: u64,
    number: u64,
}

impl Ledger {
    pub(super) fn begin(&self, member: &str, key: u64, number: u64) -> Call {
        let State { keys, faults, repeats } = &mut *self.0.lock();
        let state = keys.entry(key).or_default();
        let call = format!("{member} began {number} of key {key}");
        if let Some((other, running)) = state.running.replace((member.to_owned(), number)) {
            faults.push(format!("{call} while {other} was handling {running}"));
        }
        if number > state.next {
            faults.push(format!("{call} before {} was done", state.next));
        } else if number < state.next {
            repeats.push(format!("{call} again"));
        }
        Call { ledger: self.clone(), key, number }
    }

    /// Returns the number of different messages that are done.
    pub(super) fn done(&self) -> u64 {
        self.0.lock().keys.values().map(|key| key.next).sum()
    }

    pub(super) fn add_fault(&self, fault: String) {
        self.0.lock().faults.push(fault);
    }

    pub(super) fn faults(&self) -> Vec<String> {
        self.0.lock().faults.clone()
    }

    pub(super) fn repeats(&self) -> Vec<String> {
        self.0.lock().repeats.clone()
    }
}

impl Call {
    pub(super) fn finish(self) {
        let mut state = self.ledger.0.lock();
        let key = state.keys.entry(self.key).or_default();
        key.next = key.next.max(self.number + 1);
    }
}

impl Drop for Call {
    fn drop(&mut self) {
        self.ledger.0.lock().keys.entry(self.key).or_default().running = None;
    }
}
