//! An order service. `POST /orders` sends an order to the topic `orders`, and the group `billing` bills it. Orders that
//! cannot be billed go to the topic `dlq.billing`. `/livez` and `/readyz` answer probes, and `/inspect` shows each partition.
//!
//! Needs those topics and the group; see `docs/getting-started.md`. Run with `ZMS_ZK=127.0.0.1:2181 cargo run --bin
//! axum_orders`. It listens on `ZMS_HTTP`, by default `127.0.0.1:8080`.

use std::{sync::Arc, time::Duration};

use axum::{
    Json, Router,
    extract::State,
    http::StatusCode,
    routing::{get, post},
};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tokio::net::TcpListener;
use zms_sdk::{
    Delivery, Message, RetryPolicy, Subscription, Zms,
    consumer::{Exhausted, Ordering, PermanentError},
    status::ZmsHealth,
};

/// Below Kubernetes' default grace period of 30 s.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(25);

/// How long a request waits for the broker. Without a limit, it would wait for 30 s during an outage.
const SEND_TIMEOUT: Duration = Duration::from_secs(3);

#[derive(Serialize, Deserialize)]
struct Order {
    id: u64,
    customer: String,
    cents: u64,
}

struct Service {
    zms: Zms,
    billing: Subscription,
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    tracing_subscriber::fmt().with_writer(std::io::stderr).init();
    let address = std::env::var("ZMS_HTTP").unwrap_or_else(|_| "127.0.0.1:8080".to_owned());
    let listener = TcpListener::bind(address).await?;
    println!("listening on {}", listener.local_addr()?);

    let zms = Zms::builder().connect().await?;
    let billing = zms
        .subscribe("billing")
        .ordering(Ordering::Key)
        // Only a permanent error makes a dead letter. Any other is retried until its cause is gone.
        .retry(RetryPolicy::new().attempts(u32::MAX).then(Exhausted::DeadLetter))
        .handle_json(bill)
        .await?;
    let service = Arc::new(Service { zms, billing });
    let app = Router::new()
        .route("/orders", post(place_order))
        .route("/livez", get(async |State(service)| probe(&service, ZmsHealth::is_alive)))
        .route("/readyz", get(async |State(service)| probe(&service, ZmsHealth::is_ready)))
        .route("/inspect", get(inspect))
        .with_state(Arc::clone(&service));

    // On SIGTERM, requests finish first, then the handlers. Their offsets are committed and the producers are flushed.
    let server = |shutdown| axum::serve(listener, app).with_graceful_shutdown(shutdown);
    service.zms.serve_until_signal(SHUTDOWN_TIMEOUT, server).await?;
    Ok(())
}

/// Responds once a broker has stored the order. The key keeps each customer's orders in sequence.
async fn place_order(
    State(service): State<Arc<Service>>,
    Json(order): Json<Order>,
) -> (StatusCode, Json<Value>) {
    // The id lets a consumer recognise an order that its caller has placed again.
    let message = Message::default().key_copied(&order.customer).id(order.id.to_string());
    let Ok(sent) = tokio::time::timeout(SEND_TIMEOUT, service.zms.send_json("orders", message, &order)).await
    else {
        // The producer goes on trying, so the order may still be stored.
        return (StatusCode::GATEWAY_TIMEOUT, Json(json!({ "retryable": false })));
    };
    match sent {
        Ok(receipt) => (StatusCode::ACCEPTED, Json(json!({ "cluster": receipt.cluster.as_str() }))),
        Err(error) => {
            eprintln!("order {}: {error}", order.id);
            // Any other failure would recur, or may have stored the order.
            let status = if error.is_retryable() {
                StatusCode::SERVICE_UNAVAILABLE
            } else {
                StatusCode::INTERNAL_SERVER_ERROR
            };
            (status, Json(json!({ "retryable": error.is_retryable() })))
        }
    }
}

/// A permanent error is dead-lettered at once, as is a message that is not an `Order`. Other errors are retried.
async fn bill(order: Order, delivery: Delivery) -> Result<(), Box<dyn std::error::Error + Send + Sync>> {
    if order.cents == 0 {
        return Err(PermanentError::new(format!("order {} has no amount", order.id)).into());
    }
    // A real service would call its payment provider here, with the order's id as the idempotency key.
    tokio::time::sleep(Duration::from_millis(5)).await;
    println!("billed order {} of {} from cluster {}", order.id, order.customer, delivery.cluster());
    Ok(())
}

fn probe(service: &Arc<Service>, passes: fn(&ZmsHealth) -> bool) -> (StatusCode, Json<ZmsHealth>) {
    let health = service.zms.health();
    (if passes(&health) { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE }, Json(health))
}

async fn inspect(State(service): State<Arc<Service>>) -> Json<Value> {
    Json(json!({ "billing": service.billing.inspect(), "handle": service.zms.status() }))
}
