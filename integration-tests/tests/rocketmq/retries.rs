//! Retry topics and delivery times, on both engines.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs::{self, File},
    io::Write,
    path::Path,
    time::{Duration, SystemTime},
};

use zms_integration_tests::{
    child::Background,
    isolation,
    recorder::{Recorder, number_of},
    services::{RocketMqCluster, RocketMqVersion, Shared},
    wait::{TIMEOUT, eventually, eventually_within},
};
use zms_sdk::{
    Delivery, Outcome, RetryPolicy, SendError, Subscription, Zms, consumer::Exhausted, producer::FailureKind,
};

use crate::site::{Site, add_rocketmq, join, numbered, on_each_engine, on_each_version, prepare, shared};

const MESSAGES: usize = 100_000;
const DELAY: Duration = Duration::from_secs(2);
/// Allows for the locks of a killed member to expire.
const LIMIT: Duration = Duration::from_secs(240);

fn now_ms() -> u128 {
    SystemTime::UNIX_EPOCH.elapsed().unwrap().as_millis()
}

/// The first message waits for an hour, every tenth fails twice, and every thousandth always fails.
fn outcome(number: usize, attempt: u32) -> Outcome {
    match number {
        0 => Outcome::RetryAfter(Duration::from_secs(3600)),
        _ if number % 1000 == 1 || (number.is_multiple_of(10) && attempt <= 2) => Outcome::RetryAfter(DELAY),
        _ => Outcome::Done,
    }
}

/// Runs a member until it is killed. It appends a line to the log for each call.
#[tokio::main]
async fn member(argument: &str) {
    let [registry, group, log] = argument.splitn(3, ' ').collect::<Vec<_>>().try_into().unwrap();
    let log = File::options().append(true).open(log).unwrap();
    let zms = Zms::builder()
        .zookeeper(registry)
        .without_snapshot()
        .resolve_timeout(TIMEOUT)
        .connect()
        .await
        .unwrap();
    let policy = RetryPolicy::new().attempts(3).then(Exhausted::DeadLetter).via_retry_topic();
    let subscriber = zms.subscribe(group).retry(policy).property("session.timeout.ms", "10000");
    let subscription = subscriber.handle_blocking(move |delivery: Delivery| {
        let (number, attempt) = (number_of(&delivery), delivery.attempt());
        (&log).write_all(format!("{number} {attempt} {}\n", now_ms()).as_bytes()).unwrap();
        outcome(number, attempt)
    });
    subscription.await.unwrap().ended().await.unwrap();
}

/// Returns the time of the first call for each number and attempt.
fn calls(log: &Path) -> BTreeMap<(usize, u32), u128> {
    let text = fs::read_to_string(log).unwrap();
    let mut calls = BTreeMap::new();
    for line in text.split_inclusive('\n').filter_map(|line| line.strip_suffix('\n')) {
        let [number, attempt, time] = line.split(' ').collect::<Vec<_>>().try_into().unwrap();
        let time: u128 = time.parse().unwrap();
        let first = calls.entry((number.parse().unwrap(), attempt.parse().unwrap())).or_insert(time);
        *first = time.min(*first);
    }
    calls
}

/// Only a retry topic that the group's entry names follows a migration.
fn add_retry_topic(site: &Site) -> String {
    site.operator.done(&["group", "set", &site.name, "--retries", "--wait", "60s"]);
    format!("retry.{}", site.name)
}

/// Starts a member that retries each message once, after the delay for its number, and records the retry.
async fn retry_once(site: &Site, zms: &Zms, handled: Recorder, delay: fn(usize) -> Duration) -> Subscription {
    let policy = RetryPolicy::new().then(Exhausted::Skip).via_retry_topic();
    let subscription = zms.subscribe(&site.name).retry(policy).handle_blocking(move |delivery: Delivery| {
        if delivery.attempt() == 1 {
            return Outcome::RetryAfter(delay(number_of(&delivery)));
        }
        handled.record(&delivery);
        Outcome::Done
    });
    let subscription = subscription.await.unwrap();
    tokio::time::timeout(LIMIT, subscription.ready()).await.unwrap().unwrap();
    subscription
}

