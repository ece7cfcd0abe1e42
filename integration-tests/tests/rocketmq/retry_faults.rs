//! A service gets retries and dead letters from one command and one option, on both engines. A tenth of its
//! messages fail, and none is lost or stranded by a rollback, an outage, a migration or a failover.

use std::{collections::BTreeSet, ops::Range, time::Duration};

use serde_json::Value;
use tokio::task::block_in_place;
use zms_integration_tests::{
    cli::QUICK,
    recorder::{Recorder, number_of},
    services::{KafkaCluster, RocketMqCluster, Shared},
    wait::{TIMEOUT, eventually_within},
};
use zms_sdk::{Delivery, Outcome, RetryPolicy, Subscription, Zms, status::Health};

use crate::site::{Site, numbered, on_each_engine, on_each_version, prepare};

const OPTION: RetryPolicy = RetryPolicy::new().via_retry_topic();
/// A failure waits in the retry topic for long enough that the next step of a scenario finds it there.
const DELAY: Duration = Duration::from_secs(6);
/// Allows for the locks of a member that was cut off to expire.
const LIMIT: Duration = Duration::from_secs(240);

/// Every tenth message fails once, and every hundredth always.
struct Service<'a> {
    site: &'a Site,
    calls: Recorder,
}

impl<'a> Service<'a> {
    fn set_up(site: &'a Site) -> Self {
        let service = Self { site, calls: Recorder::new() };
        service.run("group set $T --retries --dead-letters --wait 60s");
        service
    }

    fn run(&self, line: &str) -> String {
        block_in_place(|| self.site.operator.run_line(&line.replace("$T", &self.site.name)).expect(0).stdout)
    }

    fn json(&self, line: &str) -> Value {
        serde_json::from_str(&self.run(&format!("{line} -o json"))).unwrap()
    }

    async fn start(&self, zms: &Zms, policy: RetryPolicy) -> Subscription {
        let calls = self.calls.clone();
        let member =
            zms.subscribe(&self.site.name).retry(policy).handle_blocking(move |delivery: Delivery| {
                calls.record(&delivery);
                match (number_of(&delivery) % 100, delivery.attempt()) {
                    (number, 1) if number % 10 == 0 => Outcome::RetryAfter(DELAY),
                    (0, _) => Outcome::Retry,
                    _ => Outcome::Done,
                }
            });
        member.await.unwrap()
    }

    /// Waits until the first failures among `numbers` are in the retry topic, and stops the member.
    async fn stop_with_waiting_retries(&self, member: Subscription, numbers: Range<usize>) {
        let failures = u64::try_from(numbers.len() / 10).unwrap();
        eventually_within(LIMIT, "the retries are stored", || {
            let called = BTreeSet::from_iter(self.calls.numbers());
            numbers.clone().all(|it| called.contains(&it))
                && member.inspect().counts.stored_retries >= failures
        })
        .await;
        member.shutdown(TIMEOUT).await.unwrap();
    }

    /// Waits until each of `numbers` has had its last attempt.
    async fn await_attempts(&self, numbers: Range<usize>) {
        let last = |number: usize| match number % 100 {
            0 => 5,
            rest if rest % 10 == 0 => 2,
            _ => 1,
        };
        eventually_within(LIMIT, &format!("{numbers:?} have had their last attempt"), || {
            let calls = self.attempts();
            numbers.clone().all(|number| calls.contains(&(number, last(number))))
        })
        .await;
    }

    fn attempts(&self) -> BTreeSet<(usize, u32)> {
        self.calls.deliveries().iter().map(|it| (number_of(it), it.attempt())).collect()
    }

    fn clusters(&self) -> [Value; 3] {
        ["$T", "retry.$T", "dlq.$T"]
            .map(|it| self.json(&format!("topic show {it} --wait 2s"))["cluster"].clone())
    }

    /// Checks that every message below `end` is handled or is a dead letter, and that the operator sees that.
    async fn assert_settled(&self, end: usize) {
        self.await_attempts(0..end).await;
        let letters = || {
            let lines = self.run("dlq list $T -o json --wait 60s");
            let letters = lines.lines().map(|line| serde_json::from_str::<Value>(line).unwrap());
            letters.map(|it| it["payload"].as_str().unwrap().parse().unwrap()).collect::<Vec<usize>>()
        };
        let expected: BTreeSet<_> = (0..end).step_by(100).collect();
        eventually_within(LIMIT, "the letters are there", || BTreeSet::from_iter(letters()) == expected)
            .await;
        eventually_within(LIMIT, "nothing waits", || {
            let rows = self.json("group lag $T --wait 60s");
            let is_settled = |row: &Value| row["lag"] == 0 && row["waitingRetries"] == 0;
            rows.as_array().unwrap().iter().all(is_settled) && rows[0]["deadLetters"] == letters().len()
        })
        .await;
    }
}

