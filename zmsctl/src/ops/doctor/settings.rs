//! Reports settings that the ZMS console has erased, or could erase for good.

use zms_core::zmsctl;
use zms_sdk_operator::admin::{Admin, BackupState, Format, UnsyncedEntry};

use super::{
    finding::Finding,
    snapshot::{RegistrySnapshot, or_finding},
    subject::Subject,
};
use crate::error::CommandError;

pub(super) async fn check(admin: &Admin, snapshot: &RegistrySnapshot) -> Result<Vec<Finding>, CommandError> {
    let mut findings = Vec::new();
    let entries =
        or_finding(zms_core::metadata::path::SETTINGS, admin.unsynced_settings().await, &mut findings)?;
    let scope = &snapshot.scope;
    // Unreadable entries already have a finding.
    let is_checked = |UnsyncedEntry { kind, name, .. }: &&UnsyncedEntry| match *kind {
        "cluster" => scope.clusters.contains(name) && snapshot.cluster(name).is_some(),
        "topic" => scope.topics.contains(name) && snapshot.topic(name).is_some(),
        _ => scope.groups.contains(name) && snapshot.group(name).is_some(),
    };
    let mut clusters = snapshot.clusters.readable();
    let may_have_console = clusters.any(|(_, cluster)| cluster.format() == Format::Properties);
    findings.extend(
        entries.iter().flatten().filter(is_checked).map(|entry| finding(entry, snapshot, may_have_console)),
    );
    Ok(findings)
}

fn finding(entry: &UnsyncedEntry, snapshot: &RegistrySnapshot, may_have_console: bool) -> Finding {
    let UnsyncedEntry { kind, name, state, keys, .. } = entry;
    let protocol = snapshot.cluster(name).and_then(|cluster| cluster.properties.get("security.protocol"));
    let is_plaintext = protocol.is_some_and(|protocol| protocol.eq_ignore_ascii_case("plaintext"));
    let affects_security = !is_plaintext && keys.iter().any(|key| key == "properties.security.protocol");
    let (subject, keys) = (Subject::new(kind, &name), keys.join(", "));
    let at_risk = if may_have_console || affects_security { Finding::warning } else { Finding::note };
    let finding = match state {
        BackupState::Downgraded => {
            return Finding::error(subject, "replaces a secured cluster and has no security.protocol")
                .means("running clients keep their previous settings, and new ones refuse the cluster")
                .action(format!(
                    "set its properties again, or allow plaintext with `{}`",
                    zmsctl!("cluster set {} --property security.protocol=PLAINTEXT", name)
                ));
        }
        BackupState::Erased if affects_security => {
            Finding::error(subject, format!("the ZMS console erased {keys}")).means(
                "the cluster's security depends on the backup, from which clients now take these settings",
            )
        }
        BackupState::Erased => Finding::warning(subject, format!("the ZMS console erased {keys}"))
            .means("clients now take these settings from the backup"),
        BackupState::Orphaned => {
            Finding::warning(subject, format!("an earlier entry of this name had {keys}")).means(
                "these settings no longer apply; set them again if they should, or discard their backup",
            )
        }
        BackupState::Unreadable(reason) => Finding::warning(subject, reason)
            .means("clients would refuse the entry after a rewrite by the ZMS console"),
        BackupState::Outdated => at_risk(subject, format!("has an outdated backup of {keys}"))
            .means("a rewrite by the ZMS console would bring back the earlier values"),
        _ => at_risk(subject, format!("has no backup of {keys}"))
            .means("a rewrite by the ZMS console would erase these settings for good"),
    };
    finding.action("run `zmsctl settings sync`, which covers all entries")
}
