//! The liveness check: from every reachable state, a path without further faults must lead to a state in
//! which every record is consumed and no migration is running.

use std::{
    collections::{HashMap, HashSet, VecDeque, hash_map::Entry},
    hash::BuildHasherDefault,
    sync::{Arc, Mutex},
};

use stateright::Model;

use super::{
    scenario::{Action, Scenario},
    shared::{FastHasher, fingerprint},
    state::State,
};

/// Records the state graph while the checker explores it.
#[derive(Clone, Debug, Default)]
pub(super) struct Recorder(Arc<Mutex<Graph>>);

/// A state's index, in order of discovery.
type Number = u32;

#[derive(Debug, Default)]
struct Graph {
    /// The state being expanded.
    from: Number,
    numbers: HashMap<u64, Number, BuildHasherDefault<FastHasher>>,
    /// The transitions without a fault, as source and destination.
    steps: Vec<(Number, Number)>,
    ends: Vec<End>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum End {
    /// The scenario may end here.
    Good,
    /// An invariant is violated, and the state is not expanded.
    Wrong,
    None,
}

impl Graph {
    fn number(&mut self, scenario: &Scenario, state: &State) -> Number {
        let next = Number::try_from(self.ends.len()).expect("fewer than 2^32 states");
        match self.numbers.entry(fingerprint(state)) {
            Entry::Occupied(known) => *known.get(),
            Entry::Vacant(entry) => {
                self.ends.push(match state {
                    state if !state.wrong.is_empty() => End::Wrong,
                    state if scenario.is_good(state) => End::Good,
                    _ => End::None,
                });
                *entry.insert(next)
            }
        }
    }

    /// Returns, for each state, whether it can reach a good end.
    fn can_end(&self) -> Vec<bool> {
        // The predecessors of a state are contiguous, starting at `first[state]`.
        let mut first = vec![0_usize; self.ends.len() + 1];
        for (_, to) in &self.steps {
            first[*to as usize + 1] += 1;
        }
        for state in 0..self.ends.len() {
            first[state + 1] += first[state];
        }
        let mut before = vec![0; self.steps.len()];
        let mut free = first.clone();
        for (from, to) in &self.steps {
            before[free[*to as usize]] = *from;
            free[*to as usize] += 1;
        }
        let mut can_end: Vec<bool> = self.ends.iter().map(|end| *end == End::Good).collect();
        let mut open: Vec<usize> = (0..can_end.len()).filter(|state| can_end[*state]).collect();
        while let Some(state) = open.pop() {
            for from in &before[first[state]..first[state + 1]] {
                let from = *from as usize;
                if !std::mem::replace(&mut can_end[from], true) {
                    open.push(from);
                }
            }
        }
        can_end
    }
}

impl Recorder {
    /// Sets the source of the transitions that follow.
    pub(super) fn at(&self, scenario: &Scenario, from: &State) {
        let mut graph = self.0.lock().unwrap();
        graph.from = graph.number(scenario, from);
    }

    pub(super) fn note(&self, scenario: &Scenario, action: &Action, to: &State) {
        let mut graph = self.0.lock().unwrap();
        let (from, to) = (graph.from, graph.number(scenario, to));
        if !action.is_fault() && from != to {
            graph.steps.push((from, to));
        }
    }

    /// Returns the number of states that cannot reach a good end, and a shortest path to one of them.
    pub(super) fn stuck(&self, scenario: &Scenario) -> Option<(usize, Vec<String>)> {
        let stuck = self.stuck_states();
        if stuck.is_empty() {
            return None;
        }
        let path = path_to(scenario, &stuck);
        Some((stuck.len(), path))
    }

    fn stuck_states(&self) -> HashSet<u64> {
        let graph = self.0.lock().unwrap();
        let can_end = graph.can_end();
        let is_stuck = |number: Number| {
            let number = number as usize;
            !can_end[number] && graph.ends[number] != End::Wrong
        };
        let stuck = graph.numbers.iter().filter(|(_, number)| is_stuck(**number));
        stuck.map(|(fingerprint, _)| *fingerprint).collect()
    }
}

/// Returns the shortest path from the initial state to one of `goals`, followed by that state.
fn path_to(scenario: &Scenario, goals: &HashSet<u64>) -> Vec<String> {
    let mut seen = HashMap::new();
    let mut open: VecDeque<State> = scenario.init_states().into();
    while let Some(state) = open.pop_front() {
        let here = fingerprint(&state);
        if goals.contains(&here) {
            let mut path = vec![format!("{state:#?}")];
            let mut at = here;
            while let Some((before, action)) = seen.get(&at).cloned().flatten() {
                path.push(action);
                at = before;
            }
            path.reverse();
            return path;
        }
        seen.entry(here).or_insert(None);
        let mut actions = Vec::new();
        scenario.actions(&state, &mut actions);
        for action in actions {
            let Some(next) = scenario.next_state(&state, action.clone()) else { continue };
            if let Entry::Vacant(entry) = seen.entry(fingerprint(&next)) {
                entry.insert(Some((here, format!("{action:?}"))));
                open.push_back(next);
            }
        }
    }
    Vec::new()
}
