//! A log keeps its id, and no other gets it, while brokers, topics and the registry are replaced.

use std::{
    collections::{BTreeSet, HashMap},
    future::ready,
    ops::Range,
    sync::Arc,
};

use parking_lot::Mutex;
use serde_json::json;
use zms_core::consumer::log_table::CopyName;
use zms_integration_tests::{
    cli::Operator,
    recorder::Recorder,
    services::RocketMqCluster,
    wait::{TIMEOUT, await_that, eventually},
};
use zms_sdk::{Delivery, Outcome, Subscription, Zms, consumer::AssignmentChange};
use zms_sdk_client::registry::port::Registry;

use crate::site::{Site, join, on_each_version, shared};

const CREATE_TOPIC: i32 = 17;
const DELETE_VALUE: i32 = 102;
const ROUTE: i32 = 105;
const DELETE_TOPIC: i32 = 215;
const DELETE_ROUTE: i32 = 216;

/// A service that stores its offsets, and leaves out the messages below them.
#[derive(Clone, Default)]
struct Bookings {
    rows: Arc<Mutex<HashMap<String, i64>>>,
    booked: Recorder,
}

impl Bookings {
    async fn subscribe(&self, zms: &Zms, group: &str) -> Subscription {
        let (rows, this) = (Arc::clone(&self.rows), self.clone());
        let stored = move |logs: AssignmentChange| {
            let mut found = rows.lock().clone();
            found.retain(|log, _| logs.log_ids.contains(log));
            ready(Ok::<_, String>(found))
        };
        let book = move |delivery: Delivery| {
            let mut rows = this.rows.lock();
            let next = rows.entry(delivery.log_id().to_owned()).or_default();
            if delivery.offset() >= *next {
                *next = delivery.offset() + 1;
                this.booked.record(&delivery);
            }
            Outcome::Done
        };
        zms.subscribe(group).start_offsets(stored).handle_blocking(book).await.unwrap()
    }

    /// Sends `numbers` to a partition, and runs the service until it has booked the last of them.
    fn run(&self, site: &Site, partition: i32, numbers: Range<usize>) {
        site.serve(async |zms| {
            site.fill(zms, partition, numbers.clone()).await;
            let subscription = self.subscribe(zms, &site.name).await;
            await_last(&self.booked, &numbers).await;
            subscription.shutdown(TIMEOUT).await.unwrap();
        });
    }
}

async fn await_last(handled: &Recorder, numbers: &Range<usize>) {
    eventually("the last message is handled", || handled.numbers().contains(&(numbers.end - 1))).await;
}

fn erase_from_name_server(cluster: &RocketMqCluster, topic: &str) {
    let key = json!({ "namespace": "ZMS_LOGS", "key": topic });
    cluster.name_server().request(DELETE_VALUE, &key, &[]).unwrap();
}

fn erase_from_registry(site: &Site) {
    site.operator.with_registry(async |registry| {
        let path = format!("/zms/logs/r/{}", site.name);
        let node = registry.read(&path).await.unwrap().unwrap();
        registry.delete(&path, node.version).await.unwrap();
    });
}

/// Sends the requests of `mqadmin deleteTopic` and `mqadmin updateTopic`.
fn recreate(cluster: &RocketMqCluster, topic: &str) {
    let name = json!({ "topic": topic });
    for broker in cluster.brokers() {
        broker.request(DELETE_TOPIC, &name, &[]).unwrap();
    }
    cluster.name_server().request(DELETE_ROUTE, &name, &[]).unwrap();
    let count = (6 / cluster.brokers().len()).to_string();
    let queues = json!({
        "topic": topic, "defaultTopic": "TBW102", "readQueueNums": count, "writeQueueNums": count,
        "perm": "6", "topicFilterType": "SINGLE_TAG", "topicSysFlag": "0", "order": "false",
    });
    for (broker, broker_name) in cluster.brokers().iter().zip(["broker-a", "broker-b"]) {
        broker.request(CREATE_TOPIC, &queues, &[]).unwrap();
        let route = || cluster.name_server().request(ROUTE, &name, &[]).unwrap().1;
        await_that("the broker has registered the topic", || route().contains(broker_name));
    }
}

