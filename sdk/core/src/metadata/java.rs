//! The conventions of ZMS's Java code for reading and writing entries.

use super::{
    document::{Document, Format, Key},
    properties::Properties,
};
use crate::metadata::json_tree::Value;

/// The reason why ZMS's Java client cannot use an entry. Converting the entry to [`Format::Properties`] fixes it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum JavaFault {
    /// ZMS reads only `.properties` text.
    #[error("its entry is JSON")]
    Json,
    /// ZMS has no default for this key, or reads another value: it keeps trailing spaces and decodes ISO 8859-1.
    #[error("{0} is missing from its entry, or is not written as ZMS requires")]
    Key(&'static str),
}

/// The console writes `null` for these keys if they have no value. For keys that hold a name, `null` is a valid name.
pub(super) fn is_null(key: &Key, text: &str) -> bool {
    text.trim() == "null"
        && ["bootAddr", "serverIps", "broadcast", "consumeFrom", "suspend"].contains(&key.properties)
}

/// Returns `true` for keys that every entry of their kind has, even without a value.
pub(super) fn is_written_empty(key: &Key) -> bool {
    ["gatedIps", "gatedCluster", "serverIps"].contains(&key.properties)
}

/// Rewrites a server list for kafka-clients, which requires ports and commas. librdkafka requires neither.
pub(super) fn bootstrap(servers: &str) -> String {
    let has_port =
        |server: &str| server.rsplit_once(':').is_some_and(|(_, port)| port.parse::<u16>().is_ok());
    let is_valid =
        |server: &str| server.is_empty() || has_port(server) && !server.contains(char::is_whitespace);
    if servers.split(',').map(str::trim).all(is_valid) {
        return servers.to_owned();
    }
    let servers = servers.split(|char: char| char == ',' || char.is_whitespace()).filter(|it| !it.is_empty());
    let servers =
        servers.map(|server| if has_port(server) { server.to_owned() } else { format!("{server}:9092") });
    servers.collect::<Vec<_>>().join(",")
}

impl Document {
    /// Returns the value that ZMS reads for `key`.
    pub(super) fn java_value(&self, key: &Key) -> Option<String> {
        if self.format() == Format::Json {
            return None;
        }
        let latin_1: String = self.encode().iter().copied().map(char::from).collect();
        Properties::parse(latin_1.as_bytes()).ok()?.value(key.properties).map(str::to_owned)
    }

    /// Checks that ZMS reads the same values for `keys` as this crate.
    pub(super) fn java_fault(&self, keys: &[Key]) -> Option<JavaFault> {
        if self.format() == Format::Json {
            return Some(JavaFault::Json);
        }
        let differs =
            |key: &&Key| self.java_value(key).filter(|it| !it.is_empty()) != self.text(key).ok().flatten();
        keys.iter().find(differs).map(|key| JavaFault::Key(key.properties))
    }

    /// Writes those of `keys` that ZMS would miss or misread, using the given default where there is no value.
    ///
    /// Ordinary edits must not call this: a Java client restarts when the text of some values changes, even from
    /// absent to `false`.
    pub(super) fn complete_for_java(&mut self, keys: &[(Key, &str)]) {
        if self.format() == Format::Json {
            return;
        }
        for (key, default) in keys {
            let value = self.text(key).ok().flatten().unwrap_or_else(|| (*default).to_owned());
            if self.java_value(key).as_ref() != Some(&value) {
                self.write(key, Some(&value), |text| Value::from(text));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metadata::{ClusterMeta, ConsumeFrom, GroupMeta, TopicMeta};

    #[test]
    fn null_is_absent_except_in_names_and_settings() {
        let data = "clusterName=null\nbindingTopic=null\nbroadcast=null\nconsumeFrom=null\nsuspend=null\nconsumer.x=null";
        let group = GroupMeta::parse("/g", data.as_bytes()).unwrap().unwrap();
        assert_eq!(
            (group.broadcast, group.suspend, group.consume_from),
            (false, false, ConsumeFrom::Earliest)
        );
        assert_eq!([group.cluster.as_str(), group.topic.as_str(), &group.consumer["x"]], ["null"; 3]);
        let cluster = ClusterMeta::parse("/c", b"bootAddr=null\nserverIps=null").unwrap().unwrap();
        assert_eq!((cluster.bootstrap.as_str(), cluster.server_ips()), ("", None));
    }

    #[test]
    fn unrelated_edits_keep_the_text_that_java_compares() {
        for rest in ["", "\nbroadcast=null\nconsumeFrom=null", "\nbroadcast=FALSE\nconsumeFrom="] {
            let data = format!("clusterName=a\nbindingTopic=t{rest}");
            let mut group = GroupMeta::parse("/g", data.as_bytes()).unwrap().unwrap();
            group.suspend = true;
            assert_eq!(group.encode(), format!("{data}\nsuspend=true"));
        }
        for data in ["bootAddr=h:1, i:1 \nbrokerType=KAFKA\nserverIps=null", "bootAddr=h"] {
            let mut cluster = ClusterMeta::parse("/c", data.as_bytes()).unwrap().unwrap();
            cluster.kafka_id = Some("x".to_owned());
            assert_eq!(cluster.encode(), format!("{data}\nclusterId=x"));
        }
    }

    #[test]
    fn conversion_fixes_every_fault() {
        for (data, fault) in [
            (r#"{"schema":1,"bootstrap":"h"}"#, JavaFault::Json),
            ("bootAddr=h:1", JavaFault::Key("brokerType")),
            ("bootAddr=h:1\nbrokerType=kafka ", JavaFault::Key("brokerType")),
            ("bootAddr=h:1 i:1\nbrokerType=kafka", JavaFault::Key("bootAddr")),
            ("\u{feff}bootAddr=h:1\nbrokerType=kafka", JavaFault::Key("bootAddr")),
        ] {
            let cluster = ClusterMeta::parse("/c", data.as_bytes()).unwrap().unwrap();
            assert_eq!(cluster.java_fault(), Some(fault), "{data}");
            assert_eq!(cluster.converted(Format::Properties).unwrap().java_fault(), None, "{data}");
        }
        let topic = TopicMeta::parse("/t", "clusterName=华东".as_bytes()).unwrap().unwrap();
        assert_eq!(topic.java_fault(), Some(JavaFault::Key("clusterName")));
        let converted = topic.converted(Format::Properties).unwrap();
        assert_eq!((converted.java_fault(), converted.cluster), (None, topic.cluster));
    }

    #[test]
    fn new_server_lists_get_ports_and_commas() {
        let cluster = ClusterMeta::new("/c", Format::Properties, "h [::1],i:1");
        assert_eq!(cluster.encode(), "bootAddr=h:9092,[::1]:9092,i:1\nbrokerType=kafka\nserverIps=");
    }
}
