//! `chaos all`: every kind of fault at once, while topics migrate, grow and fail over.

use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::thread::{self, Scope, ScopedJoinHandle};
use std::time::Duration;

use fastrand::Rng;
use parking_lot::{Mutex, RwLock};
use zms_core::migration::Mode;

use super::audit::{Audit, DELAY};
use super::checker::Totals;
use super::faults::{Fleet, Program, cut_off};
use super::operator::{MAX_PARTITIONS, OPERATIONS, Operator};
use super::plan::{ProcessFault, Schedule, ServerFault, Step};
use super::protection::Promise;
use super::serve::await_protection;
use super::site::{CLUSTERS, Programs, Site, Topic};
use super::timeline::{Effect, OPEN, RECOVERY};
use super::usage::Usage;
use super::{PATIENCE, POLL, SetOnPanic, dead_letters, ensure, fail, join, outage, try_until, until};
use crate::multiprocess::journal::now;
use crate::multiprocess::{ASSIGNED, Members, Process, Service, Traffic};
use crate::services::KafkaCluster;

const TOPICS_PER_CLUSTER: usize = 3;
/// The linger saves the brokers most requests, and keeps several messages of each key in flight at every fault.
const TRAFFIC: Traffic = Traffic { rate: 10, keys: 4, linger: Duration::from_millis(500) };
/// The sessions of `group.protocol=consumer` are as short as those of the other groups.
const CONSUMER_PROTOCOL: [(&str, &str); 2] =
    [("group.consumer.session.timeout.ms", "10000"), ("group.consumer.min.session.timeout.ms", "10000")];
const HANDLER_TIME: Duration = Duration::from_millis(2);
const CONTROLLER_FLAGS: &[&str] = &["--cool-down", "0s", "--failback-after", "90s", "--every", "30s"];
/// From this length on, a campaign has had time for every kind of fault, and for memory to settle.
const LONG: Duration = Duration::from_mins(30);
/// From this length on, the long outages follow the first one, so that no seed leaves them out.
const WITH_LONG_OUTAGES: Duration = Duration::from_mins(5);
/// The members have committed by then.
const FIRST_OUTAGE_AFTER: Duration = Duration::from_secs(7);
/// How long the first outage waits for planned migrations. A seed may kill and abort the first ones.
const FIRST_CUTOVERS_LIMIT: Duration = Duration::from_secs(60);
const SAMPLE_INTERVAL: Duration = Duration::from_secs(5);
const PROGRESS_INTERVAL: Duration = Duration::from_secs(300);
/// Unused producer clients close after 60 s.
const REST_TIMEOUT: Duration = Duration::from_secs(150);

/// Tells the threads of a campaign when to stop.
#[derive(Debug)]
pub(super) struct Clock {
    faults_end: Duration,
    is_over: AtomicBool,
}

impl Clock {
    /// Returns `true` once no more faults and operations may begin.
    pub(super) fn is_healing(&self) -> bool {
        self.is_over() || now() >= self.faults_end
    }

    /// Returns `true` once a thread has failed.
    pub(super) fn is_over(&self) -> bool {
        self.is_over.load(Relaxed)
    }

    /// Sleeps, but returns `false` as soon as the healing begins.
    pub(super) fn sleep(&self, duration: Duration) -> bool {
        let end = now() + duration;
        while !self.is_healing() && now() < end {
            thread::sleep(POLL.min(end.saturating_sub(now())));
        }
        !self.is_healing()
    }

    fn spawn<'scope>(
        &'scope self,
        scope: &'scope Scope<'scope, '_>,
        work: impl FnOnce() + Send + 'scope,
    ) -> ScopedJoinHandle<'scope, ()> {
        scope.spawn(move || {
            let _guard = SetOnPanic(&self.is_over);
            work();
        })
    }
}

