//! A topic of one partition, with the nodes that its changes of cluster leave in the registry.

use std::collections::BTreeMap;

use super::*;
use crate::{
    metadata::{ConsumeFrom, name::ClusterName},
    migration::{ActiveMigration, CopyNote, History, Mode, PastCutoverOffsets, Phase, Record, Versioned},
};

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum Change {
    Migration,
    Copy,
    Switch,
}

/// The records are numbered in the order in which they were sent, and a number is also a record's time.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) struct Topic {
    pub(super) logs: BTreeMap<ClusterName, Vec<i64>>,
    pub(super) home: ClusterName,
    pub(super) sent: i64,
    pub(super) changes: usize,
    pub(super) migration: ActiveMigration,
}

pub(super) fn name(cluster: char) -> ClusterName {
    ClusterName::new(cluster.to_string()).unwrap()
}

impl Topic {
    pub(super) fn new() -> Self {
        let migration = ActiveMigration::new(Versioned::new(Record::default(), 1));
        Self { logs: [(name('a'), Vec::new())].into(), home: name('a'), sent: 0, changes: 0, migration }
    }

    /// The topic gets ten records in each stay. A capital letter is reached by a migration with a copy.
    fn along(path: &str) -> Self {
        let mut topic = Self::new();
        for cluster in path.chars() {
            let to = name(cluster.to_ascii_lowercase());
            if to != topic.home {
                topic.change(if cluster.is_uppercase() { Change::Copy } else { Change::Migration }, &to);
            }
            (0..10).for_each(|_| topic.send());
        }
        topic
    }

    pub(super) fn send(&mut self) {
        self.logs.get_mut(&self.home).unwrap().push(self.sent);
        self.sent += 1;
    }

    pub(super) fn end(&self, cluster: &ClusterName) -> i64 {
        self.logs.get(cluster).map_or(0, |log| log.len().try_into().unwrap())
    }

    /// Returns the id of the change.
    pub(super) fn change(&mut self, change: Change, to: &ClusterName) -> String {
        let (from, id) = (std::mem::replace(&mut self.home, to.clone()), format!("m{}", self.changes));
        self.changes += 1;
        let copy = if change == Change::Copy { self.logs[&from].clone() } else { Vec::new() };
        self.logs.entry(to.clone()).or_default().extend(copy);
        self.migration.record.value.set_copy_note(to, None);
        let (ends, start) = (vec![self.end(&from)], vec![self.end(to)]);
        let history = self.migration.history.take().unwrap_or_default();
        self.migration.history = Some(match change {
            Change::Switch => history.with_switch(id.clone(), from, to.clone(), start),
            Change::Migration | Change::Copy => history.with(PastCutoverOffsets {
                id: id.clone(),
                from,
                to: to.clone(),
                drain_to: ends.clone(),
                final_to: ends,
                base_start: start,
                is_copied: Some(change == Change::Copy),
                expires_at_ms: None,
            }),
        });
        id
    }

    pub(super) fn retire(&mut self, cluster: &ClusterName) {
        self.logs.remove(cluster);
        self.migration.record.value.set_copy_note(cluster, Some(&CopyNote::Retired));
    }

    pub(super) fn history(&self) -> TopicHistory {
        TopicHistory::new(&self.migration, 1_000)
    }

    fn edit_moves(mut self, edit: impl Fn(&mut PastCutoverOffsets)) -> Self {
        self.migration.history.iter_mut().flat_map(|history| &mut history.moves).for_each(edit);
        self
    }

