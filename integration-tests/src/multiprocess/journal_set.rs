//! What journals say so far, and what they come to.

use std::collections::{BTreeMap, HashMap};
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use zms_core::verify::Checker;

use super::journal::{Entry, Tail};
use super::report::{Findings, GroupFindings};
use crate::guarantees::{Guarantees, Handling, Kept};

/// Whose doings a journal tells.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Scribe {
    /// A sender, or whoever looks at the move: it concerns all groups.
    Topic,
    /// A member of this group, or whoever looks at its positions.
    Group(String),
}

/// The journals of a fleet.
#[derive(Debug, Default)]
pub(super) struct Books {
    journals: Vec<(Scribe, PathBuf, Tail)>,
    groups: BTreeMap<String, Tally>,
}

#[derive(Debug, Default)]
struct Tally {
    checker: Checker,
    handled: BTreeMap<String, u64>,
}

impl Books {
    pub(super) fn of_groups(groups: impl Iterator<Item = String>) -> Self {
        Self { groups: groups.map(|group| (group, Tally::default())).collect(), ..Self::default() }
    }

    /// Adds a journal that exists.
    pub(super) fn add(&mut self, scribe: Scribe, path: &Path) {
        let tail = Tail::open(path).expect("the journal was begun");
        self.journals.push((scribe, path.to_owned(), tail));
    }

    /// Reads what was added since the last look.
    pub(super) fn look(&mut self) {
        for (scribe, _, tail) in &mut self.journals {
            while let Some(entry) = tail.read() {
                match (entry, &scribe) {
                    (Entry::Acknowledged { record, .. }, _) => {
                        for tally in self.groups.values_mut() {
                            tally.checker.acknowledged(&record.stream, record.number);
                        }
                    }
                    (Entry::Handled { record, .. }, Scribe::Group(group)) => {
                        let tally = self.groups.get_mut(group).expect("a group of the fleet");
                        tally.checker.handled(&record.stream, record.number, &record.at);
                        *tally.handled.entry(record.at.cluster).or_default() += 1;
                    }
                    _ => {}
                }
            }
        }
    }

    /// The fewest messages that a group has handled on a cluster.
    pub(super) fn handled_on(&self, cluster: &str) -> u64 {
        let of = |tally: &Tally| tally.handled.get(cluster).copied().unwrap_or_default();
        self.groups.values().map(of).min().unwrap_or_default()
    }

    /// Messages acknowledged, and not handled by some group.
    pub(super) fn outstanding(&self) -> u64 {
        self.groups.values().map(|tally| tally.checker.outstanding()).sum()
    }

    /// Reads all journals again, together and in the order in which things happened.
    pub(super) fn judge(self, kept: &[Kept]) -> Findings {
        let texts: Vec<_> = self.journals.iter().map(|(scribe, path, _)| (scribe, read(path))).collect();
        let mut events: Vec<_> = texts
            .iter()
            .flat_map(|(scribe, text)| text.lines().flat_map(|line| events(scribe, line)))
            .collect();
        events.sort_by_key(|event| event.at);

        let judge =
            |group: &String| Judge { kept: Guarantees::of_group(group, kept), checker: Checker::default() };
        let mut judges: BTreeMap<&str, Judge> =
            self.groups.keys().map(|group| (group.as_str(), judge(group))).collect();
        let mut findings = Findings::default();
        let mut running = HashMap::new();
        for event in &events {
            let Some(entry) = Entry::read(event.line) else { continue };
            findings.note(&entry, event.is_end, event.group());
            replay(event, entry, &mut judges, &mut running);
        }
        for (group, Judge { kept, checker }) in judges {
            let of = GroupFindings { report: checker.report(), verdict: kept.verdict() };
            findings.groups.insert(group.to_owned(), of);
        }
        findings
    }
}

/// Something that happened, as a line tells it: a handler's call happened twice, at its beginning and at its end.
struct Event<'a> {
    at: Duration,
    line: &'a str,
    is_end: bool,
    scribe: &'a Scribe,
}

impl Event<'_> {
    fn group(&self) -> Option<&str> {
        match self.scribe {
            Scribe::Topic => None,
            Scribe::Group(group) => Some(group),
        }
    }
}

fn read(path: &Path) -> String {
    // The last line may have been cut off.
    let mut text = fs::read_to_string(path).expect("a journal can be read");
    text.truncate(text.rfind('\n').map_or(0, |end| end + 1));
    text
}

