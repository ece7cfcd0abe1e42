//! A fault campaign on two masters with synchronous slaves and two name servers.
//!
//! An SDK member and an orderly Java member share a group, while the topic migrates to Kafka and back. A Java
//! client cannot change its engine, so the Java member stops for the time on Kafka, as the manual requires.

mod faults;
mod ledger;

use std::{
    env,
    sync::Arc,
    thread,
    time::{Duration, Instant},
};

use tokio::{runtime::Runtime, sync::watch};
use zms_integration_tests::{
    cli::block_on,
    kafka::read_log,
    recorder::number_of,
    services::{RocketMqCluster, RocketMqVersion, Shared},
    wait::{TIMEOUT, await_that, eventually_within},
};
use zms_sdk::{
    Delivery, Zms,
    migration::{MigrationOptions, MigrationOutcome, Risk},
};
use zms_sdk_operator::migration::{CoordinatorConfig, Migrator};

use self::{
    faults::{Fault, Servers},
    ledger::{KEYS, Ledger},
};
use crate::{
    java::JavaConsumer,
    site::{Site, numbered, on_each_version},
};

/// The time in which traffic must recover from a fault. A lock alone can take 60 s to expire.
const RECOVERY: Duration = Duration::from_secs(180);
const SEND_PAUSE: Duration = Duration::from_millis(100);

fn setting(name: &str) -> Option<u64> {
    env::var(name).ok().map(|value| value.parse().unwrap_or_else(|_| panic!("{name} must be a number")))
}

#[test]
#[ignore = "ten minutes: ./dev chaos rocketmq"]
fn no_guarantee_breaks_while_name_servers_and_masters_fail() {
    on_each_version(|version| {
        let seed = setting("ZMS_CAMPAIGN_SEED").unwrap_or_else(|| fastrand::u64(..1_000_000));
        println!("{version}: seed {seed}");
        run(
            version,
            fastrand::Rng::with_seed(seed),
            Duration::from_secs(60 * setting("ZMS_CAMPAIGN_MINUTES").unwrap_or(10)),
        );
    });
}

fn run(version: RocketMqVersion, mut random: fastrand::Rng, duration: Duration) {
    let mut servers = Servers::start(version);
    let site = Site::on(&servers.cluster);
    site.operator.done(&["cluster", "add", "a", "--bootstrap", &Shared::get().a().bootstrap()]);
    site.operator.done(&["topic", "set", &site.name, "--producer", "deliveryTimeout=300s"]);
    let runtime = Runtime::new().unwrap();
    let ledger = Arc::new(Ledger::default());
    let zms = runtime.block_on(site.connect());
    let calls = Arc::clone(&ledger);
    let handler = move |delivery: Delivery| calls.handled_by_sdk(number_of(&delivery), &delivery);
    let mut java = JavaConsumer::start(&servers.cluster, &site, "orderly");
    let subscription = runtime.block_on(zms.subscribe(&site.name).handle_blocking(handler)).unwrap();
    let (stop, stopped) = watch::channel(false);
    let producers: Vec<_> = (0..KEYS)
        .map(|key| {
            runtime.spawn(produce(zms.clone(), site.name.clone(), key, Arc::clone(&ledger), stopped.clone()))
        })
        .collect();

    let began = Instant::now();
    let recover = |what: &str, java: Option<&JavaConsumer>| {
        let sent = ledger.last_acknowledged();
        runtime.block_on(eventually_within(RECOVERY, &format!("every key is handled after {what}"), || {
            java.inspect(|java| ledger.take_from(java));
            ledger.has_handled_beyond(&sent)
        }));
        println!("{version}: {:>4} s: {what}", began.elapsed().as_secs());
    };
    recover("the start", Some(&java));
    while began.elapsed() < duration {
        let mut faults = Fault::ALL;
        random.shuffle(&mut faults);
        for fault in faults {
            servers.inject(fault, random.usize(..2), &site.name);
            recover(&format!("{fault:?}"), Some(&java));
        }
        ledger.stop(java);
        for target in ["a", "r"] {
            let fault = *random.choice(&Fault::DURING_MIGRATION).unwrap();
            let delay = Duration::from_millis(random.u64(..6000));
            thread::scope(|scope| {
                scope.spawn(|| migrate(&site, target));
                // The delay selects the phase that the fault meets.
                thread::sleep(delay);
                servers.inject(fault, random.usize(..2), &site.name);
            });
            recover(&format!("a migration to {target} with {fault:?}"), None);
        }
        java = rejoin(&servers.cluster, &site);
    }

    stop.send_replace(true);
    runtime.block_on(async {
        for producer in producers {
            producer.await.unwrap();
        }
        eventually_within(RECOVERY, "every acknowledged message is handled", || {
            ledger.take_from(&java);
            ledger.unhandled() == 0
        })
        .await;
        subscription.shutdown(TIMEOUT).await.unwrap();
        zms.close(TIMEOUT).await.unwrap();
    });
    ledger.stop(java);
    let on_kafka = read_log(&Shared::get().a().direct_bootstrap(), &site.name);
    let logs = [("r", servers.read_log(&site.name)), ("a", on_kafka)];
    println!("{version}: {}", ledger.assert_guarantees(logs));
}

fn rejoin(cluster: &RocketMqCluster, site: &Site) -> JavaConsumer {
    let java = JavaConsumer::spawn(cluster, site, "orderly");
    await_that("the Java member joins", || site.shares() == [3, 3]);
    java
}

/// Sends the messages of one key, each after the outcome of the previous one.
async fn produce(zms: Zms, topic: String, key: usize, ledger: Arc<Ledger>, stopped: watch::Receiver<bool>) {
    for number in (key..).step_by(KEYS).take_while(|_| !*stopped.borrow()) {
        ledger.sent(number, zms.send(&topic, numbered(number)).await);
        tokio::time::sleep(SEND_PAUSE).await;
    }
}

/// Repeats a migration that the fault makes preflight refuse, as an operator would.
fn migrate(site: &Site, target: &str) {
    let zero = Duration::ZERO;
    let settings = CoordinatorConfig {
        lag: Duration::from_secs(1),
        linger: zero,
        rest: zero,
        ..CoordinatorConfig::default()
    };
    let migrator = Migrator::with(Arc::new(site.operator.connect()), settings);
    let began = Instant::now();
    block_on(async {
        loop {
            let options = MigrationOptions::to(target.parse().unwrap())
                .accept(Risk::FewerReplicas)
                .accept(Risk::UnderMinIsr);
            let handle = migrator.start(&site.topic(), options);
            let ended = tokio::time::timeout(RECOVERY * 2, handle.end()).await;
            match ended.unwrap_or_else(|_| {
                panic!("{}", site.operator.run(&["migrate", "status", &site.name]).stdout)
            }) {
                Ok(report) if matches!(report.ending, MigrationOutcome::Moved(_)) => return,
                other => assert!(began.elapsed() < RECOVERY, "{other:?}"),
            }
            tokio::time::sleep(Duration::from_secs(2)).await;
        }
    });
}
