//! Migrates and grows one topic with `zmsctl`, and kills some of the commands.

use std::time::Duration;

use fastrand::Rng;
use zms_core::migration::{Mode, Record};

use super::all::Clock;
use super::plan::between;
use super::serve::is_of_controller;
use super::site::{CLUSTERS, Site, Topic};
use super::timeline::{Change, Effect, OPEN};
use super::{POLL, fail};
use crate::multiprocess::journal::{Span, now};

/// A topic stops growing here.
pub(super) const MAX_PARTITIONS: u8 = 8;
/// The operations that a long campaign must include, beside its faults.
pub(super) const OPERATIONS: &[&str] = &[
    "ordered migration",
    "strict migration",
    "fast migration",
    "partition increase",
    "failover",
    "failback",
    "coordinator killed",
];
/// The exit code of a Rust program that panicked.
const PANIC: i32 = 101;

/// The operator of one topic. It never resumes a controller's migration.
#[derive(Debug)]
pub(super) struct Operator<'a> {
    pub(super) site: &'a Site,
    pub(super) clock: &'a Clock,
    pub(super) topic: &'a Topic,
    pub(super) random: Rng,
}

impl Operator<'_> {
    /// Runs operations until the faults end, starting with the one at `first` in the cycle.
    pub(super) fn run(mut self, first: usize) {
        let cycle = [Mode::Ordered, Mode::Grow, Mode::Strict, Mode::Ordered, Mode::Fast];
        let mut pause = between(&mut self.random, 0..10);
        for mode in cycle.iter().cycle().skip(first) {
            if !self.clock.sleep(pause) {
                return;
            }
            // Drawn here, so that the seed determines them whatever happens in between.
            let kill = (self.random.u8(..3) == 0).then(|| between(&mut self.random, 0..3));
            let (absence, aborts) = (between(&mut self.random, 0..15), self.random.bool());
            pause = between(&mut self.random, 30..150);
            let Some(home) = self.prepare() else { return };
            if mode.is_grow() {
                self.grow(home, |operator, arguments| operator.perform(arguments, kill, absence, aborts));
            } else {
                let arguments = [
                    "topic",
                    "migrate",
                    self.name(),
                    "--to",
                    CLUSTERS[1 - home],
                    "--mode",
                    &mode.to_string(),
                ];
                self.perform(&arguments, kill, absence, aborts);
            }
            self.prepare();
        }
    }

    fn name(&self) -> &str {
        self.topic.name.as_str()
    }

    /// Waits until the topic is idle, makes the other cluster a standby with as many partitions, and returns the topic's
    /// cluster. Returns `None` once the faults have ended.
    fn prepare(&self) -> Option<usize> {
        while !self.clock.is_healing() {
            if let Some(home) = self.try_prepare() {
                return Some(home);
            }
            self.clock.sleep(Duration::from_secs(5));
        }
        None
    }

    fn try_prepare(&self) -> Option<usize> {
        let site = self.site;
        let idle_record = || site.record(self.topic).filter(|record| !record.is_running());
        idle_record()?;
        let partitions = [0, 1].map(|cluster| site.cluster(cluster).partitions(self.name()).ok());
        let before = idle_record()?;
        let home = site.home(self.topic)?;
        if partitions[1 - home]? < partitions[home]? {
            let began = now();
            let added = site.cluster(1 - home).add_partitions(self.name(), partitions[home]?);
            site.log(&format!("{}: partitions added on {}: {added:?}", self.name(), CLUSTERS[1 - home]));
            if site.record(self.topic).is_none_or(|after| after.id != before.id) {
                // A failover may have begun meanwhile. Producers refresh their metadata every five minutes.
                let span = Span { began, ended: now() + Duration::from_secs(300) };
                site.timeline.lock().add(Effect::PlainIncrease { topic: self.name().to_owned() }, span);
            }
            added.ok()?;
        }
        self.command(&["topic", "set", self.name(), "--standby", CLUSTERS[1 - home]], None);
        Some(home)
    }

    fn grow(&self, home: usize, perform: impl FnOnce(&Self, &[&str])) {
        let site = self.site;
        let count = || site.cluster(home).partitions(self.name()).ok();
        let Some(before) = count().filter(|count| *count < MAX_PARTITIONS.into()) else { return };
        let index = {
            let changes = &mut site.timeline.lock().changes;
            changes.push(Change {
                topic: self.name().to_owned(),
                id: String::new(),
                mode: Mode::Grow,
                from: CLUSTERS[home].to_owned(),
                span: Span { began: now(), ended: OPEN },
                cutover: OPEN,
            });
            changes.len() - 1
        };
        perform(self, &["topic", "grow", self.name(), "--partitions", &(before + 1).to_string()]);
        {
            let change = &mut site.timeline.lock().changes[index];
            (change.cutover, change.span.ended) = (now(), now());
        }
        if count().is_some_and(|after| after > before) {
            site.count("partition increase");
        }
    }

    /// Runs a command, and then resumes its migration until that has ended or a controller has taken it over.
    fn perform(&self, arguments: &[&str], kill: Option<Duration>, absence: Duration, aborts: bool) {
        // Producers that are paused in `cut` stay paused without a coordinator.
        let effects = kill.map(|_| Effect::SendsBlocked).into_iter().collect();
        self.site.with_effects(effects, || {
            if self.command(arguments, kill) {
                self.site.count("coordinator killed");
                self.clock.sleep(absence);
                if aborts && self.site.record(self.topic).is_some_and(|record| is_ours(&record)) {
                    self.command(&["migrate", "abort", self.name()], None);
                }
            }
        });
        while !self.clock.is_over() && self.site.record(self.topic).is_none_or(|record| is_ours(&record)) {
            self.command(&["migrate", "resume", self.name()], None);
            std::thread::sleep(Duration::from_secs(1));
        }
    }

    /// Runs `zmsctl`, and kills it `kill` after its migration has begun. Returns `true` if it did. Faults make commands
    /// fail in many ways, so only a crash fails the campaign.
    fn command(&self, arguments: &[&str], kill: Option<Duration>) -> bool {
        let name = format!("operator-of-{}", self.name());
        let mut process = self.site.zmsctl(&name, arguments);
        let mut running_since = None;
        while !self.clock.is_over() {
            if let Some(status) = process.exit_status() {
                self.site.log(&format!("{name}: {status}"));
                if status.code().is_none_or(|code| code == PANIC) {
                    fail(format!("`zmsctl {}` has crashed with {status}", arguments.join(" ")));
                }
                return false;
            }
            match self.site.record(self.topic) {
                Some(record) if is_ours(&record) => running_since = running_since.or_else(|| Some(now())),
                Some(record) if record.is_running() => return false,
                // The command has not begun its migration, or is verifying it.
                Some(_) if self.clock.is_healing() => return false,
                _ => {}
            }
            if kill.zip(running_since).is_some_and(|(after, since)| now() >= since + after) {
                self.site.log(&format!("fault: {name} killed"));
                return true;
            }
            std::thread::sleep(if kill.is_some() { POLL } else { 10 * POLL });
        }
        false
    }
}

fn is_ours(record: &Record) -> bool {
    record.is_running() && !is_of_controller(record)
}
