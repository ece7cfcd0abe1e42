//! The newest report of every client, summed up by topic and group.

use std::{
    collections::{BTreeMap, HashMap},
    time::Duration,
};

use tokio::time::Instant;

use super::report::{Client, Report};

/// What is reported about.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum Kind {
    /// Its senders report.
    Topic,
    /// Its members report.
    Group,
}

/// What clients of one topic or group tell, together.
#[derive(Debug, Clone, Copy, PartialEq, Default)]
pub(crate) struct Figures {
    /// The clients that measure their rates.
    pub(crate) instances: usize,
    /// Messages sent or handled a second, over the last minute.
    pub(crate) rate: f64,
    pub(crate) failures: f64,
    /// Of the slowest instance, as all times here: percentiles cannot be added up. 0 if nothing was timed.
    pub(crate) median_ms: f64,
    pub(crate) p99_ms: f64,
    pub(crate) max_ms: f64,
}

/// The newest reports.
#[derive(Debug, Default)]
pub(crate) struct Board {
    clients: HashMap<(Kind, String, Client), Heard>,
}

/// The newest report of one client.
#[derive(Debug)]
struct Heard {
    at: Instant,
    /// The last two times between its reports. Two, for one may be cut short: by a report that came twice, or by a
    /// second process of the same name.
    gaps: [Duration; 2],
    /// By timestamp. Java processes on one host report under one name, so there is one for each process.
    figures: BTreeMap<u64, Figures>,
}

/// A Java process reports every 10 s, so reports that are less than this far apart come from different processes.
const JAVA_ROUND_MS: u64 = 9_000;

/// A report that is this much older than the newest one means that the host's clock was set back.
const CLOCK_STEP_MS: u64 = 60_000;

/// The most Java processes that are kept under one name.
const MOST_PROCESSES: usize = 64;

/// Clients report every ten seconds unless they are set otherwise; who left out four is gone. Not sooner: a cluster that
/// hangs may be noticed half a minute after the last report from there.
pub(super) const GONE: Duration = Duration::from_secs(45);

/// Reports that a client may leave out, as it is known to report.
const LEFT_OUT: u32 = 3;

/// Who is silent for this long is forgotten, with its pace: no service may be set to report less often than every hour.
const FORGOTTEN: Duration = Duration::from_secs(65 * 60);

/// Anybody may write to the statistics topics; more clients than this are passed over.
const MOST: usize = 200_000;

impl Heard {
    /// Keeps the newest round of reports. They may arrive out of order, from several partitions.
    fn insert(&mut self, time: u64, figures: Figures) {
        self.figures.retain(|other, _| other.saturating_sub(time) < CLOCK_STEP_MS);
        self.figures.insert(time, figures);
        let newest = self.figures.last_key_value().map_or(time, |(newest, _)| *newest);
        self.figures.retain(|other, _| newest - other < JAVA_ROUND_MS);
        if self.figures.len() > MOST_PROCESSES {
            self.figures.pop_first();
        }
    }

    fn is_there(&self, now: Instant) -> bool {
        let [one, other] = self.gaps;
        now.saturating_duration_since(self.at) < GONE.max(one.max(other) * LEFT_OUT)
    }
}

impl Board {
    /// Takes a message of a statistics topic, with its header `mark`; what is none of its kind is passed over.
    pub(super) fn take(&mut self, now: Instant, kind: Kind, (payload, mark): (&[u8], &[u8])) {
        let Some(Report { of, client, java_time, figures }) = Report::read(payload, mark) else { return };
        let key = (kind, of, client);
        if let Some(heard) = self.clients.get_mut(&key) {
            heard.gaps = [now.saturating_duration_since(heard.at), heard.gaps[0]];
            heard.at = now;
            heard.insert(java_time, figures);
        } else if self.clients.len() < MOST {
            self.clients.insert(
                key,
                Heard { at: now, gaps: [Duration::ZERO; 2], figures: [(java_time, figures)].into() },
            );
        }
    }

    /// Nobody can be heard now: those who are there do not count as silent.
    pub(super) fn excuse(&mut self, now: Instant, silent: Kind) {
        let there =
            self.clients.iter_mut().filter(|((kind, ..), heard)| *kind == silent && heard.is_there(now));
        there.for_each(|(_, heard)| heard.at = now);
    }

