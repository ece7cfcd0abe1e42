//! What processes write down, a line for each event, so that it survives them however they end.
//!
//! Times are those of the machine's monotonic clock, which all its processes share, Java's `System.nanoTime` included:
//! read together, journals tell what happened before what.

use std::fmt;
use std::fs::File;
use std::io::{self, BufRead as _, BufReader, Write as _};
use std::path::Path;
use std::time::Duration;

use rustix::time::{ClockId, clock_gettime};
use zms_core::verify::{Position, Stream};

use crate::guarantees::Record;

/// The time since the machine started.
pub fn now() -> Duration {
    let time = clock_gettime(ClockId::Monotonic);
    let part = |number: i64| u64::try_from(number).unwrap_or_default();
    Duration::from_secs(part(time.tv_sec)) + Duration::from_nanos(part(time.tv_nsec))
}

/// From when to when something lasted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Span {
    /// Its beginning.
    pub began: Duration,
    /// Its end.
    pub ended: Duration,
}

impl Span {
    /// What began then and ends now.
    pub fn since(began: Duration) -> Self {
        Self { began, ended: now() }
    }

    /// How long it lasted.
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
    /// A sender was told that its message is stored.
    Acknowledged {
        /// From the call to the result.
        span: Span,
        /// The message.
        record: Record,
    },
    /// A sender was told that its message is not stored, or that nobody knows.
    Failed {
        /// From the call to the result.
        span: Span,
        /// `not-sent`, or `unknown`.
        outcome: String,
        /// The error.
        why: String,
    },
    /// A handler did a message.
    Handled {
        /// The handler's call.
        span: Span,
        /// The message.
        record: Record,
    },
    /// A group's position was seen.
    Committed {
        /// When the answer was there.
        at: Duration,
        /// The cluster.
        cluster: String,
        /// The partition.
        partition: i32,
        /// The next offset to be read.
        position: i64,
    },
    /// A topic's move was seen in a phase.
    Entered {
        /// When.
        at: Duration,
        /// Its name.
        phase: String,
        /// The number of its fence.
        round: u64,
    },
}

impl Entry {
    /// Reads a line; `None` for what is none.
    pub fn read(line: &str) -> Option<Self> {
        let mut fields = Fields(line.split(' '));
        Some(match fields.word()? {
            "acknowledged" => Self::Acknowledged { span: fields.span()?, record: fields.record()? },
            "failed" => {
                Self::Failed { span: fields.span()?, outcome: fields.word()?.to_owned(), why: fields.rest() }
            }
            "handled" => Self::Handled { span: fields.span()?, record: fields.record()? },
            "committed" => Self::Committed {
                at: fields.time()?,
                cluster: fields.word()?.to_owned(),
                partition: fields.number()?,
                position: fields.number()?,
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
            Self::Acknowledged { span, record } => write!(f, "acknowledged {span} {}", Place(record)),
            Self::Failed { span, outcome, why } => {
                write!(f, "failed {span} {outcome} {}", why.replace('\n', " "))
            }
            Self::Handled { span, record } => write!(f, "handled {span} {}", Place(record)),
            Self::Committed { at, cluster, partition, position } => {
                write!(f, "committed {} {cluster} {partition} {position}", at.as_nanos())
            }
            Self::Entered { at, phase, round } => write!(f, "entered {} {phase} {round}", at.as_nanos()),
        }
    }
}

/// A message as lines have it: `<cluster> <partition> <offset> <number> <producer> <key>`.
struct Place<'a>(&'a Record);

impl fmt::Display for Place<'_> {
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
        let number = self.number()?;
        let stream = Stream { producer: self.word()?.to_owned(), key: self.word()?.to_owned() };
        Some(Record { stream, number, at })
    }

    fn rest(self) -> String {
        self.0.collect::<Vec<_>>().join(" ")
    }
}

/// A journal that is written.
#[derive(Debug)]
pub struct Journal(File);

impl Journal {
    /// Opens the journal, or begins it.
    ///
    /// # Errors
    /// When the file cannot be written.
    pub fn open(path: &Path) -> io::Result<Self> {
        File::options().append(true).create(true).open(path).map(Self)
    }

    /// Adds a line, by one call: it is there when this returns, even if the process is killed right after. It takes
    /// microseconds, for the system writes to disk later.
    ///
    /// # Panics
    /// When the disk is full: a scenario without its journals proves nothing.
    pub fn note(&self, entry: &Entry) {
        (&self.0).write_all(format!("{entry}\n").as_bytes()).expect("a journal can be written");
    }
}

/// A journal that is read while it grows.
#[derive(Debug)]
pub(crate) struct Tail {
    file: BufReader<File>,
    /// A line that is still written.
    line: String,
}

impl Tail {
    pub(crate) fn open(path: &Path) -> io::Result<Self> {
        Ok(Self { file: BufReader::new(File::open(path)?), line: String::new() })
    }

    /// The next line that is complete, if there is one now.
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
    fn what_is_written_is_read_back() {
        let (at, span) = (now(), Span::since(Duration::from_micros(250)));
        for entry in [
            Entry::Acknowledged { span, record: record() },
            Entry::Failed { span, outcome: "unknown".into(), why: "it did not answer".into() },
            Entry::Handled { span, record: record() },
            Entry::Committed { at, cluster: "a".into(), partition: 3, position: 12 },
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
        journal.note(&entry);
        assert!(matches!(tail.read(), Some(Entry::Entered { round: 0, .. })));
        assert_eq!(tail.read(), Some(entry));
        assert_eq!(tail.read(), None);
    }
}
