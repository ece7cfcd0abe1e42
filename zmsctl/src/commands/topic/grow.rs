//! `zmsctl topic grow`.

use std::time::Duration;

use clap::Args;
use serde_json::json;
use zms_core::zmsctl;
use zms_sdk_client::TopicName;
use zms_sdk_operator::{
    admin::AdminError,
    migration::{GrowOptions, MigrationHandle, Mode, Phase, Risk, SafetyOverrides},
};

use crate::{
    context::Context,
    error::CommandError,
    foreground::{
        monitor::{Expected, monitor, refused},
        options::migrator,
    },
    ops::{
        edits::standby,
        migration::{
            checklist::{Checklist, limits},
            messages::{describe_phase, phases},
        },
    },
    output::{print::note, view::View},
    signal::Interrupt,
    text::{plural, sanitize},
    time::parse_duration,
};

pub(crate) const EXAMPLES: &str = "\
Examples:
  zmsctl topic grow orders --partitions 12 --plan   # the steps and the preflight checks; changes nothing
  zmsctl topic grow orders --partitions 12          # adds the partitions and shows the progress

The same command resumes an interrupted run, and `zmsctl migrate abort orders` ends it unless the partitions exist.
";

#[derive(Debug, Args)]
#[expect(clippy::struct_excessive_bools, reason = "each is a flag")]
pub(crate) struct GrowArgs {
    /// The topic.
    name: TopicName,
    /// The new number of partitions, including the existing ones. Partitions cannot be removed.
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..=100_000), value_name = "NUMBER")]
    partitions: u32,
    /// Only print the steps and the preflight checks, with their remedies.
    #[arg(long)]
    plan: bool,
    /// The longest time that clients pause while the command waits for all of them. After it they resume until the next
    /// attempt.
    /// It is lowered to a third of the shortest delivery timeout. By default an attempt waits for the clients
    /// for 0.6 s or twice their recent round trips, and lasts 10 s at most.
    #[arg(long, value_parser = parse_duration, value_name = "DURATION")]
    hold_limit: Option<Duration>,
    /// Add the partitions even if Java clients or plain Kafka clients use the topic. They may send or handle
    /// the messages of a key out of order.
    #[arg(long)]
    accept_unordered_clients: bool,
    /// Add partitions to a compacted topic, even though a key that changes its partition keeps its last message in the old one.
    #[arg(long)]
    accept_uncompacted_keys: bool,
    /// Add the partitions even if a group without the SDK is running. Unless its auto.offset.reset is
    /// earliest, it skips the messages that reach a new partition before it does.
    #[arg(long)]
    accept_loss: bool,
    /// Add the partitions even if a check has had no answer from the brokers within --wait.
    #[arg(long)]
    accept_unchecked: bool,
}

impl GrowArgs {
    pub(crate) async fn run(self, context: &Context) -> Result<View, CommandError> {
        if self.plan {
            return self.plan(context).await;
        }
        let run = Box::pin(self.start_or_resume(context));
        let view =
            monitor(&self.name, run, Interrupt::install()?, Expected::Migrated, context.output()).await?;
        if !matches!(view, View::Report { failure: Some(_), .. })
            && let Err(error) = standby::grow(context, &self.name).await
        {
            note(&sanitize(&format!(
                "warning: {error}; check the standby: {}",
                zmsctl!("doctor --topic {}", self.name)
            )));
        }
        Ok(view)
    }

    async fn start_or_resume(&self, context: &Context) -> Result<MigrationHandle, CommandError> {
        let migrator = migrator(context).await?;
        if self.unfinished(context).await?.is_some() {
            return Ok(migrator.resume(&self.name, SafetyOverrides::default()));
        }
        context.admin().await?.topic(&self.name).await?;
        migrator.grow(&self.name, &self.options()).await.map_err(|error| refused(&self.name, error))
    }

    /// Returns the phase of the topic's unfinished increase if it has the requested count.
    async fn unfinished(&self, context: &Context) -> Result<Option<Phase>, CommandError> {
        let record = match context.admin().await?.migration(&self.name).await {
            // The coordinator refuses these, with advice.
            Err(AdminError::Missing { .. } | AdminError::Unreadable(_)) => None,
            record => record?,
        };
        let is_requested = |growth: zms_core::migration::Growth| growth.after == self.partitions as usize;
        Ok(record.filter(|record| record.growth.is_some_and(is_requested)).map(|record| record.phase))
    }

    fn options(&self) -> GrowOptions {
        let risks = [
            self.accept_unordered_clients.then_some(Risk::UnorderedClients),
            self.accept_uncompacted_keys.then_some(Risk::UncompactedKeys),
            self.accept_loss.then_some(Risk::SkippedRecords),
            self.accept_unchecked.then_some(Risk::Unchecked),
        ];
        let options =
            GrowOptions::to(self.partitions as usize).hold_limit(self.hold_limit.unwrap_or_default());
        risks.into_iter().flatten().fold(options, GrowOptions::accept)
    }

    async fn plan(&self, context: &Context) -> Result<View, CommandError> {
        let (topic, partitions, mode) = (&self.name, self.partitions, Mode::Grow);
        let cluster = context.admin().await?.topic(topic).await?.cluster;
        let resumes = self.unfinished(context).await?;
        let preflight = match resumes {
            Some(_) => zms_sdk_operator::migration::Preflight::default(),
            None => migrator(context).await?.preflight_grow(topic, &self.options()).await?,
        };
        let checklist = Checklist::new(topic, &preflight);
        let steps = phases(&mode).iter().skip_while(|phase| resumes.as_ref().is_some_and(|it| it != *phase));
        let steps: Vec<_> = steps
            .map(|phase| {
                (phase.to_string(), describe_phase(&mode, phase, cluster.as_str(), cluster.as_str()))
            })
            .collect();

        let mut lines =
            vec![format!("{topic} on {cluster} to {}; nothing was changed", plural(partitions, "partition"))];
        lines.push("Steps:".to_owned());
        lines.extend(
            steps.iter().zip(1..).map(|((phase, what), number)| format!("  {number}. {phase:8} {what}")),
        );
        lines.push(match &resumes {
            Some(phase) => {
                format!("This increase has already started, and would be resumed in phase {phase}.")
            }
            None => checklist.clone().text_for("the increase", &[]),
        });
        lines.extend(limits(&checklist.0));
        let value = json!({
            "topic": topic.as_str(),
            "cluster": cluster.as_str(),
            "partitions": partitions,
            "canBegin": preflight.can_begin(),
            "resumes": resumes.as_ref().map(ToString::to_string),
            "steps": steps.iter().map(|(phase, what)| json!({ "phase": phase, "what": what })).collect::<Vec<_>>(),
            "checks": checklist.value(),
        });
        let reason =
            format!("{topic} cannot grow to {}; see the blocking checks", plural(partitions, "partition"));
        let failure = (!preflight.can_begin()).then_some(CommandError::Refused(reason));
        Ok(View::Report { value, text: lines.join("\n") + "\n", failure })
    }
}
