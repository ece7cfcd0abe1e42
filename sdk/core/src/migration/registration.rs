//! Names and data of the znodes by which live clients are seen, in ZMS's form.
//!
//! A client registers as an ephemeral child of its topic or group. The name is ZMS's, so that its console lists ours
//! beside its own; the data is ours, and ZMS's clients have none.

use std::fmt;

use crate::{
    metadata::json_tree::{Map, Value, parse_object},
    migration::{Ack, PROTO},
};

/// Between the parts of a name.
const SEPARATOR: &str = "||";
/// Random numbers of names are below this.
const NUMBERS: u64 = 100_000;
/// Data above this is not read: what a client says about itself is small.
const MAX_DATA: usize = 64 * 1024;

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
    /// What the client calls itself; not unique.
    pub instance: String,
    /// The version of its SDK.
    pub version: String,
    /// When it started, as it wrote it: an ISO date-time of its own clock and zone.
    pub started_at: String,
    /// Tells clients with equal parts before it apart; none in a foreign name that has no number there.
    pub number: Option<u32>,
}

impl RegistrationName {
    /// The name of a client that starts at `started_at`, with any random number as `random`. Characters that a path or
    /// the form of the name cannot hold become `_`.
    pub fn new(ip: &str, instance: &str, version: &str, started_at: StartedAt, random: u64) -> Self {
        Self {
            ip: clean(ip),
            instance: clean(instance),
            version: clean(version),
            started_at: started_at.to_string(),
            number: u32::try_from(random % NUMBERS).ok(),
        }
    }

    /// Reads any child's name. Parts that are missing are empty; of too many, those in the middle belong to the
    /// instance.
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
    // `ZooKeeper` refuses surrogates, and with them every character beyond U+FFFF.
    let is_bad = |c: char| {
        matches!(c, '/' | '|' | '\u{e000}'..='\u{f8ff}' | '\u{fff0}'..) || c.is_control() || c.is_whitespace()
    };
    part.chars().map(|c| if is_bad(c) { '_' } else { c }).collect()
}

/// A date-time for a name; shown as `2026-01-31T23:59:59.999`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct StartedAt {
    ms: i64,
}

impl StartedAt {
    /// A moment in milliseconds since the Unix epoch. A name shows local time: add the zone's offset where it is known.
    pub fn from_unix_ms(ms: i64) -> Self {
        Self { ms }
    }
}

impl fmt::Display for StartedAt {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        const DAY: i64 = 24 * 60 * 60 * 1000;
        let (year, month, day) = civil(self.ms.div_euclid(DAY));
        let ms = self.ms.rem_euclid(DAY);
        let (seconds, millis) = (ms / 1000, ms % 1000);
        let (hours, minutes, seconds) = (seconds / 3600, seconds / 60 % 60, seconds % 60);
        write!(f, "{year:04}-{month:02}-{day:02}T{hours:02}:{minutes:02}:{seconds:02}.{millis:03}")
    }
}

/// Year, month and day of a day since 1970-01-01. Years are counted from March, so that the leap day is the last of its
/// year, in cycles of 400 years.
fn civil(day: i64) -> (i64, i64, i64) {
    let day = day + 719_468; // since 0000-03-01
    let (cycle, of_cycle) = (day.div_euclid(146_097), day.rem_euclid(146_097));
    let year_of_cycle = (of_cycle - of_cycle / 1460 + of_cycle / 36_524 - of_cycle / 146_096) / 365;
    let of_year = of_cycle - (365 * year_of_cycle + year_of_cycle / 4 - year_of_cycle / 100);
    let from_march = (5 * of_year + 2) / 153;
    let month = if from_march < 10 { from_march + 3 } else { from_march - 9 };
    let year = cycle * 400 + year_of_cycle + i64::from(month <= 2);
    (year, month, of_year - (153 * from_march + 2) / 5 + 1)
}

