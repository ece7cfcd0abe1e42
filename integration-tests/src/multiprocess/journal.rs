//! Journals: files with one line per event, which survive the process that writes them.
//!
//! Timestamps come from the machine's monotonic clock, which all processes share, including Java's `System.nanoTime`.
//! They therefore order events across journals.

use std::fmt;
use std::fs::File;
use std::io::{self, BufRead as _, BufReader, Write as _};
use std::path::Path;
use std::time::Duration;

use rustix::time::{ClockId, clock_gettime};
use zms_core::verify::{Position, Stream};

use crate::guarantees::Record;

/// Returns the time on the monotonic clock.
pub fn now() -> Duration {
    let time = clock_gettime(ClockId::Monotonic);
    let part = |number: i64| u64::try_from(number).unwrap_or_default();
    Duration::from_secs(part(time.tv_sec)) + Duration::from_nanos(part(time.tv_nsec))
}

/// An interval on the monotonic clock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Span {
    /// The start.
    pub began: Duration,
    /// The end.
    pub ended: Duration,
}

impl Span {
    /// Returns the interval from `began` until now.
    pub fn since(began: Duration) -> Self {
        Self { began, ended: now() }
    }

    /// Returns the interval's length.
    pub fn length(&self) -> Duration {
        self.ended.saturating_sub(self.began)
    }
}

impl fmt::Display for Span {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.began.as_nanos(), self.ended.as_nanos())
    }
}

/// One line of a journal.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Entry {
    /// A send was acknowledged.
    Acknowledged {
        /// From the call to the result.
        span: Span,
        /// The message.
        record: Record,
    },
    /// A send failed.
    Failed {
        /// From the call to the result.
        span: Span,
        /// `not-sent`, or `unknown`.
        outcome: String,
        /// The message's number within its stream.
        number: u64,
        /// The message's producer and key.
        stream: Stream,
        /// The error.
        error: String,
    },
    /// A handler completed a message.
    Handled {
        /// The handler's call.
        span: Span,
        /// The message.
        record: Record,
    },
    /// A committed offset was observed.
    Committed {
        /// The time of the response.
        at: Duration,
        /// The cluster.
        cluster: String,
        /// The partition.
        partition: i32,
        /// The committed offset.
        offset: i64,
        /// The higher offsets that the commit metadata lists as done.
        done: Vec<i64>,
    },
    /// A migration phase was observed.
    Entered {
        /// The time of the observation.
        at: Duration,
        /// The phase's name.
        phase: String,
        /// The fence round.
        round: u64,
    },
}

impl Entry {
    /// Parses a line. Returns `None` if it is not an entry.
    pub fn read(line: &str) -> Option<Self> {
        let mut fields = Fields(line.split(' '));
        Some(match fields.word()? {
            "acknowledged" => Self::Acknowledged { span: fields.span()?, record: fields.record()? },
            "failed" => Self::Failed {
                span: fields.span()?,
                outcome: fields.word()?.to_owned(),
                number: fields.number()?,
                stream: fields.stream()?,
                error: fields.rest(),
            },
            "handled" => Self::Handled { span: fields.span()?, record: fields.record()? },
            "committed" => Self::Committed {
                at: fields.time()?,
                cluster: fields.word()?.to_owned(),
                partition: fields.number()?,
                offset: fields.number()?,
                done: fields.numbers()?,
            },
            "entered" => Self::Entered {
                at: fields.time()?,
                phase: fields.word()?.to_owned(),
                round: fields.number()?,
            },
            _ => return None,
        })
    }
}

impl fmt::Display for Entry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Acknowledged { span, record } => write!(f, "acknowledged {span} {}", RecordFields(record)),
            Self::Failed { span, outcome, number, stream: Stream { producer, key }, error } => {
                write!(f, "failed {span} {outcome} {number} {producer} {key} {}", error.replace('\n', " "))
            }
            Self::Handled { span, record } => write!(f, "handled {span} {}", RecordFields(record)),
            Self::Committed { at, cluster, partition, offset, done } => {
                write!(f, "committed {} {cluster} {partition} {offset}", at.as_nanos())?;
                done.iter().try_for_each(|offset| write!(f, " {offset}"))
            }
            Self::Entered { at, phase, round } => write!(f, "entered {} {phase} {round}", at.as_nanos()),
        }
    }
}

/// Formats a message as `<cluster> <partition> <offset> <number> <producer> <key>`.
struct RecordFields<'a>(&'a Record);