/// Injects random faults for `length`, lets everything recover, and prints a report.
///
/// # Panics
/// If a guarantee is violated, a migration does not finish, or a process crashes or leaks.
pub fn all(programs: Programs, length: Duration, seed: u64) {
    let kafka = KafkaCluster::builder().brokers(3).proxied().property("min.insync.replicas", "2");
    let kafka = CONSUMER_PROTOCOL.into_iter().fold(kafka, |kafka, (name, value)| kafka.property(name, value));
    // In one session, all servers together would get no more CPU time than one client.
    let site = &Site::start(programs, kafka.own_sessions());
    let topics: Vec<_> = (0..2).flat_map(|home| site.create_topics(TOPICS_PER_CLUSTER, home, 2)).collect();
    for home in 0..2 {
        site.create_dead_letter_topic(&topics[home * TOPICS_PER_CLUSTER], home);
    }
    // One of these topics only fails over, and operators migrate the other.
    let broadcast = [0, TOPICS_PER_CLUSTER + 1].map(|index| site.add_broadcast_group(&topics[index]));
    let audit = Mutex::new(Audit::new(site, &[&topics[..], &broadcast].concat()));
    let watchers = audit.lock().watch_commits(site, MAX_PARTITIONS.into());
    let groups = broadcast.iter().map(|topic| topic.group.to_string()).collect();
    let reader = Service::Consume(Members { groups, ..Members::default() });
    let reader = vec![site.service("member", &reader, |name| audit.lock().follow(site, name))];
    await_assignment(site, &reader);
    let mut fleets = start_fleets(site, &audit, &topics);
    let producers =
        |fleets: &[Fleet; 3]| fleets[1].processes.iter().map(|it| it.name().to_owned()).collect::<Vec<_>>();
    await_sends(site, &mut audit.lock(), &producers(&fleets));
    await_protection(site, &fleets[2].processes, &topics);
    let mut usages = fleets.each_ref().map(|fleet| Usage::of(&fleet.processes[0]));

    println!("injecting faults for {} min", length.as_secs() / 60);
    let clock = Clock { faults_end: now() + length, is_over: AtomicBool::new(false) };
    let controller = &fleets[2].processes[0].name().to_owned();
    let campaign =
        Campaign { site, clock: &clock, audit: &audit, topics: &topics, controller, turn: &RwLock::new(()) };
    campaign.run(seed, length, &mut fleets, &mut usages);

    let mut audit = audit.into_inner();
    fleets.iter_mut().flat_map(|fleet| &mut fleet.processes).for_each(|process| site.assert_running(process));
    await_sends(site, &mut audit, &producers(&fleets));
    await_idle(site, &mut audit);
    println!("everything has recovered after {} s", now().saturating_sub(clock.faults_end).as_secs());
    let at_rest = try_until(REST_TIMEOUT, || {
        audit.poll(site, DELAY);
        usages.iter_mut().try_for_each(Usage::check_at_rest)
    });
    // A failback may have begun meanwhile.
    await_idle(site, &mut audit);
    let [members, producers, controllers] = fleets;
    drop(controllers);
    site.stop(producers.processes);
    audit.await_handlers(site);
    site.stop(members.processes);
    site.stop(reader);
    drop(watchers);

    audit.poll(site, Duration::ZERO);
    print_report(site, &audit.totals(), &usages);
    println!("{}", audit.assert_true_results(site));
    audit.finish(site);
    for topic in audit.topics[..topics.len()].iter().step_by(TOPICS_PER_CLUSTER) {
        let letters = dead_letters::check(site, topic).unwrap_or_else(|reason| fail(reason));
        println!("{letters} dead letters of {} are stored, and none is missing", topic.topic.name);
    }
    site.assert_no_panics();
    at_rest.unwrap_or_else(|reason| fail(reason));
    if length >= LONG {
        let checks = usages.iter().try_for_each(Usage::check_memory).and_then(|()| check_coverage(site));
        checks.unwrap_or_else(|reason| fail(reason));
    }
}

/// Returns the members, the producers and the controllers.
fn start_fleets(site: &Site, audit: &Mutex<Audit>, topics: &[Topic]) -> [Fleet; 3] {
    let groups =
        |first, step| topics[first..].iter().step_by(step).map(|topic| topic.group.to_string()).collect();
    let members = Members {
        groups: groups(0, 1),
        handler_time: HANDLER_TIME,
        with_consumer_protocol: groups(1, 2),
        with_dead_letters: groups(0, TOPICS_PER_CLUSTER),
    };
    let members = Fleet::start(site, audit, Program::Service(Service::Consume(members)), 2);
    await_assignment(site, &members.processes);
    let topics = topics.iter().map(|topic| topic.name.to_string()).collect();
    let producers =
        Fleet::start(site, audit, Program::Service(Service::Produce { topics, traffic: TRAFFIC }), 3);
    [members, producers, Fleet::start(site, audit, Program::Controller(CONTROLLER_FLAGS), 2)]
}

/// Waits until the members have partitions. A new group starts at the log end, so producers must not start earlier.
pub(super) fn await_assignment(site: &Site, members: &[Process]) {
    until(PATIENCE, || members.iter().try_for_each(|member| site.has_printed(member.name(), ASSIGNED)));
}

/// Waits until no migration is running.
pub(super) fn await_idle(site: &Site, audit: &mut Audit) {
    until(PATIENCE, || {
        audit.poll(site, DELAY);
        audit.all_idle(site)
    });
}

