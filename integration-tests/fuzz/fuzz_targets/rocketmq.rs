//! Decodes the input as a frame from a `RocketMQ` server, and its body as JSON and as pulled records.
#![no_main]

#[allow(dead_code, reason = "only the decoders are tested")]
#[path = "../../../sdk/client/src/rocketmq/protocol/mod.rs"]
mod protocol;

use bytes::Bytes;
use libfuzzer_sys::fuzz_target;
use protocol::{
    frame::Frame,
    json,
    properties::Attributes,
    record::{MAX_INFLATED, StoredRecord},
};
use serde_json::Value;
use zms_fuzz::assert_one_line;

fuzz_target!(|data: &[u8]| {
    check_properties(data);
    let frame = match Frame::decode(&Bytes::copy_from_slice(data)) {
        Ok(frame) => frame,
        Err(error) => return assert_one_line(&error.0, 256),
    };
    assert!(frame.summary().len() <= 2048);
    let parsed = json::parse::<Value>(&frame.body);
    if let Ok(valid) = serde_json::from_slice::<Value>(&frame.body) {
        assert_eq!(parsed, Ok(valid), "valid JSON is unchanged");
    }
    let mut rest = &frame.body[..];
    while let Ok((record, after)) = StoredRecord::parse(rest) {
        assert!(after.len() < rest.len() && record.offset >= 0);
        assert!(record.body(MAX_INFLATED).map_or(0, |body| body.len()) <= MAX_INFLATED);
        check_properties(record.properties);
        rest = after;
    }
});

/// A consumer can forward whatever it has received without changing it.
fn check_properties(properties: &[u8]) {
    let (decoded, mut encoded) = (Attributes::decode(properties), String::new());
    decoded.encode(&mut encoded);
    assert_eq!(Attributes::decode(encoded.as_bytes()), decoded);
}
