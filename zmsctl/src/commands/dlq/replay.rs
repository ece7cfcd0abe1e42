//! `zmsctl dlq replay`. A first pass selects the letters and finds who will receive them, and a second one sends them.

use std::collections::{BTreeMap, HashSet};

use clap::Args;
use serde_json::json;
use tokio::sync::oneshot;
use zms_sdk::{Producer, Receipt, SendError, TopicName, Zms, admin::BrokerKind, producer::SendOutcome};

use super::{audience, selection::SelectionArgs, source_args::SourceArgs};
use crate::{
    context::{Context, Output, connect_cluster, run_blocking},
    error::CommandError,
    ops::{
        letters::{reader::LetterReader, source::Source},
        unhandled::{
            letter::{Letter, LetterId, Origin},
            progress::{PAGE_SIZE, Progress},
        },
    },
    output::{
        message::{location, receipt_json},
        print::{self, StdoutError, note},
        view::View,
    },
    signal::Interrupt,
    text::plural,
};

pub(super) const ABOUT: &str = "\
Sends the oldest letter first, with the original's key, payload and headers, to the cluster that its topic is on now.
Every group of that topic receives it, so the command first names the others, and needs --force if there are any.

Acknowledged letters are recorded in the registry, and are not sent again. The command stops at the first failure or at
Ctrl-C, and the same command continues. Letters that arrive after it has started are left for the next replay.

Examples:
  zmsctl dlq replay billing --plan
  zmsctl dlq replay billing
  zmsctl dlq replay billing --error timeout --max 100 --force
";

const KEEP_PARTITION: &str = "unless the topic has grown, its producers use another partitioner, and a replay needs \
                              --keep-partition";

#[derive(Debug, Args)]
pub(crate) struct ReplayArgs {
    #[command(flatten)]
    source: SourceArgs,
    /// Print the letters and the groups that would receive them, and change nothing.
    #[arg(long = "plan", visible_alias = "dry-run")]
    dry_run: bool,
    /// Replay even if other groups receive the letters too, or cannot be listed.
    #[arg(long)]
    force: bool,
    /// Send each letter to its original partition instead of partitioning by key, for producers with another
    /// partitioner, such as plain librdkafka's.
    /// If the partition count has changed since, that may no longer be the key's partition.
    #[arg(long)]
    keep_partition: bool,
    #[command(flatten)]
    selection: SelectionArgs,
}

/// A replay that has passed its checks, and holds the lock.
struct Plan {
    source: Source,
    selected: HashSet<LetterId>,
    /// The partition count of each original topic.
    partitions: BTreeMap<TopicName, i32>,
    progress: Progress,
    /// Whether the operator knows that keys change their partition.
    has_warned: bool,
}

impl ReplayArgs {
    pub(super) async fn run(self, context: &Context) -> Result<View, CommandError> {
        let mut interrupt = Interrupt::install()?;
        let interrupted = || CommandError::NotAcknowledged("interrupted; nothing was sent".to_owned());
        let Some(plan) = interrupt.cancellable(self.plan(context)).await.ok_or_else(interrupted)?? else {
            return Ok(View::Printed);
        };
        let zms = context.zms().await?;
        let sent = self.send(context, &zms, plan, &mut interrupt).await;
        // Every send has completed, so a timeout here loses nothing.
        let _ = zms.close(context.timeout()).await;
        sent.map(|()| View::Printed)
    }

    /// Returns `None` if there is nothing to send.
    async fn plan(&self, context: &Context) -> Result<Option<Plan>, CommandError> {
        let source = self.source.find(context).await?;
        let (registry, Source { topic, group, .. }) = (context.registry().await?, &source);
        let mut progress = if self.dry_run {
            Progress::read(registry, topic, group).await?
        } else {
            Progress::lock(registry, topic, group).await?
        };
        let output = self.dry_run.then_some(context.output());
        let Some(scan) = self.selection.scan(&source, &progress, output, context.timeout()).await? else {
            return Ok(None);
        };
        let needs_force = audience::announce(context, group, &scan.origins).await? && !self.force;
        let mut partitions = BTreeMap::new();
        let mut has_warned = false;
        for topic in scan.origins.keys() {
            let count = check_destination(context, topic).await?;
            partitions.insert(topic.clone(), count);
            let moving = scan.moving_keys(topic, count);
            if !self.keep_partition && moving > 0 && has_default_partitioner(context, topic).await? {
                has_warned = true;
                note(&format!(
                    "warning: {} of {topic} would go to another partition; {KEEP_PARTITION}",
                    plural(moving, "key")
                ));
            }
        }
        if self.dry_run {
            let remark = if needs_force { "; the replay needs --force" } else { "" };
            note(&format!("dry run: nothing was sent{remark}"));
            return Ok(None);
        }
        if needs_force {
            return Err(CommandError::Refused(
                "other groups may receive the letters too; nothing was sent. Add --force if they can handle those \
                 messages a second time"
                    .to_owned(),
            ));
        }
        if source.is_complete
            && let Err(error) = progress.prune(&scan.present).await
        {
            note(&format!("warning: cannot delete the ids of expired letters: {error}"));
        }
        if scan.selected.is_empty() {
            note("nothing to replay");
            return Ok(None);
        }
        Ok(Some(Plan { source, selected: scan.selected, partitions, progress, has_warned }))
    }

