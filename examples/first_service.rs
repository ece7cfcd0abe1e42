//! Sends an order every second, and bills each order, until Ctrl-C.
//!
//! It runs with only a Kafka address in `ZMS_KAFKA`, or with a registry in `ZMS_ZK`. See `docs/first-service.md`.

use std::{
    sync::atomic::{AtomicU64, Ordering::Relaxed},
    time::Duration,
};

use serde::{Deserialize, Serialize};
use zms_sdk::{Delivery, Json, Message, RetryPolicy, Zms, consumer::PermanentError};

type Error = Box<dyn std::error::Error + Send + Sync>;

#[derive(Serialize, Deserialize)]
struct Order {
    id: u64,
    cents: u64,
}

/// The state of the service, which its handler borrows.
#[derive(Default)]
struct Billing {
    total_cents: AtomicU64,
}

impl Billing {
    /// A permanent error makes the order a dead letter. Any other error, such as a database outage, is
    /// retried.
    async fn bill(&self, order: Json<Order>, delivery: Delivery) -> Result<(), Error> {
        if order.cents == 0 {
            return Err(PermanentError::new(format!("order {} has no amount", order.id)).into());
        }
        tokio::time::sleep(Duration::from_millis(5)).await; // A real service calls its database here.
        self.total_cents.fetch_add(order.cents, Relaxed);
        println!("billed order {} from cluster {}", order.id, delivery.cluster());
        Ok(())
    }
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
    let subscriber = zms.subscribe("billing").retry(RetryPolicy::until_permanent());
    let _billing = subscriber.state(Billing::default()).on("orders", Billing::bill).start().await?;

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
        let (billing, delivery) = (Billing::default(), DeliveryBuilder::new(Message::default()).build());
        let bill = |cents| billing.bill(Json(Order { id: 1, cents }), delivery.clone());
        bill(250).await?;
        assert_eq!(billing.total_cents.load(Relaxed), 250);
        assert!(bill(0).await.is_err_and(|error| error.is::<PermanentError>()));
        Ok(())
    }
}
