//! The SDK beside `RocketMQ`'s Java client of the servers' own version.

use std::{
    collections::{BTreeMap, BTreeSet},
    io::{BufRead, BufReader},
    process::Stdio,
    sync::Arc,
    thread,
};

use parking_lot::Mutex;
use serde_json::json;
use zms_integration_tests::{
    child,
    cli::{Background, QUICK},
    java::rocketmq_command,
    recorder::Recorder,
    services::RocketMqCluster,
    wait::{TIMEOUT, await_that, eventually},
};
use zms_sdk::Message;

use crate::site::{Site, add_rocketmq, admin_of, join, on_each_version, send_with_properties, shared};

const PEER: &str = "rocketmq.Peer";

pub(crate) struct JavaConsumer {
    process: Background,
    /// The body, key, tag and `trace` header of each handled message, and the time of the call.
    pub(crate) handled: Arc<Mutex<Vec<Vec<String>>>>,
}

impl JavaConsumer {
    pub(crate) fn start(cluster: &RocketMqCluster, site: &Site, listener: &str) -> Self {
        let consumer = Self::spawn(cluster, site, listener);
        await_that("the Java consumer joins", || site.shares() == [6]);
        consumer
    }

    pub(crate) fn spawn(cluster: &RocketMqCluster, site: &Site, listener: &str) -> Self {
        let mut command = rocketmq_command(cluster.version(), PEER);
        command.args([&cluster.bootstrap(), &site.name, "consume", &site.name, listener]);
        let mut process = Background::start(command.stdin(Stdio::piped()).stdout(Stdio::piped()));
        // The consumer may print nothing for longer than `Lines` waits.
        let output = BufReader::new(process.child().stdout.take().unwrap());
        let handled = Arc::<Mutex<Vec<_>>>::default();
        let lines = Arc::clone(&handled);
        thread::spawn(move || {
            for line in output.lines().map_while(Result::ok) {
                lines.lock().extend(
                    line.strip_prefix("peer\t").map(|it| it.split('\t').map(str::to_owned).collect()),
                );
            }
        });
        Self { process, handled }
    }

    pub(crate) fn numbers(&self) -> Vec<usize> {
        self.handled.lock().iter().map(|fields| fields[0].parse().unwrap()).collect()
    }

    pub(crate) fn stop(self) {
        self.process.wait().expect(0);
    }
}

#[test]
fn java_messages_are_read_and_keys_get_the_same_queue() {
    on_each_version(|version| {
        let cluster = shared(version);
        let handled = Recorder::new();
        let site = Site::on(cluster);
        let mut producer = rocketmq_command(version, PEER);
        producer
            .args([&cluster.bootstrap(), &site.name, "produce", "60"])
            .stdout(Stdio::piped())
            .stderr(Stdio::piped());
        child::run(&mut producer).expect(0);
        site.serve(async |zms| {
            let _subscription = join(&handled, zms.subscribe(&site.name).tags(["paid"])).await;
            let mut sizes = BTreeMap::new();
            for delivery in handled.at_least(60).await {
                let headers: Vec<_> =
                    delivery.headers().iter().map(|it| (it.name, it.value.unwrap())).collect();
                assert_eq!(headers, [("TAGS", &b"paid"[..]), ("trace", b"7f")]);
                *sizes.entry(delivery.payload().unwrap().len()).or_insert(0) += 1;
                let ours = zms
                    .send(&site.name, Message::new("rust").key(delivery.key_bytes().unwrap()))
                    .await
                    .unwrap();
                assert_eq!(ours.partition, delivery.partition(), "{:?}", delivery.key_bytes());
            }
            assert_eq!(sizes, [(4, 54), (100_000, 6)].into());
        });
    });
}

#[test]
fn user_properties_that_resemble_those_of_rocketmq_reach_the_handler() {
    on_each_version(|version| {
        let site = Site::on(shared(version));
        let names = ["INNER_CODE", "TIMER_ID", "__TypeId__"];
        let properties = names.map(|name| format!("{name}\u{1}value\u{2}")).concat();
        assert_eq!(send_with_properties(shared(version), &site.name, 0, &properties)["code"], 0);
        site.serve(async |zms| {
            let handled = Recorder::new();
            let _subscription = join(&handled, zms.subscribe(&site.name)).await;
            let delivery = handled.at_least(1).await.remove(0);
            assert_eq!(delivery.headers().iter().map(|header| header.name).collect::<Vec<_>>(), names);
        });
    });
}

#[test]
fn an_orderly_java_member_shares_the_group_and_reads_our_messages() {
    on_each_version(|version| {
        let site = Site::on(shared(version));
        let java = JavaConsumer::start(shared(version), &site, "orderly");
        let handled = Recorder::new();
        site.serve(async |zms| {
            let subscription = join(&handled, zms.subscribe(&site.name)).await;
            eventually("the SDK member has half", || subscription.inspect().partitions.len() == 3).await;
            site.send(zms, 0..1000).await;
            eventually("all is handled", || java.numbers().len() + handled.numbers().len() >= 1000).await;
            subscription.shutdown(TIMEOUT).await.unwrap();
            site.send(zms, 1000..1100).await;
        });
        await_that("Java takes over", || java.numbers().len() + handled.numbers().len() >= 1100);
        let mut all = [java.numbers(), handled.numbers()].concat();
        all.sort_unstable();
        assert_eq!(all, (0..1100).collect::<Vec<_>>());
        assert!(!handled.numbers().is_empty());
        for fields in java.handled.lock().iter() {
            let key = format!("key-{}", fields[0].parse::<usize>().unwrap() % 16);
            assert_eq!(fields[1..4], [&key, "paid", "7f"]);
        }
        java.stop();
    });
}