#[test]
fn waiting_retries_migrate_from_kafka() {
    on_each_version(|version| {
        let site = Site::new("kafka", &Shared::get().a().bootstrap());
        let retries = add_retry_topic(&site);
        add_rocketmq(&site.operator, "b", shared(version));
        let handled = Recorder::new();
        site.serve(async |zms| {
            // The first retry would hold up a migration that waited for it.
            let delay = |number| Duration::from_secs(if number == 0 { 3600 } else { number as u64 % 30 });
            let _member = retry_once(&site, zms, handled.clone(), delay).await;
            site.send(zms, 0..100).await;
            let line = format!(
                "topic migrate {} --to b --accept-smaller-message-limit --accept-shorter-retention",
                site.name
            );
            tokio::task::block_in_place(|| site.operator.run_line(&line).expect(0));
            site.send(zms, 100..200).await;
            eventually_within(LIMIT, "the retries are handled", || handled.count() >= 199).await;
        });
        handled.assert_once(1..200);
        assert_eq!(site.operator.json(&["topic", "show", &retries, "-o", "json"])["cluster"], "b");
    });
}

#[test]
fn a_retry_topic_fails_over_to_kafka() {
    on_each_version(|version| {
        let source = RocketMqCluster::builder(version).start().unwrap();
        let site = Site::on(&source);
        let operator = &site.operator;
        let name = &site.name;
        add_retry_topic(&site);
        operator.done(&["cluster", "add", "s", "--bootstrap", &Shared::get().a().bootstrap()]);
        operator.done(&["topic", "set", name, "--producer", "deliveryTimeout=120s"]);
        let _controller = operator.background(&["serve", "--listen", "127.0.0.1:0", "--wait", "60s"]);
        let handled = Recorder::new();
        site.serve(async |zms| {
            let _member = retry_once(&site, zms, handled.clone(), |_| DELAY).await;
            site.send(zms, 0..100).await;
            tokio::task::block_in_place(|| {
                operator.done(&["topic", "set", name, "--standby", "s", "--wait", "60s"])
            });
            let state = || operator.json(&["topic", "show", name, "-o", "json"])["failover"].clone();
            eventually("the topic is protected", || state() == "protected").await;
            site.send(zms, 100..200).await;
            source.brokers()[0].kill();
            // This one may be written to the connection before the client sees it close.
            let _ = zms.send(name, numbered(1000)).await;
            site.send(zms, 200..300).await;

            let has_retried = |numbers: std::ops::Range<usize>| {
                numbers.collect::<BTreeSet<_>>().is_subset(&handled.numbers().into_iter().collect())
            };
            eventually_within(LIMIT, "retries pass through the standby", || has_retried(200..300)).await;
            tokio::task::block_in_place(|| source.brokers()[0].restart().unwrap());
            eventually_within(LIMIT, "the retries on the source are handled", || has_retried(0..200)).await;
        });
    });
}