#[test]
fn through_a_registry_outage_a_rollback_and_an_interrupted_migration() {
    on_each_engine(|site| {
        let service = Service::set_up(site);
        service.run(&format!("cluster add b --bootstrap {}", Shared::get().b().bootstrap()));
        site.serve(async |zms| {
            // The registry is away from before the first failure, and through a restart of the service.
            let (cut_off, proxy) = site.operator.via_proxy();
            let state = tempfile::tempdir().unwrap();
            let connect = async || {
                let builder = Zms::builder().zookeeper(&cut_off.registry).snapshot_directory(state.path());
                builder.resolve_timeout(TIMEOUT).connect().await.unwrap()
            };
            let first = connect().await;
            let member = service.start(&first, OPTION).await;
            proxy.cut();
            site.send(zms, 0..200).await;
            service.assert_settled(200).await;
            assert!(member.inspect().counts.stored_retries >= 20);
            first.close(Duration::from_secs(20)).await.unwrap();
            let second = connect().await;
            let member = service.start(&second, OPTION).await;
            site.send(zms, 200..400).await;
            service.stop_with_waiting_retries(member, 200..400).await;
            proxy.restore().unwrap();
            second.close(TIMEOUT).await.unwrap();

            // The option is rolled back while retries wait.
            let member = service.start(zms, RetryPolicy::new()).await;
            service.assert_settled(400).await;
            assert_eq!(member.inspect().counts.stored_retries, 0);
            member.shutdown(TIMEOUT).await.unwrap();

            // The paused member keeps the migration from ending before its command is killed.
            let member = service.start(zms, OPTION).await;
            site.send(zms, 400..600).await;
            eventually_within(LIMIT, "retries wait", || member.inspect().counts.stored_retries >= 20).await;
            member.pause();
            let is_paused = || member.inspect().partitions.iter().all(|it| it.paused.is_some());
            eventually_within(LIMIT, "the member is paused", is_paused).await;
            site.send(zms, 600..700).await;
            let risks = "--accept-smaller-message-limit --accept-shorter-retention";
            let line = format!("topic migrate {} --to b {risks} {QUICK}", site.name);
            let mut migration = site.operator.background(&line.split(' ').collect::<Vec<_>>());
            eventually_within(LIMIT, "the topic has cut over", || service.clusters()[0] == "b").await;
            migration.kill();
            member.resume();
            site.send(zms, 700..800).await;
            service.run(&format!("migrate resume $T {QUICK}"));
            assert_eq!(service.clusters(), ["b"; 3]);
            site.send(zms, 800..1000).await;
            service.assert_settled(1000).await;
            eventually_within(LIMIT, "the member is healthy", || member.health() == Health::Healthy).await;
            member.shutdown(TIMEOUT).await.unwrap();
        });
        // None of this is a fault of the brokers, so no attempt is repeated.
        assert_eq!(service.calls.count(), service.attempts().len());
    });
}

fn fail_over_while_the_group_is_stopped(site: &Site, kill: impl FnOnce(), restart: impl FnOnce()) {
    let service = Service::set_up(site);
    service.run(&format!("cluster add s --bootstrap {}", Shared::get().a().bootstrap()));
    service.run("topic set $T --producer deliveryTimeout=120s");
    let _controller = site.operator.background(&["serve", "--listen", "127.0.0.1:0", "--wait", "60s"]);
    service.run("topic set $T --standby s --wait 60s");
    site.serve(async |zms| {
        let earlier = site.connect().await;
        let member = service.start(&earlier, OPTION).await;
        site.send(zms, 0..200).await;
        service.stop_with_waiting_retries(member, 0..200).await;
        earlier.close(TIMEOUT).await.unwrap();
        let is_protected = || service.json("topic show $T")["failover"] == "protected";
        eventually_within(LIMIT, "the topic is protected", is_protected).await;

        kill();
        // This one may be written to the connection before the client sees it close.
        let _ = zms.send(&site.name, numbered(1001)).await;
        site.send(zms, 200..400).await;
        eventually_within(LIMIT, "all have failed over", || service.clusters() == ["s"; 3]).await;
        let member = service.start(zms, OPTION).await;
        service.await_attempts(200..400).await;
        assert!(zms.health().is_ready(), "{:?}", zms.health());
        assert!(member.inspect().counts.stored_retries >= 20);

        block_in_place(restart);
        service.assert_settled(400).await;
        member.shutdown(TIMEOUT).await.unwrap();
    });
}

#[test]
fn through_a_failover_from_kafka() {
    prepare();
    let source = KafkaCluster::start(1).unwrap();
    let site = Site::new("kafka", &source.bootstrap());
    fail_over_while_the_group_is_stopped(&site, || source.kill(), || source.restart().unwrap());
}

#[test]
fn through_a_failover_from_rocketmq() {
    on_each_version(|version| {
        let source = RocketMqCluster::builder(version).start().unwrap();
        let broker = &source.brokers()[0];
        fail_over_while_the_group_is_stopped(
            &Site::on(&source),
            || broker.kill(),
            || broker.restart().unwrap(),
        );
    });
}
