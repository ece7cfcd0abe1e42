//! Builds the JSON statistics reports.

use std::time::Duration;

use super::meter::Meter;
use crate::{
    metadata::json_tree::{Value, object},
    stats::histogram::HistogramSnapshot,
};

/// The identity of the reporting process.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Reporter {
    /// The instance name.
    pub instance: String,
    /// The IP address.
    pub ip: String,
}

/// The subject, source and time of a report.
#[derive(Debug, Clone, Copy)]
pub struct ReportHeader<'a> {
    /// The topic, or the consumer group.
    pub client: &'a str,
    /// The reporting process.
    pub reporter: &'a Reporter,
    /// The time of the report, in milliseconds since the Unix epoch.
    pub at_ms: u64,
}

/// The cumulative counts of a client.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Totals {
    /// Messages sent or handled successfully.
    pub succeeded: u64,
    /// Failed sends, or failed handler attempts.
    pub failed: u64,
    /// The durations of sends or handler calls, in microseconds.
    pub times: HistogramSnapshot,
}

/// The cumulative counts of a producer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ProducerTotals {
    /// The counts that producers and consumers have in common.
    pub totals: Totals,
    /// Sends by [`Scale::Time`](super::Scale::Time).
    pub latencies: [u64; 8],
    /// Payloads by [`Scale::Size`](super::Scale::Size).
    pub sizes: [u64; 8],
}

/// Builds the successive reports of one client. All times are measured from an arbitrary fixed origin.
#[derive(Debug, Clone)]
pub struct ReportBuilder {
    succeeded: Meter,
    failed: Meter,
    /// The values at the last report.
    times: Option<HistogramSnapshot>,
    latencies: [u64; 8],
    sizes: [u64; 8],
}

impl ReportBuilder {
    /// Creates a builder for a client that started at `began`.
    pub fn new(began: Duration) -> Self {
        let meter = Meter::new(began);
        Self { succeeded: meter.clone(), failed: meter, times: None, latencies: [0; 8], sizes: [0; 8] }
    }

    /// Returns the next report of a producer.
    pub fn producer(&mut self, now: Duration, sends: &ProducerTotals, header: ReportHeader<'_>) -> String {
        let times = self.update(now, &sends.totals);
        let latencies = distribution("distribution", &mut self.latencies, sends.latencies);
        let sizes = distribution("msgBody", &mut self.sizes, sends.sizes);
        object!({
            "clientInfo": client_info(header),
            "timestamp": header.at_ms,
            "meters": vec![meter("messageSuccessRate", &self.succeeded), meter("messageFailureRate", &self.failed)],
            "timers": vec![timer("sendCostRate", &times)],
            "distributions": vec![latencies, sizes],
        })
        .to_string()
    }

    /// Returns the next report of a consumer.
    pub fn consumer(&mut self, now: Duration, totals: &Totals, header: ReportHeader<'_>) -> String {
        let times = self.update(now, totals);
        object!({
            "clientInfo": client_info(header),
            "timestamp": header.at_ms,
            "meters": vec![meter("consumeSuccessRate", &self.succeeded), meter("consumeFailureRate", &self.failed)],
            "timers": vec![timer("userCostTimeMs", &times)],
        })
        .to_string()
    }

    /// Updates the meters and returns the durations recorded since the last report.
    fn update(&mut self, now: Duration, totals: &Totals) -> HistogramSnapshot {
        self.succeeded.update(now, totals.succeeded);
        self.failed.update(now, totals.failed);
        match self.times.replace(totals.times.clone()) {
            Some(before) => totals.times.since(&before),
            None => totals.times.clone(),
        }
    }
}

fn client_info(ReportHeader { client, reporter, .. }: ReportHeader<'_>) -> Value {
    object!({ "clientName": client, "zmsName": reporter.instance.as_str(), "ip": reporter.ip.as_str() })
}

fn meter(name: &str, meter: &Meter) -> Value {
    let [one, five, fifteen] = meter.rates();
    object!({
        "type": name,
        "count": meter.count(),
        "mean": meter.mean(),
        "min1Rate": one,
        "min5Rate": five,
        "min15Rate": fifteen,
    })
}

#[expect(clippy::cast_precision_loss, reason = "times of more than 2^53 microseconds are 285 years")]
fn timer(name: &str, times: &HistogramSnapshot) -> Value {
    let ms = |micros: u64| micros as f64 / 1000.0;
    let share = |per_mille| ms(times.per_mille(per_mille));
    object!({
        "type": name,
        "min": ms(times.smallest()),
        "max": ms(times.largest()),
        "mean": ms(times.mean()),
        "stddev": times.deviation() / 1000.0,
        "median": share(500),
        "percent75": share(750),
        "percent90": share(900),
        "percent95": share(950),
        "percent98": share(980),
        "percent99": share(990),
        "percent999": share(999),
    })
}

/// Returns the counts added since `before`, and sets `before` to `now`.
fn distribution(name: &str, before: &mut [u64; 8], now: [u64; 8]) -> Value {
    let steps: [u64; 8] = std::array::from_fn(|step| now[step].saturating_sub(before[step]));
    *before = now;
    object!({
        "type": name,
        "lessThan1Ms": steps[0],
        "lessThan5Ms": steps[1],
        "lessThan10Ms": steps[2],
        "lessThan50Ms": steps[3],
        "lessThan100Ms": steps[4],
        "lessThan500Ms": steps[5],
        "lessThan1000Ms": steps[6],
        "moreThan1000Ms": steps[7],
    })
}

#[cfg(test)]
mod tests {
    use super::{super::Scale, *};
    use crate::stats::histogram::Histogram;

