//! Follows the journals and migration records of some topics, and feeds them to the checkers.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::path::PathBuf;
use std::time::Duration;

use parking_lot::Mutex;
use zms_core::migration::{FinishedMigration, Mode, PastOutcome, Phase, Record};

use super::checker::{TopicChecker, Totals};
use super::serve::is_of_controller;
use super::site::{Site, Topic};
use super::timeline::{Change, Effect, OPEN};
use super::{ensure, fail};
use crate::deployment::OffsetWatcher;
use crate::guarantees::{CheckedSends, CopiesOnlyInNewEpochs};
use crate::multiprocess::journal::{Entry, Journal, Span, Tail, now};
use crate::multiprocess::{Members, check_sends};

/// How long entries wait before they are checked. A paused process writes its last ones when it resumes, and the
/// acknowledgement of a handled message may take a delivery timeout.
pub(super) const DELAY: Duration = Duration::from_secs(60);
/// The same when no fault is active.
const SHORT_DELAY: Duration = Duration::from_secs(1);
/// How long nothing may be handled before the outstanding messages count as lost.
const STALL: Duration = Duration::from_secs(90);
const COMMIT_POLL: Duration = Duration::from_secs(2);

/// The acknowledgements of one producer by one cluster.
#[derive(Clone, Copy, Debug)]
pub(super) struct Acknowledgements {
    /// When the first one arrived.
    pub(super) first: Duration,
    /// When the last acknowledged send was called.
    pub(super) last_call: Duration,
    /// The longest time from a call to its acknowledgement.
    pub(super) longest: Duration,
}

/// Everything that is known about one topic.
#[derive(Debug)]
pub(super) struct TopicAudit {
    pub(super) topic: Topic,
    /// The journals, each with the name of its writer.
    tails: Vec<(String, Tail)>,
    /// The paths of the producers' journals.
    send_journals: Vec<PathBuf>,
    /// The entries that wait to be checked, by their end and the order of reading.
    pending: BTreeMap<(Duration, u64), Entry>,
    read: u64,
    checker: TopicChecker,
    /// By producer and cluster.
    pub(super) acknowledgements: HashMap<(String, String), Acknowledgements>,
    /// The number of acknowledged sends by the second in which they were called.
    calls: BTreeMap<u64, u64>,
    /// Acknowledgements minus handler calls, by cluster.
    backlog: HashMap<String, i64>,
    /// The producer, key and number of each acknowledged message that a handler with dead letters rejects.
    pub(super) rejected: HashSet<(String, String, u64)>,
    /// The migration record, and when its read began.
    pub(super) record: (Record, Duration),
}

/// The audits of several topics.
#[derive(Debug)]
pub(super) struct Audit {
    pub(super) topics: Vec<TopicAudit>,
    last_poll: Duration,
}

impl Audit {
    pub(super) fn new(site: &Site, topics: &[Topic]) -> Self {
        let logs_of = |topic: &Topic| {
            let clusters = site.deployment.clusters().iter();
            clusters
                .map(|(name, cluster)| CopiesOnlyInNewEpochs::on(name.as_str(), cluster, topic.name.as_str()))
                .collect()
        };
        let audit = |topic: &Topic| TopicAudit {
            topic: topic.clone(),
            tails: Vec::new(),
            send_journals: Vec::new(),
            pending: BTreeMap::new(),
            read: 0,
            checker: TopicChecker::new(topic.name.as_str(), logs_of(topic)),
            acknowledgements: HashMap::new(),
            calls: BTreeMap::new(),
            backlog: HashMap::new(),
            rejected: HashSet::new(),
            record: (Record::default(), now()),
        };
        Self { topics: topics.iter().map(audit).collect(), last_poll: now() }
    }

    /// Follows a service's journals, which are named after topics or groups.
    pub(super) fn follow(&mut self, site: &Site, service: &str) {
        let directory = site.subdirectory(service);
        for audit in &mut self.topics {
            let names = [audit.topic.name.as_str(), audit.topic.group.as_str()];
            let tails = names.iter().filter_map(|name| Tail::open(&directory.join(name)).ok());
            audit.tails.extend(tails.map(|tail| (service.to_owned(), tail)));
            let sends = directory.join(audit.topic.name.as_str());
            audit.send_journals.extend(sends.exists().then_some(sends));
        }
    }

