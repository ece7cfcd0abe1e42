//! `zmsctl`: the operator's command line for ZMS registries and the clusters that they lead to.
//!
//! One module per noun or verb. A module has its arguments as a clap type and a `run` that answers with a
//! [`view::View`]; what prints it, and which exit code a failure has, is decided here and in [`failure`]. Commands that
//! print as they go (`produce`, `consume`) do so through [`mod@print`]. Connections are opened in [`context`] alone.

#![allow(
    clippy::doc_markdown,
    reason = "doc comments of arguments are the help text, which would show the backticks"
)]

mod args;
mod cli;
mod commands;
#[cfg(test)]
mod compatibility;
mod context;
mod error;
mod java_entries;
mod metrics;
mod output;
mod signal;
#[cfg(test)]
mod tests;
mod time;
mod unread;

use std::{process::ExitCode, time::Duration};

use clap::{CommandFactory, Parser};

use cli::{Cli, Command};
use context::Context;
use error::CommandError;
use output::{print, view::View};

fn main() -> ExitCode {
    let cli = match Cli::try_parse() {
        Ok(cli) => cli,
        // Usage errors quote the arguments.
        Err(error) if error.use_stderr() => {
            print::note(error.to_string().trim_end());
            return CommandError::Usage(error.to_string()).exit_code();
        }
        Err(help) => help.exit(),
    };
    print::init_logging();
    let output = cli.output;
    let result = match &cli.command {
        Command::Completions { shell } => {
            let mut script = Vec::new();
            clap_complete::generate(*shell, &mut Cli::command(), "zmsctl", &mut script);
            show(&String::from_utf8_lossy(&script))
        }
        _ => execute(cli).and_then(|view| show(&view.render(output)).and_then(|()| view.outcome())),
    };
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => {
            print::note(&failure.render(output));
            failure.exit_code()
        }
    }
}

fn show(answer: &str) -> Result<(), CommandError> {
    print::whole(answer).or_else(|gone| gone.outcome())
}

fn execute(cli: Cli) -> Result<View, CommandError> {
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build();
    let runtime = runtime.map_err(|error| CommandError::Other(format!("no runtime: {error}")))?;
    let result = runtime.block_on(async {
        let context = Context::new(cli.registry, cli.output);
        let result = cli.command.run(&context).await;
        context.close().await;
        result
    });
    // Questions to dead clusters may still be waiting for their limit.
    runtime.shutdown_timeout(Duration::ZERO);
    result
}