    async fn send(
        &self,
        context: &Context,
        zms: &Zms,
        plan: Plan,
        interrupt: &mut Interrupt,
    ) -> Result<(), CommandError> {
        let Plan { source, selected, partitions, progress, has_warned } = plan;
        let mut destinations = BTreeMap::new();
        for (topic, partitions) in partitions {
            let producer = zms.producer(topic.as_str()).await?;
            destinations.insert(topic, Destination { producer, partitions });
        }
        let mut sender = Sender {
            destinations,
            keep_partition: self.keep_partition,
            progress,
            output: context.output(),
            in_flight: Vec::new(),
            keys: HashSet::new(),
            replayed: 0,
            has_warned,
            write_error: None,
        };
        let (total, reader) = (selected.len(), LetterReader::start(&source, context.timeout()));
        let sent = sender.send_all(reader, selected, interrupt).await;
        let settled = sender.settle().await;
        let replayed = plural(sender.replayed, "letter");
        if let Err(error) = settled.and(sent) {
            let message =
                format!("{error}; replayed {replayed} of {total}, and a later replay can send the rest");
            return Err(CommandError::WithCode { message, code: error.code() });
        }
        note(&format!("replayed {replayed}"));
        sender.write_error.as_ref().map_or(Ok(()), StdoutError::outcome)
    }
}

async fn has_default_partitioner(context: &Context, topic: &TopicName) -> Result<bool, CommandError> {
    let admin = context.admin().await?;
    let entry = admin.topic(topic).await?;
    Ok(admin.cluster(&entry.cluster).await?.broker == BrokerKind::Kafka
        && entry.producer.get("partitioner").is_none_or(|name| name.starts_with("murmur2")))
}

/// Checks that a topic can receive letters, and returns its partition count.
async fn check_destination(context: &Context, topic: &TopicName) -> Result<i32, CommandError> {
    let admin = context.admin().await?;
    let entry = admin.topic(topic).await?;
    let client = connect_cluster(&admin, &entry.cluster).await?;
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
struct Sender {
    destinations: BTreeMap<TopicName, Destination>,
    keep_partition: bool,
    progress: Progress,
    output: Output,
    in_flight: Vec<InFlight>,
    /// The keys in flight. A key occurs once in a batch, so that no letter can overtake one that fails.
    keys: HashSet<Vec<u8>>,
    replayed: u64,
    has_warned: bool,
    /// Set once stdout has failed. Sending continues.
    write_error: Option<StdoutError>,
}

impl Sender {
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
        let recorded = self.progress.record(&ids).await;
        self.replayed += ids.len() as u64;
        for (id, origin, receipt) in &acknowledged {
            if receipt.partition != origin.partition && !std::mem::replace(&mut self.has_warned, true) {
                note(&format!(
                    "warning: letter {id} went to another partition than its original; {KEEP_PARTITION}"
                ));
            }
            let text = || format!("{id}\t{origin}\t{}", location(receipt));
            let value =
                || json!({ "id": id.to_string(), "origin": origin.json(), "sent": receipt_json(receipt) });
            if self.write_error.is_none() {
                self.write_error = print::line(self.output, text, value).err();
            }
        }
        for (id, ..) in failures.iter().filter(|(_, outcome, _)| *outcome == SendOutcome::Unknown) {
            note(&format!("warning: letter {id} may have arrived; the next replay sends it again"));
        }
        if let Err(error) = recorded {
            let ids = ids.iter().map(ToString::to_string).collect::<Vec<_>>().join(",");
            let message = format!(
                "some letters were sent but not recorded ({error}), so add --except {ids} from now on"
            );
            return Err(CommandError::WithCode { message, code: CommandError::Admin(error.into()).code() });
        }
        failures.first().map_or(Ok(()), |(id, _, reason)| {
            Err(CommandError::NotAcknowledged(format!(
                "letter {id} was not acknowledged (--except leaves it out): {reason}"
            )))
        })
    }
}
