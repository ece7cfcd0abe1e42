//! Finds unregistered groups that have members on the source and are not handed over, such as dismissed ones.

use zms_core::migration::{Check, Risk};

use super::{Migration, consumers::NAME};
use crate::migration::{
    hand_over::upkeep::FINAL_SCAN_AGE,
    text::{first_few, member_name},
};

pub(super) async fn checks(migration: &Migration<'_>, is_plain: impl Fn(&str) -> bool) -> Vec<Check> {
    let Migration { shared, topic, state, source, target, .. } = *migration;
    if migration.is_forced() {
        return Vec::new();
    }
    let scan = shared.scans.get(&shared.clusters, source, FINAL_SCAN_AGE).await;
    let unregistered = scan
        .groups
        .iter()
        .filter(|(name, _)| !is_plain(name) && state.groups.keys().all(|group| group.as_str() != *name));
    let stranded = unregistered.filter_map(|(name, group)| {
        let members = group.members_on(topic.as_str()).into_iter();
        let names = first_few(members.map(|member| member_name(&member.client_id, &member.host)));
        let detail = format!("the unregistered group {name} still has members on {source}: {names}");
        let check =
            Check::block(NAME, detail, format!("restart {names} with the bootstrap servers of {target}"));
        (!names.is_empty()).then(|| check.unless_accepted(Risk::StrandedConsumers))
    });
    stranded.chain(scan.unknown.iter().cloned()).collect()
}
