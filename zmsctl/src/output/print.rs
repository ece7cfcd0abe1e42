//! Writes to stdout and stderr. Results, notes, errors and logs are all escaped here, so that text from the registry, a
//! broker or a file cannot control the terminal.

use std::io::{self, IsTerminal, Write};

use serde_json::Value;
use tracing_subscriber::{EnvFilter, field::MakeExt, fmt::format::debug_fn};
use zms_core::text::escaped;

use crate::{
    context::Output,
    error::CommandError,
    text::{details, escape},
};

/// A write to stdout failed, for example because the pipe is closed or the disk is full.
#[derive(Debug)]
pub(crate) struct StdoutError(pub(crate) io::Error);

impl StdoutError {
    /// Treats a closed pipe as success, so that `zmsctl … | head` exits with 0.
    pub(crate) fn outcome(&self) -> Result<(), CommandError> {
        if self.0.kind() == io::ErrorKind::BrokenPipe {
            return Ok(());
        }
        Err(CommandError::Other(format!("cannot write: {}", self.0)))
    }
}

/// Writes one line in the given format, and flushes it.
pub(crate) fn line(
    output: Output,
    text: impl FnOnce() -> String,
    value: impl FnOnce() -> Value,
) -> Result<(), StdoutError> {
    let mut line = match output {
        Output::Table => text(),
        Output::Json => value().to_string(),
    };
    line.push('\n');
    write(&line)
}

/// Writes `text` to stdout, and flushes it.
pub(crate) fn write(text: &str) -> Result<(), StdoutError> {
    let mut out = io::stdout().lock();
    out.write_all(escape(text).as_bytes()).and_then(|()| out.flush()).map_err(StdoutError)
}

/// Writes a line to stderr.
pub(crate) fn note(text: &str) {
    let _ = writeln!(io::stderr(), "{}", escape(&details::shown(text)));
}

/// Sends log lines to stderr, in colour only on a terminal.
pub(crate) fn init_logging(output: Output) {
    // With JSON output, scripts parse stderr too.
    let warnings =
        if output == Output::Table { ",zms_sdk::throttle=warn,zmsctl::ops::apply=warn" } else { "" };
    let filter = EnvFilter::try_from_default_env()
        .unwrap_or_else(|_| EnvFilter::new(format!("error,zms_sdk::controller=info{warnings}")));
    let colour =
        io::stderr().is_terminal() && std::env::var_os("NO_COLOR").is_none_or(|value| value.is_empty());
    let fields = debug_fn(|writer, field, value| {
        let value = escaped(&details::shown(&format!("{value:?}")));
        if field.name() == "message" { write!(writer, "{value}") } else { write!(writer, "{field}={value}") }
    });
    let logs = tracing_subscriber::fmt().with_env_filter(filter).with_ansi(colour);
    logs.fmt_fields(fields.delimited(" ")).with_writer(io::stderr).init();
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
