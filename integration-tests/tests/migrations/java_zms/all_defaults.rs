//! Java and Rust services on the servers that ZMS installs, with default settings and default migration waits.

use std::{
    collections::BTreeSet,
    sync::{Arc, Mutex},
    time::Duration,
};

use tokio::{runtime::Runtime, task::JoinHandle};
use zms_core::verify::stamp;
use zms_integration_tests::{
    cli::Operator,
    java::{Event, RunningService, ZmsConsole, ZmsService},
    services::{KafkaCluster, KafkaVersion, Shared, ZooKeeperServer, ZooKeeperVersion},
    wait::{TIMEOUT, await_that, within},
};
use zms_sdk::{Delivery, Message, Outcome, Receipt, SendError, Subscription, Zms};

/// Messages per second of each of the two producers.
const RATE: u32 = 500;

/// A record's cluster, partition and offset.
type Position = (String, i32, i64);

fn positions(events: Vec<Event>) -> Vec<Position> {
    events.into_iter().map(|event| (event.cluster, event.partition, event.offset)).collect()
}

#[derive(Default)]
struct Results {
    acknowledged: Vec<Position>,
    failed: Vec<SendError>,
    handled: Vec<Position>,
}

/// A service that sends to a topic and is a member of the group with the same name.
struct RustService {
    zms: Zms,
    sending: JoinHandle<()>,
    results: Arc<Mutex<Results>>,
    _subscription: Subscription,
}

impl RustService {
    async fn start(registry: &str, name: &str) -> Self {
        let zms = Zms::builder().zookeeper(registry).without_snapshot().connect().await.unwrap();
        let results = Arc::new(Mutex::new(Results::default()));
        let shared = Arc::clone(&results);
        let handler = move |delivery: Delivery| {
            let position = (delivery.cluster().to_string(), delivery.partition(), delivery.offset());
            shared.lock().unwrap().handled.push(position);
            async { Outcome::Done }
        };
        let subscription = zms.subscribe(name).handle(handler).await.unwrap();
        within("the member has joined", subscription.ready()).await.unwrap();

        let shared = Arc::clone(&results);
        let record = move |result: Result<Receipt, SendError>| match result {
            Ok(receipt) => {
                let position = (receipt.cluster.to_string(), receipt.partition, receipt.offset.unwrap());
                shared.lock().unwrap().acknowledged.push(position);
            }
            Err(error) => shared.lock().unwrap().failed.push(error),
        };
        let producer = zms.producer(name).await.unwrap();
        let sending = tokio::spawn(async move {
            let mut clock = tokio::time::interval(Duration::from_secs(1) / RATE);
            for index in 0..u64::MAX {
                clock.tick().await;
                let message = Message::new(stamp("rust", index / 64)).key(format!("key-{}", index % 64));
                producer.send_with(message, record.clone()).await;
            }
        });
        Self { zms, sending, results, _subscription: subscription }
    }
}

struct Services {
    java_producer: RunningService,
    java_consumer: RunningService,
    rust: RustService,
}

impl Services {
    fn acknowledged(&self) -> [Vec<Position>; 2] {
        [positions(self.java_producer.acknowledged()), self.rust.results.lock().unwrap().acknowledged.clone()]
    }

    fn handled(&self) -> [Vec<Position>; 2] {
        [positions(self.java_consumer.handled()), self.rust.results.lock().unwrap().handled.clone()]
    }

    /// Waits until both producers and both consumers have made progress on `cluster`.
    #[track_caller]
    fn await_traffic_on(&self, cluster: &str) {
        let counts = || {
            let count = |list: Vec<Position>| list.iter().filter(|position| position.0 == cluster).count();
            [self.acknowledged().map(count), self.handled().map(count)].concat()
        };
        let before = counts();
        await_that(&format!("all clients use cluster {cluster}"), || {
            counts().iter().zip(&before).all(|(now, before)| *now >= before + RATE as usize)
        });
    }
}

#[test]
fn java_and_rust_services_lose_nothing_in_a_migration_there_and_back() {
    let zookeeper = ZooKeeperServer::builder().version(ZooKeeperVersion::V3_4).start().unwrap();
    let b = KafkaCluster::builder().version(KafkaVersion::V2_2).start().unwrap();
    let operator = Operator { registry: zookeeper.connect_string() };
    let console = ZmsConsole::new(&operator.registry);
    let name = &Shared::unique("orders");
    console.save_cluster("a", &Shared::oldest().bootstrap());
    operator.done(&["cluster", "add", "b", "--bootstrap", &b.bootstrap()]);
    operator.done(&["topic", "create", name, "--cluster", "a", "--partitions", "8", "--register"]);
    operator.done(&["group", "add", name, "--topic", name]);

    let runtime = Runtime::new().unwrap();
    let mut services = Services {
        rust: runtime.block_on(RustService::start(&operator.registry, name)),
        java_consumer: ZmsService::consumer(&operator.registry, name).start(),
        java_producer: ZmsService::producer(&operator.registry, name).rate(RATE).start(),
    };
    services.await_traffic_on("a");
    for (target, cluster) in [("b", &b), ("a", Shared::oldest())] {
        let migration = operator.background(&["topic", "migrate", name, "--to", target, "--legacy"]);
        migration.wait_within(5 * TIMEOUT).expect(0);
        services.await_traffic_on(target);

        console.save_cluster(target, &cluster.bootstrap());
        console.save_topic(name, target);
        console.move_group(name, target);
        services.await_traffic_on(target);
    }
    operator.done(&["doctor", "--topic", name]);

    services.java_producer.stop();
    services.rust.sending.abort();
    assert!(runtime.block_on(&mut services.rust.sending).unwrap_err().is_cancelled());
    let producer = runtime.block_on(services.rust.zms.producer(name)).unwrap();
    runtime.block_on(producer.flush());
    let acknowledged = BTreeSet::from_iter(services.acknowledged().concat());
    let handled = || BTreeSet::from_iter(services.handled().concat());
    await_that("every acknowledged message is handled", || acknowledged.is_subset(&handled()));
    runtime.block_on(services.rust.zms.close(TIMEOUT)).unwrap();
    println!(
        "{} acknowledged, {} handled twice, {} Java sends failed",
        acknowledged.len(),
        services.handled().concat().len() - handled().len(),
        services.java_producer.failed().len()
    );
    let failed = &services.rust.results.lock().unwrap().failed;
    assert!(failed.is_empty(), "{} Rust sends failed, first: {}", failed.len(), failed[0]);
}
