//! Likely mistakes in a node that is otherwise valid.

use super::{
    convert::is_property,
    document::{BYTE_ORDER_MARK, Body, Document, Key},
};
use crate::metadata::property::nearest;

/// A likely mistake in a node that clients accept.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum MetaWarning {
    /// The data starts with a UTF-8 byte order mark. This crate skips it; Java reads it as part of the first key.
    #[error("the node starts with a byte order mark")]
    ByteOrderMark,
    /// A `.properties` node contains bytes that are not UTF-8. They are read as U+FFFD.
    #[error("the node is not valid UTF-8")]
    InvalidUtf8,
    /// Clients ignore a key that resembles a known one, or is its name in the other format.
    #[error("unknown key {found:?}; did you mean {expected}?")]
    MisspelledKey {
        /// The key in the node.
        found: String,
        /// The known key, in the syntax of the node's format.
        expected: String,
    },
}

impl Document {
    /// Checks a node whose fields are `known`.
    pub(super) fn warnings(&self, known: &[Key]) -> Vec<MetaWarning> {
        let data = self.original.as_deref().unwrap_or_default();
        let mark = data.starts_with(BYTE_ORDER_MARK).then_some(MetaWarning::ByteOrderMark);
        let encoding = str::from_utf8(data).is_err().then_some(MetaWarning::InvalidUtf8);
        let misspelled = self.unknown_keys(known).into_iter().filter_map(|found| {
            // In `Producer.linger` only the name of the table can be compared.
            let key = similar_key(&found, known)
                .or_else(|| similar_key(found.split_once('.')?.0, known).filter(|key| key.is_table()))?;
            Some(MetaWarning::MisspelledKey { expected: key.example(self.format()), found })
        });
        mark.into_iter().chain(encoding).chain(misspelled).collect()
    }

    fn unknown_keys(&self, known: &[Key]) -> Vec<String> {
        let object = match &self.body {
            Body::Json(object) => object,
            Body::Properties(properties) => {
                let names = properties.pairs().map(|(name, _)| name);
                return names.filter(|name| !is_property(known, name)).map(str::to_owned).collect();
            }
        };
        let mut paths = Vec::new();
        for (name, value) in object.iter().filter(|(_, value)| !value.is_null()) {
            let is_parent = known.iter().any(|key| matches!(key.json, [parent, _] if parent == name));
            match value.as_object().filter(|_| is_parent) {
                Some(fields) => paths.extend(fields.keys().map(|field| vec![name.as_str(), field.as_str()])),
                None => paths.push(vec![name.as_str()]),
            }
        }
        paths.retain(|path| known.iter().all(|key| key.json != path.as_slice()));
        paths.iter().map(|path| path.join(".")).collect()
    }
}

/// Finds the key that `name` resembles in either format, ignoring case and punctuation.
fn similar_key<'a>(name: &str, known: &'a [Key]) -> Option<&'a Key> {
    let letters = |text: &str| text.replace(|char: char| !char.is_alphanumeric(), "").to_lowercase();
    let name = letters(name);
    let spellings: Vec<_> = known
        .iter()
        .flat_map(|key| [key.properties, key.json[0], &key.json.concat()].map(|text| (letters(text), key)))
        // Unknown fields are allowed, and `date` is not a misspelling of `gate`.
        .filter(|(spelling, _)| spelling.chars().next() == name.chars().next())
        .collect();
    let similar = nearest(spellings.iter().map(|(spelling, _)| spelling.as_str()), &name)?;
    spellings.iter().find(|(spelling, _)| spelling == similar).map(|&(_, key)| key)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metadata::{ClusterMeta, GroupMeta, TopicMeta};

    fn group_warnings(extra: &str) -> Vec<MetaWarning> {
        let data = if extra.starts_with('"') {
            format!(r#"{{"schema":1,"topic":"t","cluster":"a",{extra}}}"#)
        } else {
            format!("bindingTopic=t\nclusterName=a\ntype=consumergroup\n{extra}")
        };
        GroupMeta::parse("/g", data.as_bytes()).unwrap().unwrap().warnings()
    }

    fn misspelled(found: &str, expected: &str) -> [MetaWarning; 1] {
        [MetaWarning::MisspelledKey { found: found.to_owned(), expected: expected.to_owned() }]
    }

    #[test]
    fn near_misses_are_reported_with_the_known_key() {
        for (extra, found, expected) in [
            (r#""suspended":true"#, "suspended", r#""suspend""#),
            (r#""consume_from":"latest""#, "consume_from", r#""consumeFrom""#),
            (r#""gatedCluster":"b""#, "gatedCluster", r#""gate": {"cluster": …}"#),
            (r#""gate":{"address":["h"]}"#, "gate.address", r#""gate": {"addresses": …}"#),
            (r#""consumer.sessionTimeout":"9s""#, "consumer.sessionTimeout", r#""consumer": {"NAME": …}"#),
            ("Suspend=true", "Suspend", "suspend"),
            ("\u{feff}suspend=true", "\u{feff}suspend", "suspend"),
            ("consume.from=latest", "consume.from", "consumeFrom"),
            ("cluster=b", "cluster", "clusterName"),
            ("consumers.sessionTimeout=9s", "consumers.sessionTimeout", "consumer.NAME"),
        ] {
            assert_eq!(group_warnings(extra), misspelled(found, expected), "{extra}");
        }
        let cluster = ClusterMeta::parse("/c", b"bootstrap=h:1\nserverIps=h").unwrap().unwrap();
        assert_eq!(cluster.warnings(), misspelled("bootstrap", "bootAddr"));
        let topic = TopicMeta::parse("/t", b"clusterName=a\ngatedIp=h").unwrap().unwrap();
        assert_eq!(topic.warnings(), misspelled("gatedIp", "gatedIps"));
    }

    #[test]
    fn known_and_unrelated_keys_are_not_reported() {
        for extra in [
            r#""owner":"x","date":1,"gate":{"cluster":"b","note":""},"consumer":{"sessionTimeout":"9s"}"#,
            r#""gate":null"#,
            "owner=x\ngatedIps=\ngatedCluster=\nsuspend=\nbroadcast=false\nconsumer.sessionTimeout=9s\n=",
        ] {
            assert_eq!(group_warnings(extra), [], "{extra}");
        }
    }
}
