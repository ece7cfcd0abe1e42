//! Injects faults, and records their effects in the timeline.

use std::thread;
use std::time::Duration;

use parking_lot::Mutex;
use rustix::process::Signal;

use super::audit::Audit;
use super::join;
use super::plan::{ProcessFault, ServerFault, Step};
use super::serve::start_controller;
use super::site::{CLUSTERS, Site};
use super::timeline::Effect;
use crate::multiprocess::journal::{Span, now};
use crate::multiprocess::{Process, Service};
use crate::proxy::Proxy;
use crate::services::ZooKeeperServer;

const CONTROLLABLE: &str = "the server is running";
/// For this long, leaders append records that they cannot acknowledge, because a dead follower is in sync.
const CRASH_TO_SHUTDOWN: Duration = Duration::from_secs(1);

impl Site {
    /// Runs `fault`, with `effects` in force meanwhile.
    pub(super) fn with_effects(&self, effects: Vec<Effect>, fault: impl FnOnce()) {
        let windows: Vec<_> = effects.into_iter().map(|effect| self.timeline.lock().open(effect)).collect();
        fault();
        for window in windows {
            self.timeline.lock().close(window);
        }
    }

    /// Injects a fault, calls `meanwhile`, and returns once the servers are back.
    pub(super) fn inject(&self, fault: ServerFault, cluster: usize, victim: usize, meanwhile: impl FnOnce()) {
        let is_of_kafka = ServerFault::OF_KAFKA.contains(&fault);
        let place = if is_of_kafka { format!("cluster {}, ", CLUSTERS[cluster]) } else { String::new() };
        self.log(&format!("fault: {fault} ({place}server {})", victim % 3 + 1));
        let stale_member = Effect::StaleMember { cluster: Some(CLUSTERS[cluster].to_owned()) };
        let leader_change = Effect::LeaderChange { cluster: CLUSTERS[cluster].to_owned() };
        let effects = match fault {
            // The other two brokers take over well within the delivery timeout, so no send may fail.
            ServerFault::KillBroker | ServerFault::StopBroker => vec![stale_member, leader_change],
            _ if is_of_kafka => vec![stale_member, leader_change, Effect::SendsBlocked],
            // A paused leader stops the whole ensemble.
            ServerFault::KillQuorum | ServerFault::PauseZooKeeper => {
                vec![Effect::SessionLoss { process: None }, Effect::SendsBlocked]
            }
            _ => Vec::new(),
        };
        self.with_effects(effects, || {
            self.begin(fault, cluster, victim);
            meanwhile();
            self.log(&format!("ending: {fault}"));
            self.end(fault, cluster, victim);
        });
        self.log(&format!("ended: {fault}"));
        self.count(&fault.to_string());
    }

    fn zookeeper(&self, victim: usize) -> &ZooKeeperServer {
        &self.ensemble.servers()[victim % 3]
    }

    pub(super) fn begin(&self, fault: ServerFault, cluster: usize, victim: usize) {
        let kafka = self.cluster(cluster);
        let broker = kafka.broker(victim % kafka.brokers().len());
        let proxy = || broker.proxy().expect("the cluster has proxies");
        match fault {
            ServerFault::KillBroker => broker.kill(),
            ServerFault::StopBroker => broker.stop().expect(CONTROLLABLE),
            ServerFault::PauseBroker | ServerFault::FreezeBroker => broker.pause().expect(CONTROLLABLE),
            ServerFault::HangBrokerConnections => proxy().hang().expect("the proxy listens"),
            ServerFault::LoseBrokerReplies => proxy().lose_replies().expect("the proxy listens"),
            ServerFault::KillCluster => kafka.kill(),
            ServerFault::PauseCluster => kafka.pause().expect(CONTROLLABLE),
            ServerFault::CutCluster => self.broker_proxies(cluster).for_each(Proxy::cut),
            ServerFault::KillTwoBrokers => {
                broker.kill();
                kafka.broker((victim + 1) % kafka.brokers().len()).kill();
            }
            ServerFault::CrashInRollingRestart => {
                broker.kill();
                thread::sleep(CRASH_TO_SHUTDOWN);
                kafka.broker((victim + 1) % kafka.brokers().len()).stop().expect(CONTROLLABLE);
            }
            ServerFault::ReplaceCluster => {
                for (proxy, other) in self.broker_proxies(cluster).zip(self.cluster(1 - cluster).brokers()) {
                    proxy.redirect(&other.address());
                }
            }
            ServerFault::KillZooKeeper => self.zookeeper(victim).kill(),
            ServerFault::PauseZooKeeper => self.zookeeper(victim).pause().expect(CONTROLLABLE),
            ServerFault::KillQuorum => {
                self.zookeeper(victim).kill();
                self.zookeeper(victim + 1).kill();
            }
            ServerFault::DropRegistryConnections => {
                self.registry_proxies.iter().for_each(Proxy::drop_connections);
            }
        }
    }

