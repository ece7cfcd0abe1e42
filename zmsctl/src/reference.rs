//! Generates the manual's reference of commands and settings, and checks that its files are current.

use std::{collections::BTreeMap, fmt::Write as _};

use clap::{Arg, Command, CommandFactory};
use zms_core::metadata::property::{Scope, names};
use zms_integration_tests::documents::assert_current;

use crate::{cli::Cli, exit::EXIT_CODES};

const WIDTH: usize = 110;

const CLUSTER_KEYS: &str = "The SDK lowers the default of `reconnect.backoff.max.ms` to 2000, and that of \
    `topic.metadata.propagation.max.ms`, after which a send to a missing topic fails, to 5000.";
const TOPIC_KEYS: &str = "`profile` selects a [profile](../producing.md#batching-and-durability). `linger`, \
    `batchSize`, `compression` and `deliveryTimeout` set `linger.ms`, `batch.size`, `compression.type` and \
    `message.timeout.ms`. The batch size is at most `message.max.bytes`. The default partitioner is \
    `murmur2_random`, and a change of it breaks the order of keys.";
const GROUP_KEYS: &str = "`maxPollInterval` and `sessionTimeout` set `max.poll.interval.ms` and \
    `session.timeout.ms`. The SDK lowers the default of [`fetch.wait.max.ms`](access.md#tiered-storage) to \
    100, because a fetch for idle partitions delays the busy ones on the same broker. It also lowers \
    `fetch.queue.backoff.ms` to 10.";

#[test]
fn the_reference_of_commands_is_current() {
    let cli = Cli::command();
    let mut page = "# Commands\n\n`zmsctl help COMMAND` prints the same text.\n\n".to_owned();
    page += "## Exit codes\n\n| Code | Meaning |\n|---|---|\n";
    for line in EXIT_CODES.lines().skip(1) {
        let (code, meaning) = line.trim().split_once(' ').unwrap();
        writeln!(page, "| {code} | {} |", meaning.trim()).unwrap();
    }
    page += "\n## Options of every command\n\n";
    page.extend(cli.get_arguments().map(argument));
    let help = cli.get_after_help().unwrap().to_string();
    writeln!(page, "\n```text\n{}\n```", help.strip_prefix(EXIT_CODES).unwrap().trim()).unwrap();
    let commands = leaves("zmsctl", &cli);
    let shared = shared_options(&commands);
    page += "\n## Options of several commands\n\nEach command below names those that it takes.\n\n";
    page.extend(shared.values().map(String::as_str));
    for (path, command) in commands {
        describe(&mut page, &path, command, &shared);
    }
    assert_current("docs/reference/commands.md", &page);
}

#[test]
fn the_reference_of_settings_is_current() {
    let mut page = "# Settings\n\n## A service's configuration file\n\n".to_owned();
    // A test of the SDK checks that this file has every key.
    writeln!(page, "```toml\n{}```", include_str!("../../examples/zms.toml")).unwrap();
    page += "\n## Settings in the registry\n\nA name with a dot is a property of librdkafka, as is `partitioner`.\n";
    for (scope, heading, command, meanings) in [
        (Scope::Cluster, "Clusters", "cluster set NAME --property", CLUSTER_KEYS),
        (Scope::Producer, "Topics", "topic set NAME --producer", TOPIC_KEYS),
        (Scope::Consumer, "Groups", "group set NAME --consumer", GROUP_KEYS),
    ] {
        writeln!(page, "\n### {heading}\n\n`zmsctl {command} KEY=VALUE` accepts these keys:\n").unwrap();
        page += &wrap(&names(scope).map(|name| format!("`{name}`")).collect::<Vec<_>>().join(", "), "");
        write!(page, "\n{}", wrap(meanings, "")).unwrap();
    }
    assert_current("docs/reference/settings.md", &page);
}

/// Returns the commands that have no subcommands, each with its full name.
fn leaves<'a>(path: &str, command: &'a Command) -> Vec<(String, &'a Command)> {
    let subcommands = command.get_subcommands().filter(|it| !it.is_hide_set());
    let below: Vec<_> = subcommands.flat_map(|it| leaves(&format!("{path} {}", it.get_name()), it)).collect();
    if below.is_empty() { vec![(path.to_owned(), command)] } else { below }
}

