//! The ephemeral znodes by which clients register under their topic or group.
//!
//! The name has ZMS's format, so that ZMS's console lists these clients beside its own. The data is specific
//! to this SDK; ZMS's clients write none.

use std::fmt;

use jiff::{Timestamp, tz::Offset};

use crate::{
    consumer::assignor::Peer,
    metadata::{
        json_tree::{Map, Value, parse_object},
        name::fits_a_node,
    },
    migration::{Ack, AckedRanges, PROTO},
};

const SEPARATOR: &str = "||";
/// The exclusive upper bound of a name's random number.
const NUMBERS: u64 = 100_000;
/// Larger data is ignored.
pub(super) const MAX_DATA: usize = 64 * 1024;
const ACKED_RANGES: &str = "ackedRanges";

/// The name of a client's node: `<ip>||<instance>||<sdk version>||<local date-time>||<number>`.
///
/// ```
/// use zms_core::migration::registration::{RegistrationName, StartedAt};
///
/// let name = RegistrationName::new("10.1.1.1", "billing-7", "0.1.0", StartedAt::from_unix_ms(0), 123_456_789);
/// assert_eq!(name.to_string(), "10.1.1.1||billing-7||0.1.0||1970-01-01T00:00:00.000||56789");
/// assert_eq!(RegistrationName::parse(&name.to_string()), name);
/// ```
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RegistrationName {
    /// The client's address.
    pub ip: String,
    /// The client's instance name, which need not be unique.
    pub instance: String,
    /// The client's SDK version.
    pub version: String,
    /// The client's start time, as an ISO 8601 date-time in its own time zone.
    pub started_at: String,
    /// A random number that makes the name unique. `None` if a foreign name has no number there.
    pub number: Option<u32>,
}

impl RegistrationName {
    /// Creates a name, taking its number from `random`. Characters that are invalid in a path or a name become `_`.
    pub fn new(ip: &str, instance: &str, version: &str, started_at: StartedAt, random: u64) -> Self {
        Self {
            ip: clean(ip),
            instance: clean(instance),
            version: clean(version),
            started_at: started_at.to_string(),
            number: u32::try_from(random % NUMBERS).ok(),
        }
    }

    /// Returns `part` with `_` for each character that is invalid in a path or a name.
    pub fn clean(part: &str) -> String {
        clean(part)
    }

    /// Describes the client of any child name for operators, as in `billing-7 at 10.1.1.1`.
    pub fn describe(name: &str) -> String {
        let Self { ip, instance, .. } = Self::parse(name);
        if instance.is_empty() { ip } else { format!("{instance} at {ip}") }
    }

    /// Parses any child name. Missing parts are empty, and surplus parts are attributed to the instance.
    pub fn parse(name: &str) -> Self {
        let parts: Vec<&str> = name.split(SEPARATOR).collect();
        let part = |at: usize| parts.get(at).copied().unwrap_or_default();
        let tail = parts.len().max(5) - 3;
        let instance = parts.get(1..tail.min(parts.len())).unwrap_or_default().join(SEPARATOR);
        Self {
            ip: part(0).to_owned(),
            instance,
            version: part(tail).to_owned(),
            started_at: part(tail + 1).to_owned(),
            number: part(tail + 2).parse().ok(),
        }
    }
}

impl fmt::Display for RegistrationName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for part in [&self.ip, &self.instance, &self.version, &self.started_at] {
            write!(f, "{part}{SEPARATOR}")?;
        }
        self.number.map_or(Ok(()), |number| write!(f, "{number}"))
    }
}

fn clean(part: &str) -> String {
    let is_bad = |c: char| !fits_a_node(c) || c == '|' || c.is_whitespace();
    part.chars().map(|c| if is_bad(c) { '_' } else { c }).collect()
}

/// The start time in a [`RegistrationName`], formatted as `2026-01-31T23:59:59.999`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct StartedAt {
    ms: i64,
}

impl StartedAt {
    /// Creates a time from milliseconds since the Unix epoch. Names show local time, so add the zone's offset
    /// if it is known.
    pub fn from_unix_ms(ms: i64) -> Self {
        Self { ms }
    }
}