impl fmt::Display for RecordFields<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Record { stream, number, at } = self.0;
        write!(f, "{} {} {} {number} ", at.cluster, at.partition, at.offset)?;
        write!(f, "{} {}", stream.producer, stream.key)
    }
}

struct Fields<'a>(std::str::Split<'a, char>);

impl<'a> Fields<'a> {
    fn word(&mut self) -> Option<&'a str> {
        self.0.next()
    }

    fn number<N: std::str::FromStr>(&mut self) -> Option<N> {
        self.word()?.parse().ok()
    }

    fn time(&mut self) -> Option<Duration> {
        self.number().map(Duration::from_nanos)
    }

    fn span(&mut self) -> Option<Span> {
        Some(Span { began: self.time()?, ended: self.time()? })
    }

    fn record(&mut self) -> Option<Record> {
        let cluster = self.word()?.to_owned();
        let at = Position { cluster, partition: self.number()?, offset: self.number()? };
        Some(Record { number: self.number()?, stream: self.stream()?, at })
    }

    fn stream(&mut self) -> Option<Stream> {
        Some(Stream { producer: self.word()?.to_owned(), key: self.word()?.to_owned() })
    }

    fn numbers(self) -> Option<Vec<i64>> {
        self.0.map(|word| word.parse().ok()).collect()
    }

    fn rest(self) -> String {
        self.0.collect::<Vec<_>>().join(" ")
    }
}

/// The writing end of a journal.
#[derive(Debug)]
pub struct Journal(File);

impl Journal {
    /// Opens or creates a journal.
    ///
    /// # Errors
    /// When the file cannot be written.
    pub fn open(path: &Path) -> io::Result<Self> {
        File::options().append(true).create(true).open(path).map(Self)
    }

    /// Appends a line with one `write`, so it survives a kill right afterwards. This takes microseconds because nothing
    /// is synced to disk.
    ///
    /// # Panics
    /// If the disk is full. A scenario with incomplete journals proves nothing.
    pub fn append(&self, entry: &Entry) {
        (&self.0).write_all(format!("{entry}\n").as_bytes()).expect("a journal can be written");
    }
}

/// Reads a journal while it grows.
#[derive(Debug)]
pub(crate) struct Tail {
    file: BufReader<File>,
    /// The incomplete last line.
    line: String,
}

impl Tail {
    pub(crate) fn open(path: &Path) -> io::Result<Self> {
        Ok(Self { file: BufReader::new(File::open(path)?), line: String::new() })
    }

    /// Returns the next entry, if a complete line is available.
    pub(crate) fn read(&mut self) -> Option<Entry> {
        loop {
            self.file.read_line(&mut self.line).expect("a journal can be read");
            let line = self.line.strip_suffix('\n')?;
            let entry = Entry::read(line);
            self.line.clear();
            if entry.is_some() {
                return entry;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn record() -> Record {
        let stream = Stream { producer: "p".into(), key: "key-1".into() };
        Record { stream, number: 7, at: Position { cluster: "a".into(), partition: 3, offset: -1 } }
    }

    #[test]
    fn entries_round_trip() {
        let (at, span) = (now(), Span::since(Duration::from_micros(250)));
        for entry in [
            Entry::Acknowledged { span, record: record() },
            Entry::Failed {
                span,
                outcome: "unknown".into(),
                number: 7,
                stream: record().stream,
                error: "it did not answer".into(),
            },
            Entry::Handled { span, record: record() },
            Entry::Committed { at, cluster: "a".into(), partition: 3, offset: 12, done: Vec::new() },
            Entry::Committed { at, cluster: "a".into(), partition: 3, offset: 12, done: vec![14, 15] },
            Entry::Entered { at, phase: "fence".into(), round: 2 },
        ] {
            assert_eq!(Entry::read(&entry.to_string()), Some(entry));
        }
    }

    #[test]
    fn a_line_is_read_once_it_is_complete() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("journal");
        let journal = Journal::open(&path).unwrap();
        let mut tail = Tail::open(&path).unwrap();
        assert_eq!(tail.read(), None);

        let entry = Entry::Entered { at: now(), phase: "init".into(), round: 0 };
        (&journal.0).write_all(b"entered 5 in").unwrap();
        assert_eq!(tail.read(), None);
        (&journal.0).write_all(b"it 0\n").unwrap();
        journal.append(&entry);
        assert!(matches!(tail.read(), Some(Entry::Entered { round: 0, .. })));
        assert_eq!(tail.read(), Some(entry));
        assert_eq!(tail.read(), None);
    }
}
