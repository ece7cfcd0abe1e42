//! Senders whose topic moves under them, on clusters that take their time: the records are written by hand.

use std::{
    collections::BTreeMap,
    future::Future,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use tokio::task::JoinHandle;
use zms_core::migration::{Ack, AckPhase, Record, Round, registration::RegistrationData};
use zms_sdk::{
    ClusterName, Delivery, Message, Receipt, SendError, TopicName, Zms,
    admin::Safety,
    spi::{Op, Registry},
    testing::{Api, BrokerError, MemoryRegistry, Sandbox},
};

/// Generous: reached only when a test fails.
const TIMEOUT: Duration = Duration::from_secs(60);
const RECORD: &str = "/zms/migration/orders";
const TOPIC: &str = "/zms/topic/orders";

/// A move of `orders`, as the record says it.
#[derive(Clone, Copy)]
struct Move {
    number: u64,
    mode: &'static str,
    from: &'static str,
    to: &'static str,
}

impl Move {
    fn ordered(number: u64, from: &'static str, to: &'static str) -> Self {
        Self { number, mode: "ordered", from, to }
    }

    fn record(self, phase: &str, round: u64) -> String {
        let Self { number, mode, from, to } = self;
        format!(
            r#"{{"schema":1,"id":"m{number}","phase":"{phase}","mode":"{mode}","round":{round},"from":"{from}","to":"{to}","tail":"{from}"}}"#
        )
    }
}

/// Two clusters, and the hand that moves a topic between them.
struct Fixture {
    sandbox: Sandbox,
    /// The registry as the handle sees it.
    session: MemoryRegistry,
    zms: Zms,
}

impl Fixture {
    async fn start() -> Self {
        let sandbox = Sandbox::start(["a", "b"]).await.unwrap();
        sandbox.topic("orders", 4, "a").await.unwrap();
        let session = sandbox.registry().connect();
        let limit = Duration::from_secs(10);
        let zms = Zms::builder().registry(session.shared()).resolve_timeout(limit).connect().await.unwrap();
        Self { sandbox, session, zms }
    }

    async fn write(&self, record: String) {
        let (registry, data) = (self.sandbox.registry(), Bytes::from(record));
        match registry.read(RECORD).await.unwrap() {
            Some(node) => drop(registry.set(RECORD, data, node.version).await.unwrap()),
            None => registry.create(RECORD, data).await.unwrap(),
        }
    }

    /// The topic's node and the record together.
    async fn flip(&self, by: Move, phase: &str, round: u64) {
        if self.sandbox.registry().read(RECORD).await.unwrap().is_none() {
            self.write(by.record("idle", 0)).await;
        }
        let registry = self.sandbox.registry();
        let mut ops = Vec::new();
        let topic = format!(r#"{{"schema":1,"cluster":"{}"}}"#, by.to);
        for (path, data) in [(TOPIC, topic), (RECORD, by.record(phase, round))] {
            let version = registry.read(path).await.unwrap().unwrap().version;
            ops.push(Op::Set { path: path.to_owned(), data: data.into(), version });
        }
        registry.commit(ops).await.unwrap();
    }

    async fn said(&self) -> Vec<RegistrationData> {
        let registry = self.sandbox.registry();
        let mut said = Vec::new();
        for name in registry.children(TOPIC).await.unwrap().unwrap_or_default() {
            let node = registry.read(&format!("{TOPIC}/{name}")).await.unwrap();
            said.extend(node.and_then(|node| RegistrationData::parse(&node.data)));
        }
        said
    }

    async fn acknowledged(&self, by: Move, phase: AckPhase, round: u64) {
        let ack = Some(Ack { round: Round { id: format!("m{}", by.number), round }, phase });
        until(&format!("{phase:?} of move {}", by.number), || async {
            let said = self.said().await;
            !said.is_empty() && said.iter().all(|said| said.ack == ack)
        })
        .await;
    }

    /// A whole move, as whoever coordinates one makes it.
    async fn carry(&self, by: Move) {
        self.write(by.record("prepare", 0)).await;
        self.acknowledged(by, AckPhase::Prepare, 0).await;
        self.write(by.record("fence", 1)).await;
        self.acknowledged(by, AckPhase::Fence, 1).await;
        self.flip(by, "drain", 1).await;
    }

    /// Sends until one is held: the fence is on its way.
    async fn held(&self) -> JoinHandle<Result<Receipt, SendError>> {
        let mut last = self.sending();
        until("a send is held", || {
            let (finished, held) = (last.is_finished(), self.zms.status().sends.held);
            if held == 0 && finished {
                last = self.sending();
            }
            async move { held > 0 }
        })
        .await;
        last
    }

    fn sending(&self) -> JoinHandle<Result<Receipt, SendError>> {
        let zms = self.zms.clone();
        tokio::spawn(async move { zms.send("orders", Message::new("x")).await })
    }
}

async fn until<F: Future<Output = bool>>(what: &str, mut holds: impl FnMut() -> F) {
    let wait = async {
        while !holds().await {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    assert!(tokio::time::timeout(TIMEOUT, wait).await.is_ok(), "never: {what}");
}

async fn receipt(sending: JoinHandle<Result<Receipt, SendError>>) -> Receipt {
    tokio::time::timeout(TIMEOUT, sending).await.expect("a send hangs").unwrap().unwrap()
}

/// Receipts of each key, in the order of the sends.
type Receipts = BTreeMap<usize, Vec<Receipt>>;

/// Sends of 64 tasks, several of each under way at a time, until told to stop.
struct Load {
    stop: Arc<AtomicBool>,
    acknowledged: Arc<[AtomicUsize; TASKS]>,
    tasks: Vec<JoinHandle<Vec<Receipt>>>,
}

const TASKS: usize = 64;

impl Load {
    fn start(zms: &Zms) -> Self {
        let stop = Arc::<AtomicBool>::default();
        let acknowledged = Arc::new([const { AtomicUsize::new(0) }; TASKS]);
        let tasks = (0..TASKS).map(|key| {
            let (zms, stop, acknowledged) = (zms.clone(), stop.clone(), acknowledged.clone());
            tokio::spawn(async move {
                let producer = zms.producer("orders").await.unwrap();
                let mut receipts = Vec::new();
                while !stop.load(Ordering::SeqCst) {
                    let sendings: Vec<_> = (0..4)
                        .map(|_| producer.try_send(Message::new("x").key(key.to_string())).unwrap())
                        .collect();
                    for sending in sendings {
                        receipts.push(sending.await.unwrap());
                        acknowledged[key].fetch_add(1, Ordering::SeqCst);
                    }
                }
                receipts
            })
        });
        let tasks = tasks.collect();
        Self { stop, acknowledged, tasks }
    }

    /// Waits until every task has a receipt for a message that it sent after this call.
    async fn goes_on(&self) {
        let before = self.acknowledged.each_ref().map(|count| count.load(Ordering::SeqCst));
        for (count, before) in self.acknowledged.iter().zip(before) {
            until("sends go on", || async { count.load(Ordering::SeqCst) > before + 4 }).await;
        }
    }

    async fn end(self) -> Receipts {
        self.stop.store(true, Ordering::SeqCst);
        let mut receipts = Receipts::new();
        for (key, task) in self.tasks.into_iter().enumerate() {
            receipts.insert(key, task.await.unwrap());
        }
        receipts
    }
}

/// On each cluster in the order of their offsets, and the clusters in the order of the moves. How often they changed.
fn changes_in_order(receipts: &[Receipt]) -> usize {
    let mut last = BTreeMap::<ClusterName, i64>::new();
    let mut changes = 0;
    for (before, receipt) in std::iter::once(None).chain(receipts.iter().map(Some)).zip(receipts) {
        let offset = receipt.offset.expect("acknowledged with an offset");
        let earlier = last.insert(receipt.cluster.clone(), offset);
        assert!(earlier < Some(offset), "{earlier:?} before {receipt:?}");
        changes += usize::from(before.is_some_and(|before| before.cluster != receipt.cluster));
    }
    changes
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn sends_of_many_tasks_go_through_ten_moves_there_and_back_without_one_lost_or_out_of_order() {
    const MOVES: u64 = 10;
    let fixture = Fixture::start().await;
    let load = Load::start(&fixture.zms);
    load.goes_on().await;
    for number in 1..=MOVES {
        let (from, to) = if number % 2 == 1 { ("a", "b") } else { ("b", "a") };
        let by = Move::ordered(number, from, to);
        fixture.carry(by).await;
        load.goes_on().await;
        for phase in ["closing", "idle"] {
            fixture.write(by.record(phase, 1)).await;
        }
        load.goes_on().await;
    }
    let receipts = load.end().await;
    for (key, receipts) in &receipts {
        assert_eq!(changes_in_order(receipts), usize::try_from(MOVES).unwrap(), "key {key}");
    }
    let sends = fixture.zms.status().sends;
    let all: usize = receipts.values().map(Vec::len).sum();
    assert_eq!((sends.delivered, sends.not_sent, sends.unknown), (u64::try_from(all).unwrap(), 0, 0));
    assert_eq!((sends.late_switches, sends.ended_rounds, sends.held), (0, 0, 0));
    assert!(sends.longest_stall > Duration::ZERO, "they were held, however shortly");
    fixture.zms.close(TIMEOUT).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_source_that_takes_its_time_holds_a_fence_up_and_linger_does_not() {
    let fixture = Fixture::start().await;
    let patient = fixture.sandbox.admin();
    let topic = TopicName::new("orders").unwrap();
    let lingers = |meta: &mut zms_sdk::admin::TopicMeta| {
        meta.producer.insert("linger".to_owned(), "20s".to_owned());
    };
    patient.set_topic(&topic, Safety::Forced, lingers).await.unwrap();
    let by = Move::ordered(1, "a", "b");
    fixture.write(by.record("prepare", 0)).await;
    fixture.zms.producer("orders").await.unwrap();
    fixture.acknowledged(by, AckPhase::Prepare, 0).await;
    fixture.sandbox.cluster("a").unwrap().round_trip_time(Duration::from_millis(300)).unwrap();
    let slow = fixture.sending();
    until("in flight", || async { fixture.zms.status().sends.waits.broker.now == 1 }).await;
    fixture.write(by.record("fence", 1)).await;
    let held = fixture.held().await;
    let began = std::time::Instant::now();
    fixture.acknowledged(by, AckPhase::Fence, 1).await;
    assert!(slow.is_finished(), "it has its result before the fence is acknowledged");
    assert!(began.elapsed() < Duration::from_secs(15), "the linger was waited for: {:?}", began.elapsed());
    fixture.flip(by, "drain", 1).await;
    assert_eq!(receipt(slow).await.cluster.as_str(), "a");
    assert_eq!(receipt(held).await.cluster.as_str(), "b");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_a_closed_source_refuses_of_one_who_was_cut_off_arrives_where_the_topic_lives() {
    let fixture = Fixture::start().await;
    fixture.zms.producer("orders").await.unwrap();
    fixture.session.disconnect();
    fixture.flip(Move::ordered(1, "a", "b"), "closing", 1).await;
    fixture.sandbox.cluster("a").unwrap().fail_requests(Api::Produce, &[BrokerError::MessageTooLarge; 100]);
    let strays: Vec<_> = (0..8).map(|_| fixture.sending()).collect();
    until("refused and held", || async {
        let sends = fixture.zms.status().sends;
        sends.returned > 0 && sends.held == strays.len()
    })
    .await;
    fixture.session.reconnect();
    for stray in strays {
        assert_eq!(receipt(stray).await.cluster.as_str(), "b");
    }
    assert_eq!(fixture.zms.status().sends.not_sent, 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_topic_closed_by_accident_is_told_apart_from_one_that_moved() {
    let fixture = Fixture::start().await;
    fixture.zms.producer("orders").await.unwrap();
    let source = fixture.sandbox.cluster("a").unwrap();
    source.fail_requests(Api::Produce, &[BrokerError::MessageTooLarge]);
    let error =
        tokio::time::timeout(TIMEOUT, fixture.sending()).await.expect("a send hangs").unwrap().unwrap_err();
    let words = error.to_string();
    assert!(words.contains("cluster a") && words.contains("closed for writing by mistake"), "{words}");
    assert_eq!(error.into_message(), Some(Message::new("x")));
    source.heal_requests(Api::Produce);
    assert_eq!(receipt(fixture.sending()).await.cluster.as_str(), "a");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_forced_move_off_a_dead_cluster_delivers_what_was_stuck() {
    let fixture = Fixture::start().await;
    fixture.zms.producer("orders").await.unwrap();
    fixture.sandbox.cluster("a").unwrap().all_brokers_down().unwrap();
    let stuck: Vec<_> = (0..8).map(|_| fixture.sending()).collect();
    until("in flight", || async { fixture.zms.status().sends.waits.broker.now == stuck.len() }).await;
    fixture.flip(Move { mode: "forced", ..Move::ordered(1, "a", "b") }, "closing", 0).await;
    for sending in stuck {
        assert_eq!(receipt(sending).await.cluster.as_str(), "b");
    }
    let sends = fixture.zms.status().sends;
    assert_eq!((sends.recalled, sends.unknown, sends.not_sent), (8, 0, 0));
    let _late = tokio::time::timeout(TIMEOUT, fixture.zms.close(Duration::from_secs(5)))
        .await
        .expect("a close hangs");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_process_that_sends_to_a_topic_and_handles_it_moves_with_both() {
    let fixture = Fixture::start().await;
    fixture.sandbox.group("billing", "orders").await.unwrap();
    let handled = Arc::<AtomicUsize>::default();
    let counted = handled.clone();
    let answering = fixture.zms.clone();
    let subscription = fixture.zms.subscribe("billing").workers(2).handle(move |delivery: Delivery| {
        let (counted, zms) = (counted.clone(), answering.clone());
        async move {
            // The handler waits for a send to the very topic that moves, now and then.
            if delivery.payload() == Some(&b"x"[..]) && delivery.offset() % 50 == 0 {
                zms.send("orders", Message::new("answer")).await.unwrap();
            }
            counted.fetch_add(1, Ordering::SeqCst);
            zms_sdk::Outcome::Done
        }
    });
    let subscription = subscription.await.unwrap();
    subscription.ready().await.unwrap();
    let load = Load::start(&fixture.zms);
    load.goes_on().await;
    let by = Move::ordered(1, "a", "b");
    fixture.carry(by).await;
    load.goes_on().await;
    let group = "/zms/consumergroup/billing";
    let node = fixture.sandbox.registry().read(group).await.unwrap().unwrap();
    let moved =
        String::from_utf8(node.data.to_vec()).unwrap().replace(r#""cluster":"a""#, r#""cluster":"b""#);
    fixture.sandbox.registry().set(group, moved.into(), node.version).await.unwrap();
    load.goes_on().await;
    let receipts = load.end().await;
    assert!(receipts.values().all(|receipts| changes_in_order(receipts) == 1));
    until("everything is handled", || async {
        let delivered = fixture.zms.status().sends.delivered;
        u64::try_from(handled.load(Ordering::SeqCst)).unwrap() >= delivered
    })
    .await;
    assert_eq!(fixture.zms.status().sends.not_sent, 0);
    fixture.zms.close(TIMEOUT).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_close_in_a_fence_ends_in_time_and_the_next_fence_does_not_wait_for_the_one_that_left() {
    let fixture = Fixture::start().await;
    fixture.zms.producer("orders").await.unwrap();
    let by = Move::ordered(1, "a", "b");
    fixture.write(by.record("fence", 1)).await;
    let held = fixture.held().await;
    let limit = Duration::from_secs(3);
    let _late = tokio::time::timeout(TIMEOUT, fixture.zms.close(limit)).await.expect("a close hangs");
    assert!(matches!(held.await.unwrap(), Err(SendError::Closed { .. })));
    assert!(fixture.said().await.is_empty(), "it left the registry");
    let (record, _) = {
        let node = fixture.sandbox.registry().read(RECORD).await.unwrap().unwrap();
        (Record::parse(RECORD, &node.data).unwrap().unwrap(), node.version)
    };
    assert_eq!(record.phase, zms_core::migration::Phase::Fence, "one who leaves ends no round");
}
