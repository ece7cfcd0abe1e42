//! `zmsctl dlq replay`. A first pass selects the letters and finds who will receive them, and a second one sends them.

use std::collections::BTreeMap;

use clap::Args;
use serde_json::json;

use super::{audience, selection::SelectionArgs, source_args::SourceArgs};
use crate::{
    context::{Context, Output},
    error::CommandError,
    ops::{
        backlog::failures::progress::Progress,
        failure_topics::letters::{
            replay::{Event, Replay, check_destination, has_default_partitioner},
            source::Source,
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

Acknowledged letters are recorded in the registry, or without one in the topic _zms_replays, and are not sent again.
The command stops at the first failure or at Ctrl-C, and the same command continues. Letters that arrive after it has
started are left for the next replay.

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

struct Printer {
    output: Output,
    /// Whether the operator knows that keys change their partition.
    has_warned: bool,
    /// Set once stdout has failed. Sending continues.
    write_error: Option<StdoutError>,
}

impl ReplayArgs {
    pub(super) async fn run(self, context: &Context) -> Result<View, CommandError> {
        let mut interrupt = Interrupt::install()?;
        let interrupted = || CommandError::NotAcknowledged("interrupted; nothing was sent".to_owned());
        let Some((replay, mut printer)) =
            interrupt.cancellable(self.plan(context)).await.ok_or_else(interrupted)??
        else {
            return Ok(View::Printed);
        };
        let zms = context.zms().await?;
        let sent = replay.run(&zms, context, &mut interrupt, |event| printer.print(&event)).await;
        // Every send has completed, so a timeout here loses nothing.
        let _ = zms.close(context.timeout()).await;
        note(&format!("replayed {}", plural(sent?, "letter")));
        printer.write_error.as_ref().map_or(Ok(()), StdoutError::outcome).map(|()| View::Printed)
    }

    /// Returns `None` if there is nothing to send.
    async fn plan(&self, context: &Context) -> Result<Option<(Replay, Printer)>, CommandError> {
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
                "other groups may receive the replay too; nothing was sent. Add --force if they can \
                 handle each message a second time"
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
        let Self { keep_partition, .. } = *self;
        let replay = Replay { source, selected: scan.selected, partitions, progress, keep_partition };
        Ok(Some((replay, Printer { output: context.output(), has_warned, write_error: None })))
    }
}

impl Printer {
    fn print(&mut self, event: &Event<'_>) {
        match *event {
            Event::Sent { id, origin, receipt } => {
                if receipt.partition != origin.partition && !std::mem::replace(&mut self.has_warned, true) {
                    note(&format!(
                        "warning: letter {id} went to another partition than its original; {KEEP_PARTITION}"
                    ));
                }
                let text = || format!("{id}\t{origin}\t{}", location(receipt));
                let value = || json!({ "id": id.to_string(), "origin": origin.json(), "sent": receipt_json(receipt) });
                if self.write_error.is_none() {
                    self.write_error = print::line(self.output, text, value).err();
                }
            }
            Event::MayHaveArrived(id) => {
                note(&format!("warning: letter {id} may have arrived; the next replay sends it again"));
            }
        }
    }
}
