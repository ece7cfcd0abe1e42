//! Puts each response code into each kind of response that a producer, a consumer or the controller reads.
//!
//! The servers still execute every request. Each case has its own proxies, topic and group.

use std::{
    collections::{BTreeMap, BTreeSet},
    panic,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::SeqCst},
    },
    thread,
    time::{Duration, Instant, SystemTime},
};

use anyhow::{Context, Result, ensure};
use parking_lot::Mutex;
use serde_json::json;
use zms_core::{
    metadata::{ChangeId, ClusterSpec, SecretsMark},
    migration::failover::Writes,
};
use zms_integration_tests::{
    engine::produce,
    proxy::{Proxy, RocketMqFrame},
    services::{RocketMqCluster, RocketMqVersion},
    wait::{TIMEOUT, await_some, await_that, retry},
};
use zms_sdk::Message;
use zms_sdk_client::{
    engine::{
        AssignmentListener, CommittedOffset, ConsumerClient, ConsumerControl, ConsumerSpec, Engine,
        Membership, NewTopic, Outcome, ProducerClient, ProducerSpec, Start,
        migration::{MigrationClient, MigrationEngine},
    },
    rocketmq::RocketMqEngine,
};

use self::Request::{
    AllOffsets, AllTopics, BrokerConfig, ClusterInfo, Commit, CreateGroup, DelayOffsets, GetOffset, GetValue,
    Heartbeat, Lock, LogEnd, LogStart, MemberConnections, MemberIds, Pull, PutValue, ReplicationStatus,
    Route, RuntimeInfo, SendBatch, SendOne, Unlock, Unregister,
};
use crate::site::{prepare, send_with_properties};

/// The client knows all but the last three.
const CODES: [i32; 21] =
    [0, 1, 2, 3, 10, 11, 12, 13, 14, 16, 17, 19, 20, 21, 22, 26, 29, 206, -1, 24, i32::MAX];
/// A client's retries are counted for this long.
const WINDOW: Duration = Duration::from_millis(400);

#[derive(Clone, Copy, Debug, PartialEq)]
enum Request {
    Pull = 11,
    GetOffset = 14,
    Commit = 15,
    AllTopics = 21,
    BrokerConfig = 26,
    RuntimeInfo = 28,
    LogEnd = 30,
    LogStart = 31,
    Heartbeat = 34,
    Unregister = 35,
    MemberIds = 38,
    Lock = 41,
    Unlock = 42,
    AllOffsets = 43,
    DelayOffsets = 45,
    PutValue = 100,
    GetValue = 101,
    Route = 105,
    ClusterInfo = 106,
    CreateGroup = 200,
    MemberConnections = 203,
    SendOne = 310,
    SendBatch = 320,
    ReplicationStatus = 907,
}

type Action = fn(&mut Clients) -> Result<()>;

const CASES: [(&str, Action, &[Request]); 8] = [
    ("send", |it| it.send(&[Message::new("x")]), &[Route, GetValue, PutValue, AllTopics, SendOne]),
    ("batch", |it| it.send(&[Message::new("x"), Message::new("y")]), &[SendBatch]),
    ("delay", Clients::send_delayed, &[DelayOffsets]),
    ("join", Clients::consume, &[Route, CreateGroup, Heartbeat, MemberIds, MemberConnections, Lock]),
    ("consume", Clients::consume, &[Pull, Commit, GetOffset, AllOffsets, LogStart, LogEnd]),
    ("reposition", Clients::consume, &[RuntimeInfo, BrokerConfig, ReplicationStatus]),
    ("leave", |it| it.consume().map(|()| it.close()), &[Unlock, Unregister]),
    ("probe", Clients::probe, &[ClusterInfo, Heartbeat, Route, GetValue]),
];

#[test]
fn clients_survive_every_code_in_every_response() {
    static HAS_PANICKED: AtomicBool = AtomicBool::new(false);
    prepare();
    // The clients' runtimes catch the panics of their tasks.
    let previous = panic::take_hook();
    panic::set_hook(Box::new(move |info| {
        HAS_PANICKED
            .fetch_or(matches!(thread::current().name(), Some("zms-rocketmq" | "zms-producer")), SeqCst);
        previous(info);
    }));
    // Version 4 sends no response to a request for the replication status.
    let cluster = &RocketMqCluster::builder(RocketMqVersion::Current).start().unwrap();
    thread::scope(|scope| {
        for (name, action, requests) in CASES {
            for &request in requests {
                let name = format!("{name}-{request:?}");
                let case = thread::Builder::new().name(name.clone());
                case.spawn_scoped(scope, move || sweep(cluster, &name, action, request)).unwrap();
            }
        }
    });
    assert!(!HAS_PANICKED.load(SeqCst), "a client's task has panicked");
}

