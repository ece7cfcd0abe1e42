//! Connected clients, as described by their registrations.

use zms_core::{
    metadata::name::TopicName,
    migration::registration::{RegistrationData, RegistrationName},
};

/// A producer registered under a topic, or a consumer registered under a group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LiveClient {
    /// The node's name.
    pub node: String,
    /// The client's address.
    pub ip: Option<String>,
    /// The instance name.
    pub instance: Option<String>,
    /// The client's SDK version.
    pub version: Option<String>,
    /// The client's start time, as local time in ISO 8601.
    pub started: Option<String>,
    /// The supported migration protocol version, or 0 for none. `None` for ZMS's Java client.
    pub proto: Option<u32>,
    /// The registration's data. ZMS's Java client writes none.
    pub data: Option<serde_json::Value>,
}

impl LiveClient {
    /// Parses a name of the form `<ip>||<instance>||<version>||<started>||<random>`. Missing parts become `None`.
    pub(crate) fn new(node: String, data: &[u8]) -> Self {
        let name = RegistrationName::parse(&node);
        let part = |text: String| Some(text.trim().to_owned()).filter(|text| !text.is_empty());
        Self {
            ip: part(name.ip),
            instance: part(name.instance),
            version: part(name.version),
            started: part(name.started_at),
            proto: RegistrationData::parse(data).map(|data| data.proto),
            data: serde_json::from_slice(data).ok(),
            node,
        }
    }

    /// Returns `false` if this registration is for another of its group's topics. A subscription to several topics
    /// registers once for each.
    pub fn is_for_topic(&self, topic: &TopicName) -> bool {
        self.data.as_ref().and_then(|data| data.get("topic")).is_none_or(|own| own == topic.as_str())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_is_split_into_its_parts() {
        let client = LiveClient::new("10.0.0.1||pod-1||2.1.0||2024-05-01T10:00:00||4711".to_owned(), b"");
        assert_eq!(client.ip.as_deref(), Some("10.0.0.1"));
        assert_eq!(client.instance.as_deref(), Some("pod-1"));
        assert_eq!(client.version.as_deref(), Some("2.1.0"));
        assert_eq!(client.started.as_deref(), Some("2024-05-01T10:00:00"));
        assert_eq!((client.proto, client.data), (None, None));
    }

    #[test]
    fn missing_name_parts_are_none() {
        let client = LiveClient::new("10.0.0.1||||x".to_owned(), br#"{"proto":1,"role":"member"}"#);
        assert_eq!((client.instance, client.version.as_deref(), client.started), (None, Some("x"), None));
        assert_eq!(client.proto, Some(1));
        assert_eq!(client.data, Some(serde_json::json!({ "proto": 1, "role": "member" })));
    }
}