    fn end(&self, fault: ServerFault, cluster: usize, victim: usize) {
        let kafka = self.cluster(cluster);
        match fault {
            ServerFault::KillBroker
            | ServerFault::StopBroker
            | ServerFault::KillCluster
            | ServerFault::KillTwoBrokers
            | ServerFault::CrashInRollingRestart => {
                Self::restart(|| kafka.restart());
            }
            ServerFault::PauseBroker | ServerFault::FreezeBroker | ServerFault::PauseCluster => {
                kafka.resume().expect(CONTROLLABLE);
            }
            ServerFault::HangBrokerConnections | ServerFault::LoseBrokerReplies | ServerFault::CutCluster => {
                self.broker_proxies(cluster).for_each(|proxy| Self::restart(|| proxy.restore()));
            }
            ServerFault::ReplaceCluster => self.broker_proxies(cluster).for_each(Proxy::redirect_back),
            ServerFault::PauseZooKeeper => self.zookeeper(victim).resume().expect(CONTROLLABLE),
            ServerFault::KillZooKeeper | ServerFault::KillQuorum => thread::scope(|scope| {
                let restart = |index| scope.spawn(move || Self::restart(|| self.zookeeper(index).restart()));
                [0, 1, 2].map(restart).into_iter().for_each(join);
            }),
            ServerFault::DropRegistryConnections => {}
        }
    }
}

/// Closes the connections of the processes `pids` through `proxies` while `meanwhile` runs.
pub(super) fn cut_off<'a>(
    pids: &[u32],
    proxies: impl Iterator<Item = &'a Proxy> + Clone,
    meanwhile: impl FnOnce(),
) {
    let pairs = proxies.flat_map(|proxy| pids.iter().map(move |pid| (proxy, *pid)));
    pairs.clone().for_each(|(proxy, pid)| proxy.refuse(pid));
    meanwhile();
    pairs.for_each(|(proxy, pid)| proxy.admit(pid));
}

/// The workload of the processes of a [`Fleet`].
#[derive(Debug)]
pub(super) enum Program {
    Service(Service),
    /// `zmsctl serve` with these flags.
    Controller(&'static [&'static str]),
}

/// The processes of one kind. The first one is never killed or restarted, so that a leak accumulates in it.
#[derive(Debug)]
pub(super) struct Fleet {
    program: Program,
    pub(super) processes: Vec<Process>,
}

impl Fleet {
    pub(super) fn start(site: &Site, audit: &Mutex<Audit>, program: Program, count: usize) -> Self {
        let mut fleet = Self { program, processes: Vec::new() };
        fleet.processes = (0..count).map(|_| fleet.start_process(site, audit)).collect();
        fleet
    }

    pub(super) fn name(&self) -> &'static str {
        match self.program {
            Program::Service(Service::Produce { .. }) => "producer",
            Program::Service(Service::Consume(_)) => "member",
            Program::Controller(_) => "controller",
        }
    }

    fn start_process(&self, site: &Site, audit: &Mutex<Audit>) -> Process {
        match &self.program {
            Program::Controller(flags) => start_controller(site, flags),
            Program::Service(service) => {
                site.service(self.name(), service, |name| audit.lock().follow(site, name))
            }
        }
    }

    /// Injects a fault, calls `meanwhile`, and returns once the process is back.
    pub(super) fn inject(
        &mut self,
        site: &Site,
        audit: &Mutex<Audit>,
        step: Step<ProcessFault>,
        meanwhile: impl FnOnce(),
    ) {
        self.processes.iter_mut().for_each(|process| site.assert_running(process));
        let is_replaced = matches!(step.kind, ProcessFault::Kill | ProcessFault::Restart);
        let first = usize::from(is_replaced);
        let index = first + step.victim % (self.processes.len() - first);
        let what = format!("{} {}", self.processes[index].name(), step.kind);
        site.log(&format!("fault: {what} (cluster {})", CLUSTERS[step.cluster]));
        let effects = self.effects(step, self.processes[index].name());
        let is_member = self.name() == "member";
        let is_controller = self.name() == "controller";
        let process = &mut self.processes[index];
        site.with_effects(effects, || match step.kind {
            ProcessFault::Kill | ProcessFault::Restart => {
                let began = now();
                match step.kind {
                    ProcessFault::Kill => process.kill(),
                    _ if is_controller => process.signal(Signal::TERM),
                    _ => process.close_input(),
                }
                // A shutdown fails if a cluster stays down until its deadline.
                if !Site::wait(process).success() && is_member {
                    site.timeline.lock().add(Effect::MemberCrash, Span::since(began));
                }
                meanwhile();
            }
            ProcessFault::Pause => {
                process.signal(Signal::STOP);
                meanwhile();
                process.signal(Signal::CONT);
            }
            ProcessFault::ExpireSession => cut_off(&[process.pid()], site.registry_proxies.iter(), meanwhile),
            ProcessFault::CutFromCluster => {
                cut_off(&[process.pid()], site.broker_proxies(step.cluster), meanwhile);
            }
        });
        if is_replaced {
            self.processes[index] = self.start_process(site, audit);
        }
        site.log(&format!("ended: {what}"));
        site.count(&format!("{} {}", self.name(), step.kind));
    }

    fn effects(&self, step: Step<ProcessFault>, process: &str) -> Vec<Effect> {
        let Program::Service(service) = &self.program else { return Vec::new() };
        let session = Effect::SessionLoss { process: Some(process.to_owned()) };
        let cluster = Some(CLUSTERS[step.cluster].to_owned());
        match (service, step.kind) {
            (_, ProcessFault::Kill | ProcessFault::Restart) => Vec::new(),
            (Service::Produce { .. }, ProcessFault::Pause | ProcessFault::ExpireSession) => {
                vec![session, Effect::SendsBlocked]
            }
            (Service::Produce { .. }, ProcessFault::CutFromCluster) => vec![Effect::SendsBlocked],
            (Service::Consume(_), ProcessFault::Pause) => {
                vec![session, Effect::StaleMember { cluster: None }]
            }
            (Service::Consume(_), ProcessFault::ExpireSession) => vec![session],
            (Service::Consume(_), ProcessFault::CutFromCluster) => vec![Effect::StaleMember { cluster }],
        }
    }
}