    /// Everything that is reported about now.
    pub(crate) fn figures(&mut self, now: Instant) -> BTreeMap<(Kind, String), Figures> {
        let has_room = self.clients.len() < MOST / 2;
        let is_known = |heard: &Heard| has_room && now.saturating_duration_since(heard.at) < FORGOTTEN;
        self.clients.retain(|_, heard| heard.is_there(now) || is_known(heard));
        let mut sums = BTreeMap::<_, Figures>::new();
        for ((kind, of, _), heard) in self.clients.iter().filter(|(_, heard)| heard.is_there(now)) {
            let sum = sums.entry((*kind, of.clone())).or_default();
            for one in heard.figures.values() {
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
    fn rates_are_added_times_are_the_worst_and_the_silent_are_forgotten() {
        let (mut board, start) = (Board::default(), Instant::now());
        board.take(start, Kind::Topic, (&report("a", 1.0, 70.0), b""));
        board.take(start, Kind::Topic, (&report("a", 5.0, 7.0), b""));
        board.take(start + GONE / 2, Kind::Topic, (&report("b", 2.0, 9.0), b""));
        board.take(start, Kind::Group, (&report("a", 1.0, 1.0), b""));
        board.take(start, Kind::Group, (b"no report", b""));
        let of = |figures: &BTreeMap<_, Figures>, kind| figures.get(&(kind, "orders".to_owned())).copied();
        let figures = board.figures(start + GONE / 2);
        let both = of(&figures, Kind::Topic).unwrap();
        assert_eq!((both.instances, both.rate, both.p99_ms), (2, 7.0, 9.0));
        assert_eq!(of(&figures, Kind::Group).unwrap().instances, 1);
        let figures = board.figures(start + GONE);
        let left = of(&figures, Kind::Topic).unwrap();
        assert_eq!((left.instances, left.rate), (1, 2.0));
        assert_eq!(of(&figures, Kind::Group), None);
    }

    #[test]
    fn who_reports_less_often_is_waited_for_longer() {
        let (mut board, start) = (Board::default(), Instant::now());
        let at = |seconds| start + Duration::from_secs(seconds);
        let is_there = |board: &mut Board, seconds| !board.figures(at(seconds)).is_empty();
        board.take(at(0), Kind::Topic, (&report("a", 1.0, 1.0), b""));
        assert!(!is_there(&mut board, 60), "its pace is not known yet");
        board.take(at(120), Kind::Topic, (&report("a", 1.0, 1.0), b""));
        assert!(is_there(&mut board, 239));
        board.take(at(240), Kind::Topic, (&report("a", 1.0, 1.0), b""));
        board.take(at(241), Kind::Topic, (&report("a", 1.0, 1.0), b""));
        assert!(is_there(&mut board, 360), "one that came twice changes nothing");
        assert!(!is_there(&mut board, 601));
        for second in [1000, 1010, 1020] {
            board.take(at(second), Kind::Topic, (&report("a", 1.0, 1.0), b""));
        }
        assert!(!is_there(&mut board, 1065), "it reports faster now");
    }

    #[test]
    fn nobody_is_gone_because_reports_cannot_be_read() {
        let (mut board, start) = (Board::default(), Instant::now());
        let seen =
            |board: &mut Board, now| board.figures(now).into_keys().map(|(kind, _)| kind).collect::<Vec<_>>();
        board.take(start, Kind::Topic, (&report("a", 1.0, 1.0), b""));
        board.take(start, Kind::Group, (&report("a", 1.0, 1.0), b""));
        board.excuse(start + GONE / 2, Kind::Topic);
        assert_eq!(seen(&mut board, start + GONE), [Kind::Topic]);
        board.excuse(start + GONE, Kind::Group);
        assert_eq!(seen(&mut board, start + GONE), [Kind::Topic], "who was gone before stays so");
    }

    #[test]
    fn java_processes_on_one_host_are_told_apart_by_their_timestamps() {
        let (mut board, now) = (Board::default(), Instant::now());
        let mut take = |second: u64, rate| {
            let mut report: serde_json::Value = serde_json::from_slice(&report("a", rate, 1.0)).unwrap();
            report["timestamp"] = (second * 1000).into();
            board.take(now, Kind::Topic, (report.to_string().as_bytes(), b""));
            board.figures(now).into_values().map(|figures| (figures.instances, figures.rate)).next().unwrap()
        };
        assert_eq!([take(500, 1.0), take(503, 20.0), take(510, 2.0)], [(1, 1.0), (2, 21.0), (2, 22.0)]);
        assert_eq!([take(493, 70.0), take(510, 2.0)], [(2, 22.0); 2], "a late report and a duplicate");
        assert_eq!(take(520, 3.0), (1, 3.0), "one has stopped");
        assert_eq!(take(100, 4.0), (1, 4.0), "the clock was set back");
    }

    #[test]
    fn processes_of_one_name_on_one_host_are_told_apart_by_their_mark() {
        let (mut board, now) = (Board::default(), Instant::now());
        for mark in [b"1", b"2", b"1"] {
            board.take(now, Kind::Topic, (&report("a", 1.0, 1.0), mark));
        }
        let figures = board.figures(now).into_values().next().unwrap();
        assert_eq!((figures.instances, figures.rate), (2, 2.0));
    }
}
