//! The words of commit metadata that place an offset in the topic's history.

use super::{VERSION, done_word::checksum};
use crate::metadata::ConsumeFrom;

const STAY: &str = "stay:";
const STORED: &str = "stored:";
const REPLAY: &str = "replay:";

/// What a commit says about the logs before its own, and about the offsets that a service stores.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct HistoryWords {
    /// The id of a [stay](crate::routing::history::Stay) before which the reader had finished every other. In
    /// a stay without records, no offset could show that.
    pub stay: Option<String>,
    /// Set if the service supplies its start offsets.
    pub stored: Option<StoredProgress>,
    /// Set while a seek reads the partition's former logs, which must precede the committed offset.
    pub replay: Option<ReplayRange>,
}

/// The older records that a seek has asked for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReplayRange {
    /// The oldest record, or a time.
    pub from: ConsumeFrom,
    /// The id of the stay in which the partition waits.
    pub until: String,
}

/// The range in which a service has stored offsets for one log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct StoredProgress {
    /// The offset at which the service first began the log.
    pub began: i64,
    /// The offset after the last record that the handler got. Transaction markers and filtered records lie
    /// between it and the committed offset.
    pub handled: i64,
}

impl StoredProgress {
    /// Returns where a service continues, given its stored offset and the group's commit.
    pub fn position(self, stored: Option<i64>, committed: i64) -> i64 {
        let offset = stored.unwrap_or(self.began);
        if offset >= self.handled { offset.max(committed) } else { offset }
    }
}

impl HistoryWords {
    /// The most bytes that [`append_to`](Self::append_to) adds.
    pub const MAX_LEN: usize = 245;

    /// Adds the words to the metadata of a commit in the log `log_id`.
    pub fn append_to(&self, metadata: &mut String, log_id: &str) {
        if metadata.is_empty() && *self != Self::default() {
            metadata.push_str(VERSION);
        }
        if let Some(stay) = self.stay.as_ref().filter(|stay| !stay.is_empty()) {
            metadata.extend([" ", STAY, stay]);
        }
        if let Some(StoredProgress { began, handled }) = self.stored {
            metadata.extend([" ", STORED, &format!("{began}/{handled}@{}", digest(log_id))]);
        }
        if let Some(ReplayRange { from, until }) = &self.replay {
            metadata.extend([" ", REPLAY, &format!("{from}@{until}")]);
        }
    }

    /// Returns whether a commit is that of a service with stored offsets, whatever its log.
    pub fn has_stored_progress(metadata: &str) -> bool {
        metadata.starts_with(VERSION)
            && metadata.split_ascii_whitespace().any(|word| word.starts_with(STORED))
    }

    /// Reads the words of a commit in the log `log_id`. Malformed ones are ignored, and so is the progress in
    /// another log, which a mirroring tool has copied.
    pub fn decode(metadata: &str, log_id: Option<&str>) -> Self {
        let mut words = metadata.split_ascii_whitespace();
        if words.next() != Some(VERSION) {
            return Self::default();
        }
        let stay = words.clone().find_map(|word| word.strip_prefix(STAY)).map(str::to_owned);
        let replay = words.clone().find_map(|word| {
            let (from, until) = word.strip_prefix(REPLAY)?.split_once('@')?;
            Some(ReplayRange { from: from.parse().ok()?, until: until.to_owned() })
        });
        let stored = words.find_map(|word| {
            let (range, written_for) = word.strip_prefix(STORED)?.split_once('@')?;
            let (began, handled) =
                range.split_once('/').filter(|_| log_id.map(digest).as_deref() == Some(written_for))?;
            Some(StoredProgress { began: began.parse().ok()?, handled: handled.parse().ok()? })
        });
        Self { stay, stored, replay }
    }
}

fn digest(log_id: &str) -> String {
    format!("{:08x}", u32::from_be_bytes(checksum(0, 0, log_id.as_bytes())))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_format_is_stable_and_bounded() {
        let stored = Some(StoredProgress { began: 3, handled: 7 });
        let replay = Some(ReplayRange { from: ConsumeFrom::Timestamp(5), until: "m1".to_owned() });
        let words = HistoryWords { stay: Some("m1".to_owned()), stored, replay };
        let mut text = String::new();
        words.append_to(&mut text, "ab-0");
        assert_eq!(text, "zms1 stay:m1 stored:3/7@f69c129d replay:timestamp:5@m1");
        assert_eq!(HistoryWords::decode(&text, Some("ab-0")), words);
        assert_eq!(HistoryWords::decode(&text, Some("cd-0")).stored, None, "it was copied to another log");

        let stored = Some(StoredProgress { began: i64::MAX, handled: i64::MAX });
        let mut text = String::new();
        let replay = Some(ReplayRange { from: ConsumeFrom::Timestamp(i64::MAX), until: "m".repeat(69) });
        HistoryWords { stay: Some("m".repeat(69)), stored, replay }.append_to(&mut text, "ab-0");
        assert!(text.len() <= HistoryWords::MAX_LEN, "{text}");
    }

    #[test]
    fn a_service_continues_at_the_commit_only_if_its_store_has_every_handled_record() {
        let progress = StoredProgress { began: 3, handled: 7 };
        let positions = [None, Some(5), Some(7), Some(12)].map(|stored| progress.position(stored, 8));
        assert_eq!(positions, [3, 5, 8, 12]);
        assert_eq!(StoredProgress { began: 3, handled: 3 }.position(None, 8), 8);
    }
}
