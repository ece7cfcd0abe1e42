//! The SDK's side of one measurement, in a process of its own. `RocketMqPeer.java` is the other side.

use std::sync::{
    Arc, LazyLock, OnceLock,
    atomic::{AtomicU64, Ordering::Relaxed},
};

use clap::Args;
use tokio::sync::mpsc;
use zms_sdk::{Delivery, MessageRef, Zms};

use super::TIMEOUT;
use crate::{
    Failure,
    stopwatch::{Sample, Stopwatch},
    workloads::tally::Tally,
};

pub(super) const KEYS: usize = 1024;

#[derive(Args)]
pub(crate) struct InstanceArgs {
    registry: String,
    #[arg(value_parser = ["send", "consume"])]
    step: String,
    warm_up_topic: String,
    topic: String,
    messages: u64,
}

pub(crate) fn serve(arguments: &InstanceArgs) -> Result<(), Failure> {
    tokio::runtime::Runtime::new()?.block_on(async {
        let zms = Zms::builder().zookeeper(&arguments.registry).without_snapshot().connect().await?;
        let step = async |topic: &str, messages| {
            if arguments.step == "send" {
                send(&zms, topic, messages).await
            } else {
                consume(&zms, topic, messages).await
            }
        };
        step(&arguments.warm_up_topic, arguments.messages / 2).await?;
        println!("{}", step(&arguments.topic, arguments.messages).await?.to_json());
        Ok(zms.close(TIMEOUT).await?)
    })
}

async fn send(zms: &Zms, topic: &str, messages: u64) -> Result<Sample, Failure> {
    static TALLY: LazyLock<Tally> = LazyLock::new(Tally::default);
    let (producer, mut payload) = (zms.producer(topic).await?, [b'x'; 100]);
    let keys: Vec<_> = (0..KEYS).map(|key| format!("key-{key}")).collect();
    TALLY.expect(messages);
    let watch = Stopwatch::start();
    for (number, key) in (0..messages).zip(keys.iter().cycle()) {
        payload[..8].copy_from_slice(&number.to_be_bytes());
        let report = |result: Result<_, zms_sdk::SendError>| match result {
            Ok(_) => TALLY.acknowledged(),
            Err(error) => TALLY.failed(error.to_string()),
        };
        producer.send_borrowed_with(MessageRef::new(&payload).key(key), report).await;
    }
    tokio::task::block_in_place(|| TALLY.wait())?;
    Ok(watch.stop(messages))
}

/// Measures from the first message to the last.
async fn consume(zms: &Zms, group: &str, messages: u64) -> Result<Sample, Failure> {
    let next: Arc<Vec<AtomicU64>> = Arc::new((0..KEYS as u64).map(AtomicU64::new).collect());
    let (count, watch) = (AtomicU64::new(0), OnceLock::new());
    let (done, mut result) = mpsc::channel::<Result<Sample, Failure>>(1);
    let handler = move |delivery: Delivery| {
        let watch = watch.get_or_init(Stopwatch::start);
        let number =
            delivery.payload().and_then(<[u8]>::first_chunk).map_or(u64::MAX, |it| u64::from_be_bytes(*it));
        let key = usize::try_from(number % KEYS as u64).unwrap_or(0);
        if next[key].swap(number.wrapping_add(KEYS as u64), Relaxed) != number {
            let _ = done.try_send(Err(format!("message {number} is out of order").into()));
        } else if count.fetch_add(1, Relaxed) + 1 == messages {
            let _ = done.try_send(Ok(watch.stop(messages)));
        }
    };
    let subscription = zms.subscribe(group).handle_blocking(handler).await?;
    let sample = result.recv().await.ok_or("the subscription has ended")??;
    subscription.shutdown(TIMEOUT).await?;
    Ok(sample)
}
