//! A child process that uses several topics through one handle, as a real service does.

use std::error::Error;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{select, try_join_all};
use serde::{Deserialize, Serialize};
use tokio::sync::oneshot;
use zms_core::verify::read_stamp;
use zms_sdk::producer::ProducerOptions;
use zms_sdk::{Delivery, Subscription, Zms};
use zms_sdk::{RetryPolicy, consumer::Exhausted};

use super::journal::Journal;
use super::process::{ASSIGNED, READY, print_line};
use super::role::{ProcessSpec, SendLoop, handle};
use crate::deployment::CLOSE_TIMEOUT;

/// A service sends to each topic every 50 ms. Shorter intervals take much of a small machine's CPU time in a debug build.
const STRIDE: u32 = 5;

/// The work of a service. Apart from the settings named here and a session timeout of 10 s, it uses the SDK's defaults.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Service {
    /// Sends numbered messages to every topic.
    Produce {
        /// The topics.
        topics: Vec<String>,
        /// The traffic of each topic.
        traffic: Traffic,
    },
    /// Consumes as a member of every group.
    Consume(Members),
}

/// The subscriptions of a service.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Members {
    /// The groups.
    pub groups: Vec<String>,
    /// The handler time per message.
    pub handler_time: Duration,
    /// The groups that use `group.protocol=consumer`.
    pub with_consumer_protocol: Vec<String>,
    /// The groups that send some messages to their dead-letter topic, after they have journaled them.
    pub with_dead_letters: Vec<String>,
}

impl Members {
    /// Returns whether the message with this number becomes a dead letter.
    pub fn rejects(number: u64) -> bool {
        number.is_multiple_of(10)
    }

    async fn subscribe(
        &self,
        zms: &Zms,
        group: &String,
        journal: Arc<Journal>,
    ) -> Result<Subscription, Box<dyn Error>> {
        let mut subscriber = zms.subscribe(group).workers(4);
        subscriber = if self.with_consumer_protocol.contains(group) {
            subscriber.property("group.protocol", "consumer")
        } else {
            subscriber.property("session.timeout.ms", "10000")
        };
        let has_dead_letters = self.with_dead_letters.contains(group);
        if has_dead_letters {
            subscriber = subscriber.retry(RetryPolicy::new().attempts(1).then(Exhausted::DeadLetter));
        }
        let handler_time = self.handler_time;
        let handler = move |delivery: Delivery| {
            let stamp = delivery.payload().and_then(read_stamp);
            let is_rejected = has_dead_letters && stamp.is_some_and(|(_, number)| Self::rejects(number));
            let handled = handle(delivery, handler_time, Arc::clone(&journal));
            async move {
                handled.await;
                if is_rejected { Err("the message is rejected") } else { Ok(()) }
            }
        };
        Ok(subscriber.handle(handler).await?)
    }
}

/// The traffic of one producer to one topic.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct Traffic {
    /// Messages per second.
    pub rate: u64,
    /// The number of keys. Reordering shows only between messages of one key, so fewer keys find more of it.
    pub keys: u64,
    /// `linger.ms`.
    pub linger: Duration,
}

impl Service {
    /// Returns the file names of the service's journals.
    pub(crate) fn journals(&self) -> &[String] {
        match self {
            Self::Produce { topics, .. } => topics,
            Self::Consume(members) => &members.groups,
        }
    }

    pub(super) async fn run(
        &self,
        spec: &ProcessSpec,
        stop: oneshot::Receiver<()>,
    ) -> Result<(), Box<dyn Error>> {
        let builder = Zms::builder().zookeeper(&spec.connect).instance(&spec.name).without_snapshot();
        let journal = |name: &str| Journal::open(&spec.journal.join(name)).map(Arc::new);
        match self {
            Self::Produce { topics, traffic } => {
                let options =
                    ProducerOptions::new().property("linger.ms", &traffic.linger.as_millis().to_string());
                let zms = builder.producer(options).connect().await?;
                let mut loops = Vec::new();
                for topic in topics {
                    loops.push(SendLoop::new(&spec.name, zms.producer(topic).await?, journal(topic)?));
                }
                print_line(READY);
                produce(loops, *traffic, stop).await?;
                zms.close(CLOSE_TIMEOUT).await?;
            }
            Self::Consume(members) => {
                let zms = builder.connect().await?;
                let mut subscriptions = Vec::new();
                for group in &members.groups {
                    subscriptions.push(members.subscribe(&zms, group, journal(group)?).await?);
                }
                // A cluster may be down, so being ready cannot depend on an assignment.
                print_line(READY);
                select(stop, pin!(announce_assignment(&subscriptions))).await;
                zms.close(CLOSE_TIMEOUT).await?;
            }
        }
        Ok(())
    }
}

async fn produce(
    loops: Vec<SendLoop>,
    traffic: Traffic,
    stop: oneshot::Receiver<()>,
) -> Result<(), Box<dyn Error>> {
    let start = |send_loop: SendLoop| {
        let (running, stopped) = oneshot::channel();
        (running, tokio::spawn(send_loop.run(traffic.rate, traffic.keys, STRIDE, stopped)))
    };
    let (running, tasks): (Vec<_>, Vec<_>) = loops.into_iter().map(start).unzip();
    let _ = stop.await;
    drop(running);
    try_join_all(tasks).await?;
    Ok(())
}

/// Never returns.
async fn announce_assignment(subscriptions: &[Subscription]) {
    match try_join_all(subscriptions.iter().map(Subscription::ready)).await {
        Ok(_) => print_line(ASSIGNED),
        Err(error) => print_line(&format!("not assigned: {error}")),
    }
    std::future::pending::<()>().await;
}