    /// Journals every increase of the groups' committed offsets, until the watchers are dropped. A coordinator that was
    /// paused may report an old offset, so decreases are left out.
    pub(super) fn watch_commits(&mut self, site: &Site, partitions: i32) -> Vec<OffsetWatcher> {
        let directory = site.subdirectory("commits");
        let watch = |TopicAudit { topic, .. }: &TopicAudit| {
            let journal =
                Journal::open(&directory.join(topic.group.as_str())).expect("a journal can be created");
            let highest = Mutex::new(HashMap::new());
            let queries = site.deployment.offset_queries(&topic.name, &topic.group, partitions);
            OffsetWatcher::with_interval(COMMIT_POLL, queries, move |cluster, found| {
                let (cluster, partition, offset) = (cluster.to_owned(), found.partition, found.offset);
                let mut highest = highest.lock();
                let highest = highest.entry((cluster.clone(), partition)).or_insert(-1);
                if offset > *highest {
                    *highest = offset;
                    journal.append(&Entry::Committed {
                        at: now(),
                        cluster,
                        partition,
                        offset,
                        done: Vec::new(),
                    });
                }
            })
        };
        let watchers = self.topics.iter().map(watch).collect();
        self.follow(site, "commits");
        watchers
    }

    /// Reads the new journal entries and the migration records, and checks the entries that are older than `delay`.
    pub(super) fn poll(&mut self, site: &Site, delay: Duration) {
        let horizon = now().saturating_sub(delay);
        self.read_records(site);
        for audit in &mut self.topics {
            audit.read_journals(site);
            let timeline = site.timeline.lock();
            while let Some(next) = audit.pending.first_entry().filter(|next| next.key().0 < horizon) {
                audit.checker.check(&next.remove(), &timeline);
            }
        }
    }

    /// Reads the migration records. While the registry is unavailable, the last ones stay.
    pub(super) fn read_records(&mut self, site: &Site) {
        let began = now();
        let records = site.records(self.topics.iter().map(|audit| &audit.topic));
        if records.iter().any(Option::is_none) {
            // On a busy machine, the election after the loss of one server can outlast the sessions.
            let mut timeline = site.timeline.lock();
            for effect in [Effect::SessionLoss { process: None }, Effect::SendsBlocked] {
                timeline.add(effect, Span { began: self.last_poll, ended: now() });
            }
        }
        self.last_poll = began;
        for (audit, record) in self.topics.iter_mut().zip(records) {
            if let Some(record) = record {
                audit.observe(site, &record);
                audit.record = (record, began);
            }
        }
    }

    /// Checks that no migration was running at the last poll, and that the poll has reached the registry.
    pub(super) fn all_idle(&self, site: &Site) -> Result<(), String> {
        for TopicAudit { topic, record: (record, _), .. } in &self.topics {
            let Record { id, mode, phase, .. } = record;
            ensure(!record.is_running(), || {
                format!("migration {id} of {} is unfinished: {mode}, in {phase}", topic.name)
            })?;
            ensure(site.record(topic).is_some_and(|record| !record.is_running()), || {
                format!("the record of {} is unreadable or has changed", topic.name)
            })?;
        }
        Ok(())
    }

    /// Returns the number of acknowledged sends that were called in the whole seconds `from..to`.
    pub(super) fn calls_between(&self, from: u64, to: u64) -> u64 {
        self.topics.iter().flat_map(|audit| audit.calls.range(from..to)).map(|(_, count)| count).sum()
    }

    /// Returns how many more messages a cluster has acknowledged than handlers have received from it.
    pub(super) fn backlog_on(&self, cluster: &str) -> i64 {
        self.topics.iter().filter_map(|audit| audit.backlog.get(cluster)).sum()
    }

    /// Fails the campaign if an anomaly has been found that no fault permits.
    pub(super) fn assert_no_anomalies(&self) {
        self.assert_none(TopicChecker::anomalies);
    }

    fn assert_none(&self, of: fn(&TopicChecker) -> Vec<String>) {
        let found: Vec<_> = self.topics.iter().flat_map(|audit| of(&audit.checker)).collect();
        if !found.is_empty() {
            fail(found.join("\n"));
        }
    }

    /// Waits until everything that was acknowledged is handled, or nothing more is. Producers must have exited.
    pub(super) fn await_handlers(&mut self, site: &Site) {
        let (mut least, mut progress) = (u64::MAX, now());
        while least > 0 && now() < progress + STALL {
            std::thread::sleep(SHORT_DELAY);
            self.poll(site, SHORT_DELAY);
            let outstanding = self.topics.iter().map(|audit| audit.checker.outstanding()).sum();
            if outstanding < least {
                (least, progress) = (outstanding, now());
            }
        }
    }

    /// Checks the remaining entries, and fails the campaign on any violation. All services must have exited.
    pub(super) fn finish(&mut self, site: &Site) -> Totals {
        self.poll(site, Duration::ZERO);
        self.assert_none(TopicChecker::violations);
        self.totals()
    }

