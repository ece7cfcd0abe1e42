//! Sends an order every second, and bills each order, until Ctrl-C.
//!
//! It runs with only a Kafka address in `ZMS_KAFKA`, or with a registry in `ZMS_ZK`. See `docs/first-service.md`.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use zms_sdk::{
    Delivery, Message, RetryPolicy, Zms,
    consumer::{Exhausted, PermanentError},
};

type Error = Box<dyn std::error::Error + Send + Sync>;

#[derive(Serialize, Deserialize)]
struct Order {
    id: u64,
    cents: u64,
}

/// A permanent error makes the order a dead letter. Any other error, such as a database outage, is retried.
async fn bill(delivery: Delivery) -> Result<(), Error> {
    let order: Order = delivery.json()?;
    if order.cents == 0 {
        return Err(PermanentError::new(format!("order {} has no amount", order.id)).into());
    }
    tokio::time::sleep(Duration::from_millis(5)).await; // A real service calls its database here.
    println!("billed order {} from cluster {}", order.id, delivery.cluster());
    Ok(())
}

async fn place_orders(zms: &Zms) -> Result<(), Error> {
    for id in 1.. {
        let message = Message::json(&Order { id, cents: 250 })?.key(format!("customer-{}", id % 10));
        zms.send("orders", message).await?;
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
    Ok(())
}

#[tokio::main]
async fn main() -> Result<(), Error> {
    tracing_subscriber::fmt().with_writer(std::io::stderr).init();
    let zms = Zms::builder().connect().await?;
    let policy = RetryPolicy::new().attempts(u32::MAX).then(Exhausted::DeadLetter);
    let _billing = zms.subscribe("billing").topics(["orders"]).retry(policy).handle(bill).await?;

    let work = async |shutdown| {
        tokio::select! {
            () = shutdown => Ok(()),
            result = place_orders(&zms) => result,
        }
    };
    zms.serve_until_signal(Duration::from_secs(10), work).await?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use zms_sdk::testing::DeliveryBuilder;

    use super::*;

    #[tokio::test]
    async fn only_an_order_with_an_amount_is_billed() -> Result<(), Error> {
        let delivery =
            |cents| Message::json(&Order { id: 1, cents }).map(|it| DeliveryBuilder::new(it).build());
        bill(delivery(250)?).await?;
        assert!(bill(delivery(0)?).await.is_err_and(|error| error.is::<PermanentError>()));
        Ok(())
    }
}
