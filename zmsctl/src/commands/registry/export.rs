//! `zmsctl export`.

use crate::{
    context::Context,
    error::CommandError,
    exit::Exit,
    ops::registry_file::export::{Exported, export},
    output::{print::note, view::View},
};

pub(crate) const HELP: &str = "\
The file has every cluster, topic and group, and the records of past migrations, in a stable order. It has no plain-text
secrets and no znode ACLs. If an entry cannot be parsed, the file lists it under `unreadable` and the exit code is 7.
An empty registry has exit code 3, so that a script keeps its last backup.

Examples:
  zmsctl export > registry.toml
  zmsctl apply registry.toml --plan     # the differences between the file and the registry
";

pub(crate) async fn run(context: &Context) -> Result<View, CommandError> {
    let Exported { text, value, warnings, unreadable } = export(context).await?;
    for warning in warnings {
        note(&format!("warning: {warning}"));
    }
    let failure = (!unreadable.is_empty()).then(|| CommandError::WithCode {
        message: format!(
            "the export is complete except for entries that cannot be parsed, which `apply` cannot restore: {}",
            unreadable.join("; ")
        ),
        code: Exit::Unreadable,
    });
    Ok(View::Report { value, text, failure })
}
