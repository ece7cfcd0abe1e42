//! The keys of a cluster entry that put it in a pool. Routing does not depend on them.

use super::{
    document::{Document, Key},
    error::MetaError,
    name::ClusterName,
};

pub(super) const POOL: Key = Key { properties: "placementPool", json: &["placementPool"] };
pub(super) const MAX_REPLICAS: Key =
    Key { properties: "placementMaxReplicas", json: &["placementMaxReplicas"] };
pub(super) const MAX_RATE: Key = Key { properties: "placementMaxRate", json: &["placementMaxRate"] };
pub(super) const KEYS: [Key; 3] = [POOL, MAX_REPLICAS, MAX_RATE];

/// A cluster's pool, and the limits that apply when topics are placed on it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PoolSettings {
    /// The name of the pool.
    pub pool: Option<String>,
    /// The most partition replicas. The default depends on the number of brokers.
    pub max_replicas: Option<u64>,
    /// The most messages per second that the brokers write and deliver.
    pub max_rate: Option<u64>,
}

impl PoolSettings {
    /// Checks the name of a pool, which follows the rules for a cluster's.
    ///
    /// # Errors
    /// The reason why the name is invalid.
    pub fn parse_name(text: &str) -> Result<String, String> {
        let name = ClusterName::new(text).map(|name| name.to_string());
        name.map_err(|error| error.of_kind("pool").to_string())
    }

    /// Reads the settings from some fields of the cluster entry at `path`.
    ///
    /// # Errors
    /// [`MetaError`] if the fields are malformed, or a limit is invalid.
    pub fn of_fields(path: &str, fields: &str) -> Result<Self, MetaError> {
        Document::parse(path, fields.as_bytes())?.map_or_else(|| Ok(Self::default()), |it| Self::read(&it))
    }

    pub(super) fn read(document: &Document) -> Result<Self, MetaError> {
        let limit =
            |key| document.parsed(key, "a number above 0", |text| text.parse().ok().filter(|it| *it > 0));
        Ok(Self {
            pool: document.text(&POOL)?,
            max_replicas: limit(&MAX_REPLICAS)?,
            max_rate: limit(&MAX_RATE)?,
        })
    }

    pub(super) fn write(&self, document: &mut Document) {
        document.set_text(&POOL, self.pool.as_deref());
        document.set_text(&MAX_REPLICAS, self.max_replicas.map(|limit| limit.to_string()).as_deref());
        document.set_text(&MAX_RATE, self.max_rate.map(|limit| limit.to_string()).as_deref());
    }
}
