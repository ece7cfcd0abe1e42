//! Arguments that several nouns share.

use std::collections::BTreeMap;

use clap::Args;
use zms_sdk::{
    ClusterName,
    admin::{Admin, AdminError, Format, GrayRelease, Safety},
};

use crate::output::print::note;

/// How a new node is written.
#[derive(Debug, Clone, Copy, clap::ValueEnum)]
pub(crate) enum FormatArg {
    /// For estates without Java services of ZMS.
    Json,
    /// What Java services of ZMS read too.
    Properties,
}

impl From<FormatArg> for Format {
    fn from(format: FormatArg) -> Self {
        match format {
            FormatArg::Json => Self::Json,
            FormatArg::Properties => Self::Properties,
        }
    }
}

#[derive(Debug, Args)]
pub(crate) struct NewArgs {
    /// The format of the entry. A topic or group defaults to the format of its cluster. A cluster defaults to properties
    /// if another cluster has that format, and to json otherwise.
    #[arg(long, value_enum, env = "ZMS_FORMAT")]
    format: Option<FormatArg>,
}

impl NewArgs {
    /// Returns the format for an entry on `cluster`, or for a new cluster.
    pub(crate) async fn format(
        &self,
        admin: &Admin,
        cluster: Option<&ClusterName>,
    ) -> Result<Format, AdminError> {
        match self.format {
            Some(format) => Ok(format.into()),
            None => admin.default_format(cluster).await,
        }
    }
}

#[derive(Debug, Args)]
pub(crate) struct ForceArgs {
    /// Does it although something depends on it. A running migration is respected even so.
    #[arg(long)]
    force: bool,
}

impl ForceArgs {
    pub(crate) fn safety(&self) -> Safety {
        if self.force { Safety::Forced } else { Safety::Checked }
    }
}

/// Gray release.
#[derive(Debug, Args)]
pub(crate) struct GateArgs {
    /// Addresses of the clients that use another cluster.
    #[arg(long, value_delimiter = ',', requires = "gate_cluster", value_name = "ADDRESS,…")]
    gate_addresses: Vec<String>,
    /// The cluster that those clients use.
    #[arg(long, requires = "gate_addresses", value_name = "CLUSTER")]
    gate_cluster: Option<ClusterName>,
}

impl GateArgs {
    pub(crate) fn apply(&self, gate: &mut Option<GrayRelease>) {
        if let Some(cluster) = &self.gate_cluster {
            *gate = Some(GrayRelease { addresses: self.gate_addresses.clone(), cluster: cluster.clone() });
        }
    }
}

#[derive(Debug, Args)]
pub(crate) struct GateChangeArgs {
    #[command(flatten)]
    gate: GateArgs,
    /// Ends the gray release.
    #[arg(long, conflicts_with_all = ["gate_addresses", "gate_cluster"])]
    no_gate: bool,
}

impl GateChangeArgs {
    pub(crate) fn apply(&self, gate: &mut Option<GrayRelease>) {
        if self.no_gate {
            *gate = None;
        }
        self.gate.apply(gate);
    }
}

/// Sets and removes settings.
pub(crate) fn apply(settings: &mut BTreeMap<String, String>, set: &[(String, String)], unset: &[String]) {
    for name in unset.iter().filter(|name| !settings.contains_key(*name)) {
        note(&format!("warning: {name} is not set, so there is nothing to remove"));
    }
    settings.retain(|name, _| !unset.contains(name));
    settings.extend(set.iter().cloned());
}

/// Parses `name=value`.
pub(crate) fn assignment(text: &str) -> Result<(String, String), String> {
    match text.split_once('=') {
        Some((name, value)) if !name.trim().is_empty() => Ok((name.trim().to_owned(), value.to_owned())),
        _ => Err("expected name=value".to_owned()),
    }
}

/// Parses `name=value` for a registry entry, and rewrites the value in the form that all client versions read.
pub(crate) fn setting(text: &str) -> Result<(String, String), String> {
    let (name, value) = assignment(text)?;
    let value = zms_core::metadata::input::registry_value(&name, &value);
    Ok((name, value))
}

/// A gate for programs and people.
pub(crate) fn gate_json(gate: Option<&GrayRelease>) -> serde_json::Value {
    gate.map_or(
        serde_json::Value::Null,
        |gate| serde_json::json!({ "addresses": gate.addresses, "cluster": gate.cluster.as_str() }),
    )
}
