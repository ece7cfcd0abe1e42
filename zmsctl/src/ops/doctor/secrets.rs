//! Reports the entries that refer to local secrets, and that anyone may change.

use zms_core::metadata::path;
use zms_sdk::spi::{Registry, RegistryError, Right};

use super::{
    finding::Finding,
    snapshot::{RegistrySnapshot, Scope},
};

pub(super) async fn check(registry: &dyn Registry, snapshot: &RegistrySnapshot) -> Vec<Finding> {
    let Scope { clusters, topics, groups } = &snapshot.scope;
    let clusters = clusters
        .iter()
        .filter_map(|it| Some(("cluster", path::CLUSTERS, it, &snapshot.cluster(it)?.properties)));
    let topics =
        topics.iter().filter_map(|it| Some(("topic", path::TOPICS, it, &snapshot.topic(it)?.producer)));
    let groups =
        groups.iter().filter_map(|it| Some(("group", path::GROUPS, it, &snapshot.group(it)?.consumer)));
    let entries: Vec<_> = clusters.chain(topics).chain(groups).collect();
    let mut findings = Vec::new();
    for (kind, parent, name, properties) in entries {
        if !properties.values().any(|value| value.contains("${env:") || value.contains("${file:")) {
            continue;
        }
        let path = format!("{parent}/{name}");
        let found = match is_open(registry, parent, &path).await {
            Ok(false) => continue,
            Ok(true) => "refers to a local secret, and anyone may change its entry".to_owned(),
            Err(error) => format!("refers to a local secret, and its ACL cannot be read: {error}"),
        };
        findings.push(
            Finding::warning(format!("{kind} {name}"), found)
                .means("a changed entry can make a client without local limits send any file to any address")
                .action(format!(
                    "set ZMS_SECRETS_ALLOW and ZMS_SECRETS_HOSTS for every client, and restrict {path} and its \
                     parent with setAcl in zkCli.sh, with the value of --zk as its -server"
                )),
        );
    }
    findings
}

/// Returns whether a client without credentials may write the entry, or delete it and create another.
async fn is_open(registry: &dyn Registry, parent: &str, entry: &str) -> Result<bool, RegistryError> {
    let own = registry.anonymous_rights(entry).await?.unwrap_or_default().granted;
    let parent = registry.anonymous_rights(parent).await?.unwrap_or_default().granted;
    Ok(own.contains(&Right::Write) || (parent.contains(&Right::Create) && parent.contains(&Right::Delete)))
}
