//! Selects letters from a source.

use std::{
    collections::{BTreeMap, HashSet},
    ops::ControlFlow,
    time::Duration,
};

use zms_sdk_client::TopicName;

use super::{reader::LetterReader, source::Source};
use crate::{
    error::CommandError,
    ops::backlog::failures::{
        letter::{Letter, LetterId},
        progress::Progress,
    },
};

/// The conditions that a letter must meet. Times are those of its failure, in milliseconds since the epoch.
pub(crate) struct Selection {
    pub(crate) id: Vec<LetterId>,
    pub(crate) except: Vec<LetterId>,
    pub(crate) key: Option<String>,
    pub(crate) error: Option<String>,
    pub(crate) origin: Option<TopicName>,
    pub(crate) since: Option<i64>,
    pub(crate) until: Option<i64>,
    pub(crate) max: Option<u64>,
    pub(crate) include_replayed: bool,
}

/// The result of reading a source to its end.
#[derive(Default)]
pub(crate) struct Scan {
    /// All letters of the group.
    pub(crate) present: HashSet<LetterId>,
    pub(crate) selected: HashSet<LetterId>,
    /// The number of selected letters from each topic.
    pub(crate) origins: BTreeMap<TopicName, u64>,
    /// For each topic, the hash of each selected key as Kafka's Java client computes it, with its partition.
    keys: BTreeMap<TopicName, HashSet<(u32, i32)>>,
    pub(crate) replayed: usize,
    pub(crate) has_other_groups: bool,
    /// The number of records without the headers of a dead letter.
    pub(crate) foreign: u64,
}

impl Selection {
    /// Reads the source, and passes each selected letter to `visit`, with whether it has been replayed.
    pub(crate) async fn scan<B>(
        &self,
        source: &Source,
        progress: &Progress,
        timeout: Duration,
        mut visit: impl FnMut(&Letter, bool) -> ControlFlow<B>,
    ) -> Result<ControlFlow<B, Scan>, CommandError> {
        let mut reader = LetterReader::start(source, timeout);
        let mut scan = Scan::default();
        while let Some(letter) = reader.next().await {
            if letter.group != source.group.as_str() {
                scan.has_other_groups = true;
                continue;
            }
            if !scan.present.insert(letter.id) {
                continue;
            }
            let is_replayed = progress.contains(letter.id);
            scan.replayed += usize::from(is_replayed);
            let is_full = self.max == Some(scan.selected.len() as u64);
            if is_full || (is_replayed && !self.include_replayed) || !self.matches(&letter) {
                continue;
            }
            if let ControlFlow::Break(reason) = visit(&letter, is_replayed) {
                return Ok(ControlFlow::Break(reason));
            }
            scan.select(letter);
        }
        scan.foreign = reader.finish().await?;
        Ok(ControlFlow::Continue(scan))
    }

    fn matches(&self, letter: &Letter) -> bool {
        let key = letter.message.key_bytes().map(|key| &key[..]);
        (self.id.is_empty() || self.id.contains(&letter.id))
            && !self.except.contains(&letter.id)
            && self.key.as_ref().is_none_or(|wanted| key == Some(wanted.as_bytes()))
            && self.error.as_ref().is_none_or(|text| letter.error.contains(text))
            && self.origin.as_ref().is_none_or(|topic| *topic == letter.origin.topic)
            && self.since.is_none_or(|since| letter.failed_at_ms.is_some_and(|at| at >= since))
            && self.until.is_none_or(|until| letter.failed_at_ms.is_some_and(|at| at < until))
    }
}

impl Scan {
    fn select(&mut self, letter: Letter) {
        self.selected.insert(letter.id);
        if let Some(key) = letter.message.key_bytes() {
            let hash = murmur2::murmur2(key, murmur2::KAFKA_SEED) & (u32::MAX >> 1);
            self.keys.entry(letter.origin.topic.clone()).or_default().insert((hash, letter.origin.partition));
        }
        *self.origins.entry(letter.origin.topic).or_default() += 1;
    }

    /// Counts the selected keys that the default partitioner for Kafka sends to another partition than
    /// before.
    pub(crate) fn moving_keys(&self, topic: &TopicName, partitions: i32) -> u64 {
        let keys = self.keys.get(topic).into_iter().flatten();
        keys.filter(|(hash, before)| hash.cast_signed() % partitions.max(1) != *before).count() as u64
    }
}
