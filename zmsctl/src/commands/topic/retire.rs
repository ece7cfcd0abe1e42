//! `zmsctl topic retire`.

use clap::Args;
use serde_json::{Value, json};
use zms_sdk_client::{ClusterName, TopicName};

use crate::{
    args::removal::{AutoCreationArgs, Confirmation, LossArgs},
    context::{Context, Output},
    error::CommandError,
    ops::{
        inventory::Inventory,
        migration::checklist::Checklist,
        removal::{
            obstacle,
            retire::{Examiner, Overrides, Retirement, retire_all},
        },
    },
    output::{
        print::note,
        removal::{COLUMNS, Report, retirement_row},
        view::{View, table},
    },
    text::plural,
};

pub(crate) const HELP: &str = "\
The topic must be ours and fenced on that cluster, no group may consume it there, and the cluster must not be its
standby. The command refuses if a group has unread records, if nobody has read the records, or if a fact cannot be
read. Unreplayed dead letters move to the topic's current cluster. The other records are deleted, and unless the
migration has copied them, they exist nowhere else.

Examples:
  zmsctl topic retire orders --cluster a --plan
  zmsctl topic retire orders --cluster a
  zmsctl topic retire orders payments --cluster a --yes
";

#[derive(Debug, Args)]
pub(crate) struct RetireArgs {
    /// The topic names. Nothing is deleted unless all pass their checks.
    #[arg(required = true, value_name = "NAME")]
    names: Vec<TopicName>,
    /// The cluster that the topic has left.
    #[arg(long)]
    cluster: ClusterName,
    /// Only run the checks, and show what would be deleted.
    #[arg(long)]
    plan: bool,
    #[command(flatten)]
    confirmation: Confirmation,
    #[command(flatten)]
    auto_creation: AutoCreationArgs,
    #[command(flatten)]
    loss: LossArgs,
}

impl RetireArgs {
    pub(crate) async fn run(mut self, context: &Context) -> Result<View, CommandError> {
        self.names.sort();
        self.names.dedup();
        let inventory = &Inventory::new(context).await?;
        let cluster = &self.cluster;
        inventory.admin.cluster(cluster).await?;
        for topic in &self.names {
            inventory.admin.topic(topic).await?;
        }
        let overrides =
            Overrides { auto_creation: self.auto_creation.accept_auto_creation, loss: self.loss.accept_loss };
        let found = Examiner { inventory, cluster, overrides }.former(&self.names).await?;
        let (text, value) = preview(&found, cluster);
        let refused = found.iter().filter(|it| obstacle(&it.checks).is_some()).count();
        if self.plan || refused > 0 {
            let message = format!(
                "nothing was deleted, because {refused} of {} did not pass; see the checks",
                plural(found.len() as u64, "topic")
            );
            return Ok(View::Report {
                value,
                text,
                failure: (refused > 0).then_some(CommandError::Refused(message)),
            });
        }
        note(&if context.output() == Output::Table {
            text.trim_end().to_owned()
        } else {
            json!({ "plan": value }).to_string()
        });
        if found.iter().any(|it| it.copy.is_some()) {
            self.confirmation
                .obtain(&format!("delete {} on {cluster}", plural(found.len() as u64, "topic")))
                .await?;
        }
        let retired = retire_all(context, &found, overrides).await?;
        let Report { text, value, failure } = Report::of(&retired, found.len());
        Ok(View::Report { value, text, failure })
    }
}

fn preview(found: &[Retirement], cluster: &ClusterName) -> (String, Value) {
    let mut lines = Vec::new();
    for Retirement { topic, copy, checks, .. } in found {
        let is_gone = copy.is_none() && obstacle(checks).is_none();
        lines.push(if is_gone {
            format!("{topic} does not exist on {cluster}:")
        } else {
            format!("{topic} on {cluster}:")
        });
        lines.extend(Checklist(checks.clone()).lines());
    }
    let copies: Vec<_> = found.iter().filter(|it| it.copy.is_some()).map(retirement_row).collect();
    let deleted = if copies.is_empty() {
        String::new()
    } else {
        format!("What a retirement deletes:\n{}", table(COLUMNS, &copies))
    };
    let value = |it: &Retirement| {
        let mut row = retirement_row(it);
        row["canRetire"] = obstacle(&it.checks).is_none().into();
        row["checks"] = Checklist(it.checks.clone()).value();
        row
    };
    (lines.join("\n") + "\n" + &deleted, found.iter().map(value).collect())
}
