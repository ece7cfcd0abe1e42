//! `zmsctl topic retire`.

use clap::Args;
use serde_json::{Value, json};
use zms_sdk::{ClusterName, TopicName};

use crate::{
    args::removal::{AutoCreationArgs, Confirmation},
    context::{Context, Output},
    error::CommandError,
    ops::{
        migration::checklist::Checklist,
        removal::{
            obstacle,
            retire::{Retirement, examine, retire_all},
        },
    },
    output::{
        print::note,
        removal::{COLUMNS, Report, copy_row, retirement_row},
        view::{View, table},
    },
    text::plural,
};

pub(crate) const HELP: &str = "\
The topic must be fenced on that cluster, every group must have consumed it there, and the cluster must not be its
standby. Dead letters must have been replayed or copied. The command refuses if one of these facts cannot be read. The
retained records are deleted, and unless the migration has copied them, they exist nowhere else.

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
}

impl RetireArgs {
    pub(crate) async fn run(mut self, context: &Context) -> Result<View, CommandError> {
        self.names.sort();
        self.names.dedup();
        let (admin, cluster) = (context.admin().await?, &self.cluster);
        admin.cluster(cluster).await?;
        for topic in &self.names {
            admin.topic(topic).await?;
        }
        let found = examine(
            context,
            &context.migrator().await?,
            cluster,
            &self.names,
            self.auto_creation.accept_auto_creation,
        )
        .await?;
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
        let total = self.names.len();
        let copies = [(cluster.clone(), self.names)].into();
        let retired = retire_all(context, &copies, self.auto_creation.accept_auto_creation).await?;
        let Report { text, value, failure } = Report::of(&retired, total);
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
    let copies: Vec<_> = found.iter().filter_map(|it| it.copy.as_ref()).map(copy_row).collect();
    let deleted = if copies.is_empty() {
        String::new()
    } else {
        format!("To be deleted:\n{}", table(COLUMNS, &copies))
    };
    let value = |it: &Retirement| {
        let mut row = retirement_row(it, cluster);
        row["canRetire"] = obstacle(&it.checks).is_none().into();
        row["checks"] = Checklist(it.checks.clone()).value();
        row
    };
    (lines.join("\n") + "\n" + &deleted, found.iter().map(value).collect())
}
