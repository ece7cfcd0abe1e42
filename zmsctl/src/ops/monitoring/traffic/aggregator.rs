//! Keeps the latest statistics report of each client, and aggregates the reports by topic and group.

use std::{
    collections::{BTreeMap, HashMap},
    time::Duration,
};

use tokio::time::Instant;

use super::report::{ClientKey, Report};
use crate::ops::backlog::target::Kind;

/// The statistics of one client, or the aggregate of all clients of a topic or group.
#[derive(Debug, Clone, Copy, PartialEq, Default)]
pub(crate) struct ClientStats {
    /// The number of clients that measure their rates.
    pub(crate) instances: usize,
    /// Messages sent or handled per second, over the last minute.
    pub(crate) rate: f64,
    pub(crate) failures: f64,
    /// Latencies are those of the slowest instance, because percentiles cannot be summed. 0 if nothing was timed.
    pub(crate) median_ms: f64,
    pub(crate) p99_ms: f64,
    pub(crate) max_ms: f64,
}

/// The latest report of each client.
#[derive(Debug, Default)]
pub(crate) struct StatsAggregator {
    clients: HashMap<(Kind, String, ClientKey), ClientState>,
}

#[derive(Debug)]
struct ClientState {
    at: Instant,
    /// The last two intervals between reports. A single one can be too short, because of a duplicate report or a second
    /// process with the same name.
    intervals: [Duration; 2],
    /// By timestamp. Java processes on one host report under one name, so there is one for each process.
    stats: BTreeMap<u64, ClientStats>,
}

/// A Java process reports every 10 s, so reports that are less than this far apart come from different processes.
const JAVA_ROUND_MS: u64 = 9_000;

/// A report that is this much older than the newest one means that the host's clock was set back.
const CLOCK_STEP_MS: u64 = 60_000;

/// The maximum number of Java processes that are kept under one name.
const MAX_PROCESSES: usize = 64;

/// A client is considered gone after it misses four reports at the default interval of 10 s. A shorter timeout would
/// expire clients during a broker hang, which can take 30 s to detect.
pub(super) const CLIENT_TIMEOUT: Duration = Duration::from_secs(45);

/// The number of reports that a client with a longer interval may miss.
const MISSED_REPORTS: u32 = 3;

/// A silent client and its report interval are forgotten after this time. The longest allowed interval is one hour.
const RETENTION: Duration = Duration::from_mins(65);

/// Bounds memory, because anyone can write to the statistics topics. Further clients are ignored.
const MAX_CLIENTS: usize = 200_000;

impl ClientState {
    /// Keeps the newest round of reports. They may arrive out of order, from several partitions.
    fn insert(&mut self, time: u64, stats: ClientStats) {
        self.stats.retain(|other, _| other.saturating_sub(time) < CLOCK_STEP_MS);
        self.stats.insert(time, stats);
        let newest = self.stats.last_key_value().map_or(time, |(newest, _)| *newest);
        self.stats.retain(|other, _| newest - other < JAVA_ROUND_MS);
        if self.stats.len() > MAX_PROCESSES {
            self.stats.pop_first();
        }
    }

    fn is_live(&self, now: Instant) -> bool {
        let [one, other] = self.intervals;
        now.saturating_duration_since(self.at) < CLIENT_TIMEOUT.max(one.max(other) * MISSED_REPORTS)
    }
}

impl StatsAggregator {
    /// Records a message of a statistics topic with its client header. Ignores anything that is not a report.
    pub(super) fn record(&mut self, now: Instant, kind: Kind, payload: &[u8], client_header: &[u8]) {
        let Some(Report { name, client, java_time, stats }) = Report::parse(payload, client_header) else {
            return;
        };
        let key = (kind, name, client);
        if let Some(client) = self.clients.get_mut(&key) {
            client.intervals = [now.saturating_duration_since(client.at), client.intervals[0]];
            client.at = now;
            client.insert(java_time, stats);
        } else if self.clients.len() < MAX_CLIENTS {
            self.clients.insert(
                key,
                ClientState { at: now, intervals: [Duration::ZERO; 2], stats: [(java_time, stats)].into() },
            );
        }
    }

    /// Keeps the live clients of one kind from expiring while their statistics topic cannot be read.
    pub(super) fn keep_alive(&mut self, now: Instant, unreadable: Kind) {
        let live =
            self.clients.iter_mut().filter(|((kind, ..), client)| *kind == unreadable && client.is_live(now));
        live.for_each(|(_, client)| client.at = now);
    }

