//! Turns lines of stdin into messages.

use zms_core::text::has_wide_mark;
use zms_sdk_client::Message;

use super::{InputFormat, ProduceArgs, json::JsonArgs};
use crate::error::CommandError;

const UTF8_BOM: &[u8] = b"\xEF\xBB\xBF";

/// Parses the lines of one input, in order.
#[derive(Default)]
pub(super) struct LineParser {
    /// The key, partition and headers of all messages.
    template: Message,
    separator: Option<String>,
    /// Set if the lines are JSON.
    pub(super) json: Option<JsonArgs>,
    verbatim: bool,
    /// The number of lines seen.
    pub(super) read: u64,
    /// The number of blank lines skipped.
    pub(super) skipped: u64,
}

impl LineParser {
    pub(super) fn new(args: &ProduceArgs) -> Self {
        let separator = args.key_separator.as_ref().map(|text| text.replace(r"\t", "\t"));
        let json = (args.input == InputFormat::Json).then_some(args.json);
        Self { template: args.template(), separator, json, verbatim: args.verbatim, ..Self::default() }
    }

    /// Parses a line without its terminator. Returns `None` for a line that is skipped.
    pub(super) fn parse(&mut self, mut line: &[u8]) -> Result<Option<Message>, CommandError> {
        self.read += 1;
        if !self.verbatim {
            if self.read == 1 {
                check_encoding(line)?;
            }
            // Concatenated files have one at the start of each file.
            line = line.strip_prefix(UTF8_BOM).unwrap_or(line);
            if line.trim_ascii().is_empty() {
                self.skipped += 1;
                return Ok(None);
            }
        }
        let template = self.template.clone();
        if let Some(json) = self.json {
            return json.parse(line, template).map(Some).map_err(|reason| {
                let number = self.read;
                CommandError::Usage(format!(
                    "line {number} of stdin: {reason}; only the lines before it were sent"
                ))
            });
        }
        let Some(separator) = &self.separator else { return Ok(Some(template.with_payload(line.to_vec()))) };
        let Some(at) = line.windows(separator.len()).position(|window| window == separator.as_bytes()) else {
            return Err(CommandError::Usage(format!(
                "line {} of stdin has no key separator {separator:?}; only the lines before it were sent",
                self.read
            )));
        };
        Ok(Some(template.key(line[..at].to_vec()).with_payload(line[at + separator.len()..].to_vec())))
    }
}

/// Refuses text that cannot be split into lines at LF bytes.
fn check_encoding(first_line: &[u8]) -> Result<(), CommandError> {
    let (problem, fix) = if has_wide_mark(first_line) {
        ("is UTF-16 or UTF-32", "to UTF-8")
    } else if str::from_utf8(first_line).is_ok_and(|text| text.contains('\r')) {
        ("has lines that end in CR without LF", r"with `tr '\r' '\n'`")
    } else {
        return Ok(());
    };
    Err(CommandError::Usage(format!(
        "stdin {problem}; nothing was sent. Convert it {fix}, or add --verbatim"
    )))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_ends_at_the_first_separator() {
        let template = Message::default().header("h", "v");
        let mut parser = LineParser { template, separator: Some("::".to_owned()), ..LineParser::default() };
        assert_eq!(parser.parse(b"k::a::b").unwrap(), Some(Message::new("a::b").key("k").header("h", "v")));
        assert_eq!(parser.parse(b"k::").unwrap(), Some(Message::new("").key("k").header("h", "v")));
        assert_eq!(parser.parse(b"").unwrap(), None);
        assert!(parser.parse(b"no separator").unwrap_err().to_string().starts_with("line 4 "));
    }

    #[test]
    fn text_that_would_be_split_wrongly_is_refused_unless_verbatim() {
        for (line, problem) in [
            (&b"\xFF\xFEa\0"[..], "UTF-16"),
            (b"\xFE\xFF\0a\0", "UTF-16"),
            (b"\0\0\xFE\xFF\0\0\0a", "UTF-32"),
            (b"one\rtwo\r", "CR without LF"),
        ] {
            assert!(
                LineParser::default().parse(line).unwrap_err().to_string().contains(problem),
                "{problem}"
            );
            let mut verbatim = LineParser { verbatim: true, ..LineParser::default() };
            assert_eq!(verbatim.parse(line).unwrap(), Some(Message::new(line.to_vec())));
        }
    }
}
