//! Warns about the settings of a group that ZMS's Java consumers do not follow.

use zms_sdk_client::GroupName;
use zms_sdk_operator::admin::{Admin, AdminError, Format, GroupMeta, LiveClient};

use crate::{
    ops::registry::java::{Difference, affects_group, group_settings, is_on_kafka, of_group},
    output::print::note,
};

/// Prints a warning for each difference. The command has succeeded by now, so an error is a warning too.
pub(super) async fn warn(
    admin: &Admin,
    name: &GroupName,
    group: &GroupMeta,
    members: Result<Vec<LiveClient>, AdminError>,
) {
    if !affects_group(group) {
        return;
    }
    let on_kafka = is_on_kafka(admin, &group.cluster).await;
    match members {
        Ok(clients) => {
            for Difference { found, effect, remedy } in of_group(group, on_kafka, &clients) {
                note(&format!("warning: group {name}: {found}: {effect}; {remedy}"));
            }
        }
        Err(error) => note(&format!("warning: cannot check group {name} for Java consumers: {error}")),
    }
}

/// Java consumers cannot register before their group exists, so a new group in their format gets a note
/// instead.
pub(super) async fn note_for_new_group(admin: &Admin, group: &GroupMeta) {
    if group.format() == Format::Properties {
        for Difference { found, effect, .. } in
            group_settings(group, is_on_kafka(admin, &group.cluster).await)
        {
            note(&format!("note: ZMS's Java consumers would ignore {found}: {effect}"));
        }
    }
}
