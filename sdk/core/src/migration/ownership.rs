//! Decides whether the topic of a given name on a cluster is ours.
//!
//! A name proves nothing, because other teams share the clusters. The routes, the write fence, the offsets of
//! past migrations and those of our groups prove most cases. A [`CopyNote`] in the record covers the rest.

use super::{History, Record};
use crate::metadata::{
    json_tree::{Map, Value, object},
    name::ClusterName,
};

const FIELD: &str = "copies";
/// Apart from the notes, because earlier releases replace a whole note.
const RETIREMENTS: &str = "retirements";

/// A command's note about the topic on one cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum CopyNote {
    /// We have created it, or an operator has named it as ours. It has Kafka's topic id if the brokers have
    /// one.
    Adopted(Option<String>),
    /// An import has registered it, which does not mean that our clients use it.
    Imported,
    /// We have deleted it, so a later topic of its name is not ours.
    Retired,
}

/// Whose a copy is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Owner {
    /// It belongs to the registered topic.
    Ours,
    /// It has never had a record, and has no reader. It may become ours.
    Nobody,
    /// It has records or readers, and nothing shows that it is ours.
    Other,
}

/// The facts about a copy, from the registry and brokers. A proof that was not read is `false` or `None`.
#[derive(Debug, Clone, Default)]
#[expect(clippy::struct_excessive_bools, reason = "they are independent facts")]
pub struct CopyFacts {
    /// The topic's entry sends clients there.
    pub is_routed: bool,
    /// The log end offset of each partition.
    pub ends: Vec<i64>,
    /// The brokers have a write fence on it.
    pub has_fence: bool,
    /// Needed only if the record [has an id](Record::adopted_id).
    pub topic_id: Option<String>,
    /// A registered group of the topic has committed an offset above 0 that no other client has written.
    pub has_own_offsets: bool,
    /// A group that is not registered for the topic has members on it.
    pub has_other_readers: bool,
}

impl Record {
    /// Returns the owner of the copy on `cluster`.
    pub fn owner(&self, history: Option<&History>, cluster: &ClusterName, facts: &CopyFacts) -> Owner {
        let note = self.copy_note(cluster);
        let is_adopted =
            matches!(&note, Some(CopyNote::Adopted(id)) if id.is_none() || *id == facts.topic_id);
        let is_in_use = self.is_running() && self.from.iter().chain(&self.to).any(|it| it == cluster);
        let is_aborted_copy =
            self.to.as_ref() == Some(cluster) && self.was_aborted(&self.id) && self.history_copy().is_some();
        let left = history.and_then(|history| history.left(cluster));
        let is_as_left = left.is_some_and(|past| past.final_to == facts.ends || past.drain_to == facts.ends);
        if facts.is_routed
            || is_adopted
            || is_in_use
            || (facts.has_fence && self.has_fenced(cluster))
            || facts.has_own_offsets
            || ((is_as_left || is_aborted_copy) && note != Some(CopyNote::Retired))
        {
            Owner::Ours
        } else if facts.has_other_readers || facts.ends.iter().any(|end| *end > 0) {
            Owner::Other
        } else {
            Owner::Nobody
        }
    }

    /// Returns the topic id that the copy on `cluster` had when it was adopted.
    pub fn adopted_id(&self, cluster: &ClusterName) -> Option<String> {
        match self.copy_note(cluster)? {
            CopyNote::Adopted(id) => id,
            _ => None,
        }
    }

    /// Returns whether the copy on `cluster` was deleted. A migration by an earlier version may have left a
    /// new one since, which its fence then shows.
    pub fn has_retired(&self, cluster: &ClusterName) -> bool {
        self.copy_note(cluster) == Some(CopyNote::Retired) && !self.has_fenced(cluster)
    }

    /// Returns how many copies on `cluster` were deleted, which tells its copies apart without topic ids.
    pub fn retirements(&self, cluster: &ClusterName) -> i64 {
        self.others.get(RETIREMENTS).and_then(|all| all.get(cluster.as_str())?.as_i64()).unwrap_or(0)
    }

