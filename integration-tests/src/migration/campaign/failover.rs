//! `chaos failover`: kills a whole cluster under load, and measures how soon sends are acknowledged again.

use std::fmt;
use std::thread;
use std::time::Duration;

use rustix::process::Signal;
use zms_core::migration::Phase;

use super::all::{await_assignment, await_idle, await_sends};
use super::audit::{Audit, DELAY, TopicAudit};
use super::checker::Totals;
use super::plan::ServerFault;
use super::serve::{await_protection, start_controller};
use super::site::{CLUSTERS, Programs, Site, Topic};
use super::{PATIENCE, ensure, fail, until};
use crate::multiprocess::journal::now;
use crate::multiprocess::{Members, Process, Service, Traffic};
use crate::services::KafkaCluster;

const TOPICS: usize = 20;
const PARTITIONS: i32 = 2;
const PRODUCERS: usize = 2;
/// Messages per second, over all topics and producers.
const RATE: u64 = 5_000;
/// The rate is counted in whole seconds, so a producer's tick may fall outside them.
const MIN_RATE: u64 = RATE * 99 / 100;
/// The linger keeps the number of requests within what the brokers can answer on two cores.
const TRAFFIC: Traffic =
    Traffic { rate: RATE / (TOPICS * PRODUCERS) as u64, keys: 16, linger: Duration::from_millis(100) };
/// The longest time from the kill to the first acknowledgement by the standby.
const LIMIT: Duration = Duration::from_secs(10);
/// The seconds of traffic at the full rate that precede the kill.
const WARM_UP: u64 = 2;

/// How long before the kill the members stop fetching.
const BACKLOG: Duration = Duration::from_secs(1);

/// Topics with a standby, their members and, once started, their producers.
#[derive(Debug)]
pub(super) struct Load {
    pub(super) topics: Vec<Topic>,
    pub(super) audit: Audit,
    members: Vec<Process>,
    producers: Vec<Process>,
}

impl Load {
    pub(super) fn prepare(site: &Site, topics: usize, home: usize) -> Self {
        let topics = site.create_topics(topics, home, PARTITIONS);
        let groups = topics.iter().map(|topic| topic.group.to_string()).collect();
        let service = Service::Consume(Members { groups, ..Members::default() });
        let mut audit = Audit::new(site, &topics);
        let members = vec![site.service("member", &service, |name| audit.follow(site, name))];
        await_assignment(site, &members);
        Self { topics, audit, members, producers: Vec::new() }
    }

    pub(super) fn start_producers(&mut self, site: &Site, traffic: Traffic) {
        let topics = self.topics.iter().map(|topic| topic.name.to_string()).collect();
        let service = Service::Produce { topics, traffic };
        for _ in 0..PRODUCERS {
            self.producers.push(site.service("producer", &service, |name| self.audit.follow(site, name)));
        }
        self.await_sends(site);
    }

    pub(super) fn await_sends(&mut self, site: &Site) {
        let names: Vec<_> = self.producers.iter().map(|producer| producer.name().to_owned()).collect();
        await_sends(site, &mut self.audit, &names);
    }

    /// Kills the source while it holds messages that no member has fetched, so that there is something to drain. Calls
    /// `meanwhile` with the time of the kill, and restarts the source. Returns the number of those messages.
    pub(super) fn kill_source(
        &mut self,
        site: &Site,
        source: usize,
        meanwhile: impl FnOnce(&mut Self, Duration),
    ) -> i64 {
        self.members.iter_mut().for_each(|member| member.signal(Signal::STOP));
        thread::sleep(BACKLOG);
        let (killed, mut stranded) = (now(), 0);
        site.inject(ServerFault::KillCluster, source, 0, || {
            self.members.iter_mut().for_each(|member| member.signal(Signal::CONT));
            meanwhile(self, killed);
            stranded = self.audit.backlog_on(CLUSTERS[source]);
        });
        stranded
    }

    /// Waits until `standby` has acknowledged a send of every producer to every topic. Returns when that was, by topic.
    pub(super) fn await_failover(&mut self, site: &Site, standby: usize) -> Vec<Duration> {
        // Reading the journals now would take CPU time from the failover. They have the exact times.
        let (deadline, mut has_cut_over) = (now() + LIMIT, false);
        while !has_cut_over && now() < deadline {
            thread::sleep(Duration::from_secs(1));
            self.audit.read_records(site);
            has_cut_over = self.audit.topics.iter().all(|audit| audit.record.0.phase == Phase::Closing);
        }
        thread::sleep(Duration::from_secs(1));
        until(PATIENCE, || {
            self.audit.poll(site, DELAY);
            let resumed = |audit: &TopicAudit| {
                self.producers.iter().try_fold(Duration::ZERO, |latest, producer| {
                    let found = audit
                        .acknowledgements
                        .get(&(producer.name().to_owned(), CLUSTERS[standby].to_owned()));
                    let found = found.ok_or_else(|| format!("{} has not failed over", audit.topic.name))?;
                    Ok(latest.max(found.first))
                })
            };
            self.audit.topics.iter().map(resumed).collect()
        })
    }

    pub(super) fn stop_producers(&mut self, site: &Site) {
        site.stop(std::mem::take(&mut self.producers));
    }

    /// Waits until the controller has drained the source, and checks every message. No send may have failed.
    pub(super) fn finish(&mut self, site: &Site) -> Totals {
        self.audit.await_handlers(site);
        await_idle(site, &mut self.audit);
        site.stop(std::mem::take(&mut self.members));
        let totals = self.audit.finish(site);
        if totals.failed > 0 {
            fail(format!("{} sends have failed", totals.failed));
        }
        totals
    }
}