fn sweep(cluster: &RocketMqCluster, name: &str, action: Action, request: Request) {
    let wire = Arc::<Mutex<Wire>>::default();
    let [name_server, _broker] = proxies(cluster, &wire);
    let mut clients = Clients::with_new_topic(name, name_server.address());
    let store = || -> Option<i64> {
        send_with_properties(cluster, name, 0, "")["extFields"]["queueOffset"].as_str()?.parse().ok()
    };
    let append = || await_some("the broker stores a message", store);
    // A consumer can be beyond the end of a log only if it starts above offset 0.
    append();
    let shapes = CODES.into_iter().flat_map(|code| [(code, Kept::All), (code, Kept::Nothing)]);
    for (code, kept) in shapes.chain([(0, Kept::Fields)]) {
        let fault = Fault { request, code, kept };
        clients.unread = [append()].into();
        *wire.lock() = Wire { fault: Some(fault), ..Wire::default() };
        let mut began = Instant::now();
        await_that(&format!("{fault:?} is injected"), || {
            began = Instant::now();
            wire.lock().responses.clear();
            let has_failed = action(&mut clients).is_err();
            assert!(has_failed || code == 0 || !matches!(request, SendOne | Commit), "{fault:?} is ignored");
            // The first pull checks the group, and the second one is no long poll.
            wire.lock().injected >= if request == Pull { 3 } else { 1 }
        });
        let injected_at = Instant::now();
        while clients.consumer.is_some() && injected_at.elapsed() < WINDOW {
            let _ = clients.poll();
        }
        let responses = std::mem::take(&mut *wire.lock()).responses;
        let limit = 12 + began.elapsed().as_millis() / 50;
        assert!(responses.values().all(|count| *count <= limit), "{fault:?} causes a spin: {responses:?}");

        clients.unread.insert(append());
        let recovered = retry(TIMEOUT, Duration::from_millis(20), || action(&mut clients));
        recovered.unwrap_or_else(|error| panic!("no recovery from {fault:?}: {error}"));
        clients.close();
    }
}

/// The parts of the true response that accompany the injected code.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Kept {
    All,
    Fields,
    Nothing,
}

#[derive(Clone, Copy, Debug)]
struct Fault {
    request: Request,
    code: i32,
    kept: Kept,
}

#[derive(Default)]
struct Wire {
    fault: Option<Fault>,
    injected: usize,
    /// The number of responses for each request code.
    responses: BTreeMap<i64, u128>,
}

impl Wire {
    fn edit(&mut self, request: i64, response: &mut RocketMqFrame) {
        let Some(fault) = self.fault else { return };
        *self.responses.entry(request).or_default() += 1;
        if request != fault.request as i64 {
            return provoke(fault.request, request, response);
        }
        self.injected += 1;
        response.header["code"] = json!(fault.code);
        if fault.kept != Kept::All {
            response.body.clear();
        }
        if fault.kept == Kept::Nothing {
            response
                .header
                .as_object_mut()
                .unwrap()
                .retain(|name, _| name != "extFields" && name != "remark");
        }
    }
}