    /// Describes the steps of a reader with `offsets`, and lists the clusters that the search has asked.
    fn steps(&self, store: OffsetStore, offsets: &[(char, i64)]) -> (String, String) {
        let (history, mut facts, mut asked) = (self.history(), BTreeMap::new(), String::new());
        let (current, reader) =
            (history.stays.len() - 1, Reader::new(store, ConsumeFrom::Earliest, &self.migration));
        let cursor = loop {
            match history.locate(current, &reader, &facts) {
                Ok(cursor) => break cursor,
                Err(MustRead(cluster)) => {
                    asked.push_str(cluster.as_str());
                    let own = offsets.iter().filter(|(on, _)| name(*on) == cluster).map(|(_, at)| (0, *at));
                    facts.insert(cluster.clone(), LogFacts { offsets: own.collect(), ..LogFacts::default() });
                }
            }
        };
        let bound =
            |offsets: &Option<Vec<i64>>| offsets.as_ref().map_or_default(|it| offset_of(it, 0).to_string());
        let describe = |step| match step {
            Next::Read(it) | Next::Follow(it) => {
                format!("{}:{}..{}", it.stay.cluster, bound(&it.start), bound(&it.stay.limit))
            }
            Next::Report(gap) => format!("gap {} {:?}", gap.cluster, gap.records),
        };
        (cursor.steps(&history, current).into_iter().map(describe).collect::<Vec<_>>().join(", "), asked)
    }
}

#[test]
fn a_reader_visits_what_it_has_missed_in_order_or_reports_it() {
    for (path, start_at, retired, expected) in [
        ("ab", &[][..], "", "a:.., b:.."),
        ("ab", &[], "a", "b:.."),
        ("ab", &[('a', 4)], "", "a:.., b:0.."),
        ("ab", &[('b', 4)], "", "b:.."),
        ("ab", &[('a', 10), ('b', 4)], "", "b:.."),
        ("ab", &[('a', 7), ('b', 4)], "", "a:.., b:0.."),
        ("aba", &[('a', 10), ('b', 4)], "", "b:.., a:10.."),
        ("aba", &[('a', 4)], "", "a:..10, b:0.., a:10.."),
        ("aba", &[('a', 14)], "", "a:.."),
        ("abab", &[('a', 4)], "", "a:..10, b:0..10, a:10.., b:10.."),
        ("abc", &[('a', 4)], "b", "a:.., gap b Some(10), c:0.."),
        ("abc", &[('a', 10), ('b', 4)], "a", "b:.., c:0.."),
        ("aB", &[], "", "b:.."),
        ("aB", &[('a', 4)], "", "a:.., b:10.."),
        ("aB", &[('a', 4)], "a", "b:0.."),
        ("aB", &[('a', 10)], "a", "b:10.."),
        ("abC", &[], "", "a:.., c:.."),
        ("abaC", &[], "", "a:..10, b:.., a:.., c:20.."),
    ] {
        let mut topic = Topic::along(path);
        retired.chars().for_each(|cluster| topic.retire(&name(cluster)));
        assert_eq!(topic.steps(OffsetStore::Memory, start_at).0, expected, "{path} {start_at:?} {retired}");
    }
}

#[test]
fn offsets_that_may_belong_to_a_deleted_copy_are_reported() {
    let mut topic = Topic::along("ab");
    topic.retire(&name('a'));
    topic.change(Change::Migration, &name('a'));
    assert_eq!(topic.steps(OffsetStore::Memory, &[('a', 10), ('b', 4)]).0, "gap a None, b:0.., a:0..");
}

#[test]
fn a_former_cluster_is_asked_only_if_the_reader_may_need_its_records() {
    let asked = |topic: Topic, offsets: &[(char, i64)]| topic.steps(OffsetStore::Group, offsets).1;
    assert_eq!(asked(Topic::along("abc"), &[]), "cba");
    assert_eq!(asked(Topic::along("abc"), &[('b', 4)]), "cb");
    assert_eq!(asked(Topic::along("abc"), &[('c', 0)]), "c");
    assert_eq!(asked(Topic::along("aB"), &[]), "b");
    assert_eq!(asked(Topic::along("abc").edit_moves(|past| past.expires_at_ms = Some(1_001)), &[]), "cba");
    assert_eq!(asked(Topic::along("abc").edit_moves(|past| past.expires_at_ms = Some(1_000)), &[]), "");
}

