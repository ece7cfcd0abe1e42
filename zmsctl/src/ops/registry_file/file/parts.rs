//! Splits a large file between its entries, because the TOML parser can need 600 bytes for each byte of text.

use toml_parser::{Source, lexer::TokenKind};

/// A part ends at the first entry after one of these sizes. A smaller file is parsed as a whole.
const USUAL: Size = Size { tokens: 200_000, bytes: 4 << 20 };
/// The largest part. Every second token can start a table, which takes a kilobyte.
const LARGEST: Size = Size { tokens: 600_000, bytes: 24 << 20 };
/// The limit of the whole file, whose keys and values are all kept. An entry usually has 20 to 40 tokens.
const MAX_TOKENS: usize = 4_000_000;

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
    /// Set if the file has exceeded a limit, at the end of `text`. No part follows then.
    pub(super) excess: Option<&'static str>,
}

pub(super) fn split(text: &str) -> Vec<Part<'_>> {
    let mut parts = Vec::new();
    // The offset and the token's number, of the part's start and of the current line's.
    let (mut start, mut line) = ((0, 0), (0, 0));
    let (mut depth, mut keys) = (0_usize, None);
    for (number, token) in Source::new(text).lex().enumerate() {
        let size =
            |(offset, number): (usize, usize)| Size { tokens: number - start.1, bytes: offset - start.0 };
        let excess = if number > MAX_TOKENS {
            Some("the file has too many keys and values; split it, and apply its parts in order")
        } else {
            let is_too_large = size((token.span().end(), number)).exceeds(LARGEST);
            is_too_large.then_some("too much text follows the last table header such as [topics.NAME]")
        };
        if excess.is_some() {
            parts.push(Part { text: &text[start.0..line.0], excess });
            return parts;
        }
        match token.kind() {
            TokenKind::Newline if depth == 0 => (line, keys) = ((token.span().end(), number + 1), None),
            TokenKind::LeftSquareBracket | TokenKind::LeftCurlyBracket => {
                let is_header = depth == 0 && text[line.0..token.span().start()].trim_start().is_empty();
                (depth, keys) = (depth + 1, is_header.then_some(1));
            }
            TokenKind::Dot => keys = keys.map(|keys| keys + 1),
            TokenKind::RightSquareBracket | TokenKind::RightCurlyBracket => {
                depth = depth.saturating_sub(1);
                let starts_entry = keys.take() == Some(2);
                if starts_entry && size(line).exceeds(USUAL) {
                    parts.push(Part { text: &text[start.0..line.0], excess: None });
                    start = line;
                }
            }
            _ => {}
        }
    }
    parts.push(Part { text: &text[start.0..], excess: None });
    parts
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_is_split_only_before_an_entry() {
        let entry = "[topics.'a.b']\nx = \"\"\"\n[in.text]\n\"\"\"\ny = [\n[1.5]\n]\n[topics.'a.b'.config]\n";
        let text = entry.repeat(20_000);
        let parts = split(&text);
        assert!(parts.len() > 2 && parts.iter().all(|it| it.text.starts_with(entry) && it.excess.is_none()));
        assert_eq!(parts.iter().map(|it| it.text).collect::<String>(), text);
    }
}
