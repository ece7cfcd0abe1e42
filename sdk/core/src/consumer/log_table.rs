//! Gives ids to the logs of brokers that have no topic ids.
//!
//! Services keep log ids in their databases, so a later release must derive the same text from the same
//! facts. An id starts as the hash of a [`CopyName`] and a partition's number. On `RocketMQ` both can change
//! while the log stays, and stay while the log is replaced, so a [`LogTable`] remembers the id of each queue.
//!
//! The table is a stored format with several copies, of which some have no compare-and-set. Clients that make
//! the same change therefore derive the same id, and [`merge`](LogTable::merge) combines copies in any order.

use std::collections::{BTreeMap, BTreeSet, btree_map::Entry};

use serde::{Deserialize, Serialize};

use crate::metadata::name::{ClusterName, TopicName};

/// The parameters of the 128-bit FNV-1a hash.
const FNV_BASIS: u128 = 0x6c62_272e_07bb_0142_62b8_2175_6295_c58d;
const FNV_PRIME: u128 = (1 << 88) + 0x13b;

/// One copy of a topic on one cluster, as the registry knows it.
#[derive(Debug, Clone, Copy)]
pub struct CopyName {
    /// The hash of the names, to which the count is yet to be added.
    names: u128,
    retirements: i64,
}

impl CopyName {
    /// `retirements` counts the earlier copies of the topic that were deleted on that cluster.
    pub fn new(cluster: &ClusterName, topic: &TopicName, retirements: i64) -> Self {
        Self { names: hash(FNV_BASIS, &format!("{cluster}/{topic}/")), retirements }
    }

    /// Returns the id that a partition has unless a [`LogTable`] says otherwise.
    pub fn log_id(self, partition: i32) -> String {
        format!("{:032x}-{partition}", hash(self.names, &self.retirements.to_string()))
    }
}

fn hash(start: u128, text: &str) -> u128 {
    text.bytes().fold(start, |hash, byte| (hash ^ u128::from(byte)).wrapping_mul(FNV_PRIME))
}

/// The logs that the queues of one topic have had. Later versions may only add fields.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogTable {
    /// A queue stays after its removal, so that no other gets its id.
    queues: BTreeMap<String, QueueLog>,
}

/// The current log of one queue.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct QueueLog {
    /// The log id.
    pub id: String,
    /// When it got that id, in Unix milliseconds.
    named_ms: i64,
    /// The number of deleted copies at that time.
    retirements: i64,
    /// The ids of the queue's earlier logs.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    former: Vec<String>,
    /// `None` until a consumer has seen a record.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub landmark: Option<Landmark>,
    /// The groups that have committed on this log. It is set only if the log has replaced another without a
    /// retirement, because the brokers may then have kept the commits for that one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restarted: Option<BTreeSet<String>>,
    /// The offset at which each group that stores its own offsets first began this log. A group is entered
    /// once it has handled a record.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub began: BTreeMap<String, i64>,
}

/// A record that a log is known to have had. It is the oldest one, because a promoted slave may lack newer
/// ones and still continues the same log.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Landmark {
    /// The record's offset.
    pub offset: i64,
    /// The record was stored by this time, in Unix milliseconds. One that was stored later is another log's.
    pub stored_ms: i64,
}

impl LogTable {
    /// Returns `true` if no queue has an id.
    pub fn is_empty(&self) -> bool {
        self.queues.is_empty()
    }

    /// Returns a queue's current log.
    pub fn log(&self, queue: &str) -> Option<&QueueLog> {
        self.queues.get(queue)
    }

    /// Returns a queue's current log, to add what is known of it.
    pub fn log_mut(&mut self, queue: &str) -> Option<&mut QueueLog> {
        self.queues.get_mut(queue)
    }

    /// Gives an id to each of the queues, by partition, that has none or only that of a retired copy.
    pub fn name(&mut self, now_ms: i64, copy: CopyName, queues: &BTreeMap<i32, String>) {
        let is_due = |queue| self.log(queue).is_none_or(|log| log.retirements < copy.retirements);
        let due: Vec<_> = queues.iter().filter(|(_, queue)| is_due(queue)).collect();
        self.begin_logs(now_ms, copy, due, None);
    }

    /// Gives new ids to queues, by partition, that no longer have their [`Landmark`].
    pub fn replace(&mut self, now_ms: i64, copy: CopyName, queues: &BTreeMap<i32, String>) {
        self.begin_logs(now_ms, copy, queues.iter().collect(), Some(&BTreeSet::new()));
    }

    fn begin_logs(
        &mut self,
        now_ms: i64,
        copy: CopyName,
        queues: Vec<(&i32, &String)>,
        restarted: Option<&BTreeSet<String>>,
    ) {
        // A restored registry may have forgotten a retirement.
        let retirements = self.queues.values().map(|log| log.retirements).fold(copy.retirements, i64::max);
        let taken: BTreeSet<String> =
            self.queues.values().flat_map(|log| log.former.iter().chain([&log.id])).cloned().collect();
        for (&partition, queue) in queues {
            let mut id = CopyName { retirements, ..copy }.log_id(partition);
            // With the queue in the hash, clients that rename different queues at once cannot collide.
            while taken.contains(&id) {
                id = format!("{:032x}-{partition}", hash(FNV_BASIS, &format!("{id}/{queue}")));
            }
            let former = self.queues.remove(queue).map_or_default(|log| [log.former, vec![log.id]].concat());
            let (restarted, began) = (restarted.cloned(), BTreeMap::new());
            let log =
                QueueLog { id, named_ms: now_ms, retirements, former, landmark: None, restarted, began };
            self.queues.insert(queue.clone(), log);
        }
    }

