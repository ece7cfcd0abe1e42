//! `zmsctl settings`.

use clap::Subcommand;
use futures_util::{StreamExt, stream};
use serde_json::{Value, json};
use zms_sdk_operator::admin::{AdminError, BackupState};

use crate::{
    context::Context,
    error::CommandError,
    ops::problem::PROBLEM,
    output::view::{self, View},
};

/// Entries that are written concurrently.
const PIPELINED: usize = 16;

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Back up the settings of all entries, and restore those that the ZMS console has erased.
    Sync,
}

impl Command {
    pub(crate) async fn run(self, context: &Context) -> Result<View, CommandError> {
        let Self::Sync = self;
        let admin = &context.admin().await?;
        if admin.clusters().await?.is_empty() {
            return Err(CommandError::Missing(
                "the registry has no clusters; check --zk and its chroot".to_owned(),
            ));
        }
        let synced = stream::iter(admin.unsynced_settings().await?)
            .map(|entry| async move { (admin.sync_settings(&entry).await, entry) });
        let (mut rows, mut failure) = (Vec::new(), None);
        for (result, entry) in synced.buffered(PIPELINED).collect::<Vec<_>>().await {
            let action = match entry.state {
                _ if matches!(result, Err(AdminError::Moving { .. })) => "skipped",
                _ if result.is_err() => "failed",
                BackupState::Erased => "restored",
                BackupState::Orphaned => "discarded",
                _ => "saved",
            };
            let mut row =
                json!({ "kind": entry.kind, "name": entry.name, "action": action, "keys": entry.keys });
            if let Err(error) = result {
                row[PROBLEM] = error.to_string().into();
                failure.get_or_insert(match error {
                    AdminError::Invalid { .. } => CommandError::Refused(error.to_string()),
                    error => error.into(),
                });
            }
            rows.push(row);
        }
        let text = if rows.is_empty() {
            "all settings match their backups\n".to_owned()
        } else {
            view::list(&["kind", "name", "action", "keys"], &rows)
        };
        Ok(View::Report { value: Value::Array(rows), text, failure })
    }
}
