//! What is reported, from counts of one report to those of the next.

use std::{
    collections::HashMap,
    time::{Instant, SystemTime, UNIX_EPOCH},
};

use zms_core::{
    metadata::StatisticsLogger,
    stats::statistics::{ReportBuilder, ReportHeader, Reporter, is_internal},
};

use crate::{consumer::GroupMetrics, producer::TopicMetrics};

/// Those who are reported about.
pub(crate) struct Clients {
    pub(crate) topics: Vec<TopicMetrics>,
    pub(crate) groups: Vec<GroupMetrics>,
}

/// Reports by where they go, each as JSON.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Reports {
    pub(super) producers: Vec<String>,
    pub(super) consumers: Vec<String>,
    /// To the log: the topic's entry says `statisticsLogger=disk`.
    pub(super) disk: Vec<String>,
}

/// Writes the reports of one handle.
pub(crate) struct Writer {
    reporter: Reporter,
    /// Times are counted from here.
    epoch: Instant,
    topics: Accounts,
    groups: Accounts,
}

/// By name. Whoever began at another time is another client of that name.
type Accounts = HashMap<String, (Instant, ReportBuilder)>;

impl Writer {
    pub(crate) fn new(reporter: Reporter) -> Self {
        Self { reporter, epoch: Instant::now(), topics: Accounts::new(), groups: Accounts::new() }
    }

    pub(super) fn write(&mut self, Clients { topics, groups }: Clients) -> Reports {
        let now = self.epoch.elapsed();
        let at_ms = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_millis();
        let at_ms = u64::try_from(at_ms).unwrap_or(u64::MAX);
        let heading = |client| ReportHeader { client, reporter: &self.reporter, at_ms };
        let mut reports = Reports::default();
        // Accounts of those who are gone are dropped with these.
        let mut before = std::mem::take(&mut self.topics);
        for of in topics.iter().filter(|of| !is_internal(of.topic.as_str())) {
            let client = of.topic.as_str();
            let mut account = take(&mut before, client, (of.began.into_std(), self.epoch));
            let report = account.1.producer(now, &of.sends, heading(client));
            self.topics.insert(client.to_owned(), account);
            match of.logger {
                StatisticsLogger::Disk => reports.disk.push(report),
                StatisticsLogger::Message | StatisticsLogger::Other(_) => reports.producers.push(report),
            }
        }
        let mut before = std::mem::take(&mut self.groups);
        for of in groups.iter().filter(|of| !is_internal(of.group.as_str())) {
            let client = of.group.as_str();
            let mut account = take(&mut before, client, (of.began, self.epoch));
            reports.consumers.push(account.1.consumer(now, &of.totals, heading(client)));
            self.groups.insert(client.to_owned(), account);
        }
        reports
    }
}

/// The account of a client that began then, or a new one. Times are counted from `epoch`.
fn take(accounts: &mut Accounts, name: &str, (began, epoch): (Instant, Instant)) -> (Instant, ReportBuilder) {
    let same = accounts.remove(name).filter(|(since, _)| *since == began);
    same.unwrap_or_else(|| (began, ReportBuilder::new(began.saturating_duration_since(epoch))))
}
