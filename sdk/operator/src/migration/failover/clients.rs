//! Reads what a topic's clients report for a failover.

use zms_core::{
    metadata::{
        name::{ClusterName, TopicName},
        path,
    },
    migration::failover::{ClientReport, StandbyAccess},
};
use zms_sdk_client::registry::port::RegistryError;

use crate::migration::{reader::Reader, shared::Shared};

/// Returns a report for each registered producer, and what they say about `standby`.
pub(super) async fn producer_reports(
    shared: &Shared,
    topic: &TopicName,
    standby: Option<&ClusterName>,
) -> Result<(Vec<ClientReport>, StandbyAccess), RegistryError> {
    let registrations =
        Reader::new(&shared.registry, &shared.groups, None).registrations(&path::topic(topic), topic).await?;
    let mut access = StandbyAccess::default();
    if let Some(standby) = standby {
        for (name, data) in &registrations {
            access.add(standby, None, name, data);
        }
    }
    Ok((registrations.values().map(|data| ClientReport::parse(data)).collect(), access))
}

/// Like [`producer_reports`], with the members' trials of the standby too.
pub(super) async fn client_reports(
    shared: &Shared,
    topic: &TopicName,
    standby: Option<&ClusterName>,
) -> Result<(Vec<ClientReport>, StandbyAccess), RegistryError> {
    let (reports, mut access) = producer_reports(shared, topic, standby).await?;
    let Some(standby) = standby else { return Ok((reports, access)) };
    for group in shared.groups_of(topic).await? {
        for (name, data) in Reader::new(&shared.registry, &shared.groups, None)
            .registrations(&path::group(&group), topic)
            .await?
        {
            access.add(standby, Some(&group), &name, &data);
        }
    }
    Ok((reports, access))
}
