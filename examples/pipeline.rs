//! Splits each order into its items, which `exactly_once` then books.
//!
//! Usage: `pipeline [GROUP] [OUTPUT TOPIC]`. Needs the group `splitting` and the topic `items`; see
//! `docs/pipelines.md`.

use std::{env, time::Duration};

use serde::{Deserialize, Serialize};
use zms_sdk::{Delivery, Json, Message, Zms};

type Error = Box<dyn std::error::Error + Send + Sync>;

#[derive(Deserialize)]
struct Order {
    customer: String,
    items: Vec<i64>,
}

#[derive(Serialize)]
struct Item<'a> {
    customer: &'a str,
    cents: i64,
}

struct Splitter {
    output: String,
}

impl Splitter {
    /// The order counts as done once the brokers have acknowledged all of its items.
    async fn split(&self, Json(order): Json<Order>, delivery: Delivery) -> Result<(), Error> {
        tokio::task::yield_now().await; // A real service calls something here.
        for cents in order.items {
            let item = Message::json(&Item { customer: &order.customer, cents })?;
            delivery.send(&self.output, item.key_copied(&order.customer));
        }
        Ok(())
    }
}

#[tokio::main]
async fn main() -> Result<(), Error> {
    tracing_subscriber::fmt().with_writer(std::io::stderr).init();
    let argument = |position, default: &str| env::args().nth(position).unwrap_or_else(|| default.to_owned());
    let zms = Zms::builder().connect().await?;
    let splitter = Splitter { output: argument(2, "items") };
    let splitting = zms.subscribe(&argument(1, "splitting")).state(splitter).handle(Splitter::split).await?;
    splitting.ready().await?;
    println!("splitting orders");
    Ok(zms.run_until_signal(Duration::from_secs(10)).await?)
}

#[cfg(test)]
mod tests {
    use zms_sdk::testing::{self, DeliveryBuilder};

    use super::*;

    #[tokio::test]
    async fn each_item_is_an_output() -> Result<(), Error> {
        let delivery =
            DeliveryBuilder::new(Message::new(r#"{"customer": "ada", "items": [250, 99]}"#)).build();
        Splitter { output: "items".to_owned() }.split(Json(delivery.json()?), delivery.clone()).await?;
        assert_eq!(testing::outputs(&delivery).len(), 2);
        Ok(())
    }
}
