//! Every suggested command reaches `zmsctl` as it was meant, whatever the names in it.

use std::{fs, path::Path, process};

use clap::CommandFactory;
use proptest::prelude::*;
use zms_core::{command::Command, text::is_unprintable, zmsctl};

use crate::cli::Cli;

/// Returns the arguments that a shell passes to the program.
fn through_a_shell(command: &Command) -> Vec<String> {
    let script = format!(r#"zmsctl() {{ printf '%s\0' "$@"; }}; {command}"#);
    let output = process::Command::new("bash").args(["-c", &script]).output().unwrap();
    assert!(output.status.success() && output.stderr.is_empty(), "{script}: {output:?}");
    String::from_utf8(output.stdout).unwrap().split_terminator('\0').map(str::to_owned).collect()
}

/// The commands in these names are harmless, in case a fault lets the shell run them.
fn awkward_name() -> impl Strategy<Value = String> {
    let parts = [
        "-", "--", "'", "\"", "\\", " ", "\n", "\r", "\t", "\u{1b}", "\u{202e}", "$(true)", "`true`",
        "$HOME", "~", "*", "(", ";", "&", "|", "#", "!", "{,}", "=", "{}", "计费", "🚚", "0",
    ];
    prop::collection::vec(prop::sample::select(parts.to_vec()), 1..6).prop_map(|parts| parts.concat())
}

proptest! {
    #[test]
    fn operands_and_values_survive_a_shell_and_the_parser(name in awkward_name()) {
        let operand = zmsctl!("migrate dismiss {} {} --verbose", "orders", name);
        let value = zmsctl!("cluster set {} --server-ips {} --force", "-kafka(eu)", name);
        for (command, argument) in [(operand, "group"), (value, "server_ips")] {
            prop_assert!(!command.to_string().contains(is_unprintable));
            let words = std::iter::once("zmsctl".to_owned()).chain(through_a_shell(&command));
            let parsed = Cli::command().try_get_matches_from(words);
            let parsed = parsed.unwrap_or_else(|error| panic!("{command}: {error}"));
            let parsed = parsed.subcommand().and_then(|(_, it)| it.subcommand()).unwrap().1;
            prop_assert_eq!(parsed.get_raw(argument).unwrap().collect::<Vec<_>>(), [&*name]);
        }
    }
}

/// Collects the lines that put a value into a command without the builder.
fn find_formatted_commands(directory: &Path, found: &mut Vec<String>) {
    let subcommands: Vec<_> =
        Cli::command().get_subcommands().map(|it| format!("zmsctl {} ", it.get_name())).collect();
    for path in fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path()) {
        if path.file_stem().unwrap().to_string_lossy().ends_with("tests") {
            continue;
        }
        if path.is_dir() {
            find_formatted_commands(&path, found);
            continue;
        }
        let text = fs::read_to_string(&path).unwrap().replace("\\\n", "");
        let code = text.split("#[cfg(test)]\nmod tests {").next().unwrap();
        for line in
            code.lines().filter(|line| line.contains(['"', '`']) && !line.trim_start().starts_with("//"))
        {
            let formats_a_value = |(at, _)| {
                // The command ends with its quotation, or at the first punctuation of the sentence.
                let command = line[at..].split(['`', '"', ',', ';', '\'']).next().unwrap_or_default();
                command.contains('{') && !command.contains('<') && !line.starts_with("  zmsctl")
            };
            if subcommands.iter().any(|start| line.match_indices(start).any(formats_a_value)) {
                found.push(format!("{}: {}", path.display(), line.trim()));
            }
        }
    }
}

#[test]
fn no_message_formats_a_name_into_a_command() {
    let mut found = Vec::new();
    for source in ["src", "../sdk/src", "../sdk/client/src", "../sdk/operator/src", "../sdk/core/src"] {
        find_formatted_commands(&Path::new(env!("CARGO_MANIFEST_DIR")).join(source), &mut found);
    }
    // These are a heading, a status, and a list of subcommands.
    found.retain(|line| {
        !["zmsctl top ", "serve does not answer", "topic {command}"].iter().any(|it| line.contains(it))
    });
    assert_eq!(found, [""; 0], "build these with zmsctl!");
}
