//! `zmsctl topic alter`.

use std::{collections::BTreeMap, sync::Arc};

use clap::{ArgGroup, Args};
use serde_json::json;
use zms_sdk::TopicName;

use crate::{
    args::parse_key_value,
    context::Context,
    error::CommandError,
    ops::{
        alteration::{Alteration, Change},
        brokers::Brokers,
    },
    output::{
        print::note,
        view::{View, table},
    },
};

pub(super) const EXAMPLES: &str = "\
The brokers of both clusters validate the change before either applies it. Other settings stay as they are.

Examples:
  zmsctl topic alter orders --config retention.ms=86400000 --plan
  zmsctl topic alter orders --config retention.ms=86400000 --unset-config segment.bytes
";

#[derive(Debug, Args)]
#[command(group(ArgGroup::new("change").required(true).multiple(true).args(["config", "unset_config"])))]
pub(crate) struct AlterArgs {
    /// The topic name.
    name: TopicName,
    /// A Kafka topic config. Repeatable.
    #[arg(long, value_parser = parse_key_value, value_name = "NAME=VALUE")]
    config: Vec<(String, String)>,
    /// Return a config to the brokers' default. Repeatable.
    #[arg(long, value_name = "NAME")]
    unset_config: Vec<String>,
    /// Only validate and show the change.
    #[arg(long)]
    plan: bool,
}

impl AlterArgs {
    pub(crate) async fn run(self, context: &Context) -> Result<View, CommandError> {
        let set = self.config.into_iter().map(|(name, value)| (name, Some(value)));
        let mut settings = BTreeMap::new();
        for (name, value) in set.chain(self.unset_config.into_iter().map(|name| (name, None))) {
            if settings.insert(name.clone(), value).is_some() {
                return Err(CommandError::Usage(format!("{name} is given more than once")));
            }
        }
        let admin = context.admin().await?;
        let connect = async |cluster: &_| {
            Ok(Arc::new(Brokers::connect(context, &admin, cluster, context.timeout()).await?))
        };
        let alteration = Alteration::plan(&admin, &self.name, &settings, connect).await?;
        for warning in &alteration.warnings {
            note(&format!("warning: {warning}"));
        }
        if !self.plan {
            alteration.carry_out(&admin).await?;
        }
        let row = |it: &Change| json!({ "cluster": it.cluster.as_str(), "config": it.name, "from": it.from, "to": it.to });
        let rows: Vec<_> = alteration.changes().map(row).collect();
        let text = match (rows.is_empty(), self.plan) {
            (true, _) => format!("{} has these settings already\n", self.name),
            (false, true) => table(&["cluster", "config", "from", "to"], &rows) + "Nothing was changed.\n",
            (false, false) => table(&["cluster", "config", "from", "to"], &rows),
        };
        Ok(View::Report {
            value: json!({ "topic": self.name.as_str(), "plan": self.plan, "changes": rows }),
            text,
            failure: None,
        })
    }
}
