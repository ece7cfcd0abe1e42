//! The SDK and Java's producer meet the same faults with the same timeouts. With `--nocapture`, the test prints
//! the table of the performance page.

mod side;

use std::{thread, time::Duration};

use zms_integration_tests::{
    kafka::await_in_sync,
    proxy::{Proxy, RewritingProxy},
    resources::HEAVY,
    services::{KafkaCluster, Quota, Shared},
    wait::await_that,
};

use self::side::{Client, Counts, Side};

const SLOW_RESPONSE: Duration = Duration::from_millis(1200);
const UNKNOWN_TOPIC_OR_PARTITION: i64 = 3;
const CONNECTION_LIMIT: usize = 4;

struct Fault {
    name: &'static str,
    partitions: i32,
    /// Messages a second.
    rate: u32,
    round_trip: Duration,
    /// Whether it is long enough for sends to fail.
    outlasts_timeout: bool,
    /// Returns when the fault has ended. `None` stands for the rolling restart, which both sides meet at once.
    inject: Option<fn(&Site<'_>)>,
}

const QUIET: Fault = Fault {
    name: "",
    partitions: 3,
    rate: 10,
    round_trip: Duration::ZERO,
    outlasts_timeout: false,
    inject: None,
};
const FAULTS: [Fault; 8] = [
    Fault {
        name: "outage, 1 partition",
        partitions: 1,
        outlasts_timeout: true,
        inject: Some(|site| outage(site, SLOW_RESPONSE)),
        ..QUIET
    },
    Fault {
        name: "outage, 24 partitions",
        partitions: 24,
        outlasts_timeout: true,
        inject: Some(|site| outage(site, SLOW_RESPONSE / 4)),
        ..QUIET
    },
    Fault { name: "dropped connection", inject: Some(|site| site.proxy().forget_connections()), ..QUIET },
    Fault {
        name: "stale metadata",
        rate: 40,
        round_trip: Duration::from_millis(100),
        inject: Some(stale_metadata),
        ..QUIET
    },
    Fault { name: "added partitions", inject: Some(added_partitions), ..QUIET },
    Fault {
        name: "connection limit",
        partitions: 24,
        rate: 60,
        round_trip: Duration::from_millis(250),
        inject: Some(connection_limit),
        ..QUIET
    },
    Fault { name: "request quota", inject: Some(request_quota), ..QUIET },
    Fault { name: "rolling restart", ..QUIET },
];

/// One producer, with a topic and a proxy of its own.
struct Site<'a> {
    fault: &'a Fault,
    client: Client,
    cluster: &'a KafkaCluster,
    gateway: RewritingProxy,
    side: Side,
}

impl Site<'_> {
    fn proxy(&self) -> &Proxy {
        self.gateway.proxy()
    }

    /// Lets the producer send for this long. The fault's duration is part of its definition.
    fn last(&self, seconds: u32) {
        self.side.await_sends((seconds * self.fault.rate) as usize);
    }
}

/// The broker is away for five seconds longer than the delivery timeout, and is slow afterwards.
fn outage(site: &Site<'_>, response: Duration) {
    site.proxy().cut();
    site.last(35);
    site.proxy().before_requests(move |bytes| {
        if bytes.get(4..6) == Some(&[0, 0]) {
            thread::sleep(response);
        }
    });
    site.proxy().restore().unwrap();
}

/// The brokers call the topic unknown, while its leader still accepts sends.
fn stale_metadata(site: &Site<'_>) {
    site.last(6);
    let _stale = site.gateway.set("Metadata.Topics.ErrorCode", UNKNOWN_TOPIC_OR_PARTITION);
    site.last(8);
}

/// The service sends to the new partitions as soon as the broker has them.
fn added_partitions(site: &Site<'_>) {
    site.cluster.add_partitions(&site.side.topic, 6).unwrap();
    await_that("the broker lists them", || site.cluster.partitions(&site.side.topic).unwrap() == 6);
    site.side.use_partitions(6);
}

/// All connections end once, and only half of the SDK's eight can return. The limit stays.
fn connection_limit(site: &Site<'_>) {
    if site.client == Client::Sdk {
        await_that("the producer is wide", || site.proxy().connections() >= 8);
    }
    site.last(5);
    site.proxy().limit_connections(CONNECTION_LIMIT);
    site.proxy().drop_connections();
}

fn request_quota(site: &Site<'_>) {
    site.cluster.set_quota(&site.side.topic, Quota::RequestPercentage(0.01)).unwrap();
    site.last(20);
    site.cluster.set_quota(&site.side.topic, Quota::RequestPercentage(1000.0)).unwrap();
}

/// Returns whether the sends after the fault have succeeded, and the counts of the whole run.
fn measure(fault: &Fault, client: Client, cluster: &KafkaCluster, inject: fn(&Site<'_>)) -> (bool, Counts) {
    let topic = Shared::unique("recovery");
    cluster.create_topic(&topic, fault.partitions).unwrap();
    let gateway = RewritingProxy::with_round_trip(&cluster.bootstrap(), fault.round_trip).unwrap();
    let side =
        Side::start(client, cluster, &gateway.proxy().address(), topic, (fault.partitions, fault.rate));
    let setup = Site { fault, client, cluster, gateway, side };
    setup.last(2);
    inject(&setup);
    (setup.side.succeeds(15 * fault.rate as usize), setup.side.finish(cluster))
}

fn rolling_restart(fault: &Fault) -> [(bool, Counts); 2] {
    let cluster = KafkaCluster::start(3).unwrap();
    let sides = [Client::Sdk, Client::Java].map(|client| {
        let topic = Shared::unique("recovery");
        cluster.create_topic_on(&topic, &[&[1, 2, 3], &[2, 3, 1], &[3, 1, 2]], &[]).unwrap();
        Side::start(client, &cluster, &cluster.bootstrap(), topic, (fault.partitions, fault.rate))
    });
    for broker in cluster.brokers() {
        broker.stop().unwrap();
        broker.restart().unwrap();
        for side in &sides {
            await_in_sync(&cluster, &side.topic);
        }
    }
    sides.map(|side| (side.succeeds(5 * fault.rate as usize), side.finish(&cluster)))
}

#[test]
fn sends_succeed_after_each_fault_and_no_message_is_stored_again_and_again() {
    let _heavy = HEAVY.blocking_lock();
    let cluster = &KafkaCluster::start(1).unwrap();
    let run = |fault: &Fault| match fault.inject {
        Some(inject) => thread::scope(|scope| {
            [Client::Sdk, Client::Java]
                .map(|client| scope.spawn(move || measure(fault, client, cluster, inject)))
                .map(|side| side.join().unwrap())
        }),
        None => rolling_restart(fault),
    };
    let results = thread::scope(|scope| {
        FAULTS.each_ref().map(|fault| scope.spawn(|| run(fault))).map(|it| it.join().unwrap())
    });

    println!("| Fault | Sends | Failed: SDK, Java | Copies: SDK, Java |");
    for (fault, [(_, sdk), (_, java)]) in FAULTS.iter().zip(&results) {
        println!(
            "| {} | {} | {}, {} | {}, {} |",
            fault.name, sdk.sent, sdk.failed, java.failed, sdk.copies, java.copies
        );
    }
    for (fault, [(has_recovered, sdk), _]) in FAULTS.iter().zip(&results) {
        assert!(has_recovered, "{}: sends still fail: {sdk:?}", fault.name);
        assert!(sdk.lost == 0 && sdk.most_stored <= 2, "{}: {sdk:?}", fault.name);
        assert!(fault.outlasts_timeout || sdk.failed == 0, "{}: {sdk:?}", fault.name);
    }
}