    /// Returns the aggregate for each topic and group that has a live client.
    pub(crate) fn stats(&mut self, now: Instant) -> BTreeMap<(Kind, String), ClientStats> {
        let has_capacity = self.clients.len() < MAX_CLIENTS / 2;
        let is_known =
            |client: &ClientState| has_capacity && now.saturating_duration_since(client.at) < RETENTION;
        self.clients.retain(|_, client| client.is_live(now) || is_known(client));
        let mut sums = BTreeMap::<_, ClientStats>::new();
        for ((kind, name, _), client) in self.clients.iter().filter(|(_, client)| client.is_live(now)) {
            let sum = sums.entry((*kind, name.clone())).or_default();
            for one in client.stats.values() {
                sum.instances += one.instances;
                sum.rate += one.rate;
                sum.failures += one.failures;
                sum.median_ms = sum.median_ms.max(one.median_ms);
                sum.p99_ms = sum.p99_ms.max(one.p99_ms);
                sum.max_ms = sum.max_ms.max(one.max_ms);
            }
        }
        sums
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn report(instance: &str, rate: f64, p99: f64) -> Vec<u8> {
        format!(
            r#"{{"clientInfo":{{"clientName":"orders","zmsName":"{instance}","ip":"10.0.0.1"}},
                "meters":[{{"type":"messageSuccessRate","min1Rate":{rate}}}],
                "timers":[{{"type":"sendCostRate","percent99":{p99}}}]}}"#
        )
        .into_bytes()
    }

    #[test]
    fn sums_rates_keeps_the_worst_latency_and_expires_silent_clients() {
        let (mut aggregator, start) = (StatsAggregator::default(), Instant::now());
        aggregator.record(start, Kind::Topic, &report("a", 1.0, 70.0), b"");
        aggregator.record(start, Kind::Topic, &report("a", 5.0, 7.0), b"");
        aggregator.record(start + CLIENT_TIMEOUT / 2, Kind::Topic, &report("b", 2.0, 9.0), b"");
        aggregator.record(start, Kind::Group, &report("a", 1.0, 1.0), b"");
        aggregator.record(start, Kind::Group, b"no report", b"");
        let name = |stats: &BTreeMap<_, ClientStats>, kind| stats.get(&(kind, "orders".to_owned())).copied();
        let stats = aggregator.stats(start + CLIENT_TIMEOUT / 2);
        let both = name(&stats, Kind::Topic).unwrap();
        assert_eq!((both.instances, both.rate, both.p99_ms), (2, 7.0, 9.0));
        assert_eq!(name(&stats, Kind::Group).unwrap().instances, 1);
        let stats = aggregator.stats(start + CLIENT_TIMEOUT);
        let left = name(&stats, Kind::Topic).unwrap();
        assert_eq!((left.instances, left.rate), (1, 2.0));
        assert_eq!(name(&stats, Kind::Group), None);
    }

    #[test]
    fn timeout_grows_with_the_report_interval() {
        let (mut aggregator, start) = (StatsAggregator::default(), Instant::now());
        let at = |seconds| start + Duration::from_secs(seconds);
        let is_live = |aggregator: &mut StatsAggregator, seconds| !aggregator.stats(at(seconds)).is_empty();
        aggregator.record(at(0), Kind::Topic, &report("a", 1.0, 1.0), b"");
        assert!(!is_live(&mut aggregator, 60), "its interval is not known yet");
        aggregator.record(at(120), Kind::Topic, &report("a", 1.0, 1.0), b"");
        assert!(is_live(&mut aggregator, 239));
        aggregator.record(at(240), Kind::Topic, &report("a", 1.0, 1.0), b"");
        aggregator.record(at(241), Kind::Topic, &report("a", 1.0, 1.0), b"");
        assert!(is_live(&mut aggregator, 360), "a duplicate changes nothing");
        assert!(!is_live(&mut aggregator, 601));
        for second in [1000, 1010, 1020] {
            aggregator.record(at(second), Kind::Topic, &report("a", 1.0, 1.0), b"");
        }
        assert!(!is_live(&mut aggregator, 1065), "it reports faster now");
    }

    #[test]
    fn clients_do_not_expire_while_reports_are_unreadable() {
        let (mut aggregator, start) = (StatsAggregator::default(), Instant::now());
        let seen = |aggregator: &mut StatsAggregator, now| {
            aggregator.stats(now).into_keys().map(|(kind, _)| kind).collect::<Vec<_>>()
        };
        aggregator.record(start, Kind::Topic, &report("a", 1.0, 1.0), b"");
        aggregator.record(start, Kind::Group, &report("a", 1.0, 1.0), b"");
        aggregator.keep_alive(start + CLIENT_TIMEOUT / 2, Kind::Topic);
        assert_eq!(seen(&mut aggregator, start + CLIENT_TIMEOUT), [Kind::Topic]);
        aggregator.keep_alive(start + CLIENT_TIMEOUT, Kind::Group);
        assert_eq!(
            seen(&mut aggregator, start + CLIENT_TIMEOUT),
            [Kind::Topic],
            "an expired client stays expired"
        );
    }

    #[test]
    fn timestamps_distinguish_java_processes_on_one_host() {
        let (mut aggregator, now) = (StatsAggregator::default(), Instant::now());
        let mut take = |second: u64, rate| {
            let mut report: serde_json::Value = serde_json::from_slice(&report("a", rate, 1.0)).unwrap();
            report["timestamp"] = (second * 1000).into();
            aggregator.record(now, Kind::Topic, report.to_string().as_bytes(), b"");
            aggregator.stats(now).into_values().map(|stats| (stats.instances, stats.rate)).next().unwrap()
        };
        assert_eq!([take(500, 1.0), take(503, 20.0), take(510, 2.0)], [(1, 1.0), (2, 21.0), (2, 22.0)]);
        assert_eq!([take(493, 70.0), take(510, 2.0)], [(2, 22.0); 2], "a late report and a duplicate");
        assert_eq!(take(520, 3.0), (1, 3.0), "one has stopped");
        assert_eq!(take(100, 4.0), (1, 4.0), "the clock was set back");
    }

    #[test]
    fn client_header_distinguishes_processes_with_one_name() {
        let (mut aggregator, now) = (StatsAggregator::default(), Instant::now());
        for client_header in [b"1", b"2", b"1"] {
            aggregator.record(now, Kind::Topic, &report("a", 1.0, 1.0), client_header);
        }
        let stats = aggregator.stats(now).into_values().next().unwrap();
        assert_eq!((stats.instances, stats.rate), (2, 2.0));
    }
}
