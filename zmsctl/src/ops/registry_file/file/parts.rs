//! Splits a large file between its entries, because the TOML parser can need 600 bytes for each byte of text.

use toml_parser::{Source, lexer::TokenKind};

/// A part ends at the first entry after one of these sizes. A smaller file is parsed as a whole.
const USUAL: Size = Size { tokens: 200_000, bytes: 4 << 20 };
/// The largest part. Every second token can start a table, which takes a kilobyte.
const LARGEST: Size = Size { tokens: 600_000, bytes: 16 << 20 };

#[derive(Clone, Copy)]
struct Size {
    tokens: usize,
    bytes: usize,
}

impl Size {
    fn exceeds(self, limit: Self) -> bool {
        self.tokens > limit.tokens || self.bytes > limit.bytes
    }
}

pub(super) struct Part<'a> {
    pub(super) text: &'a str,
    pub(super) tokens: usize,
    /// Set if the part would be too large with the line after `text`. No part follows then.
    pub(super) is_cut: bool,
}

/// Without `is_limited`, a part may have any size.
pub(super) fn split(text: &str, is_limited: bool) -> Vec<Part<'_>> {
    let mut parts = Vec::new();
    // The offset and the token's number, of the part's start and of the current line's.
    let (mut start, mut line) = ((0, 0), (0, 0));
    let (mut depth, mut keys, mut count) = (0_usize, None, 0);
    for (number, token) in Source::new(text).lex().enumerate() {
        let size =
            |(offset, number): (usize, usize)| Size { tokens: number - start.1, bytes: offset - start.0 };
        let up_to_the_line =
            |is_cut| Part { text: &text[start.0..line.0], tokens: size(line).tokens, is_cut };
        count = number;
        if is_limited && size((token.span().end(), number)).exceeds(LARGEST) {
            parts.push(up_to_the_line(true));
            return parts;
        }
        match token.kind() {
            TokenKind::Newline if depth == 0 => (line, keys) = ((token.span().end(), number + 1), None),
            TokenKind::LeftSquareBracket | TokenKind::LeftCurlyBracket => {
                let is_header = depth == 0 && text[line.0..token.span().start()].trim_end().is_empty();
                (depth, keys) = (depth + 1, is_header.then_some(1));
            }
            TokenKind::Dot => keys = keys.map(|keys| keys + 1),
            TokenKind::RightSquareBracket | TokenKind::RightCurlyBracket => {
                depth = depth.saturating_sub(1);
                let starts_entry = keys.take() == Some(2);
                if starts_entry && size(line).exceeds(USUAL) {
                    parts.push(up_to_the_line(false));
                    start = line;
                }
            }
            _ => {}
        }
    }
    parts.push(Part { text: &text[start.0..], tokens: count - start.1, is_cut: false });
    parts
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_is_split_only_before_an_entry() {
        let entry = "[topics.'a.b']\nx = \"\"\"\n[in.text]\n\"\"\"\ny = [\n[1.5]\n]\n[topics.'a.b'.config]\n";
        let text = entry.repeat(20_000);
        let parts = split(&text, true);
        assert!(parts.len() > 2 && parts.iter().all(|it| it.text.starts_with(entry) && !it.is_cut));
        assert_eq!(parts.iter().map(|it| it.text).collect::<String>(), text);
    }
}
