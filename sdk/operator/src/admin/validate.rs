//! Checks that apply to more than one kind of entry.

use zms_core::metadata::{
    GrayRelease, GroupMeta,
    property::{self, Dropped},
};
use zms_sdk_client::{config::address, consumer::check_overrides_on};

use super::{
    error::AdminError,
    store::{EntryKind, Properties},
};

/// Fails with [`AdminError::InUse`] if there are any `users`, and names the first ten.
pub(super) fn ensure_unused<K: EntryKind>(
    name: &str,
    users: impl Iterator<Item = String>,
) -> Result<(), AdminError> {
    const SHOWN: usize = 10;
    let mut users: Vec<String> = users.collect();
    if users.is_empty() {
        return Ok(());
    }
    let more = users.len().saturating_sub(SHOWN);
    users.truncate(SHOWN);
    if more > 0 {
        users.push(format!("{more} more"));
    }
    Err(AdminError::InUse { what: K::LABEL, name: name.to_owned(), users })
}

/// Rejects a gray release that would not read back as written.
pub(super) fn check_gate(gate: Option<&GrayRelease>) -> Result<(), AdminError> {
    let is_address = |entry: &String| address::is_host(entry);
    let Some(gate) = gate.filter(|gate| gate.addresses.is_empty() || !gate.addresses.iter().all(is_address))
    else {
        return Ok(());
    };
    let reason =
        format!("{:?} are not addresses; expected single addresses, separated by commas", gate.addresses);
    Err(AdminError::invalid("gate", reason))
}

/// Returns the group's settings that librdkafka would refuse on a cluster with these properties.
pub(super) fn refused_settings(group: &GroupMeta, cluster: &Properties) -> Vec<Dropped> {
    property::drop_refused(&mut group.consumer.clone(), |settings| check_overrides_on(settings, cluster))
}
