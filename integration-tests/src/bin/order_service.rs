//! A service as a user would write it. `./dev test install` builds this file as a crate outside the workspace.
//!
//! It sends zstd-compressed JSON events to a topic and handles them, until its standard input closes. It prints the name of
//! each cluster when the first event from there is handled, and at the end its counts as JSON.
//!
//! Usage: `order_service REGISTRY TOPIC GROUP`

use std::collections::BTreeSet;
use std::error::Error;
use std::io;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use zms_sdk::producer::ProducerOptions;
use zms_sdk::{Delivery, Message, Zms};

const ACCOUNTS: usize = 16;
const AMOUNT: f64 = 19.99;
const SEND_INTERVAL: Duration = Duration::from_millis(2);
const TIMEOUT: Duration = Duration::from_secs(60);

/// A tagged enum with a float fails to parse if any dependency enables `serde_json/arbitrary_precision`.
#[derive(Serialize, Deserialize)]
#[serde(tag = "type")]
enum Event {
    Paid { sequence: usize, amount: f64, note: String },
}

#[derive(Default)]
struct Counts {
    clusters: BTreeSet<String>,
    handled: BTreeSet<usize>,
    latest_by_account: [usize; ACCOUNTS],
    duplicated: usize,
    reordered: usize,
    errors: Vec<String>,
}

impl Counts {
    fn record(&mut self, delivery: &Delivery) {
        if self.clusters.insert(delivery.cluster().to_string()) {
            println!("{}", delivery.cluster());
        }
        match serde_json::from_slice(delivery.payload().unwrap_or_default()) {
            Ok(Event::Paid { sequence, .. }) => {
                let latest = &mut self.latest_by_account[sequence % ACCOUNTS];
                self.duplicated += usize::from(!self.handled.insert(sequence));
                self.reordered += usize::from(sequence < *latest);
                *latest = sequence.max(*latest);
            }
            Err(error) => self.errors.push(error.to_string()),
        }
    }
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [registry, topic, group] = &arguments[..] else {
        return Err("usage: order_service REGISTRY TOPIC GROUP".into());
    };

    let options = ProducerOptions::new().property("compression.type", "zstd");
    let zms = Zms::builder().zookeeper(registry).producer(options).without_snapshot().connect().await?;
    let (counts, mut observed) = watch::channel(Counts::default());
    let handler_counts = counts.clone();
    let handler = move |delivery: Delivery| {
        handler_counts.send_modify(|counts| counts.record(&delivery));
        std::future::ready(())
    };
    let subscription = zms.subscribe(group).workers(4).handle(handler).await?;
    subscription.ready().await?;

    let producer = zms.producer(topic).await?;
    let input = std::thread::spawn(|| io::copy(&mut io::stdin(), &mut io::sink()));
    let mut interval = tokio::time::interval(SEND_INTERVAL);
    let mut sent = 0;
    while !input.is_finished() {
        interval.tick().await;
        // librdkafka sends a batch uncompressed unless compression makes it smaller.
        let event = Event::Paid { sequence: sent, amount: AMOUNT, note: "paid by card ".repeat(20) };
        let message = Message::new(serde_json::to_vec(&event)?).key(format!("account-{}", sent % ACCOUNTS));
        let counts = counts.clone();
        let on_result = move |result: Result<_, zms_sdk::SendError>| {
            if let Err(error) = result {
                counts.send_modify(|counts| counts.errors.push(error.to_string()));
            }
        };
        producer.send_with(message, on_result).await;
        sent += 1;
    }

    // Events that are still missing after the timeout are reported as lost.
    let _ = tokio::time::timeout(TIMEOUT, observed.wait_for(|counts| counts.handled.len() == sent)).await;
    zms.close(TIMEOUT).await?;
    let counts = counts.borrow();
    let report = serde_json::json!({
        "sent": sent,
        "lost": sent - counts.handled.len(),
        "duplicated": counts.duplicated,
        "reordered": counts.reordered,
        "errors": counts.errors.len(),
        "sorts_json_keys": serde_json::to_string(&serde_json::json!({"b": 1, "a": 2}))? == r#"{"a":2,"b":1}"#,
        "first_error": counts.errors.first(),
    });
    println!("{report}");
    Ok(())
}
