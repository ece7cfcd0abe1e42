//! The check `restored-registry`: the clients that a migration may not reach after a restore.

use std::sync::Arc;

use futures_util::future::try_join_all;
use zms_core::{
    metadata::name::TopicName,
    migration::{Check, ObservedState},
};

use crate::{
    admin::{Admin, AdminError, StrayClient},
    migration::{shared::Shared, text::first_few},
};

const NAME: &str = "restored-registry";

/// A client follows a later cutover whatever it has kept. A failover, which is `forced`, therefore proceeds
/// unless it would start from a copy that the clients have left.
pub(super) async fn checks(
    shared: &Shared,
    topic: &TopicName,
    state: &ObservedState,
    is_forced: bool,
) -> Vec<Check> {
    let strays = match read(&Admin::new(Arc::clone(&shared.registry)), topic, state).await {
        Ok(strays) => strays,
        Err(error) => {
            let detail = format!("the clients' registrations cannot be read: {error}");
            return vec![Check::unread(NAME, detail, "fix the access to the registry")];
        }
    };
    if strays.is_empty() {
        return Vec::new();
    }
    let home = state.topic.as_ref().map(|entry| &entry.value.cluster);
    let is_elsewhere = strays.iter().any(|stray| Some(&stray.route.claim().cluster) != home);
    let check = if is_forced && !is_elsewhere { Check::warn } else { Check::block };
    let detail = format!(
        "the registry is older than its clients: {}",
        first_few(strays.iter().map(ToString::to_string))
    );
    vec![check(NAME, detail, "zmsctl doctor --repair")]
}

async fn read(
    admin: &Admin,
    topic: &TopicName,
    state: &ObservedState,
) -> Result<Vec<StrayClient>, AdminError> {
    let parents = [None].into_iter().chain(state.groups.keys().map(Some));
    let registered = try_join_all(parents.map(|group| admin.stray_clients(topic, group)));
    let (registered, unlisted) = tokio::try_join!(registered, admin.unlisted_clients())?;
    let unlisted = unlisted.iter().filter_map(|client| StrayClient::unlisted(client, topic));
    Ok(registered.into_iter().flat_map(|(strays, _)| strays).chain(unlisted).collect())
}
