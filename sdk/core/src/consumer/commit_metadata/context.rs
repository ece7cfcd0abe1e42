//! The words of commit metadata that describe the topic and the group rather than one partition.

use std::{fmt, num::NonZeroU128};

use super::VERSION;

const TOPIC: &str = "topic:";
const CLUSTER: &str = "cluster:";
const SINCE: &str = "since:";

/// The id that the broker gave a topic. A topic that is deleted and created again gets a new one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct TopicId(NonZeroU128);

impl TopicId {
    /// Wraps the bits of a UUID. Returns `None` for zero, which brokers without topic ids report.
    pub fn new(bits: u128) -> Option<Self> {
        NonZeroU128::new(bits).map(Self)
    }
}

impl fmt::Display for TopicId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}", self.0)
    }
}

/// A short form of a Kafka cluster's id, which may be any text: its 64-bit FNV-1a hash.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ClusterHash(u64);

impl ClusterHash {
    /// Hashes the id that the brokers report.
    pub fn of(cluster_id: &str) -> Self {
        let step = |hash: u64, byte| (hash ^ u64::from(byte)).wrapping_mul(0x100_0000_01b3);
        Self(cluster_id.bytes().fold(0xcbf2_9ce4_8422_2325, step))
    }
}

/// The topic that a commit was written for, compared with the one that a consumer reads.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CommitOrigin {
    /// The same topic, as far as the metadata shows.
    ThisTopic,
    /// A topic on another cluster, from which a mirroring tool has copied the commit.
    OtherCluster,
    /// A deleted topic of the same name. A commit for another topic that does not name its cluster counts as
    /// one, because trusting it could skip records.
    DeletedTopic,
}

/// The first assignment of a group that did not start at the beginning of its topic.
///
/// Members of a new group start concurrently, so a member can find offsets that another committed a moment earlier.
/// This value distinguishes the partitions that the group has yet to start from those that were added later.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct GroupStart {
    /// Milliseconds since the Unix epoch.
    pub timestamp_ms: i64,
    /// The topic's partition count at that time.
    pub partitions: i32,
}

/// Metadata that a consumer adds to each of its commits.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct CommitContext {
    /// The topic that the offset belongs to.
    pub topic_id: Option<TopicId>,
    /// The cluster of that topic.
    pub cluster: Option<ClusterHash>,
    /// The group's first assignment.
    pub group_start: Option<GroupStart>,
}

impl CommitContext {
    /// The most bytes that [`append_to`](Self::append_to) adds.
    pub const MAX_LEN: usize = 129;

    /// Adds the context to `progress`, the output of [`CommitMetadata::encode`](super::CommitMetadata::encode) for `offset`.
    pub fn append_to(&self, offset: i64, progress: &str) -> String {
        if *self == Self::default() {
            return progress.to_owned();
        }
        let mut words = vec![if progress.is_empty() { VERSION } else { progress }.to_owned()];
        words.extend(self.topic_id.map(|id| format!("{TOPIC}{id}@{offset}")));
        words.extend(self.cluster.map(|hash| format!("{CLUSTER}{:016x}", hash.0)));
        words.extend(
            self.group_start.map(|start| format!("{SINCE}{}/{}", start.timestamp_ms, start.partitions)),
        );
        words.join(" ")
    }

    /// Reads the metadata committed with `offset`. Malformed words are ignored. So is a topic id written for another
    /// offset: mirroring tools translate offsets to another cluster and copy the metadata unchanged.
    pub fn decode(offset: i64, metadata: &str) -> Self {
        let mut words = metadata.split_ascii_whitespace();
        if words.next() != Some(VERSION) {
            return Self::default();
        }
        let topic_id = words.clone().find_map(|word| {
            let (id, written_for) = word.strip_prefix(TOPIC)?.split_once('@')?;
            TopicId::new(u128::from_str_radix(id, 16).ok()?).filter(|_| written_for.parse() == Ok(offset))
        });
        let cluster = words
            .clone()
            .find_map(|word| u64::from_str_radix(word.strip_prefix(CLUSTER)?, 16).ok().map(ClusterHash));
        let group_start = words.find_map(|word| {
            let (timestamp, partitions) = word.strip_prefix(SINCE)?.split_once('/')?;
            Some(GroupStart { timestamp_ms: timestamp.parse().ok()?, partitions: partitions.parse().ok()? })
        });
        Self { topic_id, cluster, group_start }
    }

    /// Tells where a commit with this context comes from, for a consumer of this topic and cluster.
    pub fn origin(&self, topic_id: Option<TopicId>, cluster: Option<ClusterHash>) -> CommitOrigin {
        if self.cluster.zip(cluster).is_some_and(|(own, current)| own != current) {
            CommitOrigin::OtherCluster
        } else if self.is_of_other_topic(topic_id) {
            CommitOrigin::DeletedTopic
        } else {
            CommitOrigin::ThisTopic
        }
    }

    /// Whether both this context and `current` have a topic id, and the two differ.
    pub fn is_of_other_topic(&self, current: Option<TopicId>) -> bool {
        self.topic_id.zip(current).is_some_and(|(own, current)| own != current)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::consumer::commit_metadata::{CommitMetadata, StartTag};

    fn context(timestamp_ms: i64, partitions: i32) -> CommitContext {
        CommitContext {
            topic_id: TopicId::new(0xab),
            cluster: Some(ClusterHash::of("a")),
            group_start: Some(GroupStart { timestamp_ms, partitions }),
        }
    }

    #[test]
    fn the_format_is_stable_and_bounded() {
        let text = "zms1 topic:000000000000000000000000000000ab@7 cluster:af63dc4c8601ec8c since:1000/3";
        assert_eq!(context(1000, 3).append_to(7, ""), text);
        assert_eq!(CommitContext::decode(7, text), context(1000, 3));
        assert_eq!(CommitContext::default().append_to(7, ""), "");
        assert!(context(i64::MIN, i32::MIN).append_to(i64::MIN, "").len() <= CommitContext::MAX_LEN);
    }

    #[test]
    fn a_reader_that_knows_only_progress_ignores_the_context() {
        let full = CommitMetadata { start: StartTag::new("m1").ok(), done: [9, 12].into_iter().collect() };
        for progress in [CommitMetadata::default(), full] {
            let text = context(1000, 3).append_to(7, &progress.encode(7, 4000));
            assert_eq!(CommitMetadata::decode(7, &text), Some(progress));
        }
    }

    #[test]
    fn malformed_and_copied_words_are_ignored() {
        for text in [
            "",
            "topic:ab@7",
            "zms2 topic:ab@7",
            "zms1 topic:ab@8",
            "zms1 topic:x@7 cluster:x since:1",
            "zms1 topic:0@7",
        ] {
            assert_eq!(CommitContext::decode(7, text), CommitContext::default(), "{text}");
        }
    }
}
