//! Puts each error code into each field of each case.
//!
//! Each field of a case runs in a child process, whose threads each have a proxy and clients of their own.
//! For a short run, `ZMS_SWEEP=Fetch,survey/` selects the names `case/Api.Field` that contain one of these
//! parts, and `ZMS_SWEEP_CODES=3,129` selects codes.

use std::{
    collections::BTreeMap,
    env,
    process::{self, Output},
    sync::Arc,
    thread::{self, JoinHandle},
    time::{Duration, Instant},
};

use anyhow::{Context, Result, ensure};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use zms_integration_tests::{
    isolation,
    proxy::RewritingProxy,
    services::KafkaCluster,
    wait::{TIMEOUT, await_that, retry},
};

use super::{
    cases::{CASES, Case, SASL},
    clients::{Clients, FENCED, PARTITIONS, READ, WRITTEN},
};

const TEST: &str = "clients_survive_every_error_code_in_every_response";
/// Children spend most of their time in backoffs, so several run at once.
const CHILDREN: usize = 4;
/// The trials that a child runs at once. With many more, a busy machine's broker misses session timeouts.
const THREADS: usize = 20;
/// librdkafka repeats most requests twice, so the third error reaches its caller.
const ERRORS_IN_A_ROW: usize = 3;
const CALL_TIMEOUT: Duration = Duration::from_secs(4);
const CLOSE_TIMEOUT: Duration = Duration::from_secs(30);
const PAUSE: Duration = Duration::from_millis(100);
/// A trial that takes longer is stuck in a call.
const TRIAL_TIMEOUT: Duration = Duration::from_secs(90);

#[test]
#[ignore = "slow: ./dev test long"]
fn clients_survive_every_error_code_in_every_response() {
    if let Some(argument) = isolation::argument() {
        return serde_json::from_str::<Job>(&argument).unwrap().run_trials();
    }
    let cluster = start_cluster();
    let jobs = Mutex::new(selected_jobs(&cluster).into_iter());
    let next = || jobs.lock().next();
    let work = || std::iter::from_fn(next).filter_map(Job::find_failure).collect::<Vec<_>>();
    let failures: Vec<_> = thread::scope(|scope| {
        let workers = [(); CHILDREN].map(|()| scope.spawn(work));
        workers.into_iter().flat_map(|worker| worker.join().unwrap()).collect()
    });
    assert!(failures.is_empty(), "these fields have failed, as the output explains: {failures:#?}");
}

fn start_cluster() -> KafkaCluster {
    let cluster = KafkaCluster::builder()
        .authorizer()
        .property("super.users", "User:ANONYMOUS;User:ops")
        .property("socket.listen.backlog.size", "1024")
        .property("group.initial.rebalance.delay.ms", "0")
        .property("group.min.session.timeout.ms", "4000")
        .property("group.consumer.min.session.timeout.ms", "4000")
        .property("group.consumer.session.timeout.ms", "4000")
        .property("group.consumer.min.heartbeat.interval.ms", "500")
        .property("group.consumer.heartbeat.interval.ms", "500")
        .start()
        .unwrap();
    for topic in [READ, WRITTEN, FENCED] {
        cluster.create_topic(topic, PARTITIONS.len().try_into().unwrap()).unwrap();
    }
    let broker = RewritingProxy::start(&cluster.direct_bootstrap()).unwrap();
    let mut clients = Clients::new("setup", &[], &broker);
    await_that("a record is stored", || clients.send(READ).is_ok());
    await_that("the coordinator serves", || clients.consume(CALL_TIMEOUT).is_ok());
    clients.close();
    cluster
}

fn selected_jobs(cluster: &KafkaCluster) -> Vec<Job> {
    let codes: Vec<i16> = match env::var("ZMS_SWEEP_CODES") {
        Ok(list) => list.split(',').map(|code| code.parse().unwrap()).collect(),
        Err(_) => (1..=137).chain([-1, i16::MAX]).collect(),
    };
    let mut jobs = Vec::new();
    for (case, Case { fields, properties, .. }) in CASES.iter().enumerate() {
        let broker = if *properties == SASL { cluster.bootstrap() } else { cluster.direct_bootstrap() };
        jobs.extend((0..fields.len()).map(|field| Job {
            case,
            field,
            codes: codes.clone(),
            broker: broker.clone(),
        }));
    }
    let parts = env::var("ZMS_SWEEP").unwrap_or_default();
    jobs.retain(|job| parts.split(',').any(|part| job.name().contains(part)));
    assert!(!jobs.is_empty(), "ZMS_SWEEP selects nothing");
    jobs
}

/// The work of one child process.
#[derive(Clone, Serialize, Deserialize)]
struct Job {
    case: usize,
    field: usize,
    codes: Vec<i16>,
    broker: String,
}

impl Job {
    fn name(&self) -> String {
        format!("{}/{}", CASES[self.case].name, CASES[self.case].fields[self.field])
    }