/// Waits until every producer has a new send to every topic acknowledged.
pub(super) fn await_sends(site: &Site, audit: &mut Audit, producers: &[String]) {
    let since = now();
    until(PATIENCE, || {
        audit.poll(site, DELAY);
        audit.topics.iter().try_for_each(|topic| {
            producers.iter().try_for_each(|producer| {
                let mut acknowledgements = topic.acknowledgements.iter();
                let is_sending =
                    acknowledgements.any(|((name, _), it)| name == producer && it.last_call > since);
                ensure(is_sending, || {
                    format!("no send of {producer} to {} is acknowledged", topic.topic.name)
                })
            })
        })
    });
}

#[derive(Clone, Copy)]
struct Campaign<'a> {
    site: &'a Site,
    clock: &'a Clock,
    audit: &'a Mutex<Audit>,
    topics: &'a [Topic],
    /// The name of the controller that is never killed.
    controller: &'a str,
    /// Every fault holds this. An outage that tests the protection holds it alone.
    turn: &'a RwLock<()>,
}

impl Campaign<'_> {
    /// Runs each sequence of faults or operations on its own thread, and returns when all have ended.
    fn run(self, seed: u64, length: Duration, fleets: &mut [Fleet; 3], usages: &mut [Usage; 3]) {
        let Self { site, clock, audit, topics, turn, .. } = self;
        let random = &mut Rng::with_seed(seed);
        let first =
            if seed.is_multiple_of(2) { ServerFault::KillTwoBrokers } else { ServerFault::KillCluster };
        thread::scope(|scope| {
            let _guard = SetOnPanic(&clock.is_over);
            let mut threads = Vec::new();
            let members: Vec<_> = fleets[0].processes.iter().map(Process::pid).collect();
            let mut kafka = Schedule::new(random, ServerFault::OF_KAFKA);
            threads.push(clock.spawn(scope, move || {
                self.first_outage(kafka.step(first), &members);
                if length >= WITH_LONG_OUTAGES {
                    for fault in ServerFault::LONG_OUTAGES {
                        clock.sleep(RECOVERY);
                        self.long_outage(kafka.step(fault));
                    }
                }
                self.fail_servers(kafka);
            }));
            let registry = Schedule::new(random, ServerFault::OF_REGISTRY);
            threads.push(clock.spawn(scope, move || self.fail_servers(registry)));
            for fleet in fleets {
                let mut schedule = Schedule::new(random, ProcessFault::ALL);
                threads.push(clock.spawn(scope, move || {
                    let mut step = schedule.next_step();
                    while clock.sleep(step.after) {
                        let shared = turn.read();
                        fleet.inject(site, audit, step, || _ = clock.sleep(step.duration));
                        drop(shared);
                        step = schedule.next_step();
                    }
                }));
            }
            // Each cluster's first topic is left to the controllers.
            let operated = topics.chunks(TOPICS_PER_CLUSTER).flat_map(|topics| &topics[1..]);
            for (first, topic) in operated.enumerate() {
                let operator = Operator { site, clock, topic, random: random.fork() };
                threads.push(clock.spawn(scope, move || operator.run(first)));
            }
            self.observe(usages, || threads.iter().all(ScopedJoinHandle::is_finished));
            threads.into_iter().for_each(join);
        });
    }

    /// Fails a cluster until a topic has failed over, so that even the shortest campaign has a failover. The
    /// members lose the cluster a little earlier, which leaves a backlog on it.
    fn first_outage(self, step: Step<ServerFault>, members: &[u32]) {
        let _alone = self.turn.write();
        let proxies = self.site.broker_proxies(step.cluster);
        thread::sleep(FIRST_OUTAGE_AFTER);
        self.await_first_cutovers();
        let mut promise = None;
        self.site.with_effects(
            vec![Effect::StaleMember { cluster: Some(CLUSTERS[step.cluster].to_owned()) }],
            || {
                cut_off(members, proxies, || {
                    thread::sleep(Duration::from_secs(1));
                    promise = Some(Promise::read(self.site, self.controller, self.topics, step.cluster));
                    self.site.begin(step.kind, step.cluster, step.victim);
                });
            },
        );
        self.site.inject(step.kind, step.cluster, step.victim, || {
            if let Some(promise) = promise {
                promise.check(self.site, self.audit);
            }
            until(PATIENCE, || {
                let has_failed_over = self.has_cut_over(&Mode::Forced);
                ensure(has_failed_over || self.clock.is_over(), || "no topic has failed over".to_owned())
            });
        });
    }

    /// Waits for an ordered and a strict cutover. The first outage and its recovery take the rest of a short
    /// campaign, which would otherwise never pause a producer.
    fn await_first_cutovers(self) {
        let waited = try_until(FIRST_CUTOVERS_LIMIT, || {
            [Mode::Ordered, Mode::Strict].into_iter().try_for_each(|mode| {
                ensure(self.has_cut_over(&mode), || format!("no {mode} migration has cut over"))
            })
        });
        waited.unwrap_or_else(|reason| self.site.log(&reason));
    }

    fn has_cut_over(self, mode: &Mode) -> bool {
        self.site.timeline.lock().changes.iter().any(|it| it.mode == *mode && it.cutover != OPEN)
    }

    fn fail_servers(self, mut schedule: Schedule<ServerFault>) {
        let mut step = schedule.next_step();
        while self.clock.sleep(step.after) {
            if ServerFault::LONG_OUTAGES.contains(&step.kind) {
                self.long_outage(step);
            } else if ServerFault::OUTAGES.contains(&step.kind) && !step.victim.is_multiple_of(3) {
                self.test_protection(step);
            } else {
                let _shared = self.turn.read();
                self.site
                    .inject(step.kind, step.cluster, step.victim, || _ = self.clock.sleep(step.duration));
            }
            step = schedule.next_step();
        }
    }

    fn long_outage(self, step: Step<ServerFault>) {
        let _shared = self.turn.read();
        if !self.clock.is_over() {
            outage::run(self.site, step.kind, step.cluster, step.victim)
                .unwrap_or_else(|reason| fail(reason));
        }
    }

    /// Injects an outage once all other faults have ended, because no status can foresee a second fault.
    fn test_protection(self, step: Step<ServerFault>) {
        let _alone = self.turn.write();
        if self.clock.sleep(RECOVERY) {
            let promise = Promise::read(self.site, self.controller, self.topics, step.cluster);
            self.site.inject(step.kind, step.cluster, step.victim, || promise.check(self.site, self.audit));
        }
    }

    /// Checks messages and samples resources until the other threads have ended.
    fn observe(self, usages: &mut [Usage; 3], has_ended: impl Fn() -> bool) {
        let began = now();
        let (mut next_sample, mut next_progress) = (began, began + PROGRESS_INTERVAL);
        while !has_ended() {
            thread::sleep(5 * POLL);
            let mut audit = self.audit.lock();
            audit.poll(self.site, DELAY);
            audit.assert_no_anomalies();
            if now() > self.clock.faults_end + 2 * PATIENCE {
                fail(audit.all_idle(self.site).err().unwrap_or_else(|| "a fault does not end".to_owned()));
            }
            if now() >= next_sample && !self.clock.is_healing() {
                next_sample += SAMPLE_INTERVAL;
                for usage in usages.iter_mut() {
                    let sample = usage.sample();
                    self.site.log(&format!("usage of {}: {sample:?}", usage.name()));
                }
            }
            if now() >= next_progress {
                next_progress += PROGRESS_INTERVAL;
                let minutes = now().saturating_sub(began).as_secs() / 60;
                println!("{minutes:4} min: {} handler calls checked", audit.totals().handled);
            }
        }
    }
}

