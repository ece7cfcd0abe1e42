//! The options of the commands that delete records.

use std::io::{self, IsTerminal, Write};

use clap::Args;

use crate::{context::run_blocking, error::CommandError};

#[derive(Debug, Args)]
pub(crate) struct Confirmation {
    /// Go on without asking. Without a terminal, nothing is changed unless this is given.
    #[arg(long)]
    yes: bool,
}

impl Confirmation {
    /// Returns whether [`obtain`](Self::obtain) waits for an answer, during which the facts can change.
    pub(crate) fn has_asked(&self) -> bool {
        !self.yes
    }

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

#[derive(Debug, Clone, Copy, Args)]
pub(crate) struct AutoCreationArgs {
    /// Retire topics even if the brokers create missing topics. A producer that has missed the migration then
    /// creates the topic again, and nobody consumes its records.
    #[arg(long)]
    pub(crate) accept_auto_creation: bool,
}

#[derive(Debug, Clone, Copy, Args)]
pub(crate) struct LossArgs {
    /// Go on although unhandled records are lost. Without this flag, the command states how many, and
    /// refuses.
    #[arg(long)]
    pub(crate) accept_loss: bool,
}