#[test]
fn the_retries_of_a_java_member_are_shared_too() {
    on_each_version(|version| {
        let site = Site::on(shared(version));
        let java = JavaConsumer::start(shared(version), &site, "failing");
        let handled = Recorder::new();
        site.serve(async |zms| {
            // This id sorts before the Java client's, so the first retry queue is ours.
            let subscription = join(&handled, zms.subscribe(&site.name).client_id("0")).await;
            eventually("the SDK member has half", || subscription.inspect().partitions.len() == 3).await;
            // On every partition, since a broker keeps the retries of its own queues.
            let messages =
                (0..300).map(|it| crate::site::numbered(it).partition(i32::try_from(it % 6).unwrap()));
            assert!(zms.send_batch(&site.name, messages.collect()).await.iter().all(Result::is_ok));
            let distinct =
                || [java.numbers(), handled.numbers()].concat().into_iter().collect::<BTreeSet<_>>();
            if shared(version).brokers().len() == 1 {
                eventually("all is handled", || distinct().len() == 300).await;
            } else {
                // Each member has the queues and the retries of one broker, until Java leaves its retries behind.
                eventually("Java retries", || !java.numbers().is_empty()).await;
            }
            let by_java = Arc::clone(&java.handled);
            java.stop();
            let all = || {
                by_java
                    .lock()
                    .iter()
                    .map(|it| it[0].parse().unwrap())
                    .chain(handled.numbers())
                    .collect::<BTreeSet<usize>>()
            };
            eventually("nothing is lost", || all().len() == 300).await;
            let retries: Vec<_> =
                handled.deliveries().into_iter().filter(|it| it.partition() >= 1_000_000).collect();
            assert!(!retries.is_empty() || shared(version).brokers().len() > 1);
            for retry in retries {
                assert_eq!(retry.header("RETRY_TOPIC"), Some(site.name.as_bytes()));
                assert_eq!((retry.header("TAGS"), retry.key().is_some()), (Some(&b"paid"[..]), true));
            }
        });
    });
}

#[test]
fn a_running_member_follows_a_reset_by_the_console() {
    const RESET_OFFSETS: i32 = 222;
    on_each_version(|version| {
        let site = Site::on(shared(version));
        let handled = Recorder::new();
        site.serve(async |zms| {
            let _subscription = join(&handled, zms.subscribe(&site.name)).await;
            site.send(zms, 0..50).await;
            handled.at_least(50).await;
            // Version 4 refuses a reset unless every queue has a committed offset.
            let committed = || site.admin.committed(&site.group(), &site.topic(), TIMEOUT).unwrap();
            eventually("all is committed", || {
                let offsets = committed();
                offsets.len() == 6 && offsets.iter().map(|it| it.offset).sum::<i64>() == 50
            })
            .await;
            for broker in shared(version).brokers() {
                let fields =
                    json!({ "topic": site.name, "group": site.name, "timestamp": "1", "isForce": "true" });
                assert_eq!(broker.request(RESET_OFFSETS, &fields, &[]).unwrap().0["code"], 0);
            }
            handled.at_least(100).await;
            handled.assert_once((0..50).flat_map(|number| [number, number]));
        });
    });
}

#[test]
fn an_unregistered_java_group_is_handed_over() {
    on_each_version(|version| {
        let source = shared(version);
        let target = RocketMqCluster::builder(version).start().unwrap();
        let site = Site::on(source);
        let Site { operator, name, .. } = &site;
        let run = |line: String| operator.run_line(&line).expect(0);
        let send = |cluster, number| send_with_properties(cluster, name, number, "TAGS\u{1}paid\u{2}");
        add_rocketmq(operator, "s", &target);
        let old = JavaConsumer::start(source, &site, "concurrent");
        run(format!("group remove {name}"));
        send(source, 1);
        await_that("the group has committed", || site.committed() == 1);

        run(format!("topic migrate {name} --to s --accept-restarts {QUICK}"));
        send(&target, 2);
        let ready = run(format!("migrate wait {name} {name} --timeout 1m -o json")).json();
        assert_eq!(ready[0]["restart"]["bootstrap"], target.bootstrap());
        assert_eq!(
            admin_of(operator, "s").committed(&site.group(), &site.topic(), TIMEOUT).unwrap().len(),
            6
        );
        old.stop();
        let new = JavaConsumer::spawn(&target, &site, "concurrent");
        await_that("the group continues", || new.numbers() == [2]);
        run(format!("migrate wait {name} --until moved --timeout 1m"));
    });
}