fn check_coverage(site: &Site) -> Result<(), String> {
    let servers = ServerFault::OF_KAFKA.iter().chain(ServerFault::OF_REGISTRY).map(ToString::to_string);
    let processes = ["producer", "member", "controller"]
        .into_iter()
        .flat_map(|fleet| ProcessFault::ALL.iter().map(move |fault| format!("{fleet} {fault}")));
    let counts = site.counts();
    let mut kinds = servers.chain(processes).chain(OPERATIONS.iter().map(ToString::to_string));
    kinds.try_for_each(|kind| {
        ensure(counts.contains_key(&kind), || format!("this has never happened: {kind}"))
    })
}

fn print_report(site: &Site, totals: &Totals, usages: &[Usage]) {
    println!("faults and operations:");
    for (kind, count) in site.counts() {
        println!("  {count:7} {kind}");
    }
    let Totals { acknowledged, failed, handled, .. } = totals;
    println!("{acknowledged} sends acknowledged, {failed} failed, {handled} handler calls");
    println!("permitted by a fault:");
    for ((kind, reason), count) in &totals.permitted {
        println!("  {count:7} {kind}: {reason}");
    }
    println!("messages that no exemption covered, in a sample of {}:", totals.sampled);
    for (kind, count) in &totals.unexempt {
        println!("  {:6}% {kind}", count * 100 / totals.sampled);
    }
    println!("{:29} first   medians of the quarters    last", "resources:");
    for usage in usages {
        print!("{usage}");
    }
}
