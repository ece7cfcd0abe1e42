//! A lossless parser for Java's `.properties` format that matches `java.util.Properties.load`.
//!
//! The `java-properties` crate is not used because it differs from Java: it drops a last line that ends in a backslash,
//! rejects surrogate pairs (`\ud83d\ude00`) and comments such as `# C:\users`, and trims Unicode whitespace. It also
//! discards the original lines, which a lossless rewrite needs.

use std::fmt::Write;

/// A `.properties` file as a list of logical lines.
#[derive(Clone, PartialEq, Eq, Default)]
pub(super) struct Properties {
    lines: Vec<Line>,
}

/// One logical line (with its continuations), or a comment or blank line.
#[derive(Clone, PartialEq, Eq)]
struct Line {
    /// The original bytes, including the line terminator.
    raw: Vec<u8>,
    /// Key and value; `None` for comments and blank lines.
    pair: Option<(String, String)>,
}

/// A `\u` that is not followed by four hexadecimal digits. As in Java, this makes the whole file invalid.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct MalformedEscape {
    /// The line number, from 1, on which the logical line starts.
    pub(super) line: usize,
}

impl Properties {
    /// Parses a file. Invalid UTF-8 reads as U+FFFD, but a rewrite preserves the original bytes.
    pub(super) fn parse(text: &[u8]) -> Result<Self, MalformedEscape> {
        let mut lines = Vec::new();
        let mut rest = text;
        while !rest.is_empty() {
            let (length, logical) = read_line(rest);
            let (raw, after) = rest.split_at(length);
            let malformed = || MalformedEscape {
                line: text[..text.len() - rest.len()].split(|&byte| byte == b'\n').count(),
            };
            let pair = logical.map(|line| split(&line).ok_or_else(malformed)).transpose()?;
            lines.push(Line { raw: raw.to_vec(), pair });
            rest = after;
        }
        Ok(Self { lines })
    }

    /// Returns the value of a key. As in Java, the last occurrence wins.
    pub(super) fn value(&self, key: &str) -> Option<&str> {
        self.pairs().filter(|(found, _)| *found == key).last().map(|(_, value)| value)
    }

    /// Returns all keys and values in file order.
    pub(super) fn pairs(&self) -> impl Iterator<Item = (&str, &str)> {
        self.lines
            .iter()
            .filter_map(|line| line.pair.as_ref())
            .map(|(key, value)| (key.as_str(), value.as_str()))
    }

    /// Returns the comment lines.
    pub(super) fn comments(&self) -> Vec<String> {
        let lines = self.lines.iter().filter(|line| line.pair.is_none()).map(|line| line.raw.trim_ascii());
        lines.filter(|line| !line.is_empty()).map(|line| String::from_utf8_lossy(line).into_owned()).collect()
    }

    /// Replaces the last line with this key, or appends a new line.
    pub(super) fn set(&mut self, key: &str, value: &str) {
        let holds_key = |line: &&mut Line| line.pair.as_ref().is_some_and(|(found, _)| found == key);
        let end_of_line = self.end_of_line();
        if let Some(line) = self.lines.iter_mut().rev().find(holds_key) {
            let end = line.end().to_vec();
            *line = Line::new(key, value, &end);
            return;
        }
        if let Some(last) = self.lines.last_mut() {
            last.finish(end_of_line);
        }
        self.lines.push(Line::new(key, value, b""));
    }

    /// Removes every occurrence of a key.
    pub(super) fn remove(&mut self, key: &str) {
        self.lines.retain(|line| line.pair.as_ref().is_none_or(|(found, _)| found != key));
    }

    pub(super) fn encode(&self) -> Vec<u8> {
        self.lines.iter().flat_map(|line| line.raw.iter().copied()).collect()
    }

    /// Returns the line terminator that the file uses.
    fn end_of_line(&self) -> &'static [u8] {
        match self.lines.first() {
            Some(line) if line.end() == b"\r\n" => b"\r\n",
            _ => b"\n",
        }
    }
}

