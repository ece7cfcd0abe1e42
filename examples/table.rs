//! Loads the topic `prices` into memory, and prints the table once it is complete.
//!
//! The key of a message is a product, and its payload the price. See `docs/tables.md`.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use tokio::sync::RwLock;
use zms_sdk::{Delivery, Json, Zms};

type Prices = RwLock<BTreeMap<String, u64>>;

/// A tombstone has no price.
async fn update(prices: &Prices, price: Option<Json<u64>>, delivery: Delivery) {
    let product = String::from_utf8_lossy(delivery.key().unwrap_or_default()).into_owned();
    match price {
        Some(Json(cents)) => prices.write().await.insert(product, cents),
        None => prices.write().await.remove(&product),
    };
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let zms = Zms::builder().connect().await?;
    let prices = Arc::new(Prices::default());
    let reader = zms.standalone("prices").state::<Prices>(Arc::clone(&prices)).handle(update).await?;
    reader.caught_up().await?;
    // A service would now serve its requests, while the reader keeps the table current.
    println!("{:?}", prices.read().await);
    Ok(zms.close(Duration::from_secs(10)).await?)
}
