//! One of our topics, with the service that writes and reads it.

use std::{
    collections::BTreeSet,
    sync::Arc,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use parking_lot::Mutex;
use serde_json::{Value, json};
use zms_integration_tests::{
    cli::{assert_found, block_on},
    guarantees::{Claim, SendResults},
    recorder::number_of,
    wait::{TIMEOUT, retry},
};
use zms_sdk::{Delivery, Message, RetryPolicy, Subscription, Zms, consumer::Exhausted};

use crate::{
    ledger::{ATTEMPTS, Entry, Fate, Ledger},
    site::{CLUSTERS, Site},
};

const OLD: Duration = Duration::from_hours(3);
const POLL: Duration = Duration::from_millis(100);

/// How a topic is read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Reader {
    Nobody,
    /// A group with the topic's name and a dead-letter topic.
    Group,
    GroupWithRetryTopic,
}

/// The receipts of one batch, which must be checked before a command may delete its records.
#[must_use]
#[derive(Default)]
pub(crate) struct Receipts {
    results: SendResults,
    /// The clusters that the receipts name. On another one, the topic may be missing or another team's.
    clusters: BTreeSet<usize>,
}

pub(crate) struct Stream {
    pub(crate) name: String,
    pub(crate) reader: Reader,
    pub(crate) cluster: usize,
    /// The step of its last migration.
    pub(crate) migrated_in: Option<u64>,
    /// The last `segment.ms` that an alteration has set.
    pub(crate) segment_ms: Option<u64>,
    pub(crate) ledger: Arc<Mutex<Ledger>>,
    seed: u64,
    zms: Zms,
    member: Option<Subscription>,
    last_number: u64,
}

impl Stream {
    pub(crate) fn create(site: &Site, name: String, reader: Reader, cluster: usize) -> Self {
        site.done(&format!("topic create {name} --cluster {} --partitions 2 --register", CLUSTERS[cluster]));
        if reader != Reader::Nobody {
            let retries = reader == Reader::GroupWithRetryTopic;
            site.done(&format!("group add {name} --topic {name} --dead-letters --retries {retries}"));
        }
        let builder = Zms::builder().zookeeper(&site.operator.registry).without_snapshot();
        let zms = block_on(builder.resolve_timeout(TIMEOUT).connect()).unwrap();
        Self {
            name,
            reader,
            cluster,
            migrated_in: None,
            segment_ms: None,
            ledger: Arc::default(),
            seed: site.seed,
            zms,
            member: None,
            last_number: 0,
        }
    }

    /// Sends messages, and asserts that each is stored where its receipt says.
    pub(crate) fn send(&mut self, site: &Site, count: u64, is_old: bool) {
        if count > 0 {
            let receipts = self.send_unchecked(count, is_old);
            self.assert_stored(site, &receipts);
        }
    }

    pub(crate) fn assert_stored(&self, site: &Site, receipts: &Receipts) {
        let logs = receipts.clusters.iter().map(|at| (CLUSTERS[*at], site.read_log(&self.name, *at)));
        receipts.results.check(logs).unwrap_or_else(|violation| panic!("{}: {violation}", self.name));
    }

    pub(crate) fn send_unchecked(&mut self, count: u64, is_old: bool) -> Receipts {
        println!("seed {}:   {} gets {count} messages, with old timestamps: {is_old}", self.seed, self.name);
        let numbers = self.last_number + 1..=self.last_number + count;
        self.last_number += count;
        let old = unix_ms_before(OLD);
        let messages = numbers.clone().map(|number| {
            let message = Message::new(number.to_string()).key(number.to_string());
            if is_old { message.timestamp_ms(old) } else { message }
        });
        let mut receipts = Receipts::default();
        for (number, sent) in numbers.zip(block_on(self.zms.send_batch(&self.name, messages.collect()))) {
            receipts.results.add(number.to_string(), number.to_string(), Claim::of(&sent));
            let receipt = sent.unwrap();
            let entry = Entry {
                fate: Fate::Unread,
                cluster: CLUSTERS.iter().position(|name| *name == receipt.cluster.as_str()).unwrap(),
                partition: receipt.partition.try_into().unwrap(),
                offset: receipt.offset.unwrap(),
            };
            receipts.clusters.insert(entry.cluster);
            self.ledger.lock().acknowledge(number, entry);
        }
        receipts
    }

