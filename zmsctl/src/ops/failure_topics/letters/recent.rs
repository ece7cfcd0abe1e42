//! Reads the newest dead letters of a group for the web page. The work does not grow with the topic.

use std::collections::{HashSet, VecDeque};

use bytes::Bytes;
use serde_json::{Value, json};
use zms_sdk_client::{ClusterName, GroupName, TopicName};

use super::{reader::LetterReader, source::Search};
use crate::{
    context::Context,
    error::CommandError,
    ops::backlog::failures::{letter::Letter, progress::Progress},
};

/// The most letters that are returned.
const LETTERS: usize = 50;
/// The records that are read from each cluster. Its partitions share them, and each gets at least one.
const RECORDS: i64 = 500;
/// Keys and payloads are cut after this many bytes.
const CONTENT_BYTES: usize = 1024;
/// Stands for a handler's error, which can quote the payload.
const HIDDEN_ERROR: &str = "(zmsctl dlq list shows the error)";

pub(crate) struct RecentLetters {
    pub(crate) group: GroupName,
    /// `None` selects the group's default.
    pub(crate) topic: Option<TopicName>,
    /// These clusters are not searched.
    pub(crate) down: Vec<ClusterName>,
    pub(crate) with_payloads: bool,
}

impl RecentLetters {
    /// Returns the letters, newest first. `topic` is null if the group has no default dead-letter topic.
    pub(crate) async fn read(self, context: &Context) -> Result<Value, CommandError> {
        let down =
            self.down.iter().map(|it| format!("cluster {it} is down, so any letters there are missing"));
        let mut problems: Vec<_> = down.collect();
        let args = Search { group: self.group, dead_letter_topic: self.topic, skip_cluster: self.down };
        if let Err(CommandError::Missing(_) | CommandError::Usage(_)) =
            args.topic(&context.admin().await?).await
        {
            return Ok(json!({ "topic": null, "letters": [], "isPartial": false, "problems": [] }));
        }
        let mut source = args.find(context, |warning| problems.push(warning)).await?;
        let mut is_partial = false;
        for log in &mut source.logs {
            let filled = log.ranges.iter().filter(|range| range.low < range.high).count();
            let share = (RECORDS / i64::try_from(filled.max(1)).unwrap_or(RECORDS)).max(1);
            for range in &mut log.ranges {
                is_partial |= range.high - range.low > share;
                range.low = range.low.max(range.high - share);
            }
        }

        let progress = Progress::read(context.registry().await?, &source.topic, &source.group).await?;
        let mut reader = LetterReader::start(&source, context.timeout());
        let mut seen = HashSet::new();
        let mut letters = VecDeque::new();
        while let Some(letter) = reader.next().await {
            if letter.group == source.group.as_str() && seen.insert(letter.id) {
                letters.push_front(row(&letter, progress.contains(letter.id), self.with_payloads));
                is_partial |= letters.len() > LETTERS;
                letters.truncate(LETTERS);
            }
        }
        reader.finish().await?;
        let topic = source.topic.as_str();
        Ok(json!({ "topic": topic, "letters": letters, "isPartial": is_partial, "problems": problems }))
    }
}

fn row(letter: &Letter, is_replayed: bool, with_payload: bool) -> Value {
    let mut row = json!({
        "id": letter.id.to_string(),
        "failedAtMs": letter.failed_at_ms,
        "origin": letter.origin.json(),
        "attempts": letter.attempts,
        "error": if with_payload { excerpt(letter.error.as_bytes()) } else { HIDDEN_ERROR.to_owned() },
        "replayed": is_replayed,
    });
    if with_payload {
        let text = |bytes: Option<&Bytes>| json!(bytes.map(|bytes| excerpt(bytes)));
        row["key"] = text(letter.message.key_bytes());
        row["payload"] = text(letter.message.payload());
    }
    row
}

fn excerpt(bytes: &[u8]) -> String {
    let text = String::from_utf8_lossy(&bytes[..bytes.len().min(CONTENT_BYTES)]);
    if bytes.len() > CONTENT_BYTES { format!("{text}…") } else { text.into_owned() }
}
