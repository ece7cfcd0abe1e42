//! Reads the journals of a workload, incrementally while it runs and merged at the end.

use std::collections::{BTreeMap, HashMap};
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use zms_core::verify::Checker;

use super::journal::{Entry, Tail};
use super::report::{GroupReport, WorkloadReport};
use crate::guarantees::{Check, Guarantees, HandlerCall};

/// The groups that a journal concerns.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum JournalScope {
    /// All groups: the journal of a producer or of the migration's phases.
    Topic,
    /// One group: the journal of a member or of the group's committed offsets.
    Group(String),
}

/// The journals of one workload.
#[derive(Debug, Default)]
pub(super) struct JournalSet {
    journals: Vec<(JournalScope, PathBuf, Tail)>,
    groups: BTreeMap<String, GroupCounts>,
}

#[derive(Debug, Default)]
struct GroupCounts {
    checker: Checker,
    handled: BTreeMap<String, u64>,
    /// The last commit that was seen for each cluster and partition.
    commits: BTreeMap<(String, i32), SeenCommit>,
}

#[derive(Debug)]
struct SeenCommit {
    at: Duration,
    listed_done: usize,
}

impl JournalSet {
    pub(super) fn of_groups(groups: impl Iterator<Item = String>) -> Self {
        Self { groups: groups.map(|group| (group, GroupCounts::default())).collect(), ..Self::default() }
    }

    /// Adds an existing journal.
    pub(super) fn add(&mut self, scope: JournalScope, path: &Path) {
        let tail = Tail::open(path).expect("the journal exists");
        self.journals.push((scope, path.to_owned(), tail));
    }

    /// Returns the paths of the journals that may have sends.
    pub(super) fn of_topic(&self) -> Vec<PathBuf> {
        let journals = self.journals.iter().filter(|(scope, ..)| *scope == JournalScope::Topic);
        journals.map(|(_, path, _)| path.clone()).collect()
    }

    /// Reads the lines appended since the last call.
    pub(super) fn poll(&mut self) {
        for (scope, _, tail) in &mut self.journals {
            while let Some(entry) = tail.read() {
                match (entry, &scope) {
                    (Entry::Acknowledged { record, .. }, _) => {
                        for counts in self.groups.values_mut() {
                            counts.checker.acknowledged(&record.stream, record.number);
                        }
                    }
                    (Entry::Handled { record, .. }, JournalScope::Group(group)) => {
                        let counts = self.groups.get_mut(group).expect("the group belongs to the workload");
                        counts.checker.handled(&record.stream, record.number, &record.at);
                        *counts.handled.entry(record.at.cluster).or_default() += 1;
                    }
                    (Entry::Committed { at, cluster, partition, done, .. }, JournalScope::Group(group)) => {
                        let counts = self.groups.get_mut(group).expect("the group belongs to the workload");
                        counts
                            .commits
                            .insert((cluster, partition), SeenCommit { at, listed_done: done.len() });
                    }
                    _ => {}
                }
            }
        }
    }

    /// Returns the smallest number of messages that any group has handled on a cluster.
    pub(super) fn handled_on(&self, cluster: &str) -> u64 {
        let of = |counts: &GroupCounts| counts.handled.get(cluster).copied().unwrap_or_default();
        self.groups.values().map(of).min().unwrap_or_default()
    }

    /// Returns the number of acknowledged messages not yet handled, summed over the groups.
    pub(super) fn outstanding(&self) -> u64 {
        self.groups.values().map(|counts| counts.checker.outstanding()).sum()
    }

    /// Returns the number of offsets that the last commits list as done, summed over the groups.
    pub(super) fn listed_done(&self) -> usize {
        self.commits().map(|commit| commit.listed_done).sum()
    }

    /// Returns the time since which every known commit has been seen again, or `None` before the first one.
    pub(super) fn commits_seen_since(&self) -> Option<Duration> {
        self.commits().map(|commit| commit.at).min()
    }

    fn commits(&self) -> impl Iterator<Item = &SeenCommit> {
        self.groups.values().flat_map(|counts| counts.commits.values())
    }

    /// Replays all journals in timestamp order through the checkers.
    pub(super) fn check(self, checks: &[Check]) -> WorkloadReport {
        let texts: Vec<_> = self.journals.iter().map(|(scope, path, _)| (scope, read(path))).collect();
        let mut events: Vec<_> = texts
            .iter()
            .flat_map(|(scope, text)| text.lines().flat_map(|line| events(scope, line)))
            .collect();
        events.sort_by_key(|event| event.at);

        let of_group = |group| Guarantees::of_group(group, checks);
        let groups: BTreeMap<&str, Guarantees> =
            self.groups.keys().map(|group| (group.as_str(), of_group(group))).collect();
        let mut report = WorkloadReport::default();
        let mut running = HashMap::new();
        for event in &events {
            let Some(entry) = Entry::read(event.line) else { continue };
            report.record(&entry, event.is_end, event.group());
            replay(event, entry, &groups, &mut running);
        }
        for (group, guarantees) in groups {
            let of = GroupReport { report: guarantees.report(), verdict: guarantees.verdict() };
            report.groups.insert(group.to_owned(), of);
        }
        report
    }
}

