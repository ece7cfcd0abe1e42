//! One statistics message, as ZMS's clients in any language send it.

use serde_json::Value;

use super::Figures;

/// What one client tells of a topic that it sends to, or of a group that it is in.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct Report {
    /// The topic or the group.
    pub(super) of: String,
    /// Which client it is.
    pub(super) client: Client,
    /// The timestamp of a Java client's report, in milliseconds. Other reports have 0.
    pub(super) java_time: u64,
    pub(super) figures: Figures,
}

/// Address and name of an instance, and what tells it apart from others that have the same; clients in Java have none.
pub(super) type Client = (String, String, Vec<u8>);

impl Report {
    /// Reads a message with its header `mark`; `None` for anything else, which anybody may have sent there.
    pub(super) fn read(payload: &[u8], mark: &[u8]) -> Option<Self> {
        let message: Value = serde_json::from_slice(payload).ok()?;
        let info = message.get("clientInfo")?;
        let text = |name: &str| info.get(name).and_then(Value::as_str).unwrap_or_default().to_owned();
        let of = Some(text("clientName")).filter(|name| !name.is_empty())?;
        let rate = |kinds: [&str; 2]| number(&message, "meters", &kinds, "min1Rate");
        let time = |field| number(&message, "timers", &["sendCostRate", "userCostTimeMs"], field);
        // ZMS's Java client marks no meter for Kafka consumers and one-way sends, so its zeros are not measurements.
        let mut meters = message["meters"].as_array().into_iter().flatten();
        let is_metered = !mark.is_empty()
            || meters
                .any(|meter| ["count", "min1Rate"].iter().any(|field| meter[field].as_f64() > Some(0.0)));
        let java_time = message["timestamp"].as_u64().filter(|_| mark.is_empty()).unwrap_or(0);
        let figures = Figures {
            instances: is_metered.into(),
            rate: rate(["messageSuccessRate", "consumeSuccessRate"]),
            failures: rate(["messageFailureRate", "consumeFailureRate"]),
            median_ms: time("median"),
            p99_ms: time("percent99"),
            max_ms: time("max"),
        };
        Some(Self { of, client: (text("ip"), text("zmsName"), mark.to_vec()), java_time, figures })
    }
}

/// A field of the meter or timer of one of these types; 0 where there is none.
fn number(message: &Value, list: &str, types: &[&str], field: &str) -> f64 {
    let entries = message.get(list).and_then(Value::as_array).map_or(&[][..], Vec::as_slice);
    let is_meant = |entry: &&Value| {
        entry.get("type").and_then(Value::as_str).is_some_and(|found| types.contains(&found))
    };
    let found = entries.iter().find(is_meant).and_then(|entry| entry.get(field)).and_then(Value::as_f64);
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
    fn a_consumers_report_is_read() {
        let report = Report::read(FROM_JAVA.as_bytes(), b"").unwrap();
        assert_eq!((report.of.as_str(), report.client.1.as_str()), ("billing", "pod-1"));
        let figures = report.figures;
        assert_eq!((figures.rate, figures.failures), (12.5, 0.5));
        assert_eq!((figures.median_ms, figures.p99_ms, figures.max_ms), (4.0, 9.5, 80.0));
    }

    #[test]
    fn anything_else_is_none_and_what_is_missing_is_nothing() {
        for odd in ["", "{}", "[]", r#"{"clientInfo":{}}"#, r#"{"clientInfo":{"clientName":7}}"#] {
            assert_eq!(Report::read(odd.as_bytes(), b""), None, "{odd}");
        }
        let bare =
            r#"{"clientInfo":{"clientName":"t"},"meters":[{"type":"messageSuccessRate","min1Rate":-1}]}"#;
        let nothing = Figures { instances: 1, ..Figures::default() };
        assert_eq!(Report::read(bare.as_bytes(), b"7").unwrap().figures, nothing);
    }

    #[test]
    fn unmarked_java_meters_measure_nothing() {
        let report = br#"{"clientInfo":{"clientName":"billing"},"timers":[{"type":"userCostTimeMs","max":8}],
            "meters":[{"type":"consumeSuccessRate","count":0,"min1Rate":0.0}]}"#;
        assert_eq!(Report::read(report, b"").unwrap().figures, Figures { max_ms: 8.0, ..Figures::default() });
    }
}