    /// Adds what another copy of the table knows.
    pub fn merge(&mut self, other: &Self) {
        for (queue, theirs) in &other.queues {
            match self.queues.entry(queue.clone()) {
                Entry::Vacant(entry) => drop(entry.insert(theirs.clone())),
                Entry::Occupied(entry) => entry.into_mut().merge(theirs),
            }
        }
    }
}

impl QueueLog {
    /// Returns whether a commit of `group` may have been made on the log that this one has replaced.
    pub fn may_outdate(&self, group: &str) -> bool {
        self.restarted.as_ref().is_some_and(|groups| !groups.contains(group))
    }

    fn merge(&mut self, other: &Self) {
        if self.id != other.id {
            let is_later_log = other.former.len().cmp(&self.former.len());
            // Of two ids for one log, services are more likely to have stored the older.
            let is_older_id = (self.named_ms, &self.id).cmp(&(other.named_ms, &other.id));
            if is_later_log.then(is_older_id).is_gt() {
                self.clone_from(other);
            }
            return;
        }
        self.named_ms = self.named_ms.min(other.named_ms);
        self.retirements = self.retirements.max(other.retirements);
        self.former = self.former.clone().max(other.former.clone());
        self.landmark = self.landmark.into_iter().chain(other.landmark).min();
        if let Some(groups) = &other.restarted {
            self.restarted.get_or_insert_default().extend(groups.iter().cloned());
        }
        for (group, &theirs) in &other.began {
            self.began.entry(group.clone()).and_modify(|own| *own = theirs.min(*own)).or_insert(theirs);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn copy(retirements: i64) -> CopyName {
        CopyName::new(&"a".parse().unwrap(), &"orders".parse().unwrap(), retirements)
    }

    fn queues(names: &str) -> BTreeMap<i32, String> {
        (0..).zip(names.split(' ').map(str::to_owned)).collect()
    }

    /// Returns the ids of a topic that now has these queues.
    fn ids(table: &mut LogTable, retirements: i64, names: &str) -> Vec<String> {
        table.name(5, copy(retirements), &queues(names));
        names.split(' ').map(|queue| table.log(queue).unwrap().id.clone()).collect()
    }

    #[test]
    fn growth_and_retirement_give_the_ids_that_a_client_without_the_table_derives() {
        let mut table = LogTable::default();
        for (retirements, names) in [(0, "b"), (0, "b a"), (1, "a b c")] {
            let plain: Vec<_> = queues(names).into_keys().map(|at| copy(retirements).log_id(at)).collect();
            assert_eq!(ids(&mut table, retirements, names), plain);
        }
        assert!(!table.log("a").unwrap().may_outdate("billing"));
    }

    #[test]
    fn a_queue_keeps_its_id_under_another_number_and_no_new_queue_gets_a_used_one() {
        let mut table = LogTable::default();
        let before = ids(&mut table, 0, "a b");
        let after = ids(&mut table, 0, "b c");
        assert_eq!(after[0], before[1]);
        assert!(!before.contains(&after[1]));
    }

    #[test]
    fn a_forgotten_retirement_changes_no_id() {
        let mut table = LogTable::default();
        ids(&mut table, 1, "a");
        assert_eq!(ids(&mut table, 0, "a b"), [0, 1].map(|at| copy(1).log_id(at)));
    }

    #[test]
    fn each_log_of_a_queue_has_its_own_id() {
        let (mut table, mut seen) = (LogTable::default(), BTreeSet::new());
        for _ in 0..4 {
            assert!(ids(&mut table, 0, "a b").into_iter().all(|id| id.len() <= 43 && seen.insert(id)));
            table.replace(6, copy(0), &queues("a b"));
        }
        assert!(table.log("a").unwrap().may_outdate("billing"));
    }

    #[test]
    fn copies_agree_in_whatever_order_they_are_merged() {
        let mut old = LogTable::default();
        ids(&mut old, 0, "a b");
        let (mut first, mut second, mut renumbered) = (old.clone(), old.clone(), LogTable::default());
        first.replace(6, copy(0), &queues("a"));
        first.log_mut("a").unwrap().restarted = Some(["billing".to_owned()].into());
        second.replace(7, copy(0), &queues("a"));
        second.log_mut("b").unwrap().landmark = Some(Landmark { offset: 0, stored_ms: 1 });
        second.log_mut("b").unwrap().began = [("billing".to_owned(), 3)].into();
        renumbered.name(9, copy(0), &queues("b a"));
        let merged = |copies: [&LogTable; 4]| {
            let mut table = LogTable::default();
            for copy in copies {
                table.merge(copy);
            }
            table
        };
        let table = merged([&old, &first, &second, &renumbered]);
        assert_eq!(table, merged([&renumbered, &second, &first, &old]));
        assert_eq!((table.log("a"), table.log("b")), (first.log("a"), second.log("b")));
    }

    #[test]
    fn the_format_is_stable() {
        let mut table = LogTable::default();
        ids(&mut table, 0, "a");
        table.replace(6, copy(0), &queues("a"));
        table.log_mut("a").unwrap().landmark = Some(Landmark { offset: 3, stored_ms: 4 });
        table.log_mut("a").unwrap().began = [("billing".to_owned(), 3)].into();
        let stored = concat!(
            r#"{"queues":{"a":{"id":"404c508b313823a0342e27e9c6cd784e-0","namedMs":6,"retirements":0,"#,
            r#""former":["40859695ed81c6d5f585754db8fc7fdf-0"],"landmark":{"offset":3,"storedMs":4},"#,
            r#""restarted":[],"began":{"billing":3}}}}"#
        );
        assert_eq!(serde_json::to_string(&table).unwrap(), stored);
        assert_eq!(serde_json::from_str::<LogTable>(stored).unwrap(), table);
    }
}
