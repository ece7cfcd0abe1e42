//! `zmsctl clients`.

use clap::Args;
use serde_json::json;
use zms_sdk_client::{GroupName, TopicName};
use zms_sdk_operator::admin::Admin;

use crate::{
    error::CommandError,
    ops::registry::clients::{JAVA, OUTDATED, rows},
    output::{print::note, view::View},
    text::plural,
};

const COLUMNS: &[&str] = &["role", "of", "ip", "instance", "version", "started", "moves"];

/// Lists the clients of all topics and groups by default.
#[derive(Debug, Args)]
pub(crate) struct ClientsArgs {
    /// List the producers of this topic.
    #[arg(long)]
    topic: Vec<TopicName>,
    /// List the consumers of this group.
    #[arg(long)]
    group: Vec<GroupName>,
}

impl ClientsArgs {
    pub(crate) async fn run(mut self, admin: &Admin) -> Result<View, CommandError> {
        let all = self.topic.is_empty() && self.group.is_empty();
        if all {
            let topics = admin.topics().await?;
            let groups = admin.groups().await?;
            self.topic = topics.iter().filter_map(|entry| TopicName::new(&entry.name).ok()).collect();
            self.group = groups.iter().filter_map(|entry| GroupName::new(&entry.name).ok()).collect();
        }
        let rows = rows(admin, &self.topic, &self.group, all).await?;
        let legacy = rows.iter().filter(|row| row.moves == JAVA).count() as u64;
        if legacy > 0 {
            note(&format!(
                "{} cannot take part in migrations, which blocks ordered mode; upgrade each such client, \
                 or see --mode strict and --legacy of `zmsctl topic migrate`",
                plural(legacy, "client")
            ));
        }
        let outdated = rows.iter().filter(|row| row.moves == OUTDATED).count() as u64;
        if outdated > 0 {
            note(&format!(
                "upgrade {} to version 0.1.5 or later; until then, each topic of such a client can fail over, \
                 but neither migrate nor grow",
                plural(outdated, "client")
            ));
        }
        let strays = rows.iter().filter(|row| row.stray.is_some()).count() as u64;
        if strays > 0 {
            note(&format!(
                "{} may not follow the registry, as after a restore; see `zmsctl doctor`",
                plural(strays, "client")
            ));
        }
        Ok(View::Many { columns: COLUMNS, rows: rows.iter().map(|row| json!(row)).collect() })
    }
}
