//! Selects the letters that a command applies to.

use std::{
    collections::{BTreeMap, HashSet},
    time::Duration,
};

use clap::Args;
use zms_sdk::{TopicName, consumer::ConsumeFrom};

use super::display::HEADING;
use crate::{
    context::Output,
    error::CommandError,
    ops::{
        letters::{reader::LetterReader, source::Source},
        unhandled::{
            letter::{Letter, LetterId, PREFIX},
            progress::Progress,
        },
    },
    output::print::{self, StdoutError, note},
    text::plural,
    time,
};

#[derive(Debug, Args)]
#[command(next_help_heading = "Selection")]
pub(super) struct SelectionArgs {
    /// Only the letters with these ids. Repeatable.
    #[arg(long, value_delimiter = ',', value_name = "ID,…")]
    id: Vec<LetterId>,
    /// Leave out the letters with these ids. Repeatable.
    #[arg(long, value_delimiter = ',', value_name = "ID,…")]
    except: Vec<LetterId>,
    /// Only letters with this key.
    #[arg(long)]
    key: Option<String>,
    /// Only letters whose error contains this text.
    #[arg(long, value_name = "TEXT")]
    error: Option<String>,
    /// Only letters that came from this topic.
    #[arg(long, value_name = "TOPIC")]
    origin: Option<TopicName>,
    /// Only letters that failed at or after this time: a date (UTC), 2024-05-01T12:00Z, or -2h (two hours ago).
    #[arg(long, allow_hyphen_values = true, value_parser = parse_time, value_name = "TIME")]
    since: Option<i64>,
    /// Only letters that failed before this time.
    #[arg(long, allow_hyphen_values = true, value_parser = parse_time, value_name = "TIME")]
    until: Option<i64>,
    /// At most this many letters, the oldest of those selected.
    #[arg(long, value_parser = clap::value_parser!(u64).range(1..))]
    max: Option<u64>,
    /// Also select letters that have been replayed.
    #[arg(long)]
    include_replayed: bool,
}

/// The result of reading a source to its end.
#[derive(Default)]
pub(super) struct Scan {
    /// All letters of the group.
    pub(super) present: HashSet<LetterId>,
    pub(super) selected: HashSet<LetterId>,
    /// The number of selected letters from each topic.
    pub(super) origins: BTreeMap<TopicName, u64>,
    /// For each topic, the hash of each selected key as Kafka's Java client computes it, with its partition.
    keys: BTreeMap<TopicName, HashSet<(u32, i32)>>,
    replayed: usize,
    has_other_groups: bool,
}

impl SelectionArgs {
    /// Reads the source, and prints the selected letters if `output` is given. Returns `None` if stdout was closed.
    pub(super) async fn scan(
        &self,
        source: &Source,
        progress: &Progress,
        output: Option<Output>,
        timeout: Duration,
    ) -> Result<Option<Scan>, CommandError> {
        let (mut reader, mut scan) = (LetterReader::start(source, timeout), Scan::default());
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
            let print = |output| print_letter(output, source, &letter, is_replayed, scan.selected.is_empty());
            if let Some(Err(error)) = output.map(print) {
                return error.outcome().map(|()| None);
            }
            scan.selected.insert(letter.id);
            if let Some(key) = letter.message.key_bytes() {
                let hash = murmur2::murmur2(key, murmur2::KAFKA_SEED) & (u32::MAX >> 1);
                scan.keys
                    .entry(letter.origin.topic.clone())
                    .or_default()
                    .insert((hash, letter.origin.partition));
            }
            *scan.origins.entry(letter.origin.topic).or_default() += 1;
        }
        let (foreign, Source { group, topic, .. }) = (reader.finish().await?, source);
        if foreign > 0 {
            note(&format!(
                "warning: ignored {} in {topic} without valid {PREFIX}* headers",
                plural(foreign, "record")
            ));
        }
        if let Some(id) = self.id.iter().find(|id| !scan.present.contains(id)) {
            return Err(CommandError::Missing(format!(
                "group {group} has no dead letter {id} in topic {topic}"
            )));
        }
        note(&scan.summary(source));
        Ok(Some(scan))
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
    /// Counts the selected keys that the default partitioner for Kafka sends to another partition than
    /// before.
    pub(super) fn moving_keys(&self, topic: &TopicName, partitions: i32) -> u64 {
        let keys = self.keys.get(topic).into_iter().flatten();
        keys.filter(|(hash, before)| hash.cast_signed() % partitions.max(1) != *before).count() as u64
    }

    fn summary(&self, source: &Source) -> String {
        let clusters: Vec<_> = source.logs.iter().map(|log| log.cluster.name.as_str()).collect();
        let others = if self.has_other_groups { "; the topic also has letters of other groups" } else { "" };
        format!(
            "group {} has {} in {} on {}: {} already replayed, {} selected{others}",
            source.group,
            plural(self.present.len() as u64, "dead letter"),
            source.topic,
            clusters.join(" and "),
            self.replayed,
            self.selected.len()
        )
    }
}

fn print_letter(
    output: Output,
    source: &Source,
    letter: &Letter,
    is_replayed: bool,
    is_first: bool,
) -> Result<(), StdoutError> {
    if is_first && output == Output::Table {
        print::write(&format!("{HEADING}\n"))?;
    }
    print::line(output, || letter.text(is_replayed), || letter.json(&source.topic, is_replayed))
}

fn parse_time(text: &str) -> Result<i64, String> {
    Ok(match time::position(text)? {
        ConsumeFrom::Earliest => 0,
        ConsumeFrom::Latest => i64::MAX,
        ConsumeFrom::Timestamp(millis) => millis,
    })
}