/// What a client's node says about it: JSON, for clients of this SDK only.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct RegistrationData {
    /// The protocol of moves that the client speaks; 0: none, it only follows.
    pub proto: u32,
    /// What it does with the topic.
    pub role: Role,
    /// Of a member: it handles every message by itself and keeps positions of its own, also when the group's entry does
    /// not say `broadcast`.
    pub broadcast: bool,
    /// What it acknowledges of a move.
    pub ack: Option<Ack>,
    /// With a producer's acknowledgement: for each partition of the source the offset after the highest one that was
    /// acknowledged to it; 0: none. Covers what is acknowledged and not yet visible to readers (`acks=1`).
    pub max_acked: Vec<i64>,
    /// How long a send of the client takes at most, in milliseconds; 0: not stated.
    pub delivery_timeout_ms: u64,
    /// The age of the client's oldest send in flight, in milliseconds, when the node was written; 0: none.
    pub oldest_in_flight_ms: u64,
}

/// What a registered client does.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Role {
    /// It sends.
    Producer,
    /// It is a member of the group.
    Member,
    /// Something that this version does not know.
    Other,
}

impl RegistrationData {
    /// That of a client which only follows moves, and acknowledges nothing.
    pub fn new(role: Role) -> Self {
        Self {
            proto: 0,
            role,
            broadcast: false,
            ack: None,
            max_acked: Vec::new(),
            delivery_timeout_ms: 0,
            oldest_in_flight_ms: 0,
        }
    }

    /// The node's data. What there is nothing to say of is left out.
    ///
    /// ```
    /// use zms_core::migration::registration::{RegistrationData, Role};
    ///
    /// let data = RegistrationData::new(Role::Producer);
    /// assert_eq!(data.to_json(), r#"{"proto":0,"role":"producer"}"#);
    /// assert_eq!(RegistrationData::parse(data.to_json().as_bytes()), Some(data));
    /// assert_eq!(RegistrationData::parse(b""), None);
    /// ```
    pub fn to_json(&self) -> String {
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
        Value::Object(fields).to_string()
    }

    /// Reads a node's data; unknown fields are ignored. `None` for a client that is not of this SDK: it has no data, or
    /// data that makes no sense. An acknowledgement that this version cannot read, also because the offsets beside it
    /// make no sense, counts as none.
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

    /// Whether the client takes part in moves: it acknowledges.
    pub fn takes_part(&self) -> bool {
        self.proto >= PROTO
    }

    /// Whether a send in flight for so long means that a fence with this limit would likely end without a flip.
    pub fn is_slow(oldest_in_flight_ms: u64, hold_limit_ms: u64) -> bool {
        oldest_in_flight_ms > hold_limit_ms / 2
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::migration::{AckPhase, Round};

    #[test]
    fn date_times_are_those_of_the_calendar() {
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
    fn names_of_zms_are_read() {
        let name = RegistrationName::parse("10.1.1.1||billing||1.1.2||2021-03-04T05:06:07.890||42");
        assert_eq!(name.ip, "10.1.1.1");
        assert_eq!(name.instance, "billing");
        assert_eq!(name.version, "1.1.2");
        assert_eq!(name.started_at, "2021-03-04T05:06:07.890");
        assert_eq!(name.number, Some(42));
    }

    #[test]
    fn foreign_names_are_read_as_far_as_they_go() {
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
    fn data_of_later_versions_is_understood_and_nonsense_is_not() {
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
    fn a_member_says_that_it_handles_every_message() {
        let data = RegistrationData { broadcast: true, ..RegistrationData::new(Role::Member) };
        assert_eq!(data.to_json(), r#"{"proto":0,"role":"member","broadcast":true}"#);
        assert_eq!(RegistrationData::parse(data.to_json().as_bytes()), Some(data));
        let odd = br#"{"proto":0,"role":"member","broadcast":"?"}"#;
        assert_eq!(RegistrationData::parse(odd), Some(RegistrationData::new(Role::Member)));
    }

    #[test]
    fn what_a_client_acknowledges_is_read_as_it_was_written() {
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

    proptest! {
        #[test]
        fn a_name_is_one_path_segment_and_reads_as_it_was_made(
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
        fn any_name_and_any_data_is_read_without_a_panic(
            name in any::<String>(), parts in "(a|[|]|[|][|]){0,12}", data in any::<Vec<u8>>(),
        ) {
            RegistrationName::parse(&name);
            RegistrationName::parse(&parts);
            let _ = RegistrationData::parse(&data);
        }
    }
}
