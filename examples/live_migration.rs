//! Moves a topic between two real Kafka clusters under load, there and back, from a program of one's own: what `zmsctl
//! topic migrate` does, as an API. A producer sends 1,000 messages a second, a group of two members handles them, and the
//! end counts what was lost, handled twice or out of order. Takes about three minutes: after each move the cluster that
//! was left stays watched for a while.
//!
//! Needs clusters `a` and `b`, topic `orders` on one of them, and group `billing`; the README says how to get them. Run with
//! `ZMS_ZK=127.0.0.1:2181 cargo run --bin live_migration`. `./dev demo` shows the same inside one process.

use std::{error::Error, sync::Arc, time::Duration};

use ledger::{Ledger, send_steadily};
use zms_sdk::{
    ClusterName, Delivery, Subscription, TopicName, Zms,
    admin::Admin,
    migration::{MigrationOptions, Migrator},
    registry::{ZooKeeper, ZooKeeperOptions},
};

const RATE_PER_SECOND: u64 = 1_000;
const LIMIT: Duration = Duration::from_secs(30);

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let registry = std::env::var("ZMS_ZK").unwrap_or_else(|_| "127.0.0.1:2181".to_owned());
    let ledger = Arc::new(Ledger::default());
    let members = [join(&registry, 1, &ledger).await?, join(&registry, 2, &ledger).await?];

    let sender = Zms::connect(&registry).await?;
    let producer = sender.producer("orders").await?;
    let sending = tokio::spawn(send_steadily(producer, Arc::clone(&ledger), RATE_PER_SECOND));

    let operator = Arc::new(ZooKeeper::connect(ZooKeeperOptions::new(&registry)).await?);
    let home = Admin::new(operator.clone()).topic(&TopicName::new("orders")?).await?.cluster;
    let other = if home.as_str() == "a" { "b" } else { "a" };
    let moves = Migrator::new(operator);
    for cluster in [other, home.as_str()] {
        migrate(&moves, cluster, &ledger).await?;
    }

    ledger.end_sending();
    tokio::time::timeout(LIMIT, ledger.until_settled(sending.await?)).await?;
    for zms in members.iter().map(|(zms, _)| zms).chain([&sender]) {
        zms.close(LIMIT).await?;
    }
    ledger.print_summary();
    if ledger.is_clean() { Ok(()) } else { Err("services noticed the moves".into()) }
}

/// A member as another process would have it.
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

/// Moves the topic and tells each new phase with whom it waits for.
async fn migrate(moves: &Migrator, cluster: &str, ledger: &Ledger) -> Result<(), Box<dyn Error>> {
    let mut run = moves.start(&TopicName::new("orders")?, MigrationOptions::to(ClusterName::new(cluster)?));
    let mut phase = None;
    while let Some(progress) = run.changed().await {
        if phase.replace(progress.phase.clone()) != Some(progress.phase.clone()) {
            println!("to {cluster}: {:8} {}", progress.phase.to_string(), ledger.progress());
            progress.waits_for.iter().for_each(|obstacle| println!("  waits: {obstacle}"));
        }
    }
    println!("{}\n", run.end().await?);
    Ok(())
}