#[test]
fn stored_offsets_survive_the_removal_of_a_broker_and_the_loss_of_either_store() {
    on_each_version(|version| {
        let cluster = RocketMqCluster::builder(version).brokers(2).start().unwrap();
        let (mut site, service) = (Site::on(&cluster), Bookings::default());
        service.run(&site, 0, 0..50);
        service.run(&site, 3, 50..80);
        // Version 0.1.5 derives the same ids, and stores no table.
        erase_from_name_server(&cluster, &site.name);
        erase_from_registry(&site);

        cluster.brokers()[0].kill();
        await_that("the broker is dropped", || !cluster.name_server().lists(&cluster.brokers()[0]));
        site.operator.done(&["cluster", "forget-broker", "r", "broker-a"]);
        erase_from_name_server(&cluster, &site.name);
        service.run(&site, 0, 80..120);

        let export = site.operator.done(&["export"]);
        site.operator = Operator::new();
        site.operator.feed(&["apply", "-"], &export).expect(0);
        service.run(&site, 0, 120..130);

        service.booked.assert_once(0..130);
        let copy = CopyName::new(&"r".parse().unwrap(), &site.topic(), 0);
        assert_eq!(*service.rows.lock(), [(copy.log_id(0), 50), (copy.log_id(3), 80)].into());
    });
}

#[test]
fn an_emptied_database_is_rebuilt_from_where_the_service_began() {
    on_each_version(|version| {
        let site = Site::on(shared(version));
        site.serve(async |zms| {
            site.fill(zms, 0, 0..10).await;
            let handled = Recorder::new();
            let _member = join(&handled, zms.subscribe(&site.name)).await;
            await_last(&handled, &(0..10)).await;
        });
        for end in [20, 30] {
            let service = Bookings::default();
            service.run(&site, 0, end - 10..end);
            service.booked.assert_once(10..end);
        }
    });
}

#[test]
fn running_and_stopped_readers_get_all_of_a_recreated_topic_under_a_new_id() {
    on_each_version(|version| {
        let cluster = shared(version);
        let (site, service) = (Site::on(cluster), Bookings::default());
        let (stopped, alone) = (Recorder::new(), Recorder::new());
        let other_group = format!("{}-stopped", site.name);
        site.operator.done(&["group", "add", &other_group, "--topic", &site.name]);
        let run_other_group = async |zms: &Zms, numbers| {
            let member = join(&stopped, zms.subscribe(&other_group)).await;
            await_last(&stopped, &numbers).await;
            member.shutdown(TIMEOUT).await.unwrap();
        };
        site.serve(async |zms| {
            let _member = service.subscribe(zms, &site.name).await;
            let other_handle = site.connect().await;
            let _reader = join(&alone, other_handle.subscribe(&site.name).standalone()).await;
            site.fill(zms, 0, 0..100).await;
            await_last(&service.booked, &(0..100)).await;
            await_last(&alone, &(0..100)).await;
            run_other_group(zms, 0..100).await;

            recreate(cluster, &site.name);
            // The new log outgrows the old offset.
            site.fill(zms, 0, 100..220).await;
            await_last(&service.booked, &(100..220)).await;
            await_last(&alone, &(100..220)).await;
            run_other_group(zms, 100..220).await;
            other_handle.close(TIMEOUT).await.unwrap();
        });
        service.run(&site, 0, 220..221);
        site.serve(async |zms| run_other_group(zms, 220..221).await);

        alone.assert_once(0..220);
        let mut ids = BTreeSet::new();
        for handled in [&service.booked, &stopped] {
            handled.assert_once(0..221);
            ids.extend(handled.deliveries().iter().map(|delivery| delivery.log_id().to_owned()));
        }
        assert_eq!(ids.len(), 2, "{ids:?}");
    });
}
