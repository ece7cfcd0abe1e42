//! Reads the messages to send from the command line or from stdin.

use std::io::{self, BufRead, BufReader, Read};

use tokio::sync::mpsc;
use zms_sdk_client::Message;

use super::{ProduceArgs, line::LineParser};
use crate::{error::CommandError, output::print::note, text::plural};

/// The number of lines to read ahead.
const READ_AHEAD: usize = 64;
/// A longer line waits until all earlier ones are taken, so that the lines that are read ahead fit into
/// memory.
const LONG_LINE_BYTES: usize = 1 << 20;
/// Far above any broker's message size limit, so that the SDK reports an oversized message first.
const MAX_LINE_BYTES: usize = 64 << 20;

/// The messages to send.
pub(super) enum Input {
    /// One message, this many times.
    Repeated { message: Message, remaining: u64 },
    /// One message per line of stdin.
    Lines { lines: mpsc::Receiver<io::Result<Vec<u8>>>, parser: LineParser },
}

impl Input {
    pub(super) fn new(args: &ProduceArgs) -> Self {
        let repeated = |message| Self::Repeated { message, remaining: args.count };
        match args.message.as_deref() {
            _ if args.null => repeated(args.template()),
            None | Some("-") => Self::Lines { lines: stdin_lines(), parser: LineParser::new(args) },
            Some(text) => repeated(args.template().with_payload(text.as_bytes().to_vec())),
        }
    }

    /// Returns the next message, or `None` at the end of the input. Cancel safe.
    pub(super) async fn next(&mut self) -> Result<Option<Message>, CommandError> {
        match self {
            Self::Repeated { remaining: 0, .. } => Ok(None),
            Self::Repeated { message, remaining } => {
                *remaining -= 1;
                Ok(Some(message.clone()))
            }
            Self::Lines { lines, parser } => {
                while let Some(line) = lines.recv().await {
                    let number = parser.read + 1;
                    let line = line
                        .map_err(|error| CommandError::Other(format!("line {number} of stdin: {error}")))?;
                    if let Some(message) = parser.parse(&line)? {
                        return Ok(Some(message));
                    }
                }
                Ok(None)
            }
        }
    }

    /// Prints a note if lines were skipped, or if there were none.
    pub(super) fn note_skipped(&self) {
        let Self::Lines { parser, .. } = self else { return };
        if parser.read == 0 {
            note("no line was read from stdin; nothing was sent");
        } else if parser.skipped > 0 {
            let hint = if parser.json.is_some() { "" } else { "; --verbatim sends blank lines too" };
            note(&format!("{} skipped{hint}", plural(parser.skipped, "blank line")));
        }
    }
}

/// Reads stdin on a detached thread, because a read from a terminal cannot be interrupted.
fn stdin_lines() -> mpsc::Receiver<io::Result<Vec<u8>>> {
    let (lines, received) = mpsc::channel(READ_AHEAD);
    let runtime = tokio::runtime::Handle::current();
    let reader = std::thread::spawn(move || {
        let mut reader = BufReader::new(io::stdin());
        loop {
            let line = read_line(&mut reader);
            let is_last = !matches!(line, Ok(Some(_)));
            if matches!(&line, Ok(Some(line)) if line.len() > LONG_LINE_BYTES) {
                drop(runtime.block_on(lines.reserve_many(READ_AHEAD)));
            }
            if line.transpose().is_some_and(|line| lines.blocking_send(line).is_err()) || is_last {
                return;
            }
        }
    });
    // Detaching a thread while it exits can crash the process (glibc bug 19951).
    std::mem::forget(reader);
    received
}

/// Reads one line without its terminator. Returns `None` at the end of the input.
fn read_line(reader: &mut impl BufRead) -> io::Result<Option<Vec<u8>>> {
    let mut line = Vec::new();
    reader.take(MAX_LINE_BYTES as u64 + 1).read_until(b'\n', &mut line)?;
    if line.is_empty() {
        return Ok(None);
    }
    if line.len() > MAX_LINE_BYTES {
        return Err(io::Error::other(format!("longer than {MAX_LINE_BYTES} bytes")));
    }
    if line.last() == Some(&b'\n') {
        line.pop();
        line.pop_if(|last| *last == b'\r');
    }
    Ok(Some(line))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn strips_only_the_line_terminator() {
        let mut reader: &[u8] = b"one\r\n\n two \nlast";
        let mut lines = Vec::new();
        while let Some(line) = read_line(&mut reader).unwrap() {
            lines.push(String::from_utf8(line).unwrap());
        }
        assert_eq!(lines, ["one", "", " two ", "last"]);
    }
}
