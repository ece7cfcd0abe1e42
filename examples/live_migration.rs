//! Migrates a topic between two real Kafka clusters under load, and back, through the API behind `zmsctl topic
//! migrate`. A producer sends 1,000 messages a second to a group of two members, and the example counts loss,
//! duplicates and reordering. It takes about three minutes, because each migration watches the source for late writes
//! before it ends.
//!
//! Needs clusters `a` and `b`, topic `orders` on one of them, and group `billing`; see `docs/getting-started.md`.
//! A program of your own needs the SDK's feature `operator`.
//! Run with `ZMS_ZK=127.0.0.1:2181 cargo run --bin live_migration`. `./dev demo` does the same inside one process.

use std::{error::Error, sync::Arc, time::Duration};

use ledger::{Ledger, send_steadily};
use zms_sdk::{
    ClusterName, Delivery, Subscription, TopicName, Zms,
    admin::Admin,
    migration::{MigrationOptions, Migrator},
    registry::{ZooKeeper, ZooKeeperOptions},
};

const RATE_PER_SECOND: u64 = 1_000;
const TIMEOUT: Duration = Duration::from_secs(30);

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let registry = std::env::var("ZMS_ZK").unwrap_or_else(|_| "127.0.0.1:2181".to_owned());
    let ledger = Arc::new(Ledger::default());
    let members = [join(&registry, 1, &ledger).await?, join(&registry, 2, &ledger).await?];

    let producer_handle = Zms::connect(&registry).await?;
    let producer = producer_handle.producer("orders").await?;
    let sending = tokio::spawn(send_steadily(producer, Arc::clone(&ledger), RATE_PER_SECOND));

    let operator = Arc::new(ZooKeeper::connect(ZooKeeperOptions::new(&registry)).await?);
    let source = Admin::new(operator.clone()).topic(&TopicName::new("orders")?).await?.cluster;
    let target = if source.as_str() == "a" { "b" } else { "a" };
    let migrator = Migrator::new(operator);
    for cluster in [target, source.as_str()] {
        migrate(&migrator, cluster, &ledger).await?;
    }

    ledger.stop_sending();
    tokio::time::timeout(TIMEOUT, ledger.until_all_handled(sending.await?)).await?;
    for zms in members.iter().map(|(zms, _)| zms).chain([&producer_handle]) {
        zms.close(TIMEOUT).await?;
    }
    ledger.print_summary();
    if ledger.is_clean() {
        Ok(())
    } else {
        Err("a send failed, or a message was lost, duplicated or reordered".into())
    }
}

/// Starts a member with its own handle, as a separate process would.
async fn join(
    registry: &str,
    member: usize,
    ledger: &Arc<Ledger>,
) -> Result<(Zms, Subscription), Box<dyn Error>> {
    let zms = Zms::connect(registry).await?;
    let ledger = Arc::clone(ledger);
    let handle = move |delivery: Delivery| {
        ledger.handled(member, &delivery);
        std::future::ready(())
    };
    let subscription = zms.subscribe("billing").workers(4).handle(handle).await?;
    subscription.ready().await?;
    Ok((zms, subscription))
}

/// Migrates the topic, and prints each new phase with its blockers.
async fn migrate(migrator: &Migrator, cluster: &str, ledger: &Ledger) -> Result<(), Box<dyn Error>> {
    let mut run =
        migrator.start(&TopicName::new("orders")?, MigrationOptions::to(ClusterName::new(cluster)?));
    let mut phase = None;
    while let Some(progress) = run.changed().await {
        if phase.replace(progress.phase.clone()) != Some(progress.phase.clone()) {
            println!("to {cluster}: {:8} {}", progress.phase.to_string(), ledger.progress());
            progress.waits_for.iter().for_each(|blocker| println!("  waiting for: {blocker}"));
        }
    }
    println!("{}\n", run.end().await?);
    Ok(())
}