    /// Takes over the counts of `previous`, the record of a topic whose copies on `clusters` have been deleted.
    pub fn succeed<'a>(&mut self, previous: &Self, clusters: impl IntoIterator<Item = &'a ClusterName>) {
        self.others.set(RETIREMENTS, previous.others.get(RETIREMENTS));
        clusters.into_iter().for_each(|cluster| self.count_retirement(cluster));
    }

    fn count_retirement(&mut self, cluster: &ClusterName) {
        let mut counts: Map =
            self.others.get(RETIREMENTS).and_then(|all| all.as_object().cloned()).unwrap_or_default();
        counts.insert(cluster.to_string(), self.retirements(cluster).saturating_add(1).into());
        self.others.set(RETIREMENTS, Some(Value::Object(counts)));
    }

    /// Returns the clusters that have a note.
    pub fn noted_clusters(&self) -> Vec<ClusterName> {
        let notes = self.others.get(FIELD).and_then(|all| all.as_object().cloned()).unwrap_or_default();
        notes.keys().filter_map(|name| ClusterName::new(name).ok()).collect()
    }

    /// Returns the note about the copy on `cluster`, if it has one.
    pub fn copy_note(&self, cluster: &ClusterName) -> Option<CopyNote> {
        let notes = self.others.get(FIELD)?;
        let note = notes.get(cluster.as_str())?;
        match note.get("state")?.as_str()? {
            "adopted" => {
                Some(CopyNote::Adopted(note.get("topicId").and_then(Value::as_str).map(str::to_owned)))
            }
            "imported" => Some(CopyNote::Imported),
            "retired" => Some(CopyNote::Retired),
            _ => None,
        }
    }

    /// Sets or removes the note about the copy on `cluster`, and counts a new retirement.
    pub fn set_copy_note(&mut self, cluster: &ClusterName, note: Option<&CopyNote>) {
        if note == Some(&CopyNote::Retired) && !self.has_retired(cluster) {
            self.count_retirement(cluster);
        }
        let mut notes: Map =
            self.others.get(FIELD).and_then(|all| all.as_object().cloned()).unwrap_or_default();
        notes.shift_remove(cluster.as_str());
        let value = note.map(|note| match note {
            CopyNote::Adopted(id) => object!({ "state": "adopted", "topicId": id.as_deref() }),
            CopyNote::Imported => object!({ "state": "imported" }),
            CopyNote::Retired => object!({ "state": "retired" }),
        });
        notes.extend(value.map(|value| (cluster.to_string(), value)));
        self.others.set(FIELD, (!notes.is_empty()).then_some(Value::Object(notes)));
    }

    /// A migration that starts has a copy on both of its clusters.
    pub(super) fn without_retirements(mut self) -> Self {
        for cluster in [self.from.clone(), self.to.clone()].into_iter().flatten() {
            if self.copy_note(&cluster) == Some(CopyNote::Retired) {
                self.set_copy_note(&cluster, None);
            }
        }
        self
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The owner of the copy on `a`, which a migration has left with five records.
    fn owner(fields: &str, facts: &CopyFacts) -> Owner {
        let record = format!(r#"{{"schema":1,"id":"m1","phase":"idle","from":"a","to":"b"{fields}}}"#);
        let record = Record::parse("/", record.as_bytes()).unwrap().unwrap();
        let history = br#"{"schema":1,"moves":[
            {"id":"m1","from":"a","to":"b","drainTo":[5],"finalTo":[5],"baseStart":[0]}]}"#;
        record.owner(History::parse("/", history).unwrap().as_ref(), &"a".parse().unwrap(), facts)
    }

    #[test]
    fn each_deleted_copy_counts_once_and_outlasts_its_note() {
        let (mut record, a) = (Record::default(), "a".parse().unwrap());
        let retired = Some(&CopyNote::Retired);
        for (note, expected) in [(None, 0), (retired, 1), (retired, 1), (None, 1), (retired, 2)] {
            record.set_copy_note(&a, note);
            record = Record::parse("/", &record.encode()).unwrap().unwrap();
            assert_eq!((record.retirements(&a), record.retirements(&"b".parse().unwrap())), (expected, 0));
        }
    }

    #[test]
    fn a_former_copy_is_ours_only_while_something_proves_it() {
        let with = |end| CopyFacts { ends: vec![end], ..CopyFacts::default() };
        let with_id = |id: &str| CopyFacts { topic_id: Some(id.to_owned()), ..with(9) };
        let fenced = r#","closed":{"prev":{"a":null}}"#;
        let retired = r#","copies":{"a":{"state":"retired"}}"#;
        let adopted = r#","copies":{"a":{"state":"adopted","topicId":"7f"}}"#;
        for (fields, facts, expected) in [
            ("", with(5), Owner::Ours),
            ("", with(9), Owner::Other),
            ("", CopyFacts { has_own_offsets: true, ..with(9) }, Owner::Ours),
            ("", CopyFacts { has_fence: true, ..with(9) }, Owner::Other),
            (fenced, CopyFacts { has_fence: true, ..with(9) }, Owner::Ours),
            (fenced, with(9), Owner::Other),
            (retired, with(5), Owner::Other),
            (retired, with(0), Owner::Nobody),
            (retired, CopyFacts { has_other_readers: true, ..with(0) }, Owner::Other),
            (adopted, with_id("7f"), Owner::Ours),
            (adopted, with_id("80"), Owner::Other),
            (adopted, with(9), Owner::Other),
        ] {
            assert_eq!(owner(fields, &facts), expected, "{fields} {facts:?}");
        }
    }

    #[test]
    fn a_migration_keeps_every_note_but_a_retirement() {
        let clusters = ["a", "b", "c"].map(|name| ClusterName::new(name).unwrap());
        let notes = [CopyNote::Adopted(Some("7f".to_owned())), CopyNote::Retired, CopyNote::Retired];
        let mut record =
            Record { from: Some(clusters[0].clone()), to: Some(clusters[1].clone()), ..Record::default() };
        for (cluster, note) in clusters.iter().zip(&notes) {
            record.set_copy_note(cluster, Some(note));
        }
        let record = Record::parse("/", &record.without_retirements().encode()).unwrap().unwrap();
        assert_eq!(
            clusters.map(|it| record.copy_note(&it)),
            [Some(notes[0].clone()), None, Some(CopyNote::Retired)]
        );
    }
}