#[test]
fn a_reader_that_a_failover_has_overtaken_finishes_the_older_copy() {
    let given_up = Topic::along("abc").edit_moves(|past| {
        if past.from == name('b') {
            (past.drain_to, past.final_to) = Default::default();
        }
    });
    let mut running = Topic::along("ab");
    let record = &mut running.migration.record.value;
    (record.id, record.mode, record.phase) = ("m1".to_owned(), Mode::Forced, Phase::Closing);
    (record.from, record.tail, record.to) = (Some(name('b')), Some(name('b')), Some(name('c')));

    for store in [OffsetStore::Group, OffsetStore::Service, OffsetStore::Instance] {
        for topic in [&given_up, &running] {
            let (steps, asked) = topic.steps(store, &[('a', 4), ('c', 0)]);
            assert!(steps.starts_with("a:.., ") && asked == "ca", "{store:?}: {steps}, asked {asked}");
            assert!(!topic.steps(store, &[('a', 10), ('c', 0)]).0.contains("a:"), "{store:?}");
            assert_eq!(topic.steps(store, &[('a', 4), ('c', 1)]).1, "c", "{store:?}");
        }
    }
}

#[test]
fn an_instance_that_has_missed_the_end_of_a_failover_finishes_its_source() {
    let topic = Topic::along("ab").edit_moves(|past| past.drain_to.clear());
    assert_eq!(topic.steps(OffsetStore::Instance, &[('a', 4), ('b', 6)]).0, "a:.., b:0..");
    assert_eq!(topic.steps(OffsetStore::Instance, &[('a', 10), ('b', 6)]).0, "b:..");
    assert_eq!(Topic::along("ab").steps(OffsetStore::Instance, &[('b', 6)]).1, "b");
}

#[test]
fn a_gray_release_on_a_recreated_copy_does_not_start_at_the_end_of_the_retired_one() {
    let mut topic = Topic::along("ab");
    topic.retire(&name('a'));
    topic.change(Change::Switch, &name('a'));
    topic.migration.history.as_mut().unwrap().switches[0].start.clear();
    topic.change(Change::Switch, &name('b'));
    assert_eq!(topic.history().stays[2].start, Vec::<i64>::new());
}

#[test]
fn only_a_log_with_another_clusters_records_in_between_is_interrupted() {
    for (path, retired, expected) in [("ab", "", None), ("aba", "", Some('b')), ("aba", "b", None)] {
        let mut topic = Topic::along(path);
        retired.chars().for_each(|cluster| topic.retire(&name(cluster)));
        assert_eq!(
            topic.history().interruptions().pop_first(),
            expected.map(name).as_ref(),
            "{path} {retired}"
        );
    }
}

#[test]
fn a_copy_that_an_earlier_release_has_not_noted_is_read_once() {
    let mut topic = Topic::along("aB").edit_moves(|past| past.is_copied = None);
    assert_eq!(topic.steps(OffsetStore::Group, &[]).0, "a:.., b:10..");
    topic.retire(&name('a'));
    assert_eq!(topic.steps(OffsetStore::Group, &[]).0, "b:..");
}

#[test]
fn the_stored_history_keeps_its_format() {
    let data = concat!(
        r#"{"schema":1,"moves":[{"id":"m0","from":"a","to":"b","drainTo":[10],"finalTo":[10],"baseStart":[10],"#,
        r#""copied":true,"expiresAt":7}],"switches":[{"id":"m1","after":"m0","from":"b","to":"a","start":[10]}]}"#
    );
    let mut topic = Topic::along("aB").edit_moves(|past| past.expires_at_ms = Some(7));
    topic.change(Change::Switch, &name('a'));
    assert_eq!(History::parse("/", data.as_bytes()).unwrap(), topic.migration.history);
    assert_eq!(topic.migration.history.unwrap().encode(), data);
}
