//! Where the messages come from: the command line, or the lines of stdin.

use std::io::{self, BufRead, BufReader, Read};

use tokio::sync::mpsc;
use zms_sdk::Message;

use super::{ProduceArgs, line::LineParser};
use crate::{
    error::CommandError,
    output::{print::note, text::counted},
};

/// Lines read ahead.
const AHEAD: usize = 64;
/// Longest line: far above what a cluster takes as one message, so that the SDK's own error is seen first.
const LONGEST: usize = 64 << 20;

/// The messages to send.
pub(super) enum Input {
    /// One message, this many times.
    Repeated { message: Message, left: u64 },
    /// One for each line.
    Lines { lines: mpsc::Receiver<io::Result<Vec<u8>>>, parser: LineParser },
}

impl Input {
    pub(super) fn new(args: &ProduceArgs) -> Self {
        let repeated = |message| Self::Repeated { message, left: args.count };
        match args.message.as_deref() {
            _ if args.null => repeated(args.frame()),
            None | Some("-") => Self::Lines { lines: stdin_lines(), parser: LineParser::new(args) },
            Some(text) => repeated(args.frame().with_payload(text.as_bytes().to_vec())),
        }
    }

    /// The next message; `None` at the end. Dropping the future loses none.
    pub(super) async fn next(&mut self) -> Result<Option<Message>, CommandError> {
        match self {
            Self::Repeated { left: 0, .. } => Ok(None),
            Self::Repeated { message, left } => {
                *left -= 1;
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

    /// Tells the operator if lines were skipped, or if there were none.
    pub(super) fn note_skipped(&self) {
        let Self::Lines { parser, .. } = self else { return };
        if parser.read == 0 {
            note("no line was read from stdin; nothing was sent");
        } else if parser.skipped > 0 {
            note(&format!(
                "{} skipped; --verbatim sends blank lines too",
                counted(parser.skipped, "blank line")
            ));
        }
    }
}

/// Reads on a thread of its own, which the process does not wait for: nobody can interrupt a read of a terminal.
fn stdin_lines() -> mpsc::Receiver<io::Result<Vec<u8>>> {
    let (lines, received) = mpsc::channel(AHEAD);
    std::thread::spawn(move || {
        let mut reader = BufReader::new(io::stdin());
        loop {
            let line = read_line(&mut reader);
            let is_last = !matches!(line, Ok(Some(_)));
            if line.transpose().is_some_and(|line| lines.blocking_send(line).is_err()) || is_last {
                return;
            }
        }
    });
    received
}

/// One line without its end; `None` at the end of all.
fn read_line(reader: &mut impl BufRead) -> io::Result<Option<Vec<u8>>> {
    let mut line = Vec::new();
    reader.take(LONGEST as u64 + 1).read_until(b'\n', &mut line)?;
    if line.is_empty() {
        return Ok(None);
    }
    if line.len() > LONGEST {
        return Err(io::Error::other(format!("longer than {LONGEST} bytes")));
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
    fn lines_lose_their_end_and_nothing_else() {
        let mut reader: &[u8] = b"one\r\n\n two \nlast";
        let mut lines = Vec::new();
        while let Some(line) = read_line(&mut reader).unwrap() {
            lines.push(String::from_utf8(line).unwrap());
        }
        assert_eq!(lines, ["one", "", " two ", "last"]);
    }
}