/// Runs `runs` failovers of fresh topics, and prints the times of each.
///
/// # Panics
/// If a failover is too slow, a send fails, a message is lost, or the producers do not reach their rate.
pub fn failover(programs: &Programs, runs: u32, brokers: usize) {
    let site =
        Site::start(programs.clone(), KafkaCluster::builder().brokers(brokers)).without_registry_proxies();
    println!(
        "Times are from the kill to the first acknowledgement by the standby, for each of {TOPICS} topics."
    );
    println!(
        "run  source  messages/s  fastest  slowest  longest send  acknowledged  stranded  stored twice  drained after"
    );
    let results = run_on(&site, runs);

    let mut times: Vec<_> = results.iter().flat_map(|run| &run.measurement.resumed).collect();
    times.sort_unstable();
    let (median, slowest) = (times[times.len() / 2], times[times.len() - 1]);
    println!("{} failovers of a topic: median {median:.1?}, slowest {slowest:.1?}", times.len());
    let acknowledged: u64 = results.iter().map(|run| run.totals.acknowledged).sum();
    println!("{acknowledged} sends acknowledged and handled, none failed");
    site.assert_no_panics();
    let missed: Vec<_> = results.iter().filter_map(|run| run.check().err()).collect();
    if !missed.is_empty() {
        fail(missed.join("\n"));
    }
}

/// Runs the failovers in alternating directions. Each starts after the previous drain, which would otherwise
/// take CPU time from it.
fn run_on(site: &Site, count: u32) -> Vec<Run> {
    let mut controller = [start_controller(site, &["--every", "60s"])];
    let mut runs = Vec::new();
    let mut old_topics = Vec::new();
    for number in 1..=count {
        let source = runs.len() % 2;
        site.delete_topics(&old_topics);
        let mut load = Load::prepare(site, TOPICS, source);
        let measurement = measure(site, &mut load, &controller, source);
        let totals = load.finish(site);
        let drained_after = now().saturating_sub(measurement.killed);
        site.log(&load.audit.assert_true_results(site).to_string());
        site.assert_running(&mut controller[0]);
        let sends = load.audit.topics.iter().flat_map(|topic| topic.acknowledgements.values());
        let longest_send = sends.map(|it| it.longest).max().unwrap_or_default();
        let run = Run { number, source, measurement, longest_send, drained_after, totals };
        println!("{run}");
        runs.push(run);
        old_topics = load.topics;
    }
    runs
}

struct Run {
    number: u32,
    source: usize,
    measurement: Measurement,
    longest_send: Duration,
    drained_after: Duration,
    totals: Totals,
}

impl Run {
    fn check(&self) -> Result<(), String> {
        let Self { number, measurement: Measurement { rate, resumed, stranded, .. }, .. } = self;
        let slowest = resumed[TOPICS - 1];
        ensure(slowest <= LIMIT, || format!("run {number} took {slowest:.1?}, more than {LIMIT:?}"))?;
        ensure(*rate >= MIN_RATE, || format!("run {number} reached only {rate} of {RATE} messages/s"))?;
        // Only the requests that were unanswered at the kill can be on both clusters.
        let copies = self.totals.copies();
        ensure(copies <= RATE, || format!("run {number} stored {copies} messages twice"))?;
        ensure(*stranded > 0, || format!("run {number} left nothing to drain"))
    }
}

impl fmt::Display for Run {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { number, measurement: Measurement { rate, resumed, stranded, .. }, totals, .. } = self;
        let [fastest, slowest, send, drain] =
            [resumed[0], resumed[TOPICS - 1], self.longest_send, self.drained_after]
                .map(|time| time.as_secs_f32());
        write!(f, "{number:3}  {:6}  {rate:10}  {fastest:5.1} s  {slowest:5.1} s  ", CLUSTERS[self.source])?;
        write!(
            f,
            "{send:10.1} s  {:12}  {stranded:8}  {:12}  {drain:11.0} s",
            totals.acknowledged,
            totals.copies()
        )
    }
}

struct Measurement {
    /// Acknowledged messages per second, from the warm-up until the source was back.
    rate: u64,
    killed: Duration,
    /// For each topic, the time from the kill until sends were acknowledged again. Sorted.
    resumed: Vec<Duration>,
    /// Acknowledged messages that were only on the source while it was down.
    stranded: i64,
}

/// Runs the producers, kills the source, and restarts it after the failover.
fn measure(site: &Site, load: &mut Load, controllers: &[Process], source: usize) -> Measurement {
    load.start_producers(site, TRAFFIC);
    await_protection(site, controllers, &load.topics);
    // The last second is left out, because some of its sends are still in flight.
    let first_second = until(PATIENCE, || {
        load.audit.poll(site, DELAY);
        let from = now().as_secs() - 1 - WARM_UP;
        let rate = load.audit.calls_between(from, from + WARM_UP) / WARM_UP;
        ensure(rate >= MIN_RATE, || format!("the producers reach only {rate} of {RATE} messages/s"))
            .map(|()| from)
    });
    let (mut killed, mut resumed) = (Duration::ZERO, Vec::new());
    let stranded = load.kill_source(site, source, |load, at| {
        (killed, resumed) = (at, load.await_failover(site, 1 - source));
    });
    let last_second = now().as_secs();
    load.stop_producers(site);
    load.audit.poll(site, DELAY);
    let mut resumed: Vec<_> = resumed.into_iter().map(|at| at.saturating_sub(killed)).collect();
    resumed.sort_unstable();
    let rate = load.audit.calls_between(first_second, last_second) / (last_second - first_second);
    Measurement { rate, killed, resumed, stranded }
}
