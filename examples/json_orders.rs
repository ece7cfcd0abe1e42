//! Sends two orders as JSON and handles them. The first has no amount, and becomes a dead letter.
//!
//! Needs the topics `orders` and `dlq.billing` and the group `billing`; see `docs/getting-started.md`.

use std::{sync::Arc, time::Duration};

use serde::{Deserialize, Serialize};
use tokio::sync::Notify;
use zms_sdk::{
    Message, RetryPolicy, Zms,
    consumer::{Exhausted, PermanentError},
};

type Error = Box<dyn std::error::Error + Send + Sync>;

#[derive(Serialize, Deserialize)]
struct Order {
    id: u64,
    cents: u64,
}

async fn bill(order: Order, billed: Arc<Notify>) -> Result<(), Error> {
    if order.cents == 0 {
        return Err(PermanentError::new(format!("order {} has no amount", order.id)).into());
    }
    tokio::time::sleep(Duration::from_millis(5)).await; // A real service charges the customer here.
    println!("billed order {}", order.id);
    billed.notify_one();
    Ok(())
}

#[tokio::main]
async fn main() -> Result<(), Error> {
    let zms = Zms::builder().connect().await?;
    let billed = Arc::new(Notify::new());
    let signal = Arc::clone(&billed);
    let _billing = zms
        .subscribe("billing")
        // Only a permanent error makes a dead letter. Any other is retried until its cause is gone.
        .retry(RetryPolicy::new().attempts(u32::MAX).then(Exhausted::DeadLetter))
        .handle_json::<Order>(move |order, _delivery| bill(order, Arc::clone(&signal)))
        .await?;

    for order in [Order { id: 1, cents: 0 }, Order { id: 2, cents: 250 }] {
        zms.send("orders", Message::json(&order)?.key("customer-7")).await?;
    }
    billed.notified().await;
    zms.close(Duration::from_secs(10)).await?;
    Ok(())
}
