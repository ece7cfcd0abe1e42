//! What the record says about the topic's copy on each cluster: its write fence, its owner and its deletion.
//!
//! A name does not prove that a copy is ours, because other teams share the clusters. The routes, the write
//! fence, the offsets of past migrations and those of our groups prove most cases. A [`CopyNote`] covers the
//! rest.

use super::Record;
use crate::{
    metadata::name::ClusterName,
    migration::{ConfigFence, FenceKind, History, SealFence, WriteFence},
};

/// A command's note about the topic on one cluster.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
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
    /// The fence that a migration has set on `cluster`, or was about to set. `None` also for a topic that was
    /// closed by its size limit alone, which only [`previous_limits`](super::TopicState::previous_limits)
    /// shows.
    pub fn write_fence(&self, cluster: &ClusterName) -> Option<WriteFence> {
        self.topic.fences.get(cluster).cloned()
    }

    /// Returns whether a migration has set a write fence on `cluster` that no command has removed.
    pub fn has_fenced(&self, cluster: &ClusterName) -> bool {
        let recorded = self.write_fence(cluster).map(|fence| fence != WriteFence::default());
        recorded.unwrap_or_else(|| self.topic.previous_limits.contains_key(cluster))
    }

    /// The kind of fence that this migration has chosen for `cluster`.
    pub fn chosen_fence(&self, cluster: &ClusterName) -> Option<FenceKind> {
        let (chosen_for, fence) = self.fence_plan.as_ref()?.chosen.as_ref()?;
        (chosen_for == cluster).then(|| fence.kind())
    }

    /// The fence that a completed migration has left on its source. `None` if the operator ended the
    /// migration before the fence was confirmed.
    pub fn source_fence(&self) -> Option<FenceKind> {
        let source = self.from.as_ref()?;
        if self.closed.from {
            return Some(match self.write_fence(source) {
                Some(WriteFence { seal: Some(SealFence { is_sealed: false, .. }), .. }) => {
                    FenceKind::Unfenced
                }
                fence => fence.map_or(FenceKind::Config, |fence| fence.kind()),
            });
        }
        (!self.topic.previous_limits.contains_key(source)).then_some(FenceKind::Unfenced)
    }

    /// Replaces a setting that reopening `cluster` would restore. Returns `false` if its fence does not use
    /// it.
    pub fn save_fenced_setting(&mut self, cluster: &ClusterName, name: &str, value: Option<&str>) -> bool {
        let mut fence = self.write_fence(cluster);
        let is_limit_only = fence.is_none() && self.topic.previous_limits.contains_key(cluster);
        let value = value.map(str::to_owned);
        match (name, fence.as_mut().and_then(|fence| fence.config.as_mut())) {
            (ConfigFence::LIMIT, Some(config)) => config.previous_limit.clone_from(&value),
            (ConfigFence::LIMIT, None) if is_limit_only => {}
            (ConfigFence::COMPRESSION, Some(config)) if !config.is_limit_only => {
                config.previous_compression.clone_from(&value);
            }
            _ => return false,
        }
        if name == ConfigFence::LIMIT {
            self.topic.previous_limits.insert(cluster.clone(), value);
        }
        self.set_write_fence(cluster, fence.as_ref());
        true
    }

    /// Records that `cluster` accepts writes again.
    pub fn forget_fence(&mut self, cluster: &ClusterName) {
        self.set_write_fence(cluster, None);
        self.topic.previous_limits.remove(cluster);
        self.closed.from &= self.from.as_ref() != Some(cluster);
        self.closed.to &= self.to.as_ref() != Some(cluster);
    }

    pub(in crate::migration) fn set_write_fence(
        &mut self,
        cluster: &ClusterName,
        fence: Option<&WriteFence>,
    ) {
        match fence {
            Some(fence) => self.topic.fences.insert(cluster.clone(), fence.clone()),
            None => self.topic.fences.remove(cluster),
        };
    }

    /// Returns whether a migration has taken the topic from `cluster`, with or without a fence, and none has
    /// brought it back.
    pub fn has_left(&self, history: &History, cluster: &ClusterName) -> bool {
        let mut moves = history.moves.iter().filter(|it| it.from != it.to && !self.was_aborted(&it.id));
        let last = moves.rfind(|it| it.from == *cluster || it.to == *cluster);
        self.has_fenced(cluster) || last.is_some_and(|last| last.from == *cluster)
    }

    /// Returns the owner of the copy on `cluster`.
    pub fn owner(&self, history: Option<&History>, cluster: &ClusterName, facts: &CopyFacts) -> Owner {
        let note = self.copy_note(cluster);
        let is_adopted =
            matches!(&note, Some(CopyNote::Adopted(id)) if id.is_none() || *id == facts.topic_id);
        let is_in_use = self.is_running() && self.from.iter().chain(&self.to).any(|it| it == cluster);
        let is_aborted_copy =
            self.to.as_ref() == Some(cluster) && self.was_aborted(&self.id) && self.history_copy.is_some();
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

    /// Returns whether the copy on `cluster` was deleted. A fence shows that a migration has left a new one
    /// there since.
    pub fn has_retired(&self, cluster: &ClusterName) -> bool {
        self.copy_note(cluster) == Some(CopyNote::Retired) && !self.has_fenced(cluster)
    }

    /// Returns how many copies on `cluster` were deleted, which tells its copies apart without topic ids.
    pub fn retirements(&self, cluster: &ClusterName) -> i64 {
        self.topic.retirements.get(cluster).copied().unwrap_or(0)
    }

    /// Takes over the counts of `previous`, the record of a topic whose copies on `clusters` have been deleted.
    pub fn succeed<'a>(&mut self, previous: &Self, clusters: impl IntoIterator<Item = &'a ClusterName>) {
        self.topic.retirements.clone_from(&previous.topic.retirements);
        clusters.into_iter().for_each(|cluster| self.count_retirement(cluster));
    }

    fn count_retirement(&mut self, cluster: &ClusterName) {
        let count = self.topic.retirements.entry(cluster.clone()).or_default();
        *count = count.saturating_add(1);
    }

    /// Returns the clusters that have a note.
    pub fn noted_clusters(&self) -> Vec<ClusterName> {
        self.topic.copy_notes.keys().cloned().collect()
    }

    /// Returns the note about the copy on `cluster`, if there is one that this release understands.
    pub fn copy_note(&self, cluster: &ClusterName) -> Option<CopyNote> {
        self.topic.copy_notes.get(cluster)?.clone()
    }

    /// Replaces or removes the note about the copy on `cluster`. A retirement is counted once.
    pub fn set_copy_note(&mut self, cluster: &ClusterName, note: Option<&CopyNote>) {
        if note == Some(&CopyNote::Retired) && !self.has_retired(cluster) {
            self.count_retirement(cluster);
        }
        match note {
            Some(note) => self.topic.copy_notes.insert(cluster.clone(), Some(note.clone())),
            None => self.topic.copy_notes.remove(cluster),
        };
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
        let mut record = Record::default();
        for (cluster, note) in clusters.iter().zip(&notes) {
            record.set_copy_note(cluster, Some(note));
        }
        let record = Record::parse("/", &record.next_migration("m2", &clusters[0], &clusters[1]).encode())
            .unwrap()
            .unwrap();
        assert_eq!(
            clusters.map(|it| record.copy_note(&it)),
            [Some(notes[0].clone()), None, Some(CopyNote::Retired)]
        );
    }
}
