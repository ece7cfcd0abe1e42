//! Carries the fields that this crate does not interpret from one format to the other.

use super::{
    document::{Body, Document, Format, Key},
    error::MetaError,
};
use crate::metadata::json_tree::Value;

/// The JSON field that holds the comments of `.properties` text.
const COMMENTS: &str = "comments";

impl Document {
    /// Returns a document in `format` with all unknown fields. The caller writes the `known` ones.
    pub(super) fn converted(&self, format: Format, known: &[Key]) -> Result<Self, MetaError> {
        if format == self.format() {
            return Ok(self.clone());
        }
        let mut converted = Self::new(&self.path, format);
        for (name, value) in self.unknown_fields(known) {
            match &mut converted.body {
                Body::Json(object)
                    if !object.contains_key(&name) && known.iter().all(|key| key.json[0] != name) =>
                {
                    object.insert(name, Value::String(value));
                }
                Body::Properties(properties)
                    if properties.value(&name).is_none() && !is_property(known, &name) =>
                {
                    properties.set(&name, &value);
                }
                _ => {
                    let found = format!("is ignored now, but has a meaning in the format {format}");
                    return Err(self.invalid_field(&name, &found, "an entry without this field"));
                }
            }
        }
        Ok(converted)
    }

    /// Returns names and values. A JSON value other than a string is given as JSON text.
    fn unknown_fields(&self, known: &[Key]) -> Vec<(String, String)> {
        let mut fields = Vec::new();
        match &self.body {
            Body::Properties(properties) => {
                // The last of several equal keys counts.
                let pairs: indexmap::IndexMap<_, _> = properties.pairs().collect();
                let unknown = pairs.into_iter().filter(|(name, _)| !is_property(known, name));
                fields.extend(unknown.map(|(name, value)| (name.to_owned(), value.to_owned())));
                let comments = properties.comments();
                fields.extend((!comments.is_empty()).then(|| (COMMENTS.to_owned(), comments.join("\n"))));
            }
            Body::Json(object) => {
                let mut push = |path: &[&str], value: &Value| {
                    if path != ["schema"] && !value.is_null() && known.iter().all(|key| key.json != path) {
                        fields.push((
                            path.join("."),
                            value.as_str().map_or_else(|| value.to_string(), str::to_owned),
                        ));
                    }
                };
                for (name, value) in object {
                    let is_parent = known.iter().any(|key| matches!(key.json, [parent, _] if parent == name));
                    match value.as_object().filter(|_| is_parent) {
                        Some(inner) => inner.iter().for_each(|(field, value)| push(&[name, field], value)),
                        None => push(&[name], value),
                    }
                }
            }
        }
        fields
    }
}

pub(super) fn is_property(known: &[Key], name: &str) -> bool {
    known.iter().any(|key| name == key.properties || key.is_table() && name.starts_with(key.properties))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metadata::{ClusterMeta, GroupMeta, TopicMeta};

    #[test]
    fn json_fields_become_properties() {
        let data = br#"{"schema":1,"topic":"t","cluster":"a","suspend":true,"consumeFrom":"latest","owner":{"id":1.50},
            "gate":{"cluster":"b","note":"soon"},"consumer":{"fetch.min.bytes":7}}"#;
        let group = GroupMeta::parse("/g", data).unwrap().unwrap().converted(Format::Properties).unwrap();
        let data = group.encode();
        let mut lines: Vec<_> = str::from_utf8(&data).unwrap().lines().collect();
        lines.sort_unstable();
        let expected = "bindingTopic=t broadcast=false clusterName=a consumeFrom=latest consumer.fetch.min.bytes=7 \
            gate.note=soon gatedCluster=b gatedIps= owner={\"id\":1.50} suspend=true type=consumergroup";
        assert_eq!(lines.join(" "), expected);
        assert_eq!(group.converted(Format::Properties).unwrap().encode(), data);
    }

    #[test]
    fn properties_and_comments_become_json_fields() {
        let data = b"# east\nbootAddr=h:1\nserverIps=z:2181\nclusterId=x\nproperties.security.protocol=SSL";
        let cluster = ClusterMeta::parse("/c", data).unwrap().unwrap().converted(Format::Json).unwrap();
        let expected = r##"{"schema":1,"serverIps":"z:2181","comments":"# east","bootstrap":"h:1","clusterId":"x","properties":{"security.protocol":"SSL"}}"##;
        assert_eq!(cluster.encode(), expected);
        assert_eq!(cluster.converted(Format::Properties).unwrap().server_ips().unwrap(), "z:2181");
    }

    #[test]
    fn an_ignored_field_never_takes_effect() {
        for (data, format) in [
            (r#"{"schema":1,"cluster":"a","producer.acks":"0"}"#, Format::Properties),
            ("clusterName=a\ncluster=b", Format::Json),
            ("clusterName=a\nschema=avro", Format::Json),
        ] {
            let error =
                TopicMeta::parse("/t", data.as_bytes()).unwrap().unwrap().converted(format).unwrap_err();
            assert!(error.to_string().contains("is ignored now"), "{error}");
        }
    }
}
