//! `zmsctl topic delete`.

use clap::Args;
use serde_json::{Value, json};
use zms_sdk_client::TopicName;

use crate::{
    args::removal::Confirmation,
    context::{Context, Output},
    error::CommandError,
    ops::{
        migration::checklist::Checklist,
        removal::{delete::Deletion, obstacle},
    },
    output::{
        print::note,
        removal::{COLUMNS, copy_row},
        view::{View, table},
    },
};

pub(crate) const HELP: &str = "\
The topic is deleted on its cluster, on its standby and on the clusters that it has left, and then in the registry.
Another team's topic of the same name is left alone. Stop the producers and remove the groups first. The command states
which unhandled records are lost, and refuses if one of those clusters cannot be read. After a failure, run it again.

Examples:
  zmsctl topic delete orders --plan
  zmsctl group remove billing && zmsctl topic delete orders
";

#[derive(Debug, Args)]
pub(crate) struct DeleteArgs {
    /// The topic name.
    name: TopicName,
    /// Only run the checks, and show what would be deleted.
    #[arg(long)]
    plan: bool,
    #[command(flatten)]
    confirmation: Confirmation,
}

impl DeleteArgs {
    pub(crate) async fn run(self, context: &Context) -> Result<View, CommandError> {
        let topic = &self.name;
        let shown = Deletion::examine(context, topic).await?;
        if self.plan || obstacle(&shown.checks).is_some() {
            return Ok(shown.preview(topic));
        }
        if let View::Report { text, value, .. } = shown.preview(topic) {
            note(&if context.output() == Output::Table {
                text.trim_end().to_owned()
            } else {
                json!({ "plan": value }).to_string()
            });
        }
        self.confirmation.obtain(&format!("delete topic {topic} everywhere")).await?;
        let deletion = Deletion::examine(context, topic).await?;
        if obstacle(&deletion.checks).is_some() {
            return Ok(deletion.preview(topic));
        }
        deletion.carry_out(context, &shown).await?;
        let copies = deletion.rows();
        let text = format!("Deleted {topic}, with these copies:\n{}", table(COLUMNS, &copies));
        Ok(View::Report {
            value: json!({ "deleted": topic.as_str(), "copies": copies }),
            text,
            failure: None,
        })
    }
}

impl Deletion {
    fn rows(&self) -> Vec<Value> {
        self.copies.iter().map(|(copy, losses)| copy_row(copy, losses)).collect()
    }

    fn preview(&self, topic: &TopicName) -> View {
        let (checklist, can_delete) = (Checklist(self.checks.clone()), obstacle(&self.checks).is_none());
        let text = format!(
            "Checks:\n{}\nA deletion removes the registry's nodes of {topic}, and these copies:\n{}",
            checklist.lines().join("\n"),
            table(COLUMNS, &self.rows())
        );
        let value = json!({ "topic": topic.as_str(), "canDelete": can_delete, "copies": self.rows(), "checks": checklist.value() });
        let failure =
            (!can_delete).then(|| CommandError::Refused(format!("{topic} was not deleted; see the checks")));
        View::Report { value, text, failure }
    }
}
