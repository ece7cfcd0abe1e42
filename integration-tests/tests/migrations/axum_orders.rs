//! Runs `examples/axum_orders.rs` as a process.

use std::fs;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::process::{Command, ExitStatus};
use std::time::Duration;

use rdkafka::consumer::Consumer;
use rdkafka::message::{Headers, Message as _};
use rdkafka::{Offset, TopicPartitionList};
use rustix::process::Signal;
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::task::block_in_place;
use zms_integration_tests::{
    child::Background,
    deployment::{CLOSE_TIMEOUT, Deployment},
    kafka::consumer,
    migration::in_process::{cluster, migrator, run_to_end},
    services::KafkaCluster,
    wait::{TIMEOUT, await_some, await_that},
};
use zms_sdk::admin::Format;
use zms_sdk::migration::MigrationOptions;
use zms_sdk::{GroupName, Message, TopicName};

const PARTITIONS: i32 = 2;
const CUSTOMERS: u64 = 5;

/// The running example. It is killed when dropped.
struct Service {
    process: Background,
    directory: TempDir,
}

impl Service {
    fn start(deployment: &Deployment) -> Self {
        let directory = TempDir::new().unwrap();
        let file = |name| fs::File::create(directory.path().join(name)).unwrap();
        let mut command = Command::new(env!("CARGO_BIN_EXE_example_axum_orders"));
        command
            .env("ZMS_ZK", deployment.connect_string())
            .env("ZMS_HTTP", "127.0.0.1:0")
            .env("ZMS_STATE_DIR", directory.path())
            // Only the migration and the shutdown commit.
            .env("ZMS_CONSUMER_COMMIT_INTERVAL", "1h")
            .stdout(file("stdout"))
            .stderr(file("stderr"));
        let service = Self { process: Background::start(&mut command), directory };
        await_that("the service listens", || service.output("stdout").contains('\n'));
        service
    }

    fn output(&self, name: &str) -> String {
        fs::read_to_string(self.directory.path().join(name)).unwrap()
    }

    /// Returns the id and the cluster of each billed order.
    fn billed(&self) -> Vec<(u64, String)> {
        let stdout = self.output("stdout");
        let orders = stdout
            .split_inclusive('\n')
            .filter_map(|line| line.strip_prefix("billed order ")?.strip_suffix('\n'));
        let parse = |order: &str| {
            (order.split(' ').next().unwrap().parse().unwrap(), order.rsplit(' ').next().unwrap().to_owned())
        };
        orders.map(parse).collect()
    }

    /// Sends a request's head.
    fn begin(&self, request: &str, length: usize, headers: &str) -> TcpStream {
        let stdout = self.output("stdout");
        let address = stdout.lines().next().unwrap().strip_prefix("listening on ").unwrap();
        let mut stream = TcpStream::connect(address).unwrap();
        stream.set_read_timeout(Some(TIMEOUT)).unwrap();
        let common = "Connection: close\r\nContent-Type: application/json";
        let head = format!(
            "{request} HTTP/1.1\r\nHost: {address}\r\n{common}\r\nContent-Length: {length}\r\n{headers}\r\n"
        );
        stream.write_all(head.as_bytes()).unwrap();
        stream
    }

    fn request(&self, request: &str, body: &str) -> (u16, Value) {
        finish(self.begin(request, body.len(), ""), body)
    }

    /// Returns the cluster that has stored the order.
    fn place(&self, id: u64, cents: u64) -> String {
        let (status, body) = self.request("POST /orders", &order(id, cents));
        assert_eq!(status, 202, "{body}");
        body["cluster"].as_str().unwrap().to_owned()
    }

    fn wait(&mut self) -> ExitStatus {
        await_some("the service exits", || self.process.exit_status())
    }
}

impl Drop for Service {
    fn drop(&mut self) {
        println!("{}", self.output("stderr"));
    }
}

fn order(id: u64, cents: u64) -> String {
    json!({ "id": id, "customer": format!("c{}", id % CUSTOMERS), "cents": cents }).to_string()
}

/// Sends a request's body, and returns the status and the JSON of the response.
fn finish(mut stream: TcpStream, body: &str) -> (u16, Value) {
    stream.write_all(body.as_bytes()).unwrap();
    let mut response = String::new();
    stream.read_to_string(&mut response).unwrap();
    let (head, body) = response.split_once("\r\n\r\n").unwrap();
    (head.split(' ').nth(1).unwrap().parse().unwrap(), serde_json::from_str(body).unwrap_or_default())
}

fn partitions_of(topic: &str) -> TopicPartitionList {
    let mut partitions = TopicPartitionList::new();
    partitions.add_partition_range(topic, 0, PARTITIONS - 1);
    partitions.set_all_offsets(Offset::Beginning).unwrap();
    partitions
}