    /// Returns how often the service has reconnected to the registry.
    pub(crate) fn reconnects(&self) -> u64 {
        self.zms.status().routing.reconnects
    }

    pub(crate) fn is_running(&self) -> bool {
        self.member.is_some()
    }

    pub(crate) fn start(&mut self) {
        if self.reader == Reader::Nobody || self.is_running() {
            return;
        }
        println!("seed {}:   {} starts", self.seed, self.name);
        let policy = RetryPolicy::new().attempts(ATTEMPTS).then(Exhausted::DeadLetter);
        let policy =
            if self.reader == Reader::GroupWithRetryTopic { policy.via_retry_topic() } else { policy };
        let ledger = Arc::clone(&self.ledger);
        let subscriber = self.zms.subscribe(&self.name).commit_interval(POLL).retry(policy);
        let member = subscriber.handle_blocking(move |delivery: Delivery| {
            ledger.lock().handle(number_of(&delivery) as u64, delivery.attempt())
        });
        self.member = Some(block_on(member).unwrap());
    }

    pub(crate) fn stop(&mut self) {
        if let Some(member) = self.member.take() {
            println!("seed {}:   {} stops", self.seed, self.name);
            block_on(member.shutdown(TIMEOUT)).unwrap();
        }
    }

    pub(crate) fn close(&mut self) {
        self.stop();
        block_on(self.zms.close(TIMEOUT)).unwrap();
    }

    /// Asserts that each unread message and each known dead letter is still where its reader would find it.
    pub(crate) fn assert_nothing_is_lost(&self, site: &Site) {
        for (cluster, name) in CLUSTERS.into_iter().enumerate() {
            let is_lost = self.loss_on(site, cluster);
            let lost = self.ledger.lock().numbers(is_lost);
            assert!(lost.is_empty(), "unread messages of {} on {name} are lost: {lost:?}", self.name);
        }
        let letters = self.ledger.lock().numbers(|it| it.fate == Fate::Letter);
        if !letters.is_empty() {
            let lost = &letters - &self.listed_letters(site);
            assert!(lost.is_empty(), "dead letters of {} are lost: {lost:?}", self.name);
        }
    }

    /// Asserts that a command has stated at least the losses that it has caused, and forgives them.
    pub(crate) fn accept_losses(&self, site: &Site, stated: &Value) {
        let stated: u64 =
            stated.as_array().into_iter().flatten().map(|it| it["count"].as_u64().unwrap()).sum();
        let mut lost = 0;
        for cluster in 0..CLUSTERS.len() {
            let is_lost = self.loss_on(site, cluster);
            lost += self.ledger.lock().change(Fate::Forgiven, is_lost);
        }
        assert!(lost <= stated, "{lost} unread messages of {} are lost, and {stated} were stated", self.name);
    }

    /// Returns the test for an unread message whose record on `cluster` is gone.
    pub(crate) fn loss_on(&self, site: &Site, cluster: usize) -> impl Fn(&Entry) -> bool + use<> {
        let mut logs = site.logs(&self.name, cluster);
        if site.is_kafka && !logs.is_empty() {
            // Brokers delete expired records minutes later, so the setting decides.
            let admin = &site.admins[cluster];
            let topic = self.name.parse().unwrap();
            let retention = admin.topic_settings(&topic, TIMEOUT).unwrap()["retention.ms"].parse().unwrap();
            let since = unix_ms_before(Duration::from_millis(retention));
            for (partition, offset) in
                retry(TIMEOUT, POLL, || admin.offsets_for_times(&topic, since, TIMEOUT)).unwrap()
            {
                let log = &mut logs[usize::try_from(partition).unwrap()];
                log.low = offset.unwrap_or(log.high);
            }
        }
        move |it| {
            let is_kept = logs.get(it.partition).is_some_and(|log| (log.low..log.high).contains(&it.offset));
            it.cluster == cluster && it.needs_its_record() && !is_kept
        }
    }