/// A point in time from a journal line. A handler call has two: its start and its end.
struct Event<'a> {
    at: Duration,
    line: &'a str,
    is_end: bool,
    scope: &'a JournalScope,
}

impl Event<'_> {
    fn group(&self) -> Option<&str> {
        match self.scope {
            JournalScope::Topic => None,
            JournalScope::Group(group) => Some(group),
        }
    }
}

fn read(path: &Path) -> String {
    // The last line may be truncated.
    let mut text = fs::read_to_string(path).expect("a journal can be read");
    text.truncate(text.rfind('\n').map_or(0, |end| end + 1));
    text
}

fn events<'a>(scope: &'a JournalScope, line: &'a str) -> impl Iterator<Item = Event<'a>> {
    let time = |field: &str| field.parse().ok().map(Duration::from_nanos);
    let mut fields = line.split(' ');
    let (word, first) = (fields.next(), fields.next().and_then(time));
    let event = move |is_end| move |at| Event { at, line, is_end, scope };
    let last =
        matches!(word, Some("acknowledged" | "failed" | "handled")).then(|| fields.next().and_then(time));
    // For a send, only the result is an event.
    let first = first.filter(|_| last.is_none() || word == Some("handled"));
    first.map(event(false)).into_iter().chain(last.flatten().map(event(true)))
}

fn replay(
    event: &Event<'_>,
    entry: Entry,
    groups: &BTreeMap<&str, Guarantees>,
    running: &mut HashMap<*const u8, HandlerCall>,
) {
    let guarantees = event.group().and_then(|group| groups.get(group));
    match (entry, guarantees) {
        (Entry::Acknowledged { record, .. }, _) => {
            for guarantees in groups.values() {
                guarantees.acknowledged(&record);
            }
        }
        (Entry::Handled { .. }, Some(_)) if event.is_end => {
            if let Some(call) = running.remove(&event.line.as_ptr()) {
                call.done();
            }
        }
        (Entry::Handled { record, .. }, Some(guarantees)) => {
            running.insert(event.line.as_ptr(), guarantees.handling(&record));
        }
        (Entry::Committed { cluster, partition, offset, done, .. }, Some(guarantees)) => {
            guarantees.committed(&cluster, partition, offset);
            for listed in done {
                guarantees.listed_done(&cluster, partition, listed);
            }
        }
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use super::super::journal::Journal;
    use super::*;

    /// Checks the journals of a producer, two members of one group, and the group's offset watcher.
    fn check_journals(producer: Vec<String>, members: [Vec<String>; 2], offsets: &str) -> WorkloadReport {
        let directory = tempfile::tempdir().unwrap();
        let mut journals = JournalSet::of_groups(["g".to_owned()].into_iter());
        let offsets = vec![format!("committed {offsets}")];
        for (number, lines) in [producer].into_iter().chain(members).chain([offsets]).enumerate() {
            let path = directory.path().join(number.to_string());
            let journal = Journal::open(&path).unwrap();
            for line in lines {
                journal.append(&Entry::read(&line).unwrap());
            }
            journals.add(
                if number == 0 { JournalScope::Topic } else { JournalScope::Group("g".to_owned()) },
                &path,
            );
        }
        journals.check(&[Check::CLEAN, &[Check::NoCommittedRedelivery]].concat())
    }

    fn acknowledged(number: u64) -> String {
        format!("acknowledged 5 {} a 0 {number} {number} p k", 10 + number)
    }

    /// A call that takes 5 ns.
    fn handled(began: u64, number: u64) -> String {
        format!("handled {began} {} a 0 {number} {number} p k", began + 5)
    }

    #[test]
    fn journals_are_merged_by_timestamp() {
        let sent = (0..3).map(acknowledged).collect();
        let members = [vec![handled(30, 1)], vec![handled(20, 0), handled(40, 2)]];
        let report = check_journals(sent, members, "50 a 0 3");
        assert_eq!(report.verdict(), Ok(()));
        assert_eq!((report.acknowledged(), report.duplicates()), (3, 0));
        assert_eq!(report.baseline.gap, Duration::from_nanos(10));
    }

    #[test]
    fn detects_loss_reordering_and_premature_commits() {
        for (members, offsets, expected) in [
            ([vec![handled(20, 0)], vec![]], "50 a 0 0", "1 lost"),
            ([vec![handled(20, 0)], vec![handled(40, 1)]], "30 a 0 2", "G2 at least once"),
            ([vec![handled(40, 0)], vec![handled(20, 1)]], "50 a 0 2", "G3 order of keys"),
            ([vec![handled(20, 0)], vec![handled(22, 1)]], "50 a 0 2", "1 started while 0 was running"),
            ([vec![handled(20, 0)], vec![handled(40, 0)]], "30 a 0 1", "after offset 1 was committed"),
            ([vec![handled(20, 1)], vec![handled(40, 1)]], "30 a 0 0 1", "after it was listed as done"),
        ] {
            let violation =
                check_journals((0..2).map(acknowledged).collect(), members, offsets).verdict().unwrap_err();
            assert!(violation.contains(expected), "{expected}: {violation}");
        }
    }
}
