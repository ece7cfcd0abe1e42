//! Suggests commands for the words of other tools, which clap's search for similar spellings does not find.

use clap::{
    CommandFactory,
    error::{ContextKind, ContextValue, Error},
};
use zms_core::zmsctl;

use crate::cli::Cli;

const KINDS: [&str; 3] = ["topic", "group", "cluster"];

/// Each subcommand of the [`KINDS`], with its synonyms.
const SYNONYMS: [(&str, &[&str]); 5] = [
    ("show", &["describe", "get", "info"]),
    ("remove", &["delete", "del", "rm"]),
    ("set", &["alter", "update", "edit"]),
    ("list", &["ls"]),
    ("add", &["create", "register"]),
];

/// Adds a tip to the error for a command line that another tool would accept. `arguments` is that line.
pub(crate) fn add_tip(error: &mut Error, arguments: impl IntoIterator<Item = String>) {
    let arguments: Vec<_> = arguments.into_iter().collect();
    let tip = match (error.get(ContextKind::InvalidSubcommand), error.get(ContextKind::InvalidArg)) {
        (Some(ContextValue::String(verb)), _) => {
            for_migration(verb, &arguments).or_else(|| for_synonym(verb, &arguments))
        }
        (_, Some(ContextValue::String(flag))) if flag == "--dry-run" => for_dry_run(&arguments),
        _ => None,
    };
    let Some(tip) = tip else { return };
    error.remove(ContextKind::SuggestedSubcommand);
    error.remove(ContextKind::SuggestedArg);
    error.insert(ContextKind::Suggested, ContextValue::StyledStrs(vec![tip.into()]));
}

/// Recognizes `migrate TOPIC --to CLUSTER`.
fn for_migration(topic: &str, arguments: &[String]) -> Option<String> {
    arguments.windows(2).find(|pair| pair[0] == "migrate" && pair[1] == topic)?;
    let at = arguments.iter().position(|argument| argument == "--to" || argument.starts_with("--to="))?;
    let target = arguments[at].strip_prefix("--to=").or(arguments.get(at + 1).map(String::as_str))?;
    Some(format!("use `{}`", zmsctl!("topic migrate {} --to {}", topic, target)))
}

fn for_dry_run(arguments: &[String]) -> Option<String> {
    let root = Cli::command();
    let command =
        arguments.iter().fold(&root, |command, word| command.find_subcommand(word).unwrap_or(command));
    let has_plan = command.get_arguments().any(|argument| argument.get_long() == Some("plan"));
    has_plan.then(|| "use `--plan`, which changes nothing".to_owned())
}

fn for_synonym(verb: &str, arguments: &[String]) -> Option<String> {
    let (command, _) = SYNONYMS.iter().find(|(_, synonyms)| synonyms.contains(&verb))?;
    let kind = arguments.iter().find(|argument| KINDS.contains(&argument.as_str()));
    let tip = match kind {
        Some(kind) => format!("use `zmsctl {kind} {command}`"),
        None => {
            format!("use `zmsctl topic {command}`, `zmsctl group {command}` or `zmsctl cluster {command}`")
        }
    };
    let caveat = if *command == "remove" {
        "; it removes the registry entry, and deletes nothing in Kafka"
    } else {
        ""
    };
    Some(format!("{tip}{caveat}"))
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[test]
    fn a_synonym_gets_a_tip() {
        for (line, tip) in [
            ("zmsctl topic describe orders", "tip: use `zmsctl topic show`\n"),
            (
                "zmsctl --zk h group delete billing",
                "tip: use `zmsctl group remove`; it removes the registry entry",
            ),
            ("zmsctl describe cluster a", "tip: use `zmsctl cluster show`\n"),
            ("zmsctl delete orders", "tip: use `zmsctl topic remove`, `zmsctl group remove` or"),
            ("zmsctl migrate orders --to b", "tip: use `zmsctl topic migrate orders --to b`"),
            ("zmsctl cluster drain a --to b --dry-run", "tip: use `--plan`"),
            ("zmsctl topic lst", "similar subcommand"),
        ] {
            let mut error = Cli::try_parse_from(line.split(' ')).unwrap_err();
            add_tip(&mut error, line.split(' ').map(str::to_owned));
            assert!(error.to_string().contains(tip), "{line}: {error}");
        }
    }
}
