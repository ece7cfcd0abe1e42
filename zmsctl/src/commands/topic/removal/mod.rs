//! The commands that delete a topic on brokers: `topic retire` and `topic delete`.
//!
//! Both read their facts, show what they would destroy, and ask for a confirmation. They then read the facts
//! again, and act only while a lock keeps migrations away.

mod copy;
pub(crate) mod delete;
mod readers;
pub(crate) mod retire;

use std::io::{self, IsTerminal, Write};

use clap::Args;
use zms_sdk::migration::{Check, CheckStatus};

use crate::{context::run_blocking, error::CommandError, ops::problem::Problem};

#[derive(Debug, Args)]
pub(crate) struct Confirmation {
    /// Delete without asking. Without a terminal, nothing is deleted unless this is given.
    #[arg(long)]
    yes: bool,
}

impl Confirmation {
    /// Fails unless the operator agrees to `action`.
    pub(crate) async fn obtain(&self, action: &str) -> Result<(), CommandError> {
        if self.yes {
            return Ok(());
        }
        if !io::stdin().is_terminal() {
            return Err(CommandError::Refused(format!("nothing was changed; to {action}, add --yes")));
        }
        let question = format!("Type yes to {action}. This cannot be undone: ");
        run_blocking(move || {
            let mut answer = String::new();
            let asked = write!(io::stderr(), "{question}").and_then(|()| io::stdin().read_line(&mut answer));
            match asked {
                Ok(_) if answer.trim() == "yes" => Ok(()),
                _ => Err(CommandError::Refused("not confirmed; nothing was changed".to_owned())),
            }
        })
        .await
    }
}

/// Returns the first check that forbids a deletion. Unlike in a migration, an unknown fact does.
fn obstacle(checks: &[Check]) -> Option<&Check> {
    checks.iter().find(|check| matches!(check.status, CheckStatus::Block | CheckStatus::Unknown))
}

fn unknown(name: &'static str, problem: &Problem) -> Check {
    Check::unknown(name, problem.to_string(), "fix the cause, and run the command again")
}
