//! Suggests subcommands for the verbs of other tools, which clap's search for similar spellings does not find.

use clap::error::{ContextKind, ContextValue, Error};

const KINDS: [&str; 3] = ["topic", "group", "cluster"];

/// Each subcommand of the [`KINDS`], with its synonyms.
const SYNONYMS: [(&str, &[&str]); 5] = [
    ("show", &["describe", "get", "info"]),
    ("remove", &["delete", "del", "rm"]),
    ("set", &["alter", "update", "edit"]),
    ("list", &["ls"]),
    ("add", &["create", "register"]),
];

/// Adds a tip to the error for an unknown subcommand that is a synonym. `arguments` is the command line.
pub(crate) fn add_tip(error: &mut Error, arguments: impl IntoIterator<Item = String>) {
    let Some(ContextValue::String(verb)) = error.get(ContextKind::InvalidSubcommand) else { return };
    let Some((command, _)) = SYNONYMS.iter().find(|(_, synonyms)| synonyms.contains(&verb.as_str())) else {
        return;
    };
    let kind = arguments.into_iter().find(|argument| KINDS.contains(&argument.as_str()));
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
    error.remove(ContextKind::SuggestedSubcommand);
    error.insert(ContextKind::Suggested, ContextValue::StyledStrs(vec![format!("{tip}{caveat}").into()]));
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;
    use crate::cli::Cli;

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
            ("zmsctl topic lst", "similar subcommand"),
        ] {
            let mut error = Cli::try_parse_from(line.split(' ')).unwrap_err();
            add_tip(&mut error, line.split(' ').map(str::to_owned));
            assert!(error.to_string().contains(tip), "{line}: {error}");
        }
    }
}
