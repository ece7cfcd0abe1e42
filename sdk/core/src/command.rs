//! Builds the commands that messages suggest, so that an operator can paste them into a shell.
//!
//! Names come from the registry and from any client of the brokers, so no other code puts one into a command.

use std::fmt::{self, Display, Write as _};

use crate::text::is_unprintable;

/// Builds a [`Command`] of `zmsctl`. Each `{}` of the template stands for one argument, or for a part of one.
///
/// ```
/// use zms_core::zmsctl;
///
/// let resume = |group| zmsctl!("group set {} --suspend false", group).to_string();
/// assert_eq!(resume("order service"), "zmsctl group set 'order service' --suspend false");
/// assert_eq!(resume("-billing"), "zmsctl group set --suspend false -- -billing");
/// ```
#[macro_export]
macro_rules! zmsctl {
    ($template:literal $(, $value:expr)* $(,)?) => {{
        // This compiles only if the template has one `{}` for each value, and names no variable.
        let _ = || format!(concat!($template) $(, stringify!($value))*);
        $crate::command::Command::new("zmsctl").words($template, &[$(&$value),*])
    }};
}

const PLACEHOLDER: &str = "{}";

/// A command line. Its operands must be added before its options, because a word after an option counts as
/// the option's value.
#[derive(Debug, Clone, PartialEq, Eq)]
#[must_use]
pub struct Command {
    words: Vec<Word>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum Word {
    /// Text of a template, which may be a placeholder for the operator to fill in, such as `<number>`.
    Fixed(String),
    Argument(String),
}

impl Command {
    /// Starts a command of `program`.
    pub fn new(program: &'static str) -> Self {
        Self { words: vec![Word::Fixed(program.to_owned())] }
    }

    /// Adds the words of a template, in which each `{}` stands for the next of `values`.
    pub fn words(mut self, template: &'static str, values: &[&dyn Display]) -> Self {
        let mut values = values.iter();
        for word in template.split_whitespace() {
            let mut parts = word.split(PLACEHOLDER);
            let mut text = parts.next().unwrap_or_default().to_owned();
            for (part, value) in parts.zip(&mut values) {
                // Writing to a string cannot fail.
                let _ = write!(text, "{value}{part}");
            }
            self.words.push(match word {
                _ if !word.contains(PLACEHOLDER) => Word::Fixed(text),
                _ if word.starts_with('-') => Word::Fixed(quoted(&text)),
                _ => Word::Argument(text),
            });
        }
        self
    }

    /// Adds the words of a template once for each of `values`, as in `each("--topic {}", topics)`.
    pub fn each(self, template: &'static str, values: impl IntoIterator<Item = impl Display>) -> Self {
        values.into_iter().fold(self, |command, value| command.words(template, &[&value]))
    }

    /// Adds a flag if it `applies`.
    pub fn flag(self, flag: &'static str, applies: bool) -> Self {
        if applies { self.fixed(flag) } else { self }
    }

    /// Adds a subcommand or options that the program has chosen. They must contain no name, and are not
    /// quoted.
    pub fn fixed(mut self, words: impl AsRef<str>) -> Self {
        self.words.extend(words.as_ref().split_whitespace().map(|word| Word::Fixed(word.to_owned())));
        self
    }
}

impl Display for Command {
    /// The program would take an argument that starts with a dash for an option. Such a value is therefore
    /// joined to its option with `=`, and such an operand follows `--`, together with all later operands.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let is_option = |word: &Word| matches!(word, Word::Fixed(text) if text.starts_with('-'));
        let is_dashed = |word: &Word| matches!(word, Word::Argument(text) if text.starts_with('-'));
        let options_at = self.words.iter().position(is_option).unwrap_or(self.words.len());
        let (operands, options) = self.words.split_at(options_at);
        let (plain, dashed) = operands.split_at(operands.iter().position(is_dashed).unwrap_or(options_at));
        for (index, word) in plain.iter().enumerate() {
            write!(f, "{}{word}", if index == 0 { "" } else { " " })?;
        }
        for word in options {
            write!(f, "{}{word}", if is_dashed(word) { '=' } else { ' ' })?;
        }
        if !dashed.is_empty() {
            f.write_str(" --")?;
        }
        dashed.iter().try_for_each(|word| write!(f, " {word}"))
    }
}

impl Display for Word {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Fixed(text) => f.write_str(text),
            Self::Argument(text) => f.write_str(&quoted(text)),
        }
    }
}

impl From<Command> for String {
    fn from(command: Command) -> Self {
        command.to_string()
    }
}

/// Returns `text` as one word of a POSIX shell, on one line.
pub fn quoted(text: &str) -> String {
    // zsh expands a word that starts with `=`.
    let is_plain = |char: char| char.is_ascii_alphanumeric() || "._-/:,@+=".contains(char);
    if !text.is_empty() && !text.starts_with('=') && text.chars().all(is_plain) {
        return text.to_owned();
    }
    let mut word = "'".to_owned();
    for char in text.chars() {
        if char == '\'' {
            word.push_str(r"'\''");
        } else if is_unprintable(char) {
            for byte in char.to_string().bytes() {
                let _ = write!(word, r"'$'\{byte:03o}''");
            }
        } else {
            word.push(char);
        }
    }
    word + "'"
}

#[cfg(test)]
mod tests {
    #[test]
    fn only_arguments_that_need_it_are_quoted_or_moved() {
        let tail = |topic, cluster| zmsctl!("topic tail {} --from {}/0@7 --max <number>", topic, cluster);
        assert_eq!(tail("orders", "a").to_string(), "zmsctl topic tail orders --from a/0@7 --max <number>");
        assert_eq!(tail("-t", "-c").to_string(), "zmsctl topic tail --from=-c/0@7 --max <number> -- -t");
        assert_eq!(
            zmsctl!("migrate dismiss {}", "orders").each("{}", ["-a", "it's\n"]).fixed("--plan").to_string(),
            r"zmsctl migrate dismiss orders --plan -- -a 'it'\''s'$'\012'''"
        );
    }
}
