//! Deletes copies of a topic on their brokers.
//!
//! A command reads the facts, shows what it would destroy, and asks for a confirmation. It then reads the facts
//! again, and acts only while a lock keeps migrations away.

pub(crate) mod copy;
pub(crate) mod delete;
mod lock;
mod readers;
pub(crate) mod retire;

use zms_sdk::migration::{Check, CheckStatus};

use crate::ops::problem::Problem;

/// Returns the first check that forbids a deletion. Unlike in a migration, an unknown fact does.
pub(crate) fn obstacle(checks: &[Check]) -> Option<&Check> {
    checks.iter().find(|check| matches!(check.status, CheckStatus::Block | CheckStatus::Unknown))
}

fn unknown(name: &'static str, problem: &Problem) -> Check {
    Check::unknown(name, problem.to_string(), "fix the cause, and run the command again")
}
