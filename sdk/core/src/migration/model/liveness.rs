//! Whether every story can still end well: from each state that is reached, some way without further faults has to lead to
//! one in which all is handled and no move is running.

use std::{
    collections::{HashMap, HashSet, VecDeque, hash_map::Entry},
    hash::BuildHasherDefault,
    sync::{Arc, Mutex},
};

use stateright::Model;

use super::{
    scenario::{Action, Scenario},
    shared::{Quick, print},
    state::State,
};

/// Takes down the graph of states while a checker walks it.
#[derive(Clone, Debug, Default)]
pub(super) struct Recorder(Arc<Mutex<Graph>>);

/// A state, by the order in which states were first seen.
type Number = u32;

#[derive(Debug, Default)]
struct Graph {
    /// The state whose steps are being taken.
    from: Number,
    numbers: HashMap<u64, Number, BuildHasherDefault<Quick>>,
    /// Steps without a fault, from and to.
    steps: Vec<(Number, Number)>,
    ends: Vec<End>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum End {
    /// The story may end here.
    Good,
    /// Something has gone wrong, and no step is taken from here.
    Wrong,
    None,
}

impl Graph {
    fn number(&mut self, scenario: &Scenario, state: &State) -> Number {
        let next = Number::try_from(self.ends.len()).expect("fewer states");
        match self.numbers.entry(print(state)) {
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

    /// For each state whether a good end can be reached from it.
    fn hopeful(&self) -> Vec<bool> {
        // The steps to a state stand together, from `first[state]` on.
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
        let mut hopeful: Vec<bool> = self.ends.iter().map(|end| *end == End::Good).collect();
        let mut open: Vec<usize> = (0..hopeful.len()).filter(|state| hopeful[*state]).collect();
        while let Some(state) = open.pop() {
            for from in &before[first[state]..first[state + 1]] {
                let from = *from as usize;
                if !std::mem::replace(&mut hopeful[from], true) {
                    open.push(from);
                }
            }
        }
        hopeful
    }
}

impl Recorder {
    /// The steps that follow are taken from here.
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

    /// How many states have no good end, and a way to one of those that are reached first.
    pub(super) fn hopeless(&self, scenario: &Scenario) -> Option<(usize, Vec<String>)> {
        let hopeless = self.without_end();
        if hopeless.is_empty() {
            return None;
        }
        let way = way_to(scenario, &hopeless);
        Some((hopeless.len(), way))
    }

    fn without_end(&self) -> HashSet<u64> {
        let graph = self.0.lock().unwrap();
        let hopeful = graph.hopeful();
        let is_hopeless = |number: Number| {
            let number = number as usize;
            !hopeful[number] && graph.ends[number] != End::Wrong
        };
        let hopeless = graph.numbers.iter().filter(|(_, number)| is_hopeless(**number));
        hopeless.map(|(print, _)| *print).collect()
    }
}

/// The shortest way from the beginning to one of these states, and how the state looks.
fn way_to(scenario: &Scenario, goals: &HashSet<u64>) -> Vec<String> {
    let mut seen = HashMap::new();
    let mut open: VecDeque<State> = scenario.init_states().into();
    while let Some(state) = open.pop_front() {
        let here = print(&state);
        if goals.contains(&here) {
            let mut way = vec![format!("{state:#?}")];
            let mut at = here;
            while let Some((before, action)) = seen.get(&at).cloned().flatten() {
                way.push(action);
                at = before;
            }
            way.reverse();
            return way;
        }
        seen.entry(here).or_insert(None);
        let mut actions = Vec::new();
        scenario.actions(&state, &mut actions);
        for action in actions {
            let Some(next) = scenario.next_state(&state, action.clone()) else { continue };
            if let Entry::Vacant(entry) = seen.entry(print(&next)) {
                entry.insert(Some((here, format!("{action:?}"))));
                open.push_back(next);
            }
        }
    }
    Vec::new()
}
