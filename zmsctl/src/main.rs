//! `zmsctl`, the command line for ZMS registries and their Kafka clusters.
//!
//! [`cli`] parses the command line and dispatches to a module of [`commands`]. A command calls [`ops`] and
//! returns a [`View`], which `main` prints as a table or as JSON, or a [`CommandError`], which selects the
//! exit code. Streaming commands such as `consume` write through [`output::print`] instead. Only [`context`]
//! and [`ops::brokers::endpoint`] open connections.

#![allow(
    clippy::doc_markdown,
    reason = "doc comments of arguments are the help text, which would show the backticks"
)]

mod args;
mod cli;
mod command_line;
mod commands;
mod context;
mod error;
mod exit;
mod foreground;
mod java_entries;
mod listing;
mod ops;
mod output;
mod pattern;
#[cfg(test)]
mod reference;
mod signal;
mod suggest;
#[cfg(test)]
mod suggestion_tests;
#[cfg(test)]
mod tests;
mod text;
mod time;
mod without_registry;
mod wrap;

use std::{mem, process::ExitCode, thread};

use clap::{ArgMatches, CommandFactory, FromArgMatches};
use serde_json::json;

use cli::{Cli, Command};
use context::{Context, Output};
use error::CommandError;
use output::{print, view::View};

fn main() -> ExitCode {
    let parsed = Cli::command().try_get_matches().and_then(|it| Ok((Cli::from_arg_matches(&it)?, it)));
    let (cli, matches) = match parsed {
        Ok(parsed) => parsed,
        // Usage errors quote the arguments.
        Err(mut error) if error.use_stderr() => {
            suggest::add_tip(&mut error, std::env::args_os().map(|word| word.to_string_lossy().into_owned()));
            print::note(error.to_string().trim_end());
            return CommandError::Usage(error.to_string()).code().into();
        }
        Err(help) => help.exit(),
    };
    text::details::set_verbose(cli.verbose || cli.output == Output::Json);
    print::init_logging(cli.output);
    let output = cli.output;
    let result = match &cli.command {
        Command::Completions { shell } => {
            let mut script = Vec::new();
            clap_complete::generate(*shell, &mut Cli::command(), "zmsctl", &mut script);
            show(&String::from_utf8_lossy(&script))
        }
        _ => execute(cli, &matches).and_then(|view| show(&view.render(output)).and_then(|()| view.outcome())),
    };
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            print::note(&match output {
                Output::Table => format!("error: {error}"),
                Output::Json => {
                    json!({ "error": error.to_string(), "code": u8::from(error.code()) }).to_string()
                }
            });
            error.code().into()
        }
    }
}

fn show(text: &str) -> Result<(), CommandError> {
    print::write(text).or_else(|error| error.outcome())
}

fn execute(cli: Cli, matches: &ArgMatches) -> Result<View, CommandError> {
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build();
    let runtime =
        runtime.map_err(|error| CommandError::Other(format!("cannot start the runtime: {error}")))?;
    let result = runtime.block_on(async {
        let context = Context::new(cli.registry, cli.output);
        let run = async {
            if !context.has_registry() {
                without_registry::prepare(&context, matches).await?;
            }
            cli.command.run(&context).await
        };
        let result = Box::pin(run).await;
        context.close().await;
        result
    });
    // Requests to unreachable clusters may still be waiting for their timeout, so another thread joins the
    // runtime's threads. Detaching a thread while it exits can crash the process (glibc bug 19951).
    mem::forget(thread::Builder::new().spawn(move || drop(runtime)));
    result
}