impl Line {
    fn new(key: &str, value: &str, end: &[u8]) -> Self {
        let raw_key = escape(key, |at, char| matches!((at, char), (_, ' ' | '=' | ':') | (0, '#' | '!')));
        // Escape only what Java would misread, because ZMS itself writes values unescaped.
        let raw_value = escape(value, |at, char| at == 0 && char == ' ');
        let raw = [raw_key.as_bytes(), b"=", raw_value.as_bytes(), end].concat();
        Self { raw, pair: Some((key.to_owned(), value.to_owned())) }
    }

    /// Returns the line terminator, which the last line may lack.
    fn end(&self) -> &[u8] {
        let content = self.raw.iter().rposition(|&byte| !is_end(byte)).map_or(0, |last| last + 1);
        &self.raw[content..]
    }

    /// Terminates the line, so that an appended line does not continue it.
    fn finish(&mut self, end_of_line: &[u8]) {
        let content = &self.raw[..self.raw.len() - self.end().len()];
        let backslashes = content.iter().rev().take_while(|&&byte| byte == b'\\').count();
        if let (1, Some((key, value))) = (backslashes % 2, &self.pair) {
            *self = Self::new(key, value, end_of_line);
        } else if self.end().is_empty() {
            self.raw.extend_from_slice(end_of_line);
        }
    }
}

/// Reads one line. Returns the bytes consumed, and the logical line unless it is a comment or blank.
fn read_line(text: &[u8]) -> (usize, Option<Vec<u8>>) {
    let mut line: Vec<u8> = Vec::new();
    let mut at = 0;
    let mut leading = true;
    let mut continued = false;
    let mut backslash = false;
    while let Some(&byte) = text.get(at) {
        at += 1;
        if leading && is_blank(byte) {
            continue;
        }
        if leading && !continued && is_end(byte) {
            return (end_after(text, at), None);
        }
        leading = false;
        continued = false;
        if line.is_empty() && matches!(byte, b'#' | b'!') {
            let length = text[at..].iter().position(|&byte| is_end(byte)).map(|found| at + found + 1);
            return (length.map_or(text.len(), |length| end_after(text, length)), None);
        }
        if !is_end(byte) {
            line.push(byte);
            backslash = byte == b'\\' && !backslash;
        } else if line.is_empty() {
            return (end_after(text, at), None);
        } else if !backslash {
            return (end_after(text, at), Some(line));
        } else if at == text.len() {
            break;
        } else {
            line.pop();
            at = end_after(text, at);
            (leading, continued, backslash) = (true, true, false);
        }
    }
    let content = !line.is_empty();
    if backslash {
        line.pop();
    }
    (text.len(), content.then_some(line))
}

/// Returns the end of the line terminator that starts at `at - 1`, treating `\r\n` as one.
fn end_after(text: &[u8], at: usize) -> usize {
    if text[at - 1] == b'\r' && text.get(at) == Some(&b'\n') { at + 1 } else { at }
}

fn is_end(byte: u8) -> bool {
    matches!(byte, b'\r' | b'\n')
}

/// Matches the only whitespace that Java recognizes between tokens.
fn is_blank(byte: u8) -> bool {
    matches!(byte, b' ' | b'\t' | b'\x0c')
}

/// Splits a logical line at the first separator that is not escaped: `=`, `:` or white space. Returns `None`
/// if an escape is malformed.
fn split(line: &[u8]) -> Option<(String, String)> {
    let mut backslash = false;
    let separator = line.iter().position(|&byte| {
        let found = !backslash && (matches!(byte, b'=' | b':') || is_blank(byte));
        backslash = byte == b'\\' && !backslash;
        found
    });
    let key = separator.unwrap_or(line.len());
    let mut separated = false;
    let value = line[key..].iter().position(|&byte| {
        let first_separator = matches!(byte, b'=' | b':') && !separated;
        separated |= first_separator;
        !is_blank(byte) && !first_separator
    });
    let value = value.map_or(&[][..], |start| &line[key + start..]);
    Some((unescape(&line[..key])?, unescape(value)?))
}

