//! Producer tuning and the send methods: profiles, `try_send`, batches, serializing into the send buffer, blocking
//! sends, runtime changes from the registry, and the buffer's gauges.
//!
//! Runs on an in-process cluster: `cargo run --bin producer_tuning`.

use std::{collections::BTreeMap, error::Error, thread, time::Duration};

use tokio::sync::oneshot;
use zms_sdk::{
    Message, SendError, Sending, TopicName, Zms,
    admin::Safety,
    producer::{ProducerOptions, Profile},
    testing::Sandbox,
};

type Result<T = ()> = std::result::Result<T, Box<dyn Error + Send + Sync>>;

#[tokio::main]
async fn main() -> Result {
    // The sandbox replaces the registry and its clusters. A service connects with `Zms::builder().zookeeper("…")`.
    let sandbox = Sandbox::start(["a"]).await?;
    sandbox.topic("orders", 4, "a").await?;

    // A profile is a consistent set of properties, and explicit properties override it. One topic may use half of the
    // buffer, which is small here so that it fills quickly.
    let options =
        ProducerOptions::new().profile(Profile::Throughput).property("linger.ms", "20").buffer(4 << 20);
    let zms = sandbox.builder().producer(options).connect().await?;

    invalid_settings();
    shed_load(&zms).await?;
    send_a_batch(&zms).await?;
    serialize_in_place(&zms).await?;
    send_from_a_thread(&zms).await?;
    change_profile_at_runtime(&zms, &sandbox).await?;

    zms.close(Duration::from_secs(10)).await?;
    Ok(())
}

/// Invalid settings are rejected before any client is opened.
fn invalid_settings() {
    let excessive_linger = ProducerOptions::new().profile(Profile::Latency).property("linger.ms", "20000");
    if let Err(error) = excessive_linger.build() {
        println!("rejected: {error}");
    }
}

/// `try_send` never waits. If the buffer is full it returns the message, which the caller can keep, drop or pass to
/// `send`.
async fn shed_load(zms: &Zms) -> Result {
    let orders = zms.producer("orders").await?;
    let mut in_flight: Vec<Sending> = Vec::new();
    let rejected = loop {
        match orders.try_send(Message::new(vec![b'x'; 20_000])) {
            Ok(sending) => in_flight.push(sending),
            Err(error @ SendError::BufferFull { .. }) => {
                println!("the buffer is full: {error}");
                break error.into_message();
            }
            Err(error) => return Err(error.into()),
        }
    };
    let pool = zms.status().sends.pool;
    println!(
        "{} of {} bytes free, at most {} per topic; buffer exhausted {} times, {} sends waiting, longest wait {:?}",
        pool.free, pool.total, pool.topic_cap, pool.exhaustions, pool.waiting, pool.longest_wait
    );
    // `send` waits for buffer memory, and flushes lingering batches to free it.
    if let Some(message) = rejected {
        zms.send("orders", message).await?;
    }
    let accepted = in_flight.len();
    for sending in in_flight {
        sending.await?;
    }
    println!("stored all {accepted} accepted messages and the rejected one");
    Ok(())
}

/// `send_batch` reserves memory once and returns the results in order. Messages with the same key stay in order.
async fn send_a_batch(zms: &Zms) -> Result {
    let messages = (0..1_000).map(|n| Message::new(format!("step {n}")).key("order-42")).collect();
    let mut last = None;
    for result in zms.send_batch("orders", messages).await {
        let receipt = result?;
        assert!(receipt.offset > last, "offsets follow the order of the batch");
        last = receipt.offset;
    }
    println!("stored a batch of 1000 in order, up to offset {}", last.unwrap_or_default());
    Ok(())
}

/// `send_json` and `send_written` serialize the payload themselves.
async fn serialize_in_place(zms: &Zms) -> Result {
    // Anything that implements `serde::Serialize`.
    let order = BTreeMap::from([("id", 42), ("cents", 1999)]);
    let message = || Message::default().key("order-42").header("type", "order");
    let json = zms.send_json("orders", message(), &order).await?;
    let custom = zms.send_written("orders", message(), |payload| write!(payload, "42;1999")).await?;
    println!(
        "stored JSON in partition {} and a custom format in partition {}",
        json.partition, custom.partition
    );
    Ok(())
}

/// `send_blocking` is for synchronous code, such as `handle_blocking` handlers.
async fn send_from_a_thread(zms: &Zms) -> Result {
    let (done, result) = oneshot::channel();
    let service = zms.clone();
    thread::spawn(move || done.send(service.send_blocking("orders", Message::new("from a thread"))));
    println!("stored a blocking send in partition {}", result.await??.partition);
    // On a runtime thread the same call fails instead of blocking the runtime.
    if let Err(error) = zms.send_blocking("orders", Message::new("by mistake")) {
        println!("rejected: {error}");
    }
    Ok(())
}

/// Does the same as `zmsctl topic set orders --producer profile=latency`, while the producer keeps sending.
async fn change_profile_at_runtime(zms: &Zms, sandbox: &Sandbox) -> Result {
    let orders = TopicName::new("orders")?;
    let latency = |topic: &mut zms_sdk::admin::TopicMeta| {
        topic.producer.insert("profile".to_owned(), "latency".to_owned());
    };
    sandbox.admin().set_topic(&orders, Safety::Forced, latency).await?;
    let mut sent = 0;
    while zms.status().sends.switches == 0 {
        zms.send("orders", Message::new("during the change")).await?;
        sent += 1;
    }
    let sends = zms.status().sends;
    println!("the topic switched clients during {sent} sends; {} failed", sends.unknown);
    Ok(())
}

#[cfg(test)]
mod tests {
    #[test]
    fn example_runs_to_completion() {
        super::main().expect("it runs");
    }
}
