//! Decodes the text that users supply, and formats counts and untrusted text for messages.

use std::{borrow::Cow, fmt::Display};

use encoding_rs::{Encoding, UTF_8};

/// How much of an application's error the SDK passes on. An error often quotes its whole input.
pub const MAX_REASON_BYTES: usize = 1024;

/// An error from [`decode`]. It never quotes the content, which may be a secret.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("not UTF-8 text, or UTF-16 text with a byte order mark; save the file as UTF-8")]
pub struct NotText {
    /// The first line that is not text, counted from 1.
    pub line: usize,
}

/// Decodes a file that a user supplies as UTF-8, or as UTF-16 if a byte order mark says so, and removes the
/// mark.
///
/// # Errors
/// [`NotText`] if the bytes are invalid in that encoding, or if the text contains NUL.
pub fn decode(bytes: &[u8]) -> Result<Cow<'_, str>, NotText> {
    const MARK: char = '\u{feff}';
    let (text, _, is_malformed) = UTF_8.decode(bytes);
    // UTF-16 without a mark and UTF-32 decode without an error, to text with NULs. In a password, nothing
    // else would notice them.
    let is_fault = |char| char == '\0' || (is_malformed && char == char::REPLACEMENT_CHARACTER);
    if let Some(fault) = text.find(is_fault) {
        return Err(NotText { line: text[..fault].split('\n').count() });
    }
    // A tool that took the mark for text has written a second one before it.
    Ok(match text {
        Cow::Borrowed(text) => text.trim_start_matches(MARK).into(),
        Cow::Owned(text) => text.trim_start_matches(MARK).to_owned().into(),
    })
}

/// Returns whether `bytes` start with the byte order mark of UTF-16 or UTF-32. This is for data that must
/// stay as it is and so cannot be [decoded](decode), such as a node or a payload.
pub fn has_wide_mark(bytes: &[u8]) -> bool {
    // UTF-32's mark is that of UTF-16 with two zero bytes before or after it.
    let bytes = bytes.strip_prefix(b"\0\0").unwrap_or(bytes);
    Encoding::for_bom(bytes).is_some_and(|(encoding, _)| encoding != UTF_8)
}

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

    fn utf_16(text: &str, to_bytes: fn(u16) -> [u8; 2]) -> Vec<u8> {
        text.encode_utf16().flat_map(to_bytes).collect()
    }

    #[test]
    fn a_file_is_decoded_without_its_byte_order_marks() {
        let text = "s3crét \u{fffd}\r\n";
        assert_eq!(decode(text.as_bytes()).unwrap(), text);
        for marked in [format!("\u{feff}{text}"), format!("\u{feff}\u{feff}{text}")] {
            for bytes in [utf_16(&marked, u16::to_le_bytes), utf_16(&marked, u16::to_be_bytes), marked.into()]
            {
                assert_eq!(decode(&bytes).unwrap(), text, "{bytes:?}");
            }
        }
    }

    #[test]
    fn another_encoding_is_refused_with_its_line() {
        for (bytes, line) in
            [(&b"a\r\nJos\xe9"[..], 2), (b"h\0u\0", 1), (b"\xff\xfeh\0\n\0u", 2), (b"\xff\xfe\0\0h\0\0\0", 1)]
        {
            assert_eq!(decode(bytes), Err(NotText { line }), "{bytes:?}");
        }
    }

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
