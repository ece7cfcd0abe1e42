//! `convert` and `allow-java` for clusters, topics and groups, and the warnings that recommend them.

use std::str::FromStr;

use clap::{Args, Subcommand};
use futures_util::{StreamExt, stream};
use serde_json::{Value, json};
use zms_sdk_client::NameError;
use zms_sdk_operator::admin::{Admin, AdminError, EntryName, Format};

use crate::ops::migration::remedy;
use crate::{
    args::{ForceArgs, FormatArg},
    error::CommandError,
    ops::problem::PROBLEM,
    output::{
        print::note,
        view::{View, list},
    },
};

/// The number of entries that are checked at a time.
pub(crate) const CONCURRENCY: usize = 32;

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Rewrite entries in another format, keeping every field.
    ///
    /// An entry that is already in properties format gets the keys that ZMS writes and it lacks. That can restart its
    /// Java clients once.
    Convert {
        #[command(flatten)]
        entries: Names,
        /// The new format.
        #[arg(long, value_enum)]
        format: FormatArg,
        #[command(flatten)]
        force: ForceArgs,
    },
    /// Extend the ZooKeeper ACL of entries for ZMS's Java clients, which have no credentials.
    ///
    /// Every ZooKeeper client may then read the entry, and create and delete registrations under a topic or group.
    AllowJava {
        #[command(flatten)]
        entries: Names,
        /// Also let every ZooKeeper client rewrite the entry, as ZMS's console requires.
        #[arg(long)]
        console: bool,
    },
}

#[derive(Debug, Args)]
pub(crate) struct Names {
    /// The entries. A failure of one does not affect the others.
    #[arg(required = true, value_name = "NAME")]
    names: Vec<String>,
}

impl Command {
    pub(crate) async fn run<N: FromStr<Err = NameError>>(
        self,
        admin: &Admin,
        kind: fn(N) -> EntryName,
    ) -> Result<View, CommandError> {
        let (entries, column, outcome) = match &self {
            Self::Convert { entries, format, .. } => {
                (entries, "format", json!(Format::from(*format).to_string()))
            }
            Self::AllowJava { entries, console: false } => (entries, "allowed", json!("clients")),
            Self::AllowJava { entries, console: true } => (entries, "allowed", json!("clients, console")),
        };
        let entries: Result<Vec<_>, NameError> =
            entries.names.iter().map(|name| name.parse().map(kind)).collect();
        let entries = entries?;
        let (mut rows, mut changed, mut failure) = (Vec::new(), Vec::new(), None);
        for entry in &entries {
            match self.apply(admin, entry).await {
                Ok(()) => {
                    rows.push(json!({ "name": entry.name(), column: outcome }));
                    changed.push(entry.clone());
                }
                Err(error) if entries.len() == 1 => return Err(error.into()),
                Err(error) => {
                    rows.push(json!({ "name": entry.name(), PROBLEM: error.to_string() }));
                    failure.get_or_insert(CommandError::from(error));
                }
            }
        }
        warn(admin, changed).await;
        Ok(View::Report { text: list(&["name", column], &rows), value: Value::Array(rows), failure })
    }

    async fn apply(&self, admin: &Admin, entry: &EntryName) -> Result<(), AdminError> {
        match self {
            Self::Convert { format, force, .. } => {
                admin.convert(entry, (*format).into(), force.safety()).await
            }
            Self::AllowJava { console, .. } => {
                admin.allow_java_clients(entry).await?;
                if *console { admin.allow_console(entry).await } else { Ok(()) }
            }
        }
    }
}

/// Prints the problems that ZMS has with entries that were just written.
pub(crate) async fn warn(admin: &Admin, entries: impl IntoIterator<Item = EntryName>) {
    let check = async |entry: EntryName| match admin.check_java(&entry).await {
        Ok(checks) => {
            for check in checks {
                note(&format!("warning: {entry}: {}; fix: `{}`", check.detail, remedy::of(&check)));
            }
        }
        Err(error) => {
            note(&format!("warning: {entry} was written, but not checked for ZMS's Java clients: {error}"));
        }
    };
    stream::iter(entries).for_each_concurrent(CONCURRENCY, &check).await;
}