fn unescape(bytes: &[u8]) -> Option<String> {
    let text = String::from_utf8_lossy(bytes);
    if !text.contains('\\') {
        return Some(text.into_owned());
    }
    // Java's escapes are UTF-16 code units, so a character above U+FFFF takes two.
    let mut units = Vec::with_capacity(text.len());
    let mut chars = text.chars();
    while let Some(mut char) = chars.next() {
        if char == '\\' {
            char = match chars.next().unwrap_or_default() {
                'u' => {
                    let unit = (0..4).try_fold(0, |unit, _| Some(unit * 16 + chars.next()?.to_digit(16)?))?;
                    units.push(u16::try_from(unit).ok()?);
                    continue;
                }
                't' => '\t',
                'n' => '\n',
                'r' => '\r',
                'f' => '\x0c',
                other => other,
            };
        }
        units.extend_from_slice(char.encode_utf16(&mut [0; 2]));
    }
    Some(String::from_utf16_lossy(&units))
}

/// Escapes backslashes, line breaks, tabs and non-ASCII text, and the characters that `is_syntax` selects.
fn escape(text: &str, is_syntax: fn(usize, char) -> bool) -> String {
    let mut escaped = String::with_capacity(text.len());
    for (at, char) in text.char_indices() {
        match char {
            '\n' => escaped.push_str("\\n"),
            '\r' => escaped.push_str("\\r"),
            '\t' => escaped.push_str("\\t"),
            '\x0c' => escaped.push_str("\\f"),
            _ if char == '\\' || is_syntax(at, char) => escaped.extend(['\\', char]),
            _ if char.is_ascii() => escaped.push(char),
            // ZMS decodes nodes as ISO 8859-1, so only an escape reads the same there.
            _ => {
                for unit in char.encode_utf16(&mut [0; 2]) {
                    let _infallible = write!(escaped, "\\u{unit:04x}");
                }
            }
        }
    }
    escaped
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn pairs(text: &str) -> Vec<(String, String)> {
        let parsed = Properties::parse(text.as_bytes()).unwrap();
        parsed.pairs().map(|(key, value)| (key.to_owned(), value.to_owned())).collect()
    }

    fn pair(key: &str, value: &str) -> Vec<(String, String)> {
        vec![(key.to_owned(), value.to_owned())]
    }

    #[test]
    fn separators_are_equals_colon_and_white_space() {
        for text in ["k=v", "k:v", "k v", "  k = v", "k\t:\x0cv", "k\\\n  =v", "\r\n\nk=v\r\n", "k   v"] {
            assert_eq!(pairs(text), pair("k", "v"), "{text:?}");
        }
        assert_eq!(pairs("k==v"), pair("k", "=v"));
        assert_eq!(pairs("k = :v "), pair("k", ":v "), "white space at the end belongs to the value");
        assert_eq!(pairs("k"), pair("k", ""));
        assert_eq!(pairs("=v"), pair("", "v"));
    }

    #[test]
    fn comments_and_blank_lines_are_skipped() {
        assert_eq!(pairs("# C:\\users\n  ! x=y\n\n \t\nk=v"), pair("k", "v"));
        assert_eq!(pairs("# not continued \\\nk=v"), pair("k", "v"));
        assert_eq!(pairs("k=v#w"), pair("k", "v#w"));
    }

    #[test]
    fn lines_continue_after_an_odd_number_of_backslashes() {
        assert_eq!(pairs("k=a,\\\n   b,\\\r\n\tc"), pair("k", "a,b,c"));
        assert_eq!(pairs("k=a\\\\\nl=b").len(), 2);
        assert_eq!(pairs("k=a\\"), pair("k", "a"), "a last backslash is no part of the value");
        assert_eq!(pairs("k=a\\\n"), pair("k", "a"));
        assert_eq!(pairs("k=a\\\n\u{3000}b"), pair("k", "a\u{3000}b"), "only ASCII blanks are skipped");
    }

    #[test]
    fn escapes_match_java() {
        assert_eq!(pairs(r"a\ b\=c\:d=x\ty\n\q\\"), pair("a b=c:d", "x\ty\nq\\"));
        assert_eq!(pairs(r"k=\u4e2d\uD83D\uDE00"), pair("k", "中😀"));
        assert_eq!(pairs(r"k=\ud83d"), pair("k", "\u{FFFD}"), "half a character");
        assert_eq!(Properties::parse(b"a=b\nk=\\u12").err(), Some(MalformedEscape { line: 2 }));
        assert_eq!(Properties::parse(b"k=\\u+123").err(), Some(MalformedEscape { line: 1 }));
    }

    #[test]
    fn the_last_duplicate_key_is_read_and_rewritten() {
        let mut parsed = Properties::parse(b"k=1\nk=2\n").unwrap();
        assert_eq!(parsed.value("k"), Some("2"));
        parsed.set("k", "3");
        assert_eq!(parsed.encode(), b"k=1\nk=3\n");
        parsed.remove("k");
        assert_eq!(parsed.encode(), b"");
    }

    #[test]
    fn a_rewrite_keeps_every_other_byte() {
        let text = b"# head\r\n\r\nserverIps = \xb7\xfe\xce\xf1\\\r\n  x\r\nclusterName: a\r\n!tail";
        let mut parsed = Properties::parse(text).unwrap();
        assert_eq!(parsed.encode(), text);
        parsed.set("clusterName", "b");
        parsed.set("new", "host1:9092,host2:9092");
        let expected = b"# head\r\n\r\nserverIps = \xb7\xfe\xce\xf1\\\r\n  x\r\nclusterName=b\r\n!tail\r\nnew=host1:9092,host2:9092";
        assert_eq!(parsed.encode(), expected);
    }

    /// Generates text that is dense in syntax characters.
    fn syntax_heavy_text() -> impl Strategy<Value = Vec<u8>> {
        let pieces: [&[u8]; 19] = [
            b"k",
            b"k=",
            b"\\",
            b"\n",
            b"\r",
            b"\r\n",
            b" ",
            b"#",
            b"!",
            b":",
            b"=",
            b"\t",
            b"\x0c",
            b"\\u0041",
            b"\\ud83d",
            b"v",
            "中".as_bytes(),
            b"\xff",
            b"\0",
        ];
        let piece = prop::sample::select(pieces.to_vec());
        prop::collection::vec(piece, 0..24).prop_map(|pieces| pieces.concat())
    }

    proptest! {
        #[test]
        fn keys_and_values_round_trip(key in any::<String>(), value in any::<String>()) {
            let mut written = Properties::default();
            written.set(&key, &value);
            written.set("after", "x");
            prop_assert!(written.encode().is_ascii());
            let read = Properties::parse(&written.encode()).unwrap();
            let expected = if key == "after" { "x" } else { &value };
            prop_assert_eq!(read.value(&key), Some(expected));
            prop_assert_eq!(read.value("after"), Some("x"));
        }

        #[test]
        fn setting_one_key_leaves_the_others_in_any_text(text in syntax_heavy_text(), key in "[kv]", value in "[ =:#\\\\\na\t]{0,6}") {
            let Ok(before) = Properties::parse(&text) else { return Ok(()) };
            prop_assert_eq!(&before.encode(), &text);
            let mut changed = before.clone();
            changed.set(&key, &value);
            let after = Properties::parse(&changed.encode()).unwrap();
            prop_assert_eq!(after.value(&key), Some(&*value));
            let others = |of: &Properties| of.pairs().filter(|(k, _)| *k != key)
                .map(|(k, v)| (k.to_owned(), v.to_owned())).collect::<Vec<_>>();
            prop_assert_eq!(others(&before), others(&after));
            changed.remove(&key);
            let removed = Properties::parse(&changed.encode()).unwrap();
            prop_assert_eq!(removed.value(&key), None);
            prop_assert_eq!(others(&before), others(&removed));
        }

        #[test]
        fn arbitrary_bytes_never_panic(bytes in prop::collection::vec(any::<u8>(), 0..200)) {
            let _ = Properties::parse(&bytes);
        }
    }
}
