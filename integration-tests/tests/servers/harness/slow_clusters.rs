//! Tests of the harness's delays and quotas.

use std::{
    io::{Read, Write},
    net::{Ipv4Addr, TcpListener, TcpStream},
    sync::atomic::{AtomicBool, Ordering::Relaxed},
    thread,
    time::{Duration, Instant},
};

use rdkafka::{
    ClientConfig, ClientContext, Statistics,
    message::DeliveryResult,
    producer::{BaseProducer, BaseRecord, Producer, ProducerContext},
};
use zms_integration_tests::{
    proxy::Proxy,
    services::{KafkaCluster, Quota, Shared},
    wait::{TIMEOUT, await_that},
};

const ROUND_TRIP: Duration = Duration::from_millis(250);

#[test]
fn a_delayed_connection_delivers_everything_in_order_before_it_closes() {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
    let proxy = Proxy::with_round_trip(listener.local_addr().unwrap().port(), ROUND_TRIP).unwrap();
    let sent: Vec<u8> = (0..=250).cycle().take(1 << 20).collect();
    let started = Instant::now();
    let mut client = TcpStream::connect(proxy.address()).unwrap();
    client.set_read_timeout(Some(TIMEOUT)).unwrap();
    let mut received = Vec::new();
    thread::scope(|scope| {
        scope.spawn(|| listener.accept().unwrap().0.write_all(&sent).unwrap());
        client.read_to_end(&mut received).unwrap();
    });
    assert!(received == sent, "{} of {} bytes arrived", received.len(), sent.len());
    assert!(started.elapsed() >= ROUND_TRIP + ROUND_TRIP / 2);
}

#[test]
fn every_request_to_a_distant_cluster_takes_a_round_trip() {
    let cluster = KafkaCluster::builder().round_trip(ROUND_TRIP).start().unwrap();
    let producer = producer(&cluster, "distant");
    for _ in 0..2 {
        let started = Instant::now();
        producer.client().fetch_metadata(None, TIMEOUT).unwrap();
        assert!(started.elapsed() >= ROUND_TRIP);
    }
}

#[test]
fn a_broker_throttles_the_client_that_has_a_quota() {
    let cluster = Shared::get().a();
    let name = Shared::unique("throttled");
    cluster.create_topic(&name, 1).unwrap();
    cluster.set_quota(&name, Quota::ProducerByteRate(10_000)).unwrap();

    let producer = producer(cluster, &name);
    await_that("the broker reports a throttle", || {
        if producer.in_flight_count() < 10 {
            let record = BaseRecord::<(), _>::to(&name).payload(&[0; 16_000]);
            producer.send(record).map_err(|(error, _)| error).unwrap();
        }
        producer.poll(Duration::ZERO);
        producer.context().was_throttled.load(Relaxed)
    });
}

fn producer(cluster: &KafkaCluster, client_id: &str) -> BaseProducer<Throttles> {
    let mut config = ClientConfig::new();
    config.set("bootstrap.servers", cluster.bootstrap()).set("client.id", client_id);
    config.set("statistics.interval.ms", "100").create_with_context(Throttles::default()).unwrap()
}

#[derive(Default)]
struct Throttles {
    was_throttled: AtomicBool,
}

impl ClientContext for Throttles {
    fn stats(&self, statistics: Statistics) {
        let mut windows = statistics.brokers.into_values().filter_map(|broker| broker.throttle);
        self.was_throttled.fetch_or(windows.any(|window| window.max > 0), Relaxed);
    }
}

impl ProducerContext for Throttles {
    type DeliveryOpaque = ();

    fn delivery(&self, _: &DeliveryResult<'_>, (): ()) {}
}