#[test]
fn every_message_is_handled_or_dead_lettered_through_kills_and_a_migration() {
    if let Some(argument) = isolation::argument() {
        return member(&argument);
    }
    on_each_engine(|site| {
        let (operator, name) = (&site.operator, &site.name);
        let retries = add_retry_topic(site);
        operator.done(&["cluster", "add", "b", "--bootstrap", &Shared::get().b().bootstrap()]);
        site.create(&format!("dlq.{name}"), 1);
        let log = tempfile::NamedTempFile::new().unwrap();
        let argument = format!("{} {name} {}", operator.registry, log.path().display());
        let start = || Background::start(&mut isolation::command("retries::every_message_is", &argument));
        let mut members = [start(), start()];
        let has_calls = |count: usize| log.as_file().metadata().unwrap().len() > count as u64 * 20;
        let letters = Recorder::new();
        site.serve(async |zms| {
            let _reader = letters.attach(zms.standalone(&format!("dlq.{name}"))).await;
            let send = async |thousands: std::ops::Range<usize>| {
                for first in thousands.map(|it| it * 1000) {
                    site.send(zms, first..first + 1000).await;
                }
            };
            send(0..30).await;
            eventually_within(LIMIT, "the members are busy", || has_calls(10_000)).await;
            members[0].kill();
            members[0] = start();
            send(30..50).await;
            eventually_within(LIMIT, "the group has recovered", || has_calls(55_000)).await;

            let line = format!("topic migrate {name} --to b --accept-smaller-message-limit");
            let migration = operator.background(&line.split(' ').collect::<Vec<_>>());
            send(50..80).await;
            tokio::task::block_in_place(|| migration.wait_within(LIMIT).expect(0));
            send(80..100).await;
            members[1].kill();

            let dead = || letters.numbers().into_iter().collect::<BTreeSet<_>>();
            eventually_within(LIMIT, "the dead letters arrive", || dead().len() == MESSAGES / 1000).await;
            assert!(dead().into_iter().eq((1..MESSAGES).step_by(1000)));
            let expected = MESSAGES + 2 * (MESSAGES / 10 - 1 + MESSAGES / 1000);
            eventually_within(LIMIT, "every attempt is made", || {
                has_calls(expected) && calls(log.path()).len() >= expected
            })
            .await;
        });

        let calls = calls(log.path());
        for (&(number, attempt), time) in &calls {
            let next = calls.get(&(number, attempt + 1));
            let is_retried = outcome(number, attempt) == Outcome::RetryAfter(DELAY) && attempt < 3;
            assert_eq!(next.is_some(), is_retried, "attempt {attempt} of {number}");
            assert!(next.is_none_or(|next| *next >= time + DELAY.as_millis()), "{number} was retried early");
        }
        assert_eq!(operator.json(&["topic", "show", &retries, "-o", "json"])["cluster"], "b");
    });
}

#[test]
fn a_delivery_time_is_refused_without_a_timer() {
    on_each_engine(|site| {
        let message = numbered(0).deliver_at(SystemTime::now() + Duration::from_secs(3600));
        let sent = site.serve(async |zms| zms.send(&site.name, message).await);
        assert!(matches!(sent, Err(SendError::NotSent { kind: FailureKind::Unsupported, .. })), "{sent:?}");
        assert!(!sent.unwrap_err().to_string().contains("max.message.bytes"));
    });
}

#[test]
fn a_timer_delivers_at_the_requested_time() {
    prepare();
    let cluster = RocketMqCluster::builder(RocketMqVersion::Current).setting("timerWheelEnable", "true");
    let cluster = cluster.start().unwrap();
    let site = Site::on(&cluster);
    site.serve(async |zms| {
        let handled = Recorder::new();
        let _subscription = join(&handled, zms.subscribe(&site.name)).await;
        let send = async |number, time| zms.send(&site.name, numbered(number).id("x").deliver_at(time)).await;
        let due = SystemTime::now() + Duration::from_secs(4);
        assert_eq!(send(1, due).await.unwrap().offset, None);
        send(0, SystemTime::UNIX_EPOCH).await.unwrap();
        let too_late = send(2, due + Duration::from_hours(30 * 24)).await;
        assert!(
            matches!(too_late, Err(SendError::NotSent { kind: FailureKind::Rejected, .. })),
            "{too_late:?}"
        );

        let deliveries = handled.at_least(2).await;
        assert!(SystemTime::now() >= due);
        assert_eq!(handled.numbers(), [0, 1]);
        assert_eq!(zms_sdk::Message::from(&deliveries[1]).headers(), numbered(1).id("x").headers());
    });
}
