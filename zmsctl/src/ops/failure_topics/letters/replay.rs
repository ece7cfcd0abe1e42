//! Sends dead letters to their original topics again, and records those that were acknowledged.

use std::collections::{BTreeMap, HashSet};

use tokio::sync::oneshot;
use zms_sdk_client::{Producer, Receipt, SendError, TopicName, Zms, producer::SendOutcome};
use zms_sdk_operator::admin::BrokerKind;

use super::{journal::Journal, reader::LetterReader, source::Source};
use crate::{
    context::{Context, run_blocking},
    error::CommandError,
    ops::{
        backlog::failures::{
            letter::{Letter, LetterId, Origin},
            progress::{PAGE_SIZE, Progress},
        },
        brokers::endpoint::Endpoint,
    },
    signal::Interrupt,
    text::plural,
};

/// A replay that has passed its checks, and holds the lock.
pub(crate) struct Replay {
    pub(crate) source: Source,
    pub(crate) selected: HashSet<LetterId>,
    /// The partition count of each original topic.
    pub(crate) partitions: BTreeMap<TopicName, i32>,
    pub(crate) progress: Progress,
    /// Whether each letter goes to its original partition, whatever its key.
    pub(crate) keep_partition: bool,
}

pub(crate) enum Event<'a> {
    Sent {
        id: LetterId,
        origin: &'a Origin,
        receipt: &'a Receipt,
    },
    /// The brokers may have the letter, but it does not count as replayed.
    MayHaveArrived(LetterId),
}