    const AT: u64 = 1_700_000_000_000;

    fn reporter() -> Reporter {
        Reporter { instance: "billing-7".to_owned(), ip: "10.1.1.1".to_owned() }
    }

    fn header<'a>(client: &'a str, reporter: &'a Reporter) -> ReportHeader<'a> {
        ReportHeader { client, reporter, at_ms: AT }
    }

    fn totals(succeeded: u64, failed: u64, times: &Histogram) -> Totals {
        Totals { succeeded, failed, times: times.counted() }
    }

    /// Byte for byte: ZMS's console reads these names.
    #[test]
    fn a_producer_reports_in_the_documented_shape() {
        let times = Histogram::new();
        for micros in [500, 4_000, 4_000, 2_000_000] {
            times.count(micros);
        }
        let sends = ProducerTotals {
            totals: totals(30, 10, &times),
            latencies: [1, 2, 0, 0, 0, 0, 0, 1],
            sizes: [0, 4, 0, 0, 0, 0, 0, 0],
        };
        let mut builder = ReportBuilder::new(Duration::ZERO);
        let message = builder.producer(Duration::from_secs(10), &sends, header("orders", &reporter()));
        let expected = concat!(
            r#"{"clientInfo":{"clientName":"orders","zmsName":"billing-7","ip":"10.1.1.1"},"timestamp":1700000000000,"#,
            r#""meters":[{"type":"messageSuccessRate","count":30,"mean":3.0,"min1Rate":3.0,"min5Rate":3.0,"min15Rate":3.0},"#,
            r#"{"type":"messageFailureRate","count":10,"mean":1.0,"min1Rate":1.0,"min5Rate":1.0,"min15Rate":1.0}],"#,
            r#""timers":[{"type":"sendCostRate","min":0.48,"max":2000.0,"mean":502.125,"stddev":STDDEV,"median":4.095,"#,
            r#""percent75":4.095,"percent90":2000.0,"percent95":2000.0,"percent98":2000.0,"percent99":2000.0,"percent999":2000.0}],"#,
            r#""distributions":[{"type":"distribution","lessThan1Ms":1,"lessThan5Ms":2,"lessThan10Ms":0,"lessThan50Ms":0,"#,
            r#""lessThan100Ms":0,"lessThan500Ms":0,"lessThan1000Ms":0,"moreThan1000Ms":1},"#,
            r#"{"type":"msgBody","lessThan1Ms":0,"lessThan5Ms":4,"lessThan10Ms":0,"lessThan50Ms":0,"#,
            r#""lessThan100Ms":0,"lessThan500Ms":0,"lessThan1000Ms":0,"moreThan1000Ms":0}]}"#,
        );
        let stddev = times.counted().deviation() / 1000.0;
        assert_eq!(message, expected.replace("STDDEV", &stddev.to_string()));
    }

    #[test]
    fn a_consumer_reports_in_the_documented_shape() {
        let times = Histogram::new();
        times.count(7);
        let mut builder = ReportBuilder::new(Duration::from_secs(90));
        let now = Duration::from_secs(100);
        let message = builder.consumer(now, &totals(5, 0, &times), header("billing", &reporter()));
        let expected = concat!(
            r#"{"clientInfo":{"clientName":"billing","zmsName":"billing-7","ip":"10.1.1.1"},"timestamp":1700000000000,"#,
            r#""meters":[{"type":"consumeSuccessRate","count":5,"mean":0.5,"min1Rate":0.5,"min5Rate":0.5,"min15Rate":0.5},"#,
            r#"{"type":"consumeFailureRate","count":0,"mean":0.0,"min1Rate":0.0,"min5Rate":0.0,"min15Rate":0.0}],"#,
            r#""timers":[{"type":"userCostTimeMs","min":0.007,"max":0.007,"mean":0.007,"stddev":0.0,"median":0.007,"#,
            r#""percent75":0.007,"percent90":0.007,"percent95":0.007,"percent98":0.007,"percent99":0.007,"percent999":0.007}]}"#,
        );
        assert_eq!(message, expected);
    }

    #[test]
    fn timers_and_distributions_reset_with_each_report_but_counts_do_not() {
        let times = Histogram::new();
        times.count(3_000_000);
        let mut sends = ProducerTotals { totals: totals(1, 0, &times), latencies: [0; 8], sizes: [0; 8] };
        sends.latencies[usize::from(Scale::Time.step(3_000_000))] = 1;
        let mut builder = ReportBuilder::new(Duration::ZERO);
        builder.producer(Duration::from_secs(10), &sends, header("orders", &reporter()));
        let second = builder.producer(Duration::from_secs(20), &sends, header("orders", &reporter()));
        let second: serde_json::Value = serde_json::from_str(&second).unwrap();
        assert_eq!(second["meters"][0]["count"], 1);
        assert_eq!(second["timers"][0]["max"], 0.0);
        assert_eq!(second["distributions"][0]["moreThan1000Ms"], 0);
    }

    #[test]
    fn bucket_boundaries_match_their_names() {
        let times = [0, 999, 1_000, 5_000, 10_000, 50_000, 100_000, 500_000, 999_999, 1_000_000];
        assert_eq!(times.map(|micros| Scale::Time.step(micros)), [0, 0, 1, 2, 3, 4, 5, 6, 6, 7]);
        let sizes = [0, 1, 5, 10, 50, 100, 500, 1023, 1024];
        assert_eq!(sizes.map(|kib| Scale::Size.step(kib << 10)), [0, 1, 2, 3, 4, 5, 6, 6, 7]);
    }
}