impl fmt::Display for StartedAt {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let bound = if self.ms < 0 { Timestamp::MIN } else { Timestamp::MAX };
        let time = Timestamp::from_millisecond(self.ms).unwrap_or(bound);
        write!(f, "{:.3}", Offset::UTC.to_datetime(time))
    }
}

/// The JSON data of an SDK client's registration.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct RegistrationData {
    /// The client's migration protocol version.
    pub proto: u32,
    /// The client's role.
    pub role: Role,
    /// The consumer receives every record and keeps its own offsets, even if the group's entry is not `broadcast`.
    pub broadcast: bool,
    /// The client's acknowledgement.
    pub ack: Option<Ack>,
    /// For each source partition, the offset after the producer's last acknowledged record, or 0. Accompanies
    /// `ack`, and covers records sent with `acks=1` that consumers cannot see yet.
    pub max_acked: Vec<i64>,
    /// The producer's delivery timeout in milliseconds, or 0 if unknown.
    pub delivery_timeout_ms: u64,
    /// The age in milliseconds of the oldest send in flight when the znode was written, or 0.
    pub oldest_in_flight_ms: u64,
}

/// The role of a registered client.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Role {
    /// A producer.
    Producer,
    /// A consumer in the group.
    Member,
    /// A role that this version does not know.
    Other,
}

impl RegistrationData {
    /// Creates the data of a client of this release that has acknowledged nothing.
    pub fn new(role: Role) -> Self {
        Self {
            proto: PROTO,
            role,
            broadcast: false,
            ack: None,
            max_acked: Vec::new(),
            delivery_timeout_ms: 0,
            oldest_in_flight_ms: 0,
        }
    }

    /// Encodes the znode's data, omitting empty fields.
    ///
    /// ```
    /// use zms_core::migration::registration::{RegistrationData, Role};
    ///
    /// let data = RegistrationData::new(Role::Producer);
    /// assert_eq!(data.to_json(), r#"{"proto":5,"role":"producer"}"#);
    /// assert_eq!(RegistrationData::parse(data.to_json().as_bytes()), Some(data));
    /// assert_eq!(RegistrationData::parse(b""), None);
    /// ```
    pub fn to_json(&self) -> String {
        Value::Object(self.fields()).to_string()
    }

    /// Like [`to_json`](Self::to_json), with a paused producer's `ranges` unless they make the data too large to be read.
    pub fn to_json_with(&self, ranges: &AckedRanges) -> String {
        let mut fields = self.fields();
        if !ranges.is_empty() {
            fields.insert(ACKED_RANGES.to_owned(), ranges.to_value());
        }
        let json = Value::Object(fields).to_string();
        if json.len() > MAX_DATA { self.to_json() } else { json }
    }

    fn fields(&self) -> Map {
        let role = match self.role {
            Role::Producer => "producer",
            Role::Member => "member",
            Role::Other => "other",
        };
        let mut fields = Map::new();
        let mut put = |name: &str, value: Value| fields.insert(name.to_owned(), value);
        put("proto", self.proto.into());
        put("role", role.into());
        if self.broadcast {
            put("broadcast", true.into());
        }
        if let Some(ack) = &self.ack {
            put("ack", ack.to_value());
        }
        if !self.max_acked.is_empty() {
            put("maxAcked", self.max_acked.clone().into());
        }
        if self.delivery_timeout_ms > 0 {
            put("deliveryTimeoutMs", self.delivery_timeout_ms.into());
        }
        if self.oldest_in_flight_ms > 0 {
            put("oldestInflightMs", self.oldest_in_flight_ms.into());
        }
        fields
    }

    /// Parses a znode's data, ignoring unknown fields. Returns `None` if it is empty or invalid, which
    /// indicates a client of another SDK. An acknowledgement is dropped if it or its offsets are unreadable.
    pub fn parse(data: &[u8]) -> Option<Self> {
        if data.len() > MAX_DATA {
            return None;
        }
        let fields = parse_object(data).ok()?;
        let proto = fields.get("proto")?.as_u64()?;
        let role = match fields.get("role")?.as_str()? {
            "producer" => Role::Producer,
            "member" => Role::Member,
            _ => Role::Other,
        };
        let max_acked = match fields.get("maxAcked") {
            None => Some(Vec::new()),
            Some(offsets) => offsets.as_array().and_then(|all| all.iter().map(Value::as_i64).collect()),
        };
        let number = |field: &str| fields.get(field).and_then(Value::as_u64).unwrap_or_default();
        Some(Self {
            proto: u32::try_from(proto).ok()?,
            role,
            broadcast: fields.get("broadcast").and_then(Value::as_bool).unwrap_or_default(),
            ack: fields.get("ack").filter(|_| max_acked.is_some()).and_then(Ack::from_value),
            max_acked: max_acked.unwrap_or_default(),
            delivery_timeout_ms: number("deliveryTimeoutMs"),
            oldest_in_flight_ms: number("oldestInflightMs"),
        })
    }