impl Replay {
    /// Stops at the first failure, or at an interrupt. Returns the number of letters that were replayed.
    pub(crate) async fn run(
        self,
        zms: &Zms,
        context: &Context,
        interrupt: &mut Interrupt,
        report: impl FnMut(Event<'_>),
    ) -> Result<u64, CommandError> {
        let Self { source, selected, partitions, progress, keep_partition } = self;
        let mut destinations = BTreeMap::new();
        for (topic, partitions) in partitions {
            let producer = zms.producer(topic.as_str()).await?;
            destinations.insert(topic, Destination { producer, partitions });
        }
        let mut sender = Sender {
            destinations,
            keep_partition,
            progress,
            journal: Journal::open(context, zms, &source).await?,
            in_flight: Vec::new(),
            keys: HashSet::new(),
            replayed: 0,
            report,
        };
        let total = selected.len();
        let sent =
            sender.send_all(LetterReader::start(&source, context.timeout()), selected, interrupt).await;
        let settled = sender.settle().await;
        if let Err(error) = settled.and(sent) {
            let replayed = plural(sender.replayed, "letter");
            let message =
                format!("{error}; replayed {replayed} of {total}, and a later replay can send the rest");
            return Err(CommandError::WithCode { message, code: error.code() });
        }
        Ok(sender.replayed)
    }
}

pub(crate) async fn has_default_partitioner(
    context: &Context,
    topic: &TopicName,
) -> Result<bool, CommandError> {
    let admin = context.admin().await?;
    let entry = admin.topic(topic).await?;
    Ok(admin.cluster(&entry.cluster).await?.broker == BrokerKind::Kafka
        && entry.producer.get("partitioner").is_none_or(|name| name.starts_with("murmur2")))
}

/// Checks that a topic can receive letters, and returns its partition count.
pub(crate) async fn check_destination(context: &Context, topic: &TopicName) -> Result<i32, CommandError> {
    let admin = context.admin().await?;
    let entry = admin.topic(topic).await?;
    let client = Endpoint::read(&admin, &entry.cluster).await?.admin()?;
    let (topic, cluster, timeout) = (topic.clone(), entry.cluster, context.timeout());
    run_blocking(move || match client.topic(&topic, timeout) {
        Ok(Some(found)) => Ok(found.partitions),
        Ok(None) => Err(CommandError::Missing(format!("topic {topic} does not exist on cluster {cluster}"))),
        Err(error) => {
            Err(CommandError::Cluster { cluster, what: format!("cannot describe topic {topic}"), error })
        }
    })
    .await
}

struct Destination {
    producer: Producer,
    partitions: i32,
}

struct InFlight {
    id: LetterId,
    origin: Origin,
    result: oneshot::Receiver<Result<Receipt, SendError>>,
}

/// Sends letters in batches, and records each batch before the next one starts.
struct Sender<R> {
    destinations: BTreeMap<TopicName, Destination>,
    keep_partition: bool,
    progress: Progress,
    journal: Option<Journal>,
    in_flight: Vec<InFlight>,
    /// The keys in flight. A key occurs once in a batch, so that no letter can overtake one that fails.
    keys: HashSet<Vec<u8>>,
    replayed: u64,
    report: R,
}

impl<R: FnMut(Event<'_>)> Sender<R> {
    /// Leaves the last batch in flight.
    async fn send_all(
        &mut self,
        mut reader: LetterReader,
        mut selected: HashSet<LetterId>,
        interrupt: &mut Interrupt,
    ) -> Result<(), CommandError> {
        while !selected.is_empty() {
            let letter = tokio::select! {
                biased;
                () = interrupt.received() => return Err(CommandError::NotAcknowledged("interrupted".to_owned())),
                letter = reader.next() => letter,
            };
            let Some(letter) = letter else {
                reader.finish().await?;
                let missing = plural(selected.len() as u64, "letter");
                return Err(CommandError::Missing(format!("{missing} expired during the replay")));
            };
            if selected.remove(&letter.id) {
                self.send(letter).await?;
            }
        }
        Ok(())
    }

    async fn send(&mut self, letter: Letter) -> Result<(), CommandError> {
        let Letter { id, origin, mut message, .. } = letter;
        let key = message.key_bytes().map(|key| key.to_vec());
        if self.in_flight.len() == PAGE_SIZE || key.as_ref().is_some_and(|key| self.keys.contains(key)) {
            self.settle().await?;
        }
        let Destination { producer, partitions } = &self.destinations[&origin.topic];
        if self.keep_partition {
            message = message.partition(origin.partition);
        } else if key.is_none() {
            // The partitioner would spread these letters at random, and lose their order.
            message = message.partition(origin.partition % partitions.max(&1));
        }
        self.keys.extend(key);
        let (done, result) = oneshot::channel();
        producer.send_with(message, move |sent| drop(done.send(sent))).await;
        self.in_flight.push(InFlight { id, origin, result });
        Ok(())
    }

    /// Waits for the sends in flight, and records and prints those that were acknowledged.
    async fn settle(&mut self) -> Result<(), CommandError> {
        self.keys.clear();
        let (mut acknowledged, mut failures) = (Vec::new(), Vec::new());
        for InFlight { id, origin, result } in std::mem::take(&mut self.in_flight) {
            match result.await {
                Ok(Ok(receipt)) => acknowledged.push((id, origin, receipt)),
                Ok(Err(error)) => failures.push((id, error.outcome(), error.to_string())),
                Err(_) => failures.push((id, SendOutcome::Unknown, "the client was closed".to_owned())),
            }
        }
        let ids: Vec<LetterId> = acknowledged.iter().map(|(id, ..)| *id).collect();
        let recorded = match &self.journal {
            Some(journal) if !ids.is_empty() => journal.record(&ids).await,
            _ => self.progress.record(&ids).await.map_err(|error| CommandError::Admin(error.into())),
        };
        self.replayed += ids.len() as u64;
        for (id, origin, receipt) in &acknowledged {
            (self.report)(Event::Sent { id: *id, origin, receipt });
        }
        for (id, ..) in failures.iter().filter(|(_, outcome, _)| *outcome == SendOutcome::Unknown) {
            (self.report)(Event::MayHaveArrived(*id));
        }
        if let Err(error) = recorded {
            let ids = ids.iter().map(ToString::to_string).collect::<Vec<_>>().join(",");
            let message = format!(
                "some letters were sent but not recorded ({error}), so add --except {ids} from now on"
            );
            return Err(CommandError::WithCode { message, code: error.code() });
        }
        failures.first().map_or(Ok(()), |(id, _, reason)| {
            Err(CommandError::NotAcknowledged(format!(
                "letter {id} was not acknowledged (--except leaves it out): {reason}"
            )))
        })
    }
}