fn visible_arguments(command: &Command) -> impl Iterator<Item = &Arg> {
    command.get_arguments().filter(|it| !it.is_hide_set())
}

/// Returns the most frequent text of each option that several commands describe in the same words.
fn shared_options<'a>(commands: &[(String, &'a Command)]) -> BTreeMap<&'a str, String> {
    let mut counts = BTreeMap::<(&str, String), usize>::new();
    for arg in commands.iter().flat_map(|(_, command)| visible_arguments(command)) {
        if let Some(name) = arg.get_long() {
            *counts.entry((name, argument(arg))).or_default() += 1;
        }
    }
    let mut repeated: Vec<_> = counts.into_iter().filter(|(_, count)| *count > 1).collect();
    repeated.sort_by_key(|(_, count)| *count);
    repeated.into_iter().map(|(option, _)| option).collect()
}

fn describe(page: &mut String, path: &str, command: &Command, shared: &BTreeMap<&str, String>) {
    let about = command.get_long_about().or(command.get_about()).unwrap().to_string();
    write!(page, "\n## {path}\n\n{}", wrap(&sentence(&about), "")).unwrap();
    let is_shared = |arg: &&Arg| arg.get_long().and_then(|name| shared.get(name)) == Some(&argument(arg));
    let (common, own): (Vec<_>, Vec<_>) = visible_arguments(command).partition(is_shared);
    let mut arguments: String = own.into_iter().map(argument).collect();
    if !common.is_empty() {
        let names: Vec<_> =
            common.iter().filter_map(|arg| Some(format!("`--{}`", arg.get_long()?))).collect();
        arguments +=
            &wrap(&format!("- [Shared options](#options-of-several-commands): {}.", names.join(", ")), "  ");
    }
    if !arguments.is_empty() {
        write!(page, "\n{arguments}").unwrap();
    }
    if let Some(help) = command.get_after_help() {
        writeln!(page, "\n```text\n{}\n```", help.to_string().trim_end()).unwrap();
    }
}

fn argument(arg: &Arg) -> String {
    let choices: Vec<_> = arg.get_possible_values().iter().map(|it| it.get_name().to_owned()).collect();
    let value = match arg.get_value_names() {
        _ if !choices.is_empty() => choices.join("|"),
        Some(names) => names[0].to_string(),
        None => arg.get_id().as_str().to_uppercase(),
    };
    let name = match arg.get_long() {
        Some(long) if arg.get_action().takes_values() => format!("--{long} {value}"),
        Some(long) => format!("--{long}"),
        None => value,
    };
    let help = arg.get_long_help().or(arg.get_help()).map_or_default(ToString::to_string);
    let mut text = format!("- `{name}`: {}", sentence(&help));
    if let [default, ..] = arg.get_default_values() {
        write!(text, " The default is `{}`.", default.display()).unwrap();
    }
    if let Some(variable) = arg.get_env() {
        write!(text, " The variable `{}` sets it too.", variable.display()).unwrap();
    }
    wrap(&text, "  ")
}

/// Restores the full stop that clap removes, and keeps Markdown from reading the text as markup.
fn sentence(help: &str) -> String {
    let parts = help.trim_end_matches('.').split('`').enumerate();
    let escaped = parts.map(|(index, part)| match index % 2 {
        0 => part.replace('*', "\\*").replace('<', "\\<"),
        _ => part.to_owned(),
    });
    escaped.collect::<Vec<_>>().join("`") + "."
}

fn wrap(text: &str, indent: &str) -> String {
    let mut lines = Vec::<String>::new();
    for word in text.split_whitespace() {
        match lines.last_mut() {
            Some(line) if line.len() + word.len() < WIDTH => write!(line, " {word}").unwrap(),
            Some(_) => lines.push(format!("{indent}{word}")),
            None => lines.push(word.to_owned()),
        }
    }
    lines.join("\n") + "\n"
}
