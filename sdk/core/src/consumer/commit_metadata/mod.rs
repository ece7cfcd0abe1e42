//! The metadata of an offset commit, which lists the done messages above the committed offset.
//!
//! A committed offset only says that everything below it is done. Messages that completed out of order above it would
//! be redelivered after a crash, so the commit lists them in its metadata. The format is shared with other SDK versions
//! and must not change:
//!
//! ```text
//! zms1 start:<id> done:<base64url> topic:<id>@<offset> cluster:<hash> since:<ms>/<partitions> unregistered
//!     stay:<id> stored:<began>/<handled>@<log>
//! ```
//!
//! Words are separated by spaces. The first is the version, and readers ignore words that they do not know. Other
//! programs may store anything in this field, or copy it to another offset or cluster, so metadata in another format or
//! for another offset is ignored. That is always safe: at worst, some messages are handled again.

mod context;
mod done_set;
mod done_word;
mod history_words;

pub use context::{ClusterHash, CommitContext, CommitOrigin, GroupStart, TopicId};
pub use done_set::DoneSet;
pub use history_words::{HistoryWords, ReplayRange, StoredProgress};

/// The first word: the format's version.
const VERSION: &str = "zms1";
const START: &str = "start:";
const DONE: &str = "done:";
/// The whole metadata of a plain group's start offset. Other libraries parse this field, and the word format
/// stops Kafka Streams 2.4 to 3.1, which require base64. They ignore an unknown first byte, but Confluent's
/// parallel consumer fails on one. It reads the first three bytes of this text as an empty list of offsets.
const PLAIN_START: &str = "bAAAzms1PlainStartOffset";
/// Version 0.1.4 gives a plain group's start offset this id in the word format.
const RELEASED_PLAIN_START: &str = "plain";
/// Marks the commits of a reader that has no registry. Brokers list no member for a broadcast instance or a
/// standalone reader, so nothing else shows that it cannot follow a migration.
const WITHOUT_REGISTRY: &str = "unregistered";
/// Longer metadata is ignored. Brokers accept 4,096 bytes by default.
const MAX_METADATA_LEN: usize = 64 << 10;

/// The per-partition metadata of a commit.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct CommitMetadata {
    /// The migration that fixed this offset as the start. Only commits of that offset carry it.
    pub start: Option<StartTag>,
    /// The done offsets above the committed offset.
    pub done: DoneSet,
}

/// A migration's id as it appears in commit metadata: 1 to 64 letters, digits, `.`, `_` or `-`.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct StartTag(String);

/// Error for a string that is not a valid [`StartTag`].
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("a start tag is 1 to 64 letters, digits, '.', '_' or '-'")]
pub struct InvalidStartTag;

impl StartTag {
    const MAX_LEN: usize = 64;

    /// Validates a tag.
    ///
    /// # Errors
    /// Fails if the tag is empty, too long, or contains any other character.
    pub fn new(text: impl Into<String>) -> Result<Self, InvalidStartTag> {
        let text = text.into();
        let fits = |byte: u8| byte.is_ascii_alphanumeric() || b"._-".contains(&byte);
        if text.is_empty() || text.len() > Self::MAX_LEN || !text.bytes().all(fits) {
            return Err(InvalidStartTag);
        }
        Ok(Self(text))
    }

    /// Returns the tag of a plain group's start offset. That stays valid after an abort, so it names no
    /// migration.
    pub fn of_plain_group() -> Self {
        Self(PLAIN_START.to_owned())
    }

    /// Returns whether any release has given this tag to a plain group's start offset.
    pub fn is_of_plain_group(&self) -> bool {
        [PLAIN_START, RELEASED_PLAIN_START].contains(&self.as_str())
    }

    /// Returns the tag in the metadata of a commit.
    pub fn of_commit(offset: i64, metadata: &str) -> Option<Self> {
        if metadata == PLAIN_START {
            return Some(Self::of_plain_group());
        }
        CommitMetadata::decode(offset, metadata)?.start
    }

    /// Returns the metadata of a start offset with this tag.
    pub fn to_metadata(&self) -> String {
        if self.0 == PLAIN_START { self.0.clone() } else { format!("{VERSION} {START}{}", self.0) }
    }

    /// Returns the tag as a string.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl CommitMetadata {
    /// Marks encoded metadata as this SDK's, even if it is empty, and as that of a reader without a registry.
    pub fn marked(text: String, is_without_registry: bool) -> String {
        let text = if text.is_empty() { VERSION.to_owned() } else { text };
        if is_without_registry { format!("{text} {WITHOUT_REGISTRY}") } else { text }
    }

    /// Returns whether metadata has the [mark](Self::marked) of a reader without a registry.
    pub fn is_without_registry(text: &str) -> bool {
        text.split_ascii_whitespace().any(|word| word == WITHOUT_REGISTRY)
    }

    /// Encodes the metadata for a commit of `position` in at most `limit` ASCII bytes. If the done offsets do not all
    /// fit, the lowest are kept. Returns an empty string if there is nothing to encode or nothing fits.
    pub fn encode(&self, position: i64, limit: usize) -> String {
        let mut text = VERSION.to_owned();
        if let Some(tag) = &self.start {
            text.extend([" ", START, tag.as_str()]);
        }
        if text.len() > limit {
            return String::new();
        }
        let max_bytes = (limit - text.len()).saturating_sub(" ".len() + DONE.len());
        match done_word::encode(position, &self.done, max_bytes) {
            Some(word) => text.extend([" ", DONE, &word]),
            None if self.start.is_none() => text.clear(),
            None => {}
        }
        text
    }

    /// Decodes the metadata of a commit of `position`, or returns `None` if it has another format. A `done:` word that
    /// is malformed or belongs to another offset is ignored.
    pub fn decode(position: i64, text: &str) -> Option<Self> {
        if text.len() > MAX_METADATA_LEN {
            return None;
        }
        let mut words = text.split_ascii_whitespace();
        if words.next() != Some(VERSION) {
            return None;
        }
        let mut metadata = Self::default();
        for word in words {
            if let Some(tag) = word.strip_prefix(START) {
                metadata.start = Some(StartTag::new(tag).ok()?);
            } else if let Some(content) = word.strip_prefix(DONE) {
                metadata.done = done_word::decode(position, content).unwrap_or_default();
            }
        }
        Some(metadata)
    }
}

#[cfg(test)]
mod tests;
