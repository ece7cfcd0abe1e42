//! Wraps sentences to the width of the terminal.

use std::io::{self, IsTerminal};

use textwrap::{Options, WordSeparator, WordSplitter, core::Word};

use crate::text::sanitize;

/// The width of output that goes to a file or a pipe.
const DEFAULT_WIDTH: usize = 100;

/// Wraps `text` behind `prefix`, and indents the further lines alike. A command stays on one line, so that it
/// can be pasted.
pub(crate) fn hanging(prefix: &str, text: &str) -> String {
    let terminal = || {
        let is_shown = io::stdout().is_terminal() || io::stderr().is_terminal();
        Some(usize::from(is_shown.then(ratatui::crossterm::terminal::size)?.ok()?.0))
    };
    let width = std::env::var("COLUMNS").ok().and_then(|it| it.parse().ok()).or_else(terminal);
    within(width.filter(|width| *width > 0).unwrap_or(DEFAULT_WIDTH), prefix, &sanitize(text))
}

/// Splits a remedy into its sentence and the command at its end. Either may be empty.
fn split_command(text: &str) -> (&str, &str) {
    if text.starts_with("zmsctl ") {
        return ("", text);
    }
    let colon = [": zmsctl ", ": kafka-"].into_iter().find_map(|start| text.find(start));
    colon.map_or((text, ""), |at| (&text[..=at], &text[at + 2..]))
}

fn within(width: usize, prefix: &str, text: &str) -> String {
    let indent = " ".repeat(prefix.chars().count());
    let (sentence, command) = split_command(text);
    if sentence.is_empty() {
        return format!("{prefix}{command}");
    }
    let options = Options::new(width).break_words(false).word_splitter(WordSplitter::NoHyphenation);
    let options = options.word_separator(WordSeparator::Custom(words));
    let lines = textwrap::fill(sentence, options.initial_indent(prefix).subsequent_indent(&indent));
    let used = lines.lines().last().map_or(0, |line| line.chars().count());
    match command {
        "" => lines,
        _ if used + 1 + command.chars().count() <= width => format!("{lines} {command}"),
        _ => format!("{lines}\n{indent}{command}"),
    }
}

/// Splits a sentence at its spaces, except inside a command. That ends with its backtick, or with its clause.
fn words(mut text: &str) -> Box<dyn Iterator<Item = Word<'_>> + '_> {
    Box::new(std::iter::from_fn(move || {
        let ends: &[char] = match text {
            "" => return None,
            _ if text.starts_with("`zmsctl ") || text.starts_with("`export ") => &['`'],
            _ if text.starts_with("(zmsctl ") => &[')'],
            _ if text.starts_with("zmsctl ") => &[',', ';'],
            _ => &[],
        };
        let end = if ends.is_empty() { 0 } else { end_of_command(text, ends) };
        let rest = text[end..].trim_start_matches(|char| char != ' ').trim_start_matches(' ');
        let word = &text[..text.len() - rest.len()];
        text = rest;
        Some(Word::from(word))
    }))
}

/// Returns the offset of the first of `ends` outside of quotes, or else the length.
fn end_of_command(text: &str, ends: &[char]) -> usize {
    let (mut chars, mut is_quoted) = (text.char_indices().skip(1), false);
    while let Some((at, char)) = chars.next() {
        match char {
            '\'' => is_quoted = !is_quoted,
            '\\' if !is_quoted => _ = chars.next(),
            _ if !is_quoted && ends.contains(&char) => return at,
            _ => {}
        }
    }
    text.len()
}

#[cfg(test)]
mod tests {
    use super::within;

    #[test]
    fn neither_a_flag_nor_a_command_is_split() {
        assert_eq!(
            within(16, "do: ", "add --accept-restarts now"),
            "do: add\n    --accept-restarts\n    now"
        );
        assert_eq!(
            within(16, "do: ", "then run: zmsctl migrate status"),
            "do: then run:\n    zmsctl migrate status"
        );
        assert_eq!(within(80, "do: ", "then run: zmsctl doctor"), "do: then run: zmsctl doctor");
        assert_eq!(
            within(16, "do: ", r"see `zmsctl group lag 'it'\''s ` b'`, or zmsctl migrate abort t; then go"),
            "do: see\n    `zmsctl group lag 'it'\\''s ` b'`,\n    or\n    zmsctl migrate abort t;\n    \
             then go"
        );
    }
}
