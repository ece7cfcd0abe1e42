//! Reads the output of a running process, with a timeout.

use std::io::{BufRead as _, BufReader, Read};
use std::sync::mpsc::{Receiver, RecvTimeoutError, sync_channel};
use std::thread;
use std::time::{Duration, Instant};

use super::COMMAND_TIMEOUT;

/// The number of unread lines after which the process blocks.
const CAPACITY: usize = 1024;

/// The lines of one output stream. Once this is dropped, further lines are discarded.
#[derive(Debug)]
pub struct Lines(Receiver<String>);

impl Lines {
    pub(super) fn of(stream: impl Read + Send + 'static) -> Self {
        let (sender, lines) = sync_channel(CAPACITY);
        thread::spawn(move || {
            for line in BufReader::new(stream).lines().map_while(Result::ok) {
                // The stream stays open without a receiver, because closing it could end the process.
                let _ = sender.send(line);
            }
        });
        Self(lines)
    }

    /// Waits for the next line, and returns `None` if the stream ends first.
    #[track_caller]
    pub fn read(&mut self) -> Option<String> {
        match self.0.recv_timeout(COMMAND_TIMEOUT) {
            Ok(line) => Some(line),
            Err(RecvTimeoutError::Disconnected) => None,
            Err(RecvTimeoutError::Timeout) => panic!("no output within {COMMAND_TIMEOUT:?}"),
        }
    }

    /// Waits for the next line, which must come.
    #[track_caller]
    pub fn await_next(&mut self) -> String {
        self.read().expect("the process prints another line")
    }

    /// Waits for a line that contains `part`, and returns it.
    #[track_caller]
    pub fn await_containing(&mut self, part: &str) -> String {
        self.await_line(&format!("a line contains {part:?}"), |line| line.contains(part))
    }

    /// Waits for a line that satisfies `wanted`, and returns it. The failure message has the skipped lines.
    #[track_caller]
    pub fn await_line(&mut self, what: &str, mut wanted: impl FnMut(&str) -> bool) -> String {
        let deadline = Instant::now() + COMMAND_TIMEOUT;
        let mut skipped = Vec::new();
        let failure = loop {
            let left = deadline.saturating_duration_since(Instant::now());
            match self.0.recv_timeout(left) {
                Ok(line) if wanted(&line) => return line,
                Ok(line) if left > Duration::ZERO => skipped.push(line),
                Err(RecvTimeoutError::Disconnected) => break "the output ended".to_owned(),
                Ok(_) | Err(RecvTimeoutError::Timeout) => break format!("{COMMAND_TIMEOUT:?} passed"),
            }
        };
        panic!("{failure} before this happened: {what}\n{}", skipped.join("\n"));
    }

    /// Copies all further lines to the test's output, with `name` before each.
    pub fn forward(self, name: &str) {
        let name = name.to_owned();
        thread::spawn(move || self.0.iter().for_each(|line| println!("{name}: {line}")));
    }
}
