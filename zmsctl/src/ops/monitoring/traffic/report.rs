//! Parses the statistics messages of ZMS clients in any language.

use serde_json::Value;

use super::ClientStats;

/// One client's statistics for a topic or group.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct Report {
    /// The topic or the group.
    pub(super) name: String,
    pub(super) client: ClientKey,
    /// The timestamp of a Java client's report, in milliseconds. Other reports have 0.
    pub(super) java_time: u64,
    pub(super) stats: ClientStats,
}

/// Identifies a client by IP address, instance name and client header. Java clients send no header.
pub(super) type ClientKey = (String, String, Vec<u8>);

impl Report {
    /// Parses a message with its client header. Returns `None` if it is not a report.
    pub(super) fn parse(payload: &[u8], client_header: &[u8]) -> Option<Self> {
        let message: Value = serde_json::from_slice(payload).ok()?;
        let info = message.get("clientInfo")?;
        let text = |key: &str| info.get(key).and_then(Value::as_str).unwrap_or_default().to_owned();
        let name = Some(text("clientName")).filter(|name| !name.is_empty())?;
        let rate = |kinds: [&str; 2]| number(&message, "meters", &kinds, "min1Rate");
        let time = |field| number(&message, "timers", &["sendCostRate", "userCostTimeMs"], field);
        // ZMS's Java client marks no meter for Kafka consumers and one-way sends, so its zeros are not measurements.
        let mut meters = message["meters"].as_array().into_iter().flatten();
        let is_metered = !client_header.is_empty()
            || meters
                .any(|meter| ["count", "min1Rate"].iter().any(|field| meter[field].as_f64() > Some(0.0)));
        let java_time = message["timestamp"].as_u64().filter(|_| client_header.is_empty()).unwrap_or(0);
        let stats = ClientStats {
            instances: is_metered.into(),
            rate: rate(["messageSuccessRate", "consumeSuccessRate"]),
            failures: rate(["messageFailureRate", "consumeFailureRate"]),
            median_ms: time("median"),
            p99_ms: time("percent99"),
            max_ms: time("max"),
        };
        Some(Self { name, client: (text("ip"), text("zmsName"), client_header.to_vec()), java_time, stats })
    }
}

/// Returns a field of the first meter or timer with one of these types, or 0.
fn number(message: &Value, list: &str, types: &[&str], field: &str) -> f64 {
    let entries = message.get(list).and_then(Value::as_array).map_or(&[][..], Vec::as_slice);
    let has_type = |entry: &&Value| {
        entry.get("type").and_then(Value::as_str).is_some_and(|found| types.contains(&found))
    };
    let found = entries.iter().find(has_type).and_then(|entry| entry.get(field)).and_then(Value::as_f64);
    found.filter(|number| number.is_finite() && *number > 0.0).unwrap_or(0.0)
}

#[cfg(test)]
mod tests {
    use super::*;

    const FROM_JAVA: &str = r#"{"clientInfo":{"clientName":"billing","zmsName":"pod-1","ip":"10.0.0.1"},"timestamp":1700000000000,
        "meters":[{"type":"consumeFailureRate","count":3,"mean":0.1,"min1Rate":0.5,"min5Rate":0.4,"min15Rate":0.3},
                  {"type":"consumeSuccessRate","count":900,"mean":11.0,"min1Rate":12.5,"min5Rate":12.0,"min15Rate":11.0}],
        "timers":[{"type":"userCostTimeMs","min":1,"max":80,"mean":5.0,"stddev":1.0,"median":4.0,"percent75":5.0,
                   "percent90":6.0,"percent95":7.0,"percent98":8.0,"percent99":9.5,"percent999":70.0}]}"#;

    #[test]
    fn parses_a_consumer_report() {
        let report = Report::parse(FROM_JAVA.as_bytes(), b"").unwrap();
        assert_eq!((report.name.as_str(), report.client.1.as_str()), ("billing", "pod-1"));
        let stats = report.stats;
        assert_eq!((stats.rate, stats.failures), (12.5, 0.5));
        assert_eq!((stats.median_ms, stats.p99_ms, stats.max_ms), (4.0, 9.5, 80.0));
    }

    #[test]
    fn ignores_other_messages_and_defaults_missing_fields() {
        for odd in ["", "{}", "[]", r#"{"clientInfo":{}}"#, r#"{"clientInfo":{"clientName":7}}"#] {
            assert_eq!(Report::parse(odd.as_bytes(), b""), None, "{odd}");
        }
        let bare =
            r#"{"clientInfo":{"clientName":"t"},"meters":[{"type":"messageSuccessRate","min1Rate":-1}]}"#;
        let nothing = ClientStats { instances: 1, ..ClientStats::default() };
        assert_eq!(Report::parse(bare.as_bytes(), b"7").unwrap().stats, nothing);
    }

    #[test]
    fn unmarked_java_meters_measure_nothing() {
        let report = br#"{"clientInfo":{"clientName":"billing"},"timers":[{"type":"userCostTimeMs","max":8}],
            "meters":[{"type":"consumeSuccessRate","count":0,"min1Rate":0.0}]}"#;
        assert_eq!(
            Report::parse(report, b"").unwrap().stats,
            ClientStats { max_ms: 8.0, ..ClientStats::default() }
        );
    }
}
