//! Writes to stdout and stderr. Answers, notes, errors and logs are all escaped here, so that text from the registry, a
//! broker or a file cannot control the terminal.

use std::{
    fmt::Write as _,
    io::{self, IsTerminal, Write},
};

use serde_json::Value;
use tracing_subscriber::{EnvFilter, field::MakeExt, fmt::format::debug_fn};

use crate::{error::CommandError, output::view::Output};

/// Nobody reads any more: the pipe is closed, or the disk is full.
#[derive(Debug)]
pub(crate) struct ReaderGone(pub(crate) io::Error);

impl ReaderGone {
    /// A reader that has what it wanted, as `head`, is no failure; anything else is.
    pub(crate) fn outcome(&self) -> Result<(), CommandError> {
        if self.0.kind() == io::ErrorKind::BrokenPipe {
            return Ok(());
        }
        Err(CommandError::Other(format!("cannot write: {}", self.0)))
    }
}

/// Prints one line, which has left the process when this returns.
pub(crate) fn line(
    output: Output,
    text: impl FnOnce() -> String,
    value: impl FnOnce() -> Value,
) -> Result<(), ReaderGone> {
    let mut line = match output {
        Output::Table => text(),
        Output::Json => value().to_string(),
    };
    line.push('\n');
    whole(&line)
}

/// Prints a whole answer, which has left the process when this returns.
pub(crate) fn whole(answer: &str) -> Result<(), ReaderGone> {
    let mut out = io::stdout().lock();
    out.write_all(escape(answer).as_bytes()).and_then(|()| out.flush()).map_err(ReaderGone)
}

/// Says something to the operator beside the output.
pub(crate) fn note(text: &str) {
    let _ = writeln!(io::stderr(), "{}", escape(text));
}

/// Sends log lines to stderr, in colour only on a terminal.
pub(crate) fn init_logging() {
    let filter = EnvFilter::try_from_default_env().unwrap_or_else(|_| EnvFilter::new("error"));
    let colour =
        io::stderr().is_terminal() && std::env::var_os("NO_COLOR").is_none_or(|value| value.is_empty());
    let fields = debug_fn(|writer, field, value| {
        let value = escape(&format!("{value:?}"));
        if field.name() == "message" { write!(writer, "{value}") } else { write!(writer, "{field}={value}") }
    });
    let logs = tracing_subscriber::fmt().with_env_filter(filter).with_ansi(colour);
    logs.fmt_fields(fields.delimited(" ")).with_writer(io::stderr).init();
}

/// Replaces control characters other than newline and tab, and bidirectional overrides, with `\uXXXX`. That is JSON's
/// notation, so JSON output keeps its values.
pub(crate) fn escape(text: &str) -> String {
    let mut escaped = String::with_capacity(text.len());
    for char in text.chars() {
        let is_bidi = matches!(char, '\u{202A}'..='\u{202E}' | '\u{2066}'..='\u{2069}');
        if is_bidi || (char.is_control() && !matches!(char, '\n' | '\t')) {
            // Writing to a string cannot fail.
            let _ = write!(escaped, "\\u{:04x}", u32::from(char));
        } else {
            escaped.push(char);
        }
    }
    escaped
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn escaping_keeps_the_layout_and_the_values_of_json() {
        let text = "订单\t\u{1b}[2J\r\u{9b}\u{7f}\u{202e}\n";
        assert_eq!(escape(text), "订单\t\\u001b[2J\\u000d\\u009b\\u007f\\u202e\n");
        let value = serde_json::json!({ text: [text, "\\\u{9b}"] });
        assert_eq!(serde_json::from_str::<Value>(&escape(&format!("{value:#}"))).unwrap(), value);
    }
}
