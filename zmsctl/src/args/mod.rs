//! Arguments that several commands share.

pub(crate) mod removal;

use std::{collections::BTreeMap, time::Duration};

use clap::Args;
use zms_core::metadata::property::alias::canonical;
use zms_sdk_client::ClusterName;
use zms_sdk_operator::admin::{Admin, AdminError, Format, GrayRelease, Safety};

use crate::{ops::brokers::configs, output::print::note, time::parse_duration};

/// The format of a registry entry.
#[derive(Debug, Clone, Copy, clap::ValueEnum)]
pub(crate) enum FormatArg {
    /// For deployments without ZMS's Java clients.
    Json,
    /// Readable by ZMS's Java clients too.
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
pub(crate) struct NewEntryArgs {
    /// The format of the entry. A topic or group defaults to the format of its cluster. A cluster defaults to properties
    /// if another cluster has that format, and to json otherwise.
    #[arg(long, value_enum, env = "ZMS_FORMAT")]
    format: Option<FormatArg>,
}

impl NewEntryArgs {
    /// Returns the format that the operator has chosen, if any.
    pub(crate) fn requested(&self) -> Option<Format> {
        self.format.map(Into::into)
    }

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
    /// Proceed even if the entry is in use. Does not override a running migration.
    #[arg(long)]
    force: bool,
}

impl ForceArgs {
    pub(crate) fn safety(&self) -> Safety {
        if self.force { Safety::Forced } else { Safety::Checked }
    }
}

#[derive(Debug, Args)]
pub(crate) struct GrayReleaseArgs {
    /// Gray release: the addresses of the clients to route to --gate-cluster.
    #[arg(long, value_delimiter = ',', requires = "gate_cluster", value_name = "ADDRESS,…")]
    gate_addresses: Vec<String>,
    /// Gray release: the cluster for the clients in --gate-addresses.
    #[arg(long, requires = "gate_addresses", value_name = "CLUSTER")]
    gate_cluster: Option<ClusterName>,
}

impl GrayReleaseArgs {
    pub(crate) fn apply(&self, gate: &mut Option<GrayRelease>) {
        if let Some(cluster) = &self.gate_cluster {
            *gate = Some(GrayRelease { addresses: self.gate_addresses.clone(), cluster: cluster.clone() });
        }
    }
}

#[derive(Debug, Args)]
pub(crate) struct GrayReleaseChangeArgs {
    #[command(flatten)]
    gate: GrayReleaseArgs,
    /// End the gray release.
    #[arg(long, conflicts_with_all = ["gate_addresses", "gate_cluster"])]
    no_gate: bool,
}

impl GrayReleaseChangeArgs {
    /// Returns whether the arguments can end a gray release, which another cluster does too.
    pub(crate) fn may_end(&self) -> bool {
        self.no_gate || self.gate.gate_cluster.is_some()
    }

    pub(crate) fn apply(&self, gate: &mut Option<GrayRelease>) {
        if self.no_gate {
            *gate = None;
        }
        self.gate.apply(gate);
    }
}

/// Removes the `unset` keys from `settings`, then inserts the `set` pairs. Both apply to every name of a
/// property, because clients would use only one of its values.
pub(crate) fn update_settings(
    settings: &mut BTreeMap<String, String>,
    set: &[(String, String)],
    unset: &[String],
) {
    let remove = |settings: &mut BTreeMap<String, String>, name: &str| {
        settings.extract_if(.., |known, _| canonical(known) == canonical(name)).count()
    };
    for name in unset {
        if remove(settings, name) == 0 {
            note(&format!("warning: {name} is not set, so there is nothing to remove"));
        }
    }
    for (name, value) in set {
        remove(settings, name);
        settings.insert(name.clone(), value.clone());
    }
}

/// Parses `name=value`.
pub(crate) fn parse_key_value(text: &str) -> Result<(String, String), String> {
    match text.split_once('=') {
        Some((name, value)) if !name.trim().is_empty() => Ok((name.trim().to_owned(), value.to_owned())),
        _ => Err("expected name=value".to_owned()),
    }
}

/// Parses `name=value` for a Kafka topic, and converts a unit in the value.
pub(crate) fn parse_config(text: &str) -> Result<(String, String), String> {
    let (name, value) = parse_key_value(text)?;
    let value = configs::parse(&name, &value);
    Ok((name, value))
}

/// Parses `name=value` for a registry entry, and rewrites the value in the form that all client versions read.
pub(crate) fn parse_setting(text: &str) -> Result<(String, String), String> {
    let (name, value) = parse_key_value(text)?;
    let value = zms_core::metadata::input::registry_value(&name, &value);
    Ok((name, value))
}

#[derive(Debug, Clone, Copy, Default, Args)]
pub(crate) struct WindowArgs {
    /// The period over which rates from broker offsets are averaged. The first rate takes this long. Choose
    /// at least twice the consumers' commit interval. [default: 10s at first, growing to 1m]
    #[arg(long, value_parser = parse_duration, value_name = "DURATION")]
    pub(crate) window: Option<Duration>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_setting_is_replaced_and_removed_under_any_of_its_names() {
        let pair = |name: &str, value: &str| (name.to_owned(), value.to_owned());
        let mut settings = [pair("sasl.mechanisms", "GSSAPI"), pair("linger.ms", "5")].into();
        let set = [pair("sasl.mechanism", "PLAIN")];
        update_settings(&mut settings, &set, &["queue.buffering.max.ms".to_owned()]);
        assert_eq!(settings, BTreeMap::from(set));
    }
}
