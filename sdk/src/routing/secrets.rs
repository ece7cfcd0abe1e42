//! Notices that what a cluster's properties refer to has changed, such as a password's file.

use std::{
    collections::BTreeMap,
    hash::{BuildHasher, RandomState},
    sync::{Mutex, PoisonError},
};

use zms_core::metadata::{ClusterSpec, SecretsMark, name::ClusterName};

use crate::config::secret;

/// Marks what references lead to, without keeping it.
#[derive(Debug, Default)]
pub(crate) struct Secrets {
    /// Drawn at random, so that a mark says nothing to anybody else.
    hasher: RandomState,
    /// The last mark of each cluster, while a file cannot be read: it is about to be replaced, or its client still works.
    /// Short: a number is looked up or put in.
    last: Mutex<BTreeMap<ClusterName, SecretsMark>>,
}

impl Secrets {
    /// The mark of what the references of a cluster lead to now. The environment of a process does not change, so that only
    /// files are looked at.
    pub(crate) async fn mark(&self, cluster: &ClusterSpec) -> SecretsMark {
        let references = cluster.properties.values().filter(|value| value.contains("${file:"));
        let references: Vec<String> = references.cloned().collect();
        if references.is_empty() {
            return SecretsMark::default();
        }
        let read = move || references.iter().map(|it| secret::resolve(it)).collect::<Result<Vec<_>, _>>();
        let found = tokio::task::spawn_blocking(read).await;
        let mut last = self.last.lock().unwrap_or_else(PoisonError::into_inner);
        match found {
            Ok(Ok(secrets)) => {
                let mark = SecretsMark(self.hasher.hash_one(secrets));
                if last.insert(cluster.name.clone(), mark).is_some_and(|before| before != mark) {
                    tracing::info!(cluster = %cluster.name, "credentials have changed; clients are replaced");
                }
                mark
            }
            _ => last.get(&cluster.name).copied().unwrap_or_default(),
        }
    }
}

#[cfg(test)]
mod tests {
    use zms_core::metadata::ChangeId;

    use super::*;

    #[tokio::test]
    async fn a_mark_changes_with_the_file_and_outlives_it() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let mut cluster = ClusterSpec {
            name: ClusterName::new("a").unwrap(),
            bootstrap: "h:1".to_owned(),
            kafka_id: None,
            properties: [("sasl.username".to_owned(), "svc".to_owned())].into(),
            secrets: SecretsMark::default(),
            changed: ChangeId(1),
        };
        let secrets = Secrets::default();
        assert_eq!(secrets.mark(&cluster).await, SecretsMark::default());
        let reference = format!("${{file:{}}}", file.path().display());
        cluster.properties.insert("sasl.password".to_owned(), reference);
        std::fs::write(file.path(), "old").unwrap();
        let old = secrets.mark(&cluster).await;
        assert_eq!(secrets.mark(&cluster).await, old);
        std::fs::write(file.path(), "new").unwrap();
        let new = secrets.mark(&cluster).await;
        assert!(new != old && new != SecretsMark::default());
        drop(file);
        assert_eq!(secrets.mark(&cluster).await, new);
    }
}
