//! Parses the input as each znode of a migration, and encodes it again.
#![no_main]

use std::{fmt::Debug, ops::Deref};

use libfuzzer_sys::{fuzz_mutator, fuzz_target};
use serde_json::{Map, Value};
use zms_core::{
    metadata::MetaError,
    migration::{
        CutoverOffsets, GroupRecord, History, Phase, Record,
        failover::ProducerReport,
        registration::{RegistrationData, RegistrationName, parse_acked_ranges},
    },
};
use zms_fuzz::assert_one_line;

const PATH: &str = "/zms/migration/orders";
const RECORD_FIELDS: &str = "schema id phase mode round from to fromKafkaId toKafkaId topicVersion tail closed \
    wasClosed legacy holdLimitMs coordinator startedAt touched history";
const OFFSETS_FIELDS: &str = "schema id drainTo finalTo baseStart";
const GROUP_FIELDS: &str = "schema id kind startAt fromAt state";

fuzz_mutator!(|data: &mut [u8], size: usize, max: usize, seed: u32| {
    zms_fuzz::mutate(data, size, max, seed)
});

fuzz_target!(|data: &[u8]| {
    // A record of an unknown phase or schema is never written.
    let is_known = |record: &Record| !matches!(record.phase, Phase::Unknown(_));
    let record = |path: &str, data: &[u8]| Ok(Record::parse(path, data)?.filter(is_known));
    if let Some(encoded) = round_trip(data, record, Record::encode) {
        check_unknown_fields(data, &encoded, RECORD_FIELDS);
    }
    if let Some(encoded) = round_trip(data, CutoverOffsets::parse, CutoverOffsets::encode) {
        check_unknown_fields(data, &encoded, OFFSETS_FIELDS);
    }
    if let Some(encoded) = round_trip(data, GroupRecord::parse, GroupRecord::encode) {
        check_unknown_fields(data, &encoded, GROUP_FIELDS);
    }
    round_trip(data, History::parse, History::encode);
    check_registration(data);
});

/// Returns the encoded value, or `None` if the data is blank or invalid.
fn round_trip<T: Debug + PartialEq, B: Deref<Target = [u8]>>(
    data: &[u8],
    parse: impl Fn(&str, &[u8]) -> Result<Option<T>, MetaError>,
    encode: impl Fn(&T) -> B,
) -> Option<B> {
    let value = parse(PATH, data).inspect_err(|error| assert_one_line(error, 1024)).ok()??;
    let encoded = encode(&value);
    assert!(encoded.len() <= 2 * data.len() + 256, "{} bytes became {}", data.len(), encoded.len());
    assert_eq!(parse(PATH, &encoded), Ok(Some(value)));
    Some(encoded)
}

/// Compares by `serde_json`'s tree, which is independent of the codecs' own.
fn check_unknown_fields(data: &[u8], encoded: &[u8], known: &str) {
    let unknown = |data| {
        let mut fields: Map<String, Value> = serde_json::from_slice(data).ok()?;
        fields.retain(|name, _| known.split_whitespace().all(|known| known != name));
        Some(fields)
    };
    // `serde_json` refuses some data that the codecs accept, such as the number 1e999.
    if let Some(before) = unknown(data) {
        assert_eq!(unknown(encoded), Some(before));
    }
}

fn check_registration(data: &[u8]) {
    if let Some(registration) = RegistrationData::parse(data) {
        let ranges = parse_acked_ranges(data);
        let encoded = registration.to_json_with(&ranges);
        assert!(encoded.len() <= data.len() + 64, "{} bytes became {}", data.len(), encoded.len());
        assert_eq!(RegistrationData::parse(encoded.as_bytes()), Some(registration));
        assert_eq!(parse_acked_ranges(encoded.as_bytes()), ranges);
        if let Some(report) = ProducerReport::parse(data) {
            let reported = report.added_to(encoded.as_bytes()).expect("the report fits");
            assert_eq!(ProducerReport::parse(reported.as_bytes()), Some(report));
            assert_eq!(RegistrationData::parse(reported.as_bytes()), RegistrationData::parse(data));
        }
    }
    if let Ok(text) = str::from_utf8(data) {
        let name = RegistrationName::parse(text);
        assert!(text.starts_with(&name.ip) && text.contains(&name.instance));
    }
}
