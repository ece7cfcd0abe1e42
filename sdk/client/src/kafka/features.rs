//! Maps the parts of librdkafka that a build lacks to this crate's cargo features.
//!
//! librdkafka's errors decide, not `cfg!`: another crate in the program may have enabled a feature of rdkafka.

use rdkafka::{ClientConfig, error::KafkaError};

/// Parts of librdkafka's errors and the features that fix them. The first match wins.
const FEATURES: [(&str, &str); 6] = [
    ("libzstd", "zstd"),
    ("libcurl", "oidc"),
    ("cyrus-sasl", "gssapi"),
    ("mechanism GSSAPI", "gssapi"),
    ("OpenSSL", "ssl"),
    ("SASL mechanism", "ssl"),
];

/// The missing feature that makes librdkafka refuse a property.
pub(super) fn needed_by(property: &str, value: &str) -> Option<&'static str> {
    missing(&ClientConfig::new().set(property, value).create_native_config().err()?)
}

/// The missing feature that caused an error.
pub(super) fn missing(error: &KafkaError) -> Option<&'static str> {
    let (KafkaError::ClientConfig(_, text, ..) | KafkaError::ClientCreation(text)) = error else {
        return None;
    };
    if !text.contains("at build time") && !text.contains("recompile librdkafka") {
        return None;
    }
    FEATURES.iter().find(|(part, _)| text.contains(part)).map(|(_, feature)| *feature)
}