    fn listed_letters(&self, site: &Site) -> BTreeSet<u64> {
        let letters = site.done(&format!("dlq list {}", self.name)).json_lines();
        letters.iter().map(|it| it["payload"].as_str().unwrap().parse().unwrap()).collect()
    }

    /// Runs the service until every message is handled or is a dead letter, and the operator sees that.
    pub(crate) fn settle(&mut self, site: &Site) {
        self.start();
        let check = || {
            let waiting = self.ledger.lock().numbers(|it| matches!(it.fate, Fate::Unread | Fate::Failed));
            if !waiting.is_empty() {
                return Err(format!("{waiting:?} never reach the handler"));
            }
            let figures = self.figures(site);
            let listed = self.listed_letters(site);
            let letters = self.ledger.lock().numbers(|it| matches!(it.fate, Fate::Exhausted | Fate::Letter));
            let is_settled = listed == letters && figures == json!([0, 0, letters.len()]);
            is_settled
                .then_some(())
                .ok_or_else(|| format!("{letters:?} are listed as {listed:?}, with {figures}"))
        };
        retry(TIMEOUT, POLL, check).unwrap_or_else(|fault| panic!("{}: {fault}", self.name));
        self.ledger.lock().change(Fate::Letter, |it| it.fate == Fate::Exhausted);
    }

    /// Brings the group to rest with a known backlog, and compares the operator's view with the ledger.
    pub(crate) fn audit(&mut self, site: &Site, backlog: u64, is_old: bool) {
        self.settle(site);
        self.stop();
        self.send(site, backlog, is_old);
        let letters = self.ledger.lock().numbers(|it| it.fate == Fate::Letter).len();
        assert_eq!(self.figures(site), json!([backlog, 0, letters]), "the lag of {}", self.name);
        if !self.ledger.lock().numbers(|it| it.fate == Fate::Stranded).is_empty() {
            let report = site.start(&format!("doctor --topic {}", self.name)).wait().json();
            assert_found(&report, "warning", &format!("group {}", self.name), "unread record");
        }
    }

    /// Asserts that the lag of a group without members is its number of unread messages. If the topic returns
    /// to records that the group was made to skip, those count too, unless the group starts behind them.
    pub(crate) fn assert_lag(&self, site: &Site, moment: &str) {
        let count = |holds: &dyn Fn(&Entry) -> bool| self.ledger.lock().numbers(holds).len();
        let unread = count(&|it| it.fate == Fate::Unread);
        let home = site.cluster_of(&self.name);
        let expected = [unread, unread + count(&|it| it.fate == Fate::Stranded && it.cluster == home)];
        let lag = &self.figures(site)[0];
        assert!(
            expected.iter().any(|it| lag == it),
            "the lag of {} {moment} is {lag}, not {expected:?}",
            self.name
        );
    }

    /// Asserts that the topic's cluster has the last value of the config that the campaign changes.
    pub(crate) fn assert_config(&self, site: &Site) {
        let Some(wanted) = self.segment_ms else { return };
        let settings =
            site.admins[self.cluster].topic_settings(&self.name.parse().unwrap(), TIMEOUT).unwrap();
        assert_eq!(settings["segment.ms"], wanted.to_string(), "{} on {}", self.name, CLUSTERS[self.cluster]);
    }

    /// Returns the unread messages, the waiting retries and the dead letters that `group lag` shows.
    fn figures(&self, site: &Site) -> Value {
        let rows = site.done(&format!("group lag {}", self.name)).json();
        let lag: u64 = rows.as_array().unwrap().iter().map(|row| row["lag"].as_u64().unwrap()).sum();
        json!([lag, rows[0]["waitingRetries"], rows[0]["deadLetters"]])
    }
}

fn unix_ms_before(age: Duration) -> i64 {
    (SystemTime::now() - age).duration_since(UNIX_EPOCH).unwrap().as_millis().try_into().unwrap()
}