    /// Returns whether the client is older than release 0.1.5. Only a failover goes ahead beside such a
    /// client.
    pub fn is_outdated(&self) -> bool {
        self.proto < PROTO
    }

    /// Returns `true` if a send of this age makes it likely that a pause would exceed the hold limit.
    pub fn is_slow(oldest_in_flight_ms: u64, hold_limit_ms: u64) -> bool {
        oldest_in_flight_ms > hold_limit_ms / 2
    }
}

/// Returns the ranges in a producer's registration data. They are empty if they are missing or invalid.
pub fn parse_acked_ranges(registration: &[u8]) -> AckedRanges {
    let fields =
        Some(registration).filter(|data| data.len() <= MAX_DATA).and_then(|data| parse_object(data).ok());
    fields.and_then(|fields| AckedRanges::from_value(fields.get(ACKED_RANGES)?)).unwrap_or_default()
}

/// Classifies a consumer by its registration data. Returns `None` for a consumer that does not join the group.
pub fn classify_consumer(registration: &[u8]) -> Option<Peer> {
    match RegistrationData::parse(registration) {
        None => Some(Peer::RangeOnly),
        Some(data) if data.broadcast => None,
        Some(_) => Some(Peer::Negotiating),
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::migration::{AckPhase, Round};

    #[test]
    fn formats_calendar_dates() {
        for (ms, expected) in [
            (0, "1970-01-01T00:00:00.000"),
            (-1, "1969-12-31T23:59:59.999"),
            (951_782_400_000, "2000-02-29T00:00:00.000"),
            (1_709_164_800_123, "2024-02-29T00:00:00.123"),
            (1_709_251_200_000, "2024-03-01T00:00:00.000"),
            (1_767_225_599_999, "2025-12-31T23:59:59.999"),
            (4_107_542_400_000, "2100-03-01T00:00:00.000"),
        ] {
            assert_eq!(StartedAt::from_unix_ms(ms).to_string(), expected);
        }
    }

    #[test]
    fn parses_names_of_java_clients() {
        let name = RegistrationName::parse("10.1.1.1||billing||1.1.2||2021-03-04T05:06:07.890||42");
        assert_eq!(name.ip, "10.1.1.1");
        assert_eq!(name.instance, "billing");
        assert_eq!(name.version, "1.1.2");
        assert_eq!(name.started_at, "2021-03-04T05:06:07.890");
        assert_eq!(name.number, Some(42));
    }

    #[test]
    fn parses_incomplete_and_foreign_names() {
        let name = RegistrationName::parse("10.1.1.1||billing||1.1.2");
        assert_eq!((&name.ip[..], &name.instance[..], &name.version[..]), ("10.1.1.1", "billing", "1.1.2"));
        assert_eq!((&name.started_at[..], name.number), ("", None));

        let name = RegistrationName::parse("10.1.1.1||a||b||1||t||7");
        assert_eq!((&name.instance[..], &name.version[..], name.number), ("a||b", "1", Some(7)));

        assert_eq!(RegistrationName::parse("lock-0000").ip, "lock-0000");
        assert_eq!(RegistrationName::parse("").ip, "");
        assert_eq!(RegistrationName::parse("a||b||c||d||x").number, None);
    }

    #[test]
    fn accepts_data_of_later_versions_and_rejects_invalid_data() {
        let parse = |text: &str| RegistrationData::parse(text.as_bytes());
        let later = r#"{"role":"member","ack":{"id":"x","round":3,"phase":"warp"},"proto":2}"#;
        let expected = RegistrationData { proto: 2, ..RegistrationData::new(Role::Member) };
        assert_eq!(parse(later), Some(expected));
        let other = r#"{"proto":1,"role":"mirror"}"#;
        let expected = RegistrationData { proto: 1, ..RegistrationData::new(Role::Other) };
        assert_eq!(parse(other), Some(expected));
        let odd =
            r#"{"proto":1,"role":"producer","ack":{"id":"x","round":3,"phase":"fence"},"maxAcked":[1,"?"]}"#;
        assert_eq!(parse(odd).unwrap().ack, None, "offsets that cannot be read may hide a message");
        for nonsense in
            ["", "{}", "[]", "null", r#"{"proto":-1,"role":"member"}"#, r#"{"proto":"1"}"#, "{\"proto"]
        {
            assert_eq!(parse(nonsense), None, "{nonsense}");
        }
        let padded = format!("{}{later}", " ".repeat(MAX_DATA));
        assert_eq!(parse(&padded), None);
    }

    #[test]
    fn release_0_1_5_is_the_oldest_that_is_current() {
        let is_outdated = |proto: u32| {
            let data = format!(r#"{{"proto":{proto},"role":"producer"}}"#);
            RegistrationData::parse(data.as_bytes()).unwrap().is_outdated()
        };
        // Release 0.1.4 states version 4, and 0.1.5 states version 5.
        assert_eq!([1, 4, 5, 6].map(is_outdated), [true, true, false, false]);
    }

    #[test]
    fn the_broadcast_flag_round_trips() {
        let data = RegistrationData { broadcast: true, ..RegistrationData::new(Role::Member) };
        assert_eq!(data.to_json(), r#"{"proto":5,"role":"member","broadcast":true}"#);
        assert_eq!(RegistrationData::parse(data.to_json().as_bytes()), Some(data));
        let odd = br#"{"proto":5,"role":"member","broadcast":"?"}"#;
        assert_eq!(RegistrationData::parse(odd), Some(RegistrationData::new(Role::Member)));
    }

    #[test]
    fn an_acknowledgement_round_trips() {
        let round = Round { id: "m7".to_owned(), round: 3 };
        let data = RegistrationData {
            proto: 1,
            ack: Some(Ack { round, phase: AckPhase::Fence }),
            max_acked: vec![0, 17],
            delivery_timeout_ms: 30_000,
            oldest_in_flight_ms: 12,
            ..RegistrationData::new(Role::Producer)
        };
        let text = concat!(
            r#"{"proto":1,"role":"producer","ack":{"id":"m7","round":3,"phase":"fence"},"maxAcked":[0,17],"#,
            r#""deliveryTimeoutMs":30000,"oldestInflightMs":12}"#
        );
        assert_eq!(data.to_json(), text);
        assert_eq!(RegistrationData::parse(text.as_bytes()), Some(data));
    }

    #[test]
    fn registrations_identify_the_client() {
        assert_eq!(classify_consumer(b""), Some(Peer::RangeOnly));
        assert_eq!(classify_consumer(br#"{"proto":5,"role":"member"}"#), Some(Peer::Negotiating));
        assert_eq!(classify_consumer(br#"{"proto":1,"role":"member","broadcast":true}"#), None);
    }

    proptest! {
        #[test]
        fn a_name_is_one_path_segment_and_round_trips(
            ip in any::<String>(), instance in any::<String>(), ms in -1i64 << 40..1 << 45, random in any::<u64>(),
        ) {
            let name = RegistrationName::new(&ip, &instance, "0.1.0", StartedAt::from_unix_ms(ms), random);
            let text = name.to_string();
            prop_assert!(!text.contains('/') && !text.chars().any(char::is_control));
            prop_assert!(text.chars().all(|char| char.len_utf16() == 1));
            prop_assert!(name.number.is_some_and(|number| number < 100_000));
            prop_assert_eq!(RegistrationName::parse(&text), name);
        }

        #[test]
        fn parsing_arbitrary_input_never_panics(
            name in any::<String>(), parts in "(a|[|]|[|][|]){0,12}", data in any::<Vec<u8>>(),
        ) {
            RegistrationName::parse(&name);
            RegistrationName::parse(&parts);
            let _ = RegistrationData::parse(&data);
        }
    }
}
