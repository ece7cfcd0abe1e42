//! Formats counts and untrusted text for messages.

use std::fmt::Display;

/// How much of an application's error the SDK passes on. An error often quotes its whole input.
pub const MAX_REASON_BYTES: usize = 1024;

/// Formats a count with its noun: `1 message`, `2 messages`, `3 entries`.
pub fn plural(number: impl Display, noun: &str) -> String {
    let number = number.to_string();
    match noun.strip_suffix('y').filter(|stem| !stem.ends_with(['a', 'e', 'o', 'b'])) {
        _ if number == "1" => format!("1 {noun}"),
        Some(stem) => format!("{number} {stem}ies"),
        None => format!("{number} {noun}s"),
    }
}

/// Returns whether a character could end a log line, or change how a terminal shows it.
pub fn is_unprintable(char: char) -> bool {
    let is_separator_or_bidi = matches!(char, '\u{2028}'..='\u{202E}' | '\u{2066}'..='\u{2069}');
    char.is_control() || is_separator_or_bidi
}

/// Escapes the [unprintable](is_unprintable) characters of a text.
pub fn escaped(text: &(impl Display + ?Sized)) -> String {
    let text = text.to_string();
    let mut escaped = String::with_capacity(text.len());
    for char in text.chars() {
        if is_unprintable(char) {
            escaped.extend(char.escape_default());
        } else {
            escaped.push(char);
        }
    }
    escaped
}

/// Prepares an application's error for the log: [escapes](escaped) it, and cuts it at [`MAX_REASON_BYTES`].
pub fn excerpt(text: &(impl Display + ?Sized)) -> String {
    let text = text.to_string();
    let (kept, rest) = text.split_at(text.floor_char_boundary(MAX_REASON_BYTES));
    let kept = escaped(kept);
    if rest.is_empty() { kept } else { format!("{kept}... ({})", plural(rest.len(), "more byte")) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_excerpt_is_one_short_line() {
        assert_eq!(excerpt("a\u{1b}[31m\r\n\u{202e}\"ü\""), r#"a\u{1b}[31m\r\n\u{202e}"ü""#);
        assert_eq!(excerpt(&"€".repeat(342)), format!("{}... (3 more bytes)", "€".repeat(341)));
    }

    #[test]
    fn a_noun_agrees_with_its_count() {
        let counts = [(0, "topic"), (1, "topic"), (1, "entry"), (11, "entry"), (2, "key"), (2, "standby")];
        let texts = counts.map(|(number, noun)| plural(number, noun));
        assert_eq!(texts, ["0 topics", "1 topic", "1 entry", "11 entries", "2 keys", "2 standbys"]);
    }
}
