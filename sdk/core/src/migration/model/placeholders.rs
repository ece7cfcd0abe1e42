//! Writes on `ZooKeeper` 3.4: each new node is created empty in a step of its own, and then set by version.
//!
//! The adapter's dry run is left out, so the model leaves more placeholders behind than the adapter does.

use bytes::Bytes;

use super::{
    nodes::node_of,
    scenario::Scenario,
    state::{Budgets, State},
    tests::holds,
};
use crate::migration::{Write, WriteOp};

impl State {
    /// Replaces the next create of `write` with a placeholder and a set. Returns `false` if there is none.
    pub(super) fn create_placeholder(&mut self, write: &mut Write) -> bool {
        for op in &mut write.ops {
            let WriteOp::Create { path, data } = op else { continue };
            if self.version(node_of(path)).is_none() {
                self.put(node_of(path), &Bytes::new(), 0);
            }
            *op = WriteOp::Set { path: path.clone(), data: data.clone(), version: 0 };
            return true;
        }
        false
    }
}

fn scenario(budgets: Budgets) -> Scenario {
    Scenario { uses_placeholders: true, producers: 1, budgets, ..Scenario::default() }
}

#[test]
#[cfg_attr(not(models), ignore = "slow: ./dev test models")]
fn a_coordinator_crashes_between_the_steps() {
    holds("a crash", scenario(Budgets { migrations: 1, crashes: 1, ..Budgets::default() }));
}

#[test]
#[cfg_attr(not(models), ignore = "slow: ./dev test models")]
fn two_coordinators_compete_for_the_placeholders() {
    let scenario = scenario(Budgets { migrations: 2, ..Budgets::default() });
    holds("two coordinators", Scenario { coordinators: 2, producers: 0, members: 0, ..scenario });
}

#[test]
#[cfg_attr(not(models), ignore = "slow: ./dev test models")]
fn a_migration_reuses_the_placeholders_of_an_aborted_one() {
    let scenario = scenario(Budgets { migrations: 2, aborts: 1, ..Budgets::default() });
    holds("an abort", Scenario { producers: 0, smallest_batches: true, ..scenario });
}

#[test]
#[cfg_attr(not(models), ignore = "slow: ./dev test models")]
fn the_console_makes_the_transaction_fail() {
    let scenario = scenario(Budgets { migrations: 1, foreign: 1, ..Budgets::default() });
    holds("a failed transaction", Scenario { producers: 0, ..scenario });
}
