//! Moves the unreplayed letters of a former copy to the current cluster of their dead-letter topic.
//!
//! A letter keeps its timestamp and its headers, and therefore its id. If the deletion then fails, `zmsctl
//! dlq` counts the letter once, and a repeated retirement does not send it again.

use std::collections::HashSet;

use tokio::sync::mpsc;
use zms_sdk_client::{Message, Zms, engine::Record};

use crate::{
    context::run_blocking,
    error::CommandError,
    ops::{
        backlog::failures::{
            letter::{Letter, message_of},
            log_reader::LogReader,
        },
        inventory::{Inventory, TopicCopy, loss::Loss},
        problem::Problem,
    },
};

/// Returns once the current cluster has acknowledged every letter.
pub(super) async fn carry(
    inventory: &Inventory<'_>,
    copy: &TopicCopy,
    letters: &[Loss],
) -> Result<(), Problem> {
    if letters.is_empty() {
        return Ok(());
    }
    let zms = inventory.context.zms().await?;
    let sent = send(inventory, &zms, copy, letters).await;
    // Every send has completed, so a timeout here loses nothing.
    let _ = zms.close(inventory.context.timeout()).await;
    sent
}

async fn send(
    inventory: &Inventory<'_>,
    zms: &Zms,
    copy: &TopicCopy,
    letters: &[Loss],
) -> Result<(), Problem> {
    let topic = &copy.topic.name;
    let context = inventory.context;
    let missing = || Problem::refused(format!("topic {topic} or its group has been removed meanwhile"));
    let home = inventory.cluster(copy.topic.home().ok_or_else(missing)?).await?;
    let partitions = home.brokers.topic(topic).await?.ok_or_else(missing)?.partitions.max(1);
    let group = inventory.users().await?.dead_letters_in(topic).ok_or_else(missing)?;
    let mut ids: HashSet<_> = letters.iter().flat_map(|it| it.letters.iter().copied()).collect();
    let log = copy.log(context, &copy.logs).await?;
    let registry = context.registry().await?;
    let timeout = context.timeout();
    let (sender, mut batches) = mpsc::channel(1);
    let reading = run_blocking(move || {
        let cluster = log.cluster.name.clone();
        let mut reader = LogReader::open(log, &group, &registry)?;
        while !reader.remaining().is_empty() {
            let mut batch = Vec::new();
            reader.advance(&reader.unfinished(), timeout, |record| {
                if Letter::parse(&cluster, record).is_some_and(|letter| ids.remove(&letter.id)) {
                    batch.push(unchanged(record).partition(record.partition % partitions));
                }
            })?;
            if sender.blocking_send(batch).is_err() {
                break;
            }
        }
        Ok(())
    });
    let sending = async move {
        while let Some(batch) = batches.recv().await {
            for sent in zms.send_batch(topic.as_str(), batch).await {
                sent.map_err(|error| {
                    CommandError::NotAcknowledged(format!("cannot move a dead letter: {error}"))
                })?;
            }
        }
        Ok::<_, CommandError>(())
    };
    let (read, sent) = tokio::join!(reading, sending);
    Ok(sent.and(read)?)
}

fn unchanged(record: &Record<'_>) -> Message {
    let message = message_of(record, |_| true);
    match record.timestamp_ms {
        Some(timestamp) => message.timestamp_ms(timestamp),
        None => message,
    }
}
