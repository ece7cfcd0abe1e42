//! The settings that ZMS's console erases when it rewrites an entry, and the backup that restores them.
//!
//! Settings live in the entry, where clients of every version read them. Writers also store them in a backup node, and
//! add a marker to an entry in `.properties` format. Every version of this SDK preserves the marker and the console erases
//! it, so a setting that is absent from a marked entry was removed on purpose. The console never writes JSON, which
//! therefore needs no marker.

mod downgrade;

use std::collections::BTreeMap;

use bytes::Bytes;

use super::{
    cluster,
    document::{Document, Format, Key},
    error::MetaError,
    group, pool, topic,
};
use crate::metadata::path;

/// Holds the version that the entry had when the marker was added. The console has not written the entry since.
pub(super) const MARKER: Key = Key { properties: "sdkSettingsSince", json: &["sdkSettingsSince"] };

/// The keys that the console does not write, by the parent of the entry.
const ERASED_KEYS: [(&str, &[Key]); 3] = [
    (
        path::CLUSTERS,
        &[
            cluster::KAFKA_ID,
            cluster::PROPERTIES,
            cluster::PRODUCER_EXPIRATION,
            pool::POOL,
            pool::MAX_REPLICAS,
            pool::MAX_RATE,
        ],
    ),
    (path::TOPICS, &[topic::STANDBY, topic::STATISTICS, topic::PRODUCER]),
    (path::GROUPS, &[group::CONSUMER, group::RETRY_TOPIC, group::DEAD_LETTER_TOPIC]),
];

/// Returns the path of an entry's backup, or `None` if `entry` is not the path of a cluster, topic or group.
pub fn backup_path(entry: &str) -> Option<String> {
    erased_keys(entry)?;
    Some(format!("{}{}", path::SETTINGS, entry.strip_prefix("/zms")?))
}

fn erased_keys(entry: &str) -> Option<&'static [Key]> {
    let (parent, _) = entry.rsplit_once('/')?;
    ERASED_KEYS.iter().find(|(root, _)| *root == parent).map(|(_, keys)| *keys)
}

/// An entry of any kind, or its backup, viewed as the settings that the console would erase.
#[derive(Debug, Clone)]
pub struct EntrySettings {
    document: Document,
    keys: &'static [Key],
}

impl EntrySettings {
    /// Parses an entry. Returns `None` for any other path, and for empty or malformed data, which the parser of the
    /// entry's kind reports.
    pub fn of_entry(path: &str, data: &[u8]) -> Option<Self> {
        let keys = erased_keys(path)?;
        Self::checked(Document::parse(path, data).ok()??, keys).ok()
    }

    /// Parses the backup of this entry, which is stored at `path`. Returns `None` for an empty node.
    ///
    /// # Errors
    /// [`MetaError`] with the path and field.
    pub fn parse_backup(&self, path: &str, data: &[u8]) -> Result<Option<Self>, MetaError> {
        let Some(document) = Document::parse(path, data)? else { return Ok(None) };
        document.require_json()?;
        Self::checked(document, self.keys).map(Some)
    }

    fn checked(document: Document, keys: &'static [Key]) -> Result<Self, MetaError> {
        document.check_schema()?;
        for key in keys {
            if key.is_table() {
                document.table(key)?;
            } else {
                document.text(key)?;
            }
        }
        Ok(Self { document, keys })
    }

    /// Returns the settings under their `.properties` keys. The values may be secrets.
    pub fn values(&self) -> BTreeMap<String, String> {
        let mut values = BTreeMap::new();
        for key in self.keys {
            if key.is_table() {
                let table = self.table(key).into_iter();
                values.extend(table.map(|(name, value)| (format!("{}{name}", key.properties), value)));
            } else {
                values.extend(self.text(key).map(|value| (key.properties.to_owned(), value)));
            }
        }
        values
    }

    /// Returns the sorted keys that only one side has, or whose values differ.
    pub fn differences(&self, other: &Self) -> Vec<String> {
        let (ours, theirs) = (self.values(), other.values());
        let mut all = ours.clone();
        all.extend(theirs.clone());
        all.into_keys().filter(|key| ours.get(key) != theirs.get(key)).collect()
    }

    /// Whether the console may have written the entry since its backup was made.
    pub fn may_be_rewritten(&self) -> bool {
        self.document.format() == Format::Properties && self.text(&MARKER).is_none()
    }

    /// Adds the marker to an entry that was read at `version`, unless it has one or needs none.
    #[must_use]
    pub fn marked(mut self, version: i32) -> Self {
        if self.may_be_rewritten() {
            self.document.set_text(&MARKER, Some(&version.to_string()));
        }
        self
    }

    /// Adds the settings of `earlier` that the entry lacks. Its own were set after the rewrite and take precedence.
    #[must_use]
    pub fn restored_from(&self, earlier: &Self) -> Self {
        let mut document = self.document.clone();
        for key in self.keys {
            if key.is_table() {
                let mut table = earlier.table(key);
                table.extend(self.table(key));
                document.set_table(key, &table);
            } else {
                document.set_text(key, self.text(key).or_else(|| earlier.text(key)).as_deref());
            }
        }
        Self { document, keys: self.keys }
    }

    /// Returns the data of the entry.
    pub fn encode(&self) -> Bytes {
        self.document.encode()
    }

    /// Returns the data of the entry's backup: a JSON entry that has only the settings.
    pub fn encode_backup(&self) -> Bytes {
        let empty = Self { document: Document::new(path::SETTINGS, Format::Json), keys: self.keys };
        empty.restored_from(self).encode()
    }

    fn text(&self, key: &Key) -> Option<String> {
        self.document.text(key).ok().flatten()
    }

    fn table(&self, key: &Key) -> BTreeMap<String, String> {
        self.document.table(key).unwrap_or_default()
    }
}