/// Returns the payload, the attempts and the error of the first `count` dead letters, sorted.
fn dead_letters(cluster: &KafkaCluster, count: usize) -> Vec<[String; 3]> {
    let consumer = consumer(cluster, "dead-letter-reader");
    consumer.assign(&partitions_of("dlq.billing")).unwrap();
    let text = |bytes: Option<&[u8]>| String::from_utf8(bytes.unwrap().to_vec()).unwrap();
    let mut letters = Vec::new();
    await_that("the dead letters arrive", || {
        if let Some(Ok(letter)) = consumer.poll(Duration::from_millis(100)) {
            let header =
                |name| text(letter.headers().unwrap().iter().find(|it| it.key == name).unwrap().value);
            letters.push([text(letter.payload()), header("__zms.dlq.attempts"), header("__zms.dlq.error")]);
        }
        letters.len() == count
    });
    letters.sort();
    letters
}

/// Returns the sum of the group's committed offsets, and that of the log end offsets.
fn committed_and_stored(cluster: &KafkaCluster) -> (i64, i64) {
    let consumer = consumer(cluster, "billing");
    let committed = consumer.committed_offsets(partitions_of("orders"), TIMEOUT).unwrap();
    let end = |partition| consumer.fetch_watermarks("orders", partition, TIMEOUT).unwrap().1;
    (
        committed.elements().iter().map(|it| it.offset().to_raw().unwrap()).sum(),
        (0..PARTITIONS).map(end).sum(),
    )
}

#[tokio::test(flavor = "multi_thread")]
async fn the_example_bills_every_order_through_a_migration_and_a_shutdown() {
    let deployment = Deployment::shared().await;
    let [(_, a), (_, b)] = deployment.clusters() else { unreachable!() };
    let orders = TopicName::new("orders").unwrap();
    for topic in [&orders, &TopicName::new("dlq.billing").unwrap()] {
        block_in_place(|| [a, b].map(|cluster| cluster.create_topic(topic.as_str(), PARTITIONS).unwrap()));
        deployment.admin().add_topic(topic, Format::Json, &cluster("a"), |_| ()).await.unwrap();
    }
    deployment
        .admin()
        .add_group(&GroupName::new("billing").unwrap(), Format::Json, &orders, |_| ())
        .await
        .unwrap();
    let other = deployment.open("other").await;
    other.send("orders", Message::new("not an order")).await.unwrap();
    other.close(CLOSE_TIMEOUT).await.unwrap();

    let mut service = block_in_place(|| {
        let service = Service::start(&deployment);
        assert_eq!(service.request("GET /livez", "").0, 200);
        await_that("the service is ready", || service.request("GET /readyz", "").0 == 200);
        assert_eq!(service.request("GET /inspect", "").1["billing"]["topic"], "orders");
        assert_eq!(service.request("POST /orders", "{}").0, 422);
        service.place(0, 0);
        let [undecodable, free] = &dead_letters(a, 2)[..] else { unreachable!() };
        assert_eq!(undecodable[..2], ["not an order", "1"]);
        assert!(undecodable[2].contains("expected"), "{undecodable:?}");
        assert_eq!(free[1..], ["1", "order 0 has no amount"]);
        service
    });

    let mut placed = vec![(1, block_in_place(|| service.place(1, 100)))];
    let migration =
        tokio::spawn(run_to_end(migrator(&deployment).start(&orders, MigrationOptions::to(cluster("b")))));
    block_in_place(|| {
        let mut after_migration = 0;
        for id in 2.. {
            placed.push((id, service.place(id, 100)));
            after_migration += usize::from(migration.is_finished());
            if after_migration == 20 {
                break;
            }
        }
        await_that("every order is billed", || service.billed().len() >= placed.len());
    });
    migration.await.unwrap();
    assert_eq!((placed[0].1.as_str(), placed[placed.len() - 1].1.as_str()), ("a", "b"));
    // The sort is stable, so this compares each customer's sequence.
    let mut billed = service.billed();
    for orders in [&mut placed, &mut billed] {
        orders.sort_by_key(|(id, _)| id % CUSTOMERS);
    }
    assert_eq!(billed, placed);

    block_in_place(|| {
        // The interim response shows that this request is in progress when the signal arrives.
        let body = order(u64::MAX, 100);
        let request = service.begin("POST /orders", body.len(), "Expect: 100-continue\r\n");
        let interim: Vec<_> = BufReader::new(&request).lines().take(2).map(Result::unwrap).collect();
        assert_eq!(interim, ["HTTP/1.1 100 Continue", ""]);
        service.process.signal(Signal::TERM);
        await_that("the service has the signal", || service.output("stderr").contains("SIGTERM"));
        assert_eq!(finish(request, &body).0, 202);
        assert_eq!(service.wait().code(), Some(0));

        // The last order is stored, and committed only if it was billed.
        let on_b = |orders: &[(u64, String)]| {
            i64::try_from(orders.iter().filter(|(_, on)| on == "b").count()).unwrap()
        };
        assert_eq!(committed_and_stored(b), (on_b(&service.billed()), on_b(&placed) + 1));
        let (committed, stored) = committed_and_stored(a);
        assert_eq!(committed, stored);
    });
}