    /// Fails the campaign unless the logs of both clusters confirm the result of every send. The producers
    /// must have exited.
    pub(super) fn assert_true_results(&self, site: &Site) -> CheckedSends {
        // A topic has one audit for each of its groups.
        let topics: BTreeMap<_, _> =
            self.topics.iter().map(|it| (&it.topic.name, &it.send_journals)).collect();
        let mut checked = CheckedSends::default();
        for (topic, journals) in topics {
            checked += check_sends(topic, journals, site.deployment.clusters())
                .unwrap_or_else(|reason| fail(reason));
        }
        checked
    }

    pub(super) fn totals(&self) -> Totals {
        let mut totals = Totals::default();
        self.topics.iter().for_each(|audit| totals.add(&audit.checker.totals));
        totals
    }
}

impl TopicAudit {
    fn read_journals(&mut self, site: &Site) {
        for index in 0..self.tails.len() {
            while let Some(entry) = self.tails[index].1.read() {
                let ended = match &entry {
                    Entry::Acknowledged { span, record } => {
                        self.checker.note_send(record, *span);
                        self.note_acknowledgement(&record.stream.producer, &record.at.cluster, *span);
                        if Members::rejects(record.number) {
                            self.rejected.insert((
                                record.stream.producer.clone(),
                                record.stream.key.clone(),
                                record.number,
                            ));
                        }
                        span.ended
                    }
                    Entry::Failed { span, outcome, .. } => {
                        if outcome == "unknown" {
                            let producer = self.tails[index].0.clone();
                            site.timeline.lock().add(Effect::UnknownOutcome { producer }, *span);
                        }
                        span.ended
                    }
                    Entry::Handled { span, record } => {
                        *self.backlog.entry(record.at.cluster.clone()).or_default() -= 1;
                        span.ended
                    }
                    Entry::Committed { at, .. } | Entry::Entered { at, .. } => *at,
                };
                self.read += 1;
                self.pending.insert((ended, self.read), entry);
            }
        }
    }

    fn note_acknowledgement(&mut self, producer: &str, cluster: &str, span: Span) {
        *self.backlog.entry(cluster.to_owned()).or_default() += 1;
        *self.calls.entry(span.began.as_secs()).or_default() += 1;
        let new = Acknowledgements { first: span.ended, last_call: span.began, longest: span.length() };
        let known = self.acknowledgements.entry((producer.to_owned(), cluster.to_owned())).or_insert(new);
        known.last_call = known.last_call.max(new.last_call);
        known.longest = known.longest.max(new.longest);
    }

    /// Updates the timeline. An increase can begin and end between two polls, so the operator reports those.
    fn observe(&self, site: &Site, record: &Record) {
        let (previous, previous_read) = &self.record;
        let topic = self.topic.name.as_str();
        if record.mode.is_grow()
            || record.id.is_empty()
            || (&record.id, &record.mode, &record.phase) == (&previous.id, &previous.mode, &previous.phase)
        {
            return;
        }
        let from = record.from.as_ref().map_or_default(ToString::to_string);
        site.log(&format!(
            "{topic}: migration {} from {from}, {}, is in {}",
            record.id, record.mode, record.phase
        ));
        let mut timeline = site.timeline.lock();
        if !timeline.changes.iter().any(|change| change.id == record.id) {
            timeline.changes.push(Change {
                topic: topic.to_owned(),
                id: record.id.clone(),
                mode: record.mode.clone(),
                from,
                span: Span { began: *previous_read, ended: OPEN },
                cutover: OPEN,
            });
        }
        let is_open = |change: &&mut Change| {
            change.topic == topic && change.span.ended == OPEN && !change.mode.is_grow()
        };
        for change in timeline.changes.iter_mut().filter(is_open) {
            if change.id == record.id && change.mode != record.mode {
                (change.mode, change.cutover) = (record.mode.clone(), OPEN);
            }
            let has_ended = change.id != record.id || !record.is_running();
            if has_ended || matches!(record.phase, Phase::Drain | Phase::Closing) {
                change.cutover = change.cutover.min(now());
            }
            if has_ended {
                change.span.ended = now();
                let is_moved =
                    |past: &FinishedMigration| past.id == change.id && past.outcome == PastOutcome::Moved;
                site.count(&match (record.topic.past.iter().any(is_moved), &change.mode) {
                    (false, _) => "aborted migration".to_owned(),
                    (true, Mode::Forced) => "failover".to_owned(),
                    (true, _) if is_of_controller(record) => "failback".to_owned(),
                    (true, mode) => format!("{mode} migration"),
                });
            }
        }
    }
}