fn events<'a>(scribe: &'a Scribe, line: &'a str) -> impl Iterator<Item = Event<'a>> {
    let time = |field: &str| field.parse().ok().map(Duration::from_nanos);
    let mut fields = line.split(' ');
    let (word, first) = (fields.next(), fields.next().and_then(time));
    let event = move |is_end| move |at| Event { at, line, is_end, scribe };
    let last =
        matches!(word, Some("acknowledged" | "failed" | "handled")).then(|| fields.next().and_then(time));
    // Of a send, only the result is an event.
    let first = first.filter(|_| last.is_none() || word == Some("handled"));
    first.map(event(false)).into_iter().chain(last.flatten().map(event(true)))
}

/// Looks at one group's messages.
struct Judge {
    kept: Guarantees,
    checker: Checker,
}

fn replay(
    event: &Event<'_>,
    entry: Entry,
    judges: &mut BTreeMap<&str, Judge>,
    running: &mut HashMap<*const u8, Handling>,
) {
    let judge = event.group().and_then(|group| judges.get_mut(group));
    match (entry, judge) {
        (Entry::Acknowledged { record, .. }, _) => {
            for judge in judges.values_mut() {
                judge.kept.acknowledged(&record);
                judge.checker.acknowledged(&record.stream, record.number);
            }
        }
        (Entry::Handled { record, .. }, Some(judge)) if event.is_end => {
            judge.checker.handled(&record.stream, record.number, &record.at);
            if let Some(call) = running.remove(&event.line.as_ptr()) {
                call.done();
            }
        }
        (Entry::Handled { record, .. }, Some(judge)) => {
            running.insert(event.line.as_ptr(), judge.kept.handling(&record));
        }
        (Entry::Committed { cluster, partition, position, .. }, Some(judge)) => {
            judge.kept.committed(&cluster, partition, position);
        }
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use super::super::journal::Journal;
    use super::*;

    /// What a sender, two members of one group, and whoever looks at its positions write down, judged together.
    fn judged(sender: Vec<String>, members: [Vec<String>; 2], positions: &str) -> Findings {
        let directory = tempfile::tempdir().unwrap();
        let mut books = Books::of_groups(["g".to_owned()].into_iter());
        let positions = vec![format!("committed {positions}")];
        for (number, lines) in [sender].into_iter().chain(members).chain([positions]).enumerate() {
            let path = directory.path().join(number.to_string());
            let journal = Journal::open(&path).unwrap();
            for line in lines {
                journal.note(&Entry::read(&line).unwrap());
            }
            books.add(if number == 0 { Scribe::Topic } else { Scribe::Group("g".to_owned()) }, &path);
        }
        books.judge(Kept::CLEAN)
    }

    fn acknowledged(number: u64) -> String {
        format!("acknowledged 5 {} a 0 {number} {number} p k", 10 + number)
    }

    /// A call that takes 5 ns.
    fn handled(began: u64, number: u64) -> String {
        format!("handled {began} {} a 0 {number} {number} p k", began + 5)
    }

    #[test]
    fn the_order_is_that_of_the_clock_and_not_of_the_journals() {
        let sent = (0..3).map(acknowledged).collect();
        let members = [vec![handled(30, 1)], vec![handled(20, 0), handled(40, 2)]];
        let findings = judged(sent, members, "50 a 0 3");
        assert_eq!(findings.verdict(), Ok(()));
        assert_eq!((findings.acknowledged(), findings.repeated()), (3, 0));
        assert_eq!(findings.otherwise.gap, Duration::from_nanos(10));
    }

    #[test]
    fn loss_disorder_and_a_position_that_is_too_high_are_found() {
        for (members, positions, how) in [
            ([vec![handled(20, 0)], vec![]], "50 a 0 0", "1 lost"),
            ([vec![handled(20, 0)], vec![handled(40, 1)]], "30 a 0 2", "G2 at least once"),
            ([vec![handled(40, 0)], vec![handled(20, 1)]], "50 a 0 2", "G3 order of keys"),
            ([vec![handled(20, 0)], vec![handled(22, 1)]], "50 a 0 2", "1 started while 0 was running"),
        ] {
            let broken =
                judged((0..2).map(acknowledged).collect(), members, positions).verdict().unwrap_err();
            assert!(broken.contains(how), "{how}: {broken}");
        }
    }
}
