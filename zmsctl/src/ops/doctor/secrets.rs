//! Reports ACLs that let anyone add an entry to a protected registry, or change one that refers to a secret.

use zms_core::metadata::path;
use zms_sdk_client::registry::port::{Registry, RegistryError, Right};

use super::{
    finding::Finding,
    snapshot::{RegistrySnapshot, Scope},
    subject::Subject,
};

const SECURE: &str = "`zmsctl secure --services USER:PASSWORD`, as docs/security.md describes";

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
    let mut findings = Vec::from_iter(check_directories(registry, snapshot).await);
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
            Finding::warning(Subject::new(kind, &name), found)
                .means("a changed entry can send that secret to any server that a client's lists allow")
                .action(SECURE),
        );
    }
    findings
}

/// Reports a registry that seems to be secured, because strangers cannot change its clusters.
async fn check_directories(registry: &dyn Registry, snapshot: &RegistrySnapshot) -> Option<Finding> {
    let has = async |path: &str, right| {
        let rights = registry.anonymous_rights(path).await?;
        Ok::<_, RegistryError>(rights.map(|rights| rights.granted.contains(&right)))
    };
    let find_open = async {
        let mut is_protected = false;
        for cluster in &snapshot.scope.clusters {
            is_protected |= has(&format!("{}/{cluster}", path::CLUSTERS), Right::Write).await? == Some(false);
        }
        for directory in [path::ROOT, path::CLUSTERS, path::TOPICS, path::GROUPS, path::MIGRATIONS] {
            if is_protected && has(directory, Right::Create).await? == Some(true) {
                return Ok(Some(directory));
            }
        }
        Ok::<_, RegistryError>(None)
    };
    let found = match find_open.await {
        Ok(directory) => format!("anyone may create nodes below {}", directory?),
        Err(error) => format!("its ACLs cannot be read: {error}"),
    };
    let meaning = "a stranger may be able to add entries, although the existing ones are protected";
    Some(Finding::warning(Subject::registry(), found).means(meaning).action(SECURE))
}

/// Returns whether a client without credentials may write the entry, or delete it and create another.
async fn is_open(registry: &dyn Registry, parent: &str, entry: &str) -> Result<bool, RegistryError> {
    let own = registry.anonymous_rights(entry).await?.unwrap_or_default().granted;
    let parent = registry.anonymous_rights(parent).await?.unwrap_or_default().granted;
    Ok(own.contains(&Right::Write) || (parent.contains(&Right::Create) && parent.contains(&Right::Delete)))
}
