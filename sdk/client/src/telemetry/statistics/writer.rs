//! Builds statistics reports from the change in the counters since the previous report.

use std::{
    collections::HashMap,
    time::{Instant, SystemTime, UNIX_EPOCH},
};

use zms_core::{
    metadata::StatisticsLogger,
    stats::statistics::{ReportBuilder, ReportHeader, Reporter, is_internal},
};

use crate::{consumer::GroupMetrics, producer::TopicMetrics};

/// The counters of the topics and groups to report.
pub(crate) struct Clients {
    pub(crate) topics: Vec<TopicMetrics>,
    pub(crate) groups: Vec<GroupMetrics>,
}

/// JSON reports by destination.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Reports {
    pub(super) producers: Vec<String>,
    pub(super) consumers: Vec<String>,
    /// Reports for the log, of topics with `statisticsLogger=disk`.
    pub(super) disk: Vec<String>,
}

/// Writes the reports of one handle.
pub(crate) struct ReportWriter {
    reporter: Reporter,
    /// The origin of all relative times.
    epoch: Instant,
    topics: Accounts,
    groups: Accounts,
}

/// The previous counters by client name. A different start time means a new client of the same name.
type Accounts = HashMap<String, (Instant, ReportBuilder)>;

impl ReportWriter {
    pub(crate) fn new(reporter: Reporter) -> Self {
        Self { reporter, epoch: Instant::now(), topics: Accounts::new(), groups: Accounts::new() }
    }

    pub(super) fn write(&mut self, Clients { topics, groups }: Clients) -> Reports {
        let now = self.epoch.elapsed();
        let at_ms = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_millis();
        let at_ms = u64::try_from(at_ms).unwrap_or(u64::MAX);
        let heading = |client| ReportHeader { client, reporter: &self.reporter, at_ms };
        let mut reports = Reports::default();
        // The accounts of closed clients are dropped with `before`.
        let mut before = std::mem::take(&mut self.topics);
        for metrics in topics.iter().filter(|metrics| !is_internal(metrics.topic.as_str())) {
            let client = metrics.topic.as_str();
            let mut account = take_account(&mut before, client, metrics.began.into_std(), self.epoch);
            let report = account.1.producer(now, &metrics.sends, heading(client));
            self.topics.insert(client.to_owned(), account);
            match metrics.logger {
                StatisticsLogger::Disk => reports.disk.push(report),
                StatisticsLogger::Message | StatisticsLogger::Other(_) => reports.producers.push(report),
            }
        }
        let mut before = std::mem::take(&mut self.groups);
        for metrics in groups.iter().filter(|metrics| !is_internal(metrics.group.as_str())) {
            let client = metrics.group.as_str();
            let mut account = take_account(&mut before, client, metrics.began, self.epoch);
            reports.consumers.push(account.1.consumer(now, &metrics.totals, heading(client)));
            self.groups.insert(client.to_owned(), account);
        }
        reports
    }
}

/// Takes the account of the client that started at `began`, or creates one.
fn take_account(
    accounts: &mut Accounts,
    name: &str,
    began: Instant,
    epoch: Instant,
) -> (Instant, ReportBuilder) {
    let same = accounts.remove(name).filter(|(since, _)| *since == began);
    same.unwrap_or_else(|| (began, ReportBuilder::new(began.saturating_duration_since(epoch))))
}