/// Changes the response to another request, so that the client sends the rare request `wanted`.
fn provoke(wanted: Request, request: i64, response: &mut RocketMqFrame) {
    let is = |kind: Request| request == kind as i64;
    let header = &mut response.header;
    match wanted {
        // The layout, the topic or the group is missing.
        PutValue if is(GetValue) => header["code"] = json!(22),
        AllTopics if is(Route) => header["code"] = json!(17),
        CreateGroup if is(Pull) => header["code"] = json!(26),
        MemberConnections if is(MemberIds) => response.replace("]", r#","~java"]"#),
        // An offset of 0 is ambiguous in version 4.
        AllOffsets if is(GetOffset) => {
            header["version"] = json!(232);
            header["extFields"] = json!({ "offset": "0" });
        }
        // The consumer is beyond the end of the log, on a broker of version 5.0 in controller mode.
        RuntimeInfo | BrokerConfig | ReplicationStatus if is(Pull) => header["code"] = json!(21),
        RuntimeInfo | BrokerConfig | ReplicationStatus if is(LogEnd) => {
            header["extFields"]["offset"] = json!("0");
        }
        BrokerConfig | ReplicationStatus if is(RuntimeInfo) => header["version"] = json!(413),
        ReplicationStatus if is(BrokerConfig) => response.body = b"enableControllerMode=true".to_vec(),
        _ => {}
    }
}

/// Returns the proxies of the name server and the broker. The first lists the second as the broker.
fn proxies(cluster: &RocketMqCluster, wire: &Arc<Mutex<Wire>>) -> [Proxy; 2] {
    const LONG_POLL: &[u8] = br#""sysFlag":"6""#;
    let [of_responses, of_pulls] = [wire; 2].map(Arc::clone);
    let edit = move |request, response: &mut RocketMqFrame| of_responses.lock().edit(request, response);
    let [name_server, broker] = Proxy::for_rocketmq_cluster(cluster, edit).unwrap();
    // A broker that holds a long poll would hide a spin.
    broker.before_requests(move |bytes| {
        if of_pulls.lock().fault.is_some_and(|fault| fault.request == Pull)
            && let Some(at) = bytes.windows(LONG_POLL.len()).position(|it| it == LONG_POLL)
        {
            bytes[at..at + LONG_POLL.len()].copy_from_slice(br#""sysFlag":"4""#);
        }
    });
    [name_server, broker]
}

/// Each client is opened on first use, and must recover without being replaced.
struct Clients {
    spec: ConsumerSpec,
    /// The offsets that the consumer must still return.
    unread: BTreeSet<i64>,
    producer: Option<Arc<dyn ProducerClient>>,
    consumer: Option<Box<dyn ConsumerClient>>,
    controller: Option<Arc<dyn MigrationClient>>,
}

impl Clients {
    fn with_new_topic(name: &str, bootstrap: String) -> Self {
        let cluster = ClusterSpec {
            name: "r".parse().unwrap(),
            bootstrap,
            kafka_id: None,
            properties: [("message.timeout.ms".to_owned(), WINDOW.as_millis().to_string())].into(),
            secrets: SecretsMark::default(),
            changed: ChangeId::default(),
        };
        let admin = RocketMqEngine::new().open_admin(&cluster).unwrap();
        let new =
            NewTopic { topic: name.parse().unwrap(), partitions: 1, replication: None, settings: [].into() };
        await_that("the topic and the group exist", || {
            let _ = admin.create_topic(&new, TIMEOUT);
            matches!(admin.topic(&new.topic, TIMEOUT), Ok(Some(_)))
                && admin.create_group(&name.parse().unwrap(), &new.topic, TIMEOUT).is_ok()
        });
        let spec = ConsumerSpec {
            cluster: Arc::new(cluster),
            client_id: name.to_owned(),
            group: name.parse().unwrap(),
            topic: new.topic,
            membership: Membership::Group,
            properties: Vec::new(),
        };
        Self { spec, unread: BTreeSet::new(), producer: None, consumer: None, controller: None }
    }

    fn send(&mut self, messages: &[Message]) -> Result<()> {
        let cluster = Arc::clone(&self.spec.cluster);
        let spec = ProducerSpec { cluster, client_id: self.spec.client_id.clone(), properties: Vec::new() };
        let producer =
            self.producer.get_or_insert_with(|| RocketMqEngine::new().open_producer(&spec).unwrap());
        let send = |message: &Message| produce(&**producer, &self.spec.topic, message.clone()).unwrap();
        let sends: Vec<_> = messages.iter().map(send).collect();
        let outcomes: Vec<_> =
            sends.iter().map(|send| send.recv_timeout(TIMEOUT).expect("a send ends")).collect();
        ensure!(outcomes.iter().all(|it| matches!(it, Outcome::Delivered { .. })), "{outcomes:?}");
        Ok(())
    }

    /// The broker has no timer, so only the second message can be delivered.
    fn send_delayed(&mut self) -> Result<()> {
        let _ = self.send(&[Message::new("x").deliver_at(SystemTime::now() + TIMEOUT)]);
        self.send(&[Message::new("y")])
    }

    fn poll(&mut self) -> Result<()> {
        let consumer = self.consumer.get_or_insert_with(|| {
            let start = StartAt(self.unread.first().copied().unwrap_or(0));
            RocketMqEngine::new().open_consumer(&self.spec, Arc::new(start)).unwrap()
        });
        let mut batches = Vec::new();
        let polled = consumer.poll(WINDOW / 2, 100, &mut batches);
        self.unread.retain(|offset| !batches.iter().any(|batch| batch.iter().any(|it| it.offset == *offset)));
        Ok(polled?)
    }

    fn consume(&mut self) -> Result<()> {
        self.poll()?;
        ensure!(self.unread.is_empty(), "the offsets {:?} have not arrived", self.unread);
        let consumer = self.consumer.as_ref().unwrap();
        consumer.commit(&[CommittedOffset { partition: 0, offset: 1, metadata: String::new() }])?;
        ensure!(consumer.committed(&[0], TIMEOUT)?.iter().any(|it| it.offset == 1), "the commit is missing");
        consumer.log_ranges(&[0], TIMEOUT)?;
        Ok(())
    }

    fn probe(&mut self) -> Result<()> {
        let open = || RocketMqEngine::new().open_for_moves(&self.spec.cluster).unwrap();
        let topics = [(self.spec.topic.clone(), 1)].into();
        let survey =
            self.controller.get_or_insert_with(open).survey(&topics, TIMEOUT)?.context("no survey")?;
        ensure!(survey.writes.get(&self.spec.topic) == Some(&Writes::Accepted), "{:?}", survey.writes);
        Ok(())
    }

    fn close(&mut self) {
        self.controller = None;
        if let Some(producer) = self.producer.take() {
            producer.close(Duration::ZERO);
        }
        if let Some(consumer) = self.consumer.take() {
            consumer.close();
        }
    }
}

struct StartAt(i64);

impl AssignmentListener for StartAt {
    fn assigned(&self, _: &dyn ConsumerControl, partitions: &[i32]) -> Vec<(i32, Start)> {
        partitions.iter().map(|partition| (*partition, Start::At(self.0))).collect()
    }

    fn revoked(&self, _: &dyn ConsumerControl, _: &[i32], _: bool) {}
}
