//! Makes an entry with invalid values editable.

use bytes::Bytes;

use super::{
    cluster::{self, ClusterMeta},
    document::{Document, Key},
    error::MetaError,
    gray_release,
    group::{self, GroupMeta},
    topic::{self, TopicMeta},
};
use crate::metadata::json_tree::Value;

/// The placeholders for invalid names and other text.
pub const PLACEHOLDER_NAMES: [&str; 2] = ["__invalid_0", "__invalid_1"];

/// Bounds the work on an entry in which no placeholder helps.
const MAX_INVALID_FIELDS: usize = 32;

/// An entry whose invalid values can be replaced by an edit.
pub trait Repairable {
    /// Returns two valid versions of `data` that differ in exactly the invalid fields, or `None` if the fault is not
    /// in a field. An edit that makes both versions equal has assigned all of those fields.
    fn with_placeholders(path: &str, data: &[u8]) -> Option<[Bytes; 2]>;
}

macro_rules! repairable {
    ($meta:ty, $parse:ident, $keys:expr) => {
        impl Repairable for $meta {
            fn with_placeholders(path: &str, data: &[u8]) -> Option<[Bytes; 2]> {
                let document = Document::parse(path, data).ok()??;
                let version =
                    |index| document.clone().fill($keys, index, |data| Self::$parse(path, data).err());
                Some([version(0)?, version(1)?])
            }
        }
    };
}

repairable!(ClusterMeta, parse, cluster::KEYS);
repairable!(TopicMeta, parse, topic::KEYS);
repairable!(GroupMeta, parse_entry, group::KEYS);

impl Document {
    fn fill(
        mut self,
        keys: &[Key],
        index: usize,
        error: impl Fn(&[u8]) -> Option<MetaError>,
    ) -> Option<Bytes> {
        for _ in 0..MAX_INVALID_FIELDS {
            let data = self.encode();
            let field = match error(&data) {
                None => return Some(data),
                Some(MetaError::Invalid { field, .. } | MetaError::Missing { field, .. }) => field,
                Some(_) => return None,
            };
            if let Some(key) = keys.iter().find(|key| !key.is_table() && self.field(key) == field) {
                self.set_placeholder(key, index);
            } else {
                let mut tables = keys.iter().filter(|key| key.is_table());
                let (table, name) =
                    tables.find_map(|key| Some((key, field.strip_prefix(key.properties)?)))?;
                self.write_entry(table, name, Some(PLACEHOLDER_NAMES[index]));
            }
        }
        None
    }

    fn set_placeholder(&mut self, key: &Key, index: usize) {
        let name = PLACEHOLDER_NAMES[index];
        match key.properties {
            "broadcast" | "suspend" => {
                self.write(key, Some(["false", "true"][index]), |_| Value::Bool(index == 1));
            }
            "consumeFrom" => self.set_text(key, Some(["earliest", "latest"][index])),
            // A gate is assigned or removed as a whole.
            "gatedIps" | "gatedCluster" => {
                self.set_list(&gray_release::ADDRESSES, &[name.to_owned()]);
                self.set_text(&gray_release::CLUSTER, Some(name));
            }
            _ => self.set_text(key, Some(name)),
        }
    }
}
