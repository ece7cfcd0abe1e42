//! Checks that a subscription's topics exist, where no operator has registered them.

use std::{
    collections::BTreeMap,
    sync::Arc,
    time::{Duration, Instant},
};

use tracing::debug;
use zms_core::{
    consumer::retry_topic,
    metadata::{ClusterSpec, name::TopicName, unregistered},
    text::escaped,
};

use crate::{
    consumer::{BindRequest, GroupBinding, SubscribeError},
    engine::{Engine, FailureKind, admin_spec::admin_spec},
};

/// How long an unreachable cluster delays the start. The subscription reports a missing topic later too.
const TIMEOUT: Duration = Duration::from_secs(3);
/// The pause before a missing topic is looked up again. Brokers learn of a new topic one after the other.
const MISSING_BACKOFF: Duration = Duration::from_millis(200);
/// Dead letters are few, and have no order that more partitions would serve.
const DEAD_LETTER_PARTITIONS: usize = 1;

/// Returns the group's retry topic unless it is known to be absent, because it may hold retries even if the
/// policy stores none. Its reader looks for it again.
///
/// # Errors
/// Fails with the commands that create the topics which the brokers report as missing.
// A shared reference would make the future not `Send`.
pub(super) async fn check(
    binding: &mut GroupBinding,
    request: &BindRequest,
) -> Result<Option<TopicName>, SubscribeError> {
    let group = &binding.group.clone();
    let consumed = std::iter::once(&*binding).chain(&binding.other_topics);
    // Each topic, with its number of partitions unless that is the service's choice.
    let mut needed: BTreeMap<_, _> = consumed.map(|part| (part.route.borrow().topic.clone(), None)).collect();
    let dead_letters =
        request.dead_letter_policy.as_ref().and_then(|it| it.dead_letter_topic_for(group).ok());
    needed.extend(dead_letters.map(|(topic, _)| (topic, Some(DEAD_LETTER_PARTITIONS))));
    let retries = retry_topic::names_for(group).ok().map(|(topic, _)| topic);
    if request.needs_retry_topic {
        needed.extend(retries.clone().map(|topic| (topic, Some(retry_topic::PARTITIONS))));
    }

    let cluster = admin_spec(&binding.route.borrow().cluster, &request.properties);
    let (bootstrap, engine) = (cluster.bootstrap.clone(), Arc::clone(&binding.engine));
    let optional = retries.clone().filter(|topic| request.can_read_retries && !needed.contains_key(topic));
    let topics: Vec<_> = needed.keys().cloned().collect();
    let exists = tokio::task::spawn_blocking(move || look_up(&*engine, &cluster, &topics, optional))
        .await
        .unwrap_or_default();

    let missing = needed.iter().filter(|(topic, _)| exists.get(*topic) == Some(&false));
    let advice: Vec<_> = missing
        .map(|(topic, partitions)| {
            let command = unregistered::creation_command(Some(&bootstrap), topic, *partitions);
            format!("topic {topic} does not exist; create it with `{command}`")
        })
        .collect();
    if !advice.is_empty() {
        return Err(SubscribeError::Option { group: group.clone(), reason: advice.join("; ") });
    }
    Ok(retries.filter(|topic| exists.get(topic) != Some(&false)))
}

/// Blocks. Leaves out the topics about which the brokers do not answer, and the `needed` ones that the service
/// may not describe.
fn look_up(
    engine: &dyn Engine,
    cluster: &ClusterSpec,
    needed: &[TopicName],
    optional: Option<TopicName>,
) -> BTreeMap<TopicName, bool> {
    let mut exists = BTreeMap::new();
    // The subscription's own client reports the same error.
    let Ok(admin) = engine.open_admin(cluster) else { return exists };
    let deadline = Instant::now() + TIMEOUT;
    let describe = |topic: &TopicName| {
        let described = admin.topic(topic, deadline.checked_duration_since(Instant::now())?);
        Some(described.inspect_err(
            |error| debug!(%topic, error = %escaped(&error), "cannot check whether the topic exists"),
        ))
    };
    loop {
        for topic in needed {
            if exists.get(topic) != Some(&true)
                && let Some(Ok(info)) = describe(topic)
            {
                exists.insert(topic.clone(), info.is_some());
            }
        }
        if exists.values().all(|exists| *exists) || Instant::now() + MISSING_BACKOFF >= deadline {
            break;
        }
        std::thread::sleep(MISSING_BACKOFF);
    }
    // After another answer, a denial concerns the topic and not the login.
    let has_logged_in = !exists.is_empty();
    if let Some(topic) = optional {
        match describe(&topic) {
            Some(Ok(info)) => _ = exists.insert(topic, info.is_some()),
            Some(Err(error)) if error.kind == FailureKind::Denied && has_logged_in => {
                exists.insert(topic, false);
            }
            Some(Err(_)) | None => {}
        }
    }
    exists
}
