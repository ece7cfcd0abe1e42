//! Detects changes in the secrets that a cluster's properties refer to, such as a rotated password file.

use std::{
    collections::BTreeMap,
    hash::{BuildHasher, RandomState},
};

use parking_lot::Mutex;
use zms_core::metadata::{ClusterSpec, SecretsMark, name::ClusterName};

use crate::config::{secret, secret_policy::SecretPolicy};
use crate::engine::Engines;

/// Hashes resolved secrets without retaining them.
#[derive(Debug, Default)]
pub struct Secrets {
    policy: SecretPolicy,
    /// Randomly keyed, so that a hash reveals nothing outside this process.
    hasher: RandomState,
    /// The last hash of each cluster. It is reused while a file is unreadable: the file is probably being replaced, and
    /// the existing clients still work.
    last: Mutex<BTreeMap<ClusterName, SecretsMark>>,
}

impl Secrets {
    /// Reads the secrets that the policy of `engines` allows.
    pub fn of(engines: &Engines) -> Self {
        Self::new(engines.secrets.clone())
    }

    pub(crate) fn new(policy: SecretPolicy) -> Self {
        Self { policy, ..Self::default() }
    }

    /// Returns a hash of the cluster's current secrets. Only files are read, because the process environment is fixed.
    pub async fn mark(&self, cluster: &ClusterSpec) -> SecretsMark {
        let references = cluster.properties.values().filter(|value| value.contains("${file:"));
        let references: Vec<String> = references.cloned().collect();
        if references.is_empty() {
            return SecretsMark::default();
        }
        let policy = self.policy.clone();
        let read = move || {
            let secret = |value: &String| policy.may_read(value).then(|| secret::resolve(value).ok())?;
            references.iter().map(secret).collect::<Option<Vec<_>>>()
        };
        let found = tokio::task::spawn_blocking(read).await;
        let mut last = self.last.lock();
        match found {
            Ok(Some(secrets)) => {
                let mark = SecretsMark(self.hasher.hash_one(secrets));
                if last.insert(cluster.name.clone(), mark).is_some_and(|before| before != mark) {
                    tracing::info!(cluster = %cluster.name, "credentials changed; replacing clients");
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
    async fn the_hash_follows_the_file_and_survives_its_removal() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let mut cluster = ClusterSpec {
            name: ClusterName::new("a").unwrap(),
            bootstrap: "h:1".to_owned(),
            kafka_id: None,
            properties: [("sasl.username".to_owned(), "svc".to_owned())].into(),
            secrets: SecretsMark::default(),
            changed: ChangeId(1),
        };
        let allowed = vec![file.path().display().to_string()];
        let secrets = Secrets::new(SecretPolicy { allowed, ..SecretPolicy::default() });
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
