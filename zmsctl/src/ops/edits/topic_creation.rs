//! Creates a topic on its brokers.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use zms_core::metadata::unregistered;
use zms_core::zmsctl;
use zms_sdk_client::{
    ClusterName, TopicName,
    engine::{ClusterAdmin, EngineError, NewTopic},
    producer::FailureKind,
};

use crate::{
    context::{Context, run_blocking},
    error::CommandError,
    ops::brokers::endpoint::Endpoint,
    text::plural,
};

/// Returns the new topic's replication factor, if it is known.
pub(crate) async fn create(
    context: &Context,
    topic: NewTopic,
    cluster: &ClusterName,
) -> Result<Option<i32>, CommandError> {
    let client = Endpoint::read(&context.admin().await?, cluster).await?.admin()?;
    let cluster = cluster.clone();
    let timeout = context.timeout();
    run_blocking(move || {
        create_new(&client, &topic, &cluster, timeout)?;
        Ok(replication_factor(&*client, &topic.topic, timeout).or(topic.replication))
    })
    .await
}

/// Creates a topic that must not exist yet. Blocking.
fn create_new(
    client: &Arc<dyn ClusterAdmin>,
    topic: &NewTopic,
    cluster: &ClusterName,
    timeout: Duration,
) -> Result<(), CommandError> {
    let name = &topic.topic;
    let failed = |error: EngineError| CommandError::Cluster {
        cluster: cluster.clone(),
        what: format!("topic {name} was not created{}", hint(topic, &error)),
        error,
    };
    // Only the request that creates the topic can lack a replication factor.
    let found = client.topic(name, timeout).map_err(|error| match error.kind {
        FailureKind::Unsuited => failed(EngineError { kind: FailureKind::Other, ..error }),
        _ => failed(error),
    })?;
    let exists = |details: &str| {
        if unregistered::is_cluster(cluster) {
            return CommandError::Exists(format!("topic {name} already exists{details}"));
        }
        CommandError::Exists(format!(
            "topic {name} already exists on cluster {cluster}{details}; if it is not in the registry, `{}` \
             registers it",
            zmsctl!("topic add {} --cluster {}", name, cluster)
        ))
    };
    if let Some(found) = found {
        return Err(exists(&format!(", with {}", plural(found.partitions, "partition"))));
    }
    // Another command may have created it since.
    client
        .create_topic(topic, timeout)
        .map_err(|error| if error.is_duplicate_topic() { exists("") } else { failed(error) })
}

/// Waits until the brokers report a topic that was just created. Blocking.
fn replication_factor(client: &dyn ClusterAdmin, topic: &TopicName, timeout: Duration) -> Option<i32> {
    const RETRY_BACKOFF: Duration = Duration::from_millis(50);
    let deadline = Instant::now() + timeout;
    loop {
        match client.topic(topic, timeout).ok()? {
            Some(found) if found.replication > 0 => return Some(found.replication),
            _ if Instant::now() >= deadline => return None,
            _ => std::thread::sleep(RETRY_BACKOFF),
        }
    }
}

fn hint(topic: &NewTopic, error: &EngineError) -> &'static str {
    match error.kind {
        FailureKind::Unreachable => {
            " (check that the cluster is up and its bootstrap servers are correct; a retry reports if the topic exists)"
        }
        // A failed authentication or TLS handshake explains itself.
        FailureKind::Denied if !error.reason.contains("AuthorizationFailed") => "",
        FailureKind::Denied => {
            " (the principal in the cluster's properties needs permission to create topics)"
        }
        FailureKind::Unsuited if topic.replication.is_none() => {
            " (--replication is required on this cluster)"
        }
        _ if topic.replication.is_none() && topic.settings.is_empty() => "",
        _ => " (check --config, and that --replication does not exceed the number of brokers)",
    }
}