    /// Runs the job in a child, and returns its name if it fails.
    fn find_failure(mut self) -> Option<String> {
        let began = Instant::now();
        let Output { status, stdout, stderr } = self.run_child();
        println!("{}: {status} after {:.1?}", self.name(), began.elapsed());
        if String::from_utf8_lossy(&stdout).contains(" 1 passed") && status.success() {
            return None;
        }
        println!("{}", String::from_utf8_lossy(&stderr));
        if status.code().is_none() {
            while let Some(half) = self.crashing_half() {
                self = half;
            }
            println!("{} crashes with the codes {:?}", self.name(), self.codes);
        }
        Some(self.name())
    }

    /// A crash ends all trials at once, so only bisection finds its code.
    fn crashing_half(&self) -> Option<Self> {
        let halves = self.codes.chunks(self.codes.len().div_ceil(2)).filter(|_| self.codes.len() > 1);
        let mut jobs = halves.map(|codes| Self { codes: codes.to_vec(), ..self.clone() });
        jobs.find(|job| job.run_child().status.code().is_none())
    }

    /// Most calls fail, so a backtrace of each error would be expensive.
    fn run_child(&self) -> Output {
        isolation::command(TEST, &serde_json::to_string(self).unwrap())
            .arg("--ignored")
            .env("RUST_BACKTRACE", "0")
            .output()
            .unwrap()
    }

    fn run_trials(&self) {
        let running = Arc::new(RunningTrials::default());
        let start = |codes: &[i16]| {
            let job = Self { codes: codes.to_vec(), ..self.clone() };
            let running = Arc::clone(&running);
            thread::spawn(move || job.run_in_sequence(&running))
        };
        let threads: Vec<_> = self.codes.chunks(self.codes.len().div_ceil(THREADS)).map(start).collect();
        while !threads.iter().all(JoinHandle::is_finished) {
            for (code, began) in &*running.lock() {
                assert!(began.elapsed() < TRIAL_TIMEOUT, "code {code}: a call has not returned");
            }
            thread::sleep(PAUSE);
        }
        assert!(threads.into_iter().all(|it| it.join().unwrap()), "a trial has failed");
    }

    /// Returns whether all trials have passed. Opening clients is expensive, so most trials reuse them.
    fn run_in_sequence(&self, running: &RunningTrials) -> bool {
        let case = &CASES[self.case];
        let broker = RewritingProxy::start(&self.broker).unwrap();
        let mut reusable = None;
        let mut all_passed = true;
        for &code in &self.codes {
            running.lock().insert(code, Instant::now());
            let result =
                reusable.take().map_or_else(|| open(code, case, &broker), Ok).and_then(|mut clients| {
                    self.run_trial(code, &mut clients)?;
                    if case.succeeds_first && self.codes.last() != Some(&code) {
                        reusable = Some(clients);
                        return Ok(());
                    }
                    close(clients)
                });
            running.lock().remove(&code);
            all_passed &= result.inspect_err(|error| eprintln!("code {code}: {error:#}")).is_ok();
        }
        all_passed
    }

    fn run_trial(&self, code: i16, clients: &mut Clients<'_>) -> Result<()> {
        let Case { call, fields, responses, .. } = CASES[self.case];
        for first in 0..responses {
            let fault =
                clients.broker.set_in(fields[self.field], code.into(), first..first + ERRORS_IN_A_ROW);
            retry(TIMEOUT, PAUSE, || {
                let result = call(clients, CALL_TIMEOUT);
                ensure!(fault.count() > 0, "no response had the field; the call returns {result:?}");
                Ok(())
            })?;
            drop(fault);
            retry(TIMEOUT, PAUSE, || call(clients, CALL_TIMEOUT)).context("the client does not recover")?;
        }
        Ok(())
    }
}

/// The start of each unfinished trial, by its code.
type RunningTrials = Mutex<BTreeMap<i16, Instant>>;

fn open<'a>(code: i16, case: &Case, broker: &'a RewritingProxy) -> Result<Clients<'a>> {
    let mut clients = Clients::new(&format!("trial-{}-{code}", process::id()), case.properties, broker);
    if case.succeeds_first {
        retry(TIMEOUT, PAUSE, || (case.call)(&mut clients, CALL_TIMEOUT))
            .context("the call fails without a fault")?;
    }
    Ok(clients)
}

fn close(mut clients: Clients<'_>) -> Result<()> {
    let began = Instant::now();
    clients.close();
    ensure!(began.elapsed() < CLOSE_TIMEOUT, "closing has taken {:?}", began.elapsed());
    // Some clients are destroyed in the background, where they may also crash or hang.
    retry(TIMEOUT, PAUSE, || {
        ensure!(clients.broker.proxy().connections() == 0, "a closed client keeps a connection");
        Ok(())
    })
}
