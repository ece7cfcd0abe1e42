//! Sends and handles Avro with a Confluent-compatible schema registry, before and after a migration.
//!
//! `cargo run -p zms-examples --features schema-registry --bin schema_registry -- [REGISTRY_URL]`
//!
//! The clusters run in this process, and so does a stand-in for the registry unless you name one. A message
//! carries only its schema's id. A migration copies no schemas, so use one registry for all clusters.

use std::{sync::Arc, time::Duration};

use axum::{Json, Router, routing::any};
use schema_registry_converter::{
    async_impl::{
        avro::{AvroDecoder, AvroEncoder},
        schema_registry::SrSettings,
    },
    avro_common::get_supplied_schema,
    schema_registry_common::SubjectNameStrategy,
};
use serde::{Deserialize, Serialize};
use tokio::{net::TcpListener, sync::mpsc};
use zms_sdk::{Delivery, Message, consumer::PermanentError, testing::Sandbox};

type Error = Box<dyn std::error::Error + Send + Sync>;

const SCHEMA: &str = r#"{"type": "record", "name": "Order", "fields": [
    {"name": "id", "type": "long"}, {"name": "cents", "type": "long"}]}"#;

#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct Order {
    id: i64,
    cents: i64,
}

async fn decode(decoder: &AvroDecoder, delivery: &Delivery) -> Result<Order, Error> {
    // The registry may be down, so this error leads to a retry, which must not find it in the cache.
    let record =
        decoder.decode(delivery.payload()).await.inspect_err(|_| decoder.remove_errors_from_cache())?;
    Ok(apache_avro::from_value(&record.value).map_err(PermanentError::new)?)
}

/// Returns the orders that were handled, each with its cluster.
async fn run(registry_url: String) -> Result<Vec<(String, Order)>, Error> {
    let sandbox = Sandbox::start(["a", "b"]).await?;
    sandbox.topic("orders", 1, "a").await?;
    sandbox.group("billing", "orders").await?;
    let zms = sandbox.connect().await?;

    let registry = SrSettings::new(registry_url);
    let decoder = Arc::new(AvroDecoder::new(registry.clone()));
    let (report, mut reports) = mpsc::channel(1);
    let subscription = zms.subscribe("billing").handle(move |delivery: Delivery| {
        let (decoder, report) = (Arc::clone(&decoder), report.clone());
        async move {
            report.send((delivery.cluster().to_string(), decode(&decoder, &delivery).await?)).await?;
            Ok::<(), Error>(())
        }
    });
    let _billing = subscription.await?;

    let encoder = AvroEncoder::new(registry);
    let schema = get_supplied_schema(&apache_avro::Schema::parse_str(SCHEMA)?);
    let subject = SubjectNameStrategy::TopicNameStrategyWithSchema("orders".to_owned(), false, schema);
    let mut handled = Vec::new();
    for id in [1, 2] {
        if id == 2 {
            sandbox.migrate("orders", "b").await?;
        }
        let payload = encoder.encode_struct(Order { id, cents: 250 }, &subject).await?;
        zms.send("orders", Message::new(payload).key("customer-7")).await?;
        handled.extend(reports.recv().await);
    }
    zms.close(Duration::from_secs(10)).await?;
    Ok(handled)
}

/// Starts a server that answers every request with the one schema, and returns its URL.
async fn start_stand_in() -> Result<String, Error> {
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let url = format!("http://{}", listener.local_addr()?);
    let answer = any(async || Json(serde_json::json!({ "id": 1, "version": 1, "schema": SCHEMA })));
    tokio::spawn(axum::serve(listener, Router::new().fallback(answer)).into_future());
    Ok(url)
}

#[tokio::main]
async fn main() -> Result<(), Error> {
    let registry_url = match std::env::args().nth(1) {
        Some(url) => url,
        None => start_stand_in().await?,
    };
    for (cluster, order) in run(registry_url).await? {
        println!("handled {order:?} from cluster {cluster}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn orders_are_decoded_on_both_clusters() {
    let handled = run(start_stand_in().await.unwrap()).await.unwrap();
    assert_eq!(
        handled,
        [("a", 1), ("b", 2)].map(|(cluster, id)| (cluster.to_owned(), Order { id, cents: 250 }))
    );
}
