//! `zmsctl topic alter`.

use std::{collections::BTreeMap, sync::Arc};

use clap::{ArgGroup, Args};
use serde_json::json;
use zms_core::zmsctl;
use zms_sdk_client::TopicName;

use crate::{
    args::{parse_config, removal::LossArgs},
    context::Context,
    error::CommandError,
    ops::{
        brokers::configs,
        edits::alteration::{Alteration, Change},
        inventory::Inventory,
    },
    output::{
        print::note,
        view::{View, table},
    },
};

pub(super) const EXAMPLES: &str = "\
The brokers of every cluster validate the change before any applies it. Other settings stay as they are. The command
refuses a shorter retention or a new compaction if unhandled records would expire, and states how many.

Examples:
  zmsctl topic alter orders --config retention.ms=1d --plan
  zmsctl topic alter orders --config retention.ms=1d --unset-config segment.bytes
";

#[derive(Debug, Args)]
#[command(group(ArgGroup::new("change").required(true).multiple(true).args(["config", "unset_config"])))]
pub(crate) struct AlterArgs {
    /// The topic name.
    name: TopicName,
    /// A Kafka topic config, such as retention.ms=7d or retention.bytes=10GiB. Repeatable.
    #[arg(long, value_parser = parse_config, value_name = "NAME=VALUE")]
    config: Vec<(String, String)>,
    /// Return a config to the brokers' default. Repeatable.
    #[arg(long, value_name = "NAME")]
    unset_config: Vec<String>,
    /// Only validate and show the change.
    #[arg(long)]
    plan: bool,
    #[command(flatten)]
    loss: LossArgs,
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
        let inventory = Inventory::new(context).await?;
        let connect = async |cluster: &_| Ok(Arc::clone(&inventory.cluster(cluster).await?.brokers));
        let mut alteration = Alteration::plan(&inventory, &self.name, &settings, connect).await?;
        let failure = alteration.accept_losses(self.loss.accept_loss).err().map(CommandError::from);
        for warning in &alteration.warnings {
            note(&format!("warning: {warning}"));
        }
        if let Some(standby) = &alteration.missing_standby {
            let topic = &self.name;
            note(&format!(
                "warning: the topic does not exist on its standby; to create it there with its configs: {}",
                zmsctl!("topic set {} --standby {}", topic, standby)
            ));
        }
        if !self.plan && failure.is_none() {
            alteration.carry_out(&inventory.admin).await?;
        }
        let row = |it: &Change| json!({ "cluster": it.cluster.as_str(), "config": it.name, "from": it.from, "to": it.to });
        let rows: Vec<_> = alteration.changes().map(row).collect();
        let shown = |it: &Change| {
            let [from, to, default] =
                [&it.from, &it.to, &it.default].map(|value| Some(configs::shown(&it.name, value.as_ref()?)));
            let default = default.map_or_default(|value| format!(" ({value})"));
            let to = to.unwrap_or_else(|| format!("default{default}"));
            json!({ "cluster": it.cluster.as_str(), "config": it.name, "from": from, "to": to })
        };
        let changes =
            table(&["cluster", "config", "from", "to"], &alteration.changes().map(shown).collect::<Vec<_>>());
        let text = match (rows.is_empty(), self.plan) {
            (true, _) => format!("{} has these settings already\n", self.name),
            (false, true) => changes + "Nothing was changed.\n",
            (false, false) => changes,
        };
        Ok(View::Report {
            value: json!({ "topic": self.name.as_str(), "plan": self.plan, "changes": rows, "losses": alteration.losses }),
            text,
            failure,
        })
    }
}
