//! Reports consumers that a group's assignor locks out.

use zms_core::{
    consumer::assignor::{ASSIGNOR_PROPERTY, Assignor, GroupDescription, Peer},
    zmsctl,
};
use zms_sdk_client::GroupName;
use zms_sdk_operator::admin::{GroupMeta, LiveClient};

use super::{finding::Finding, subject::Subject};

/// Compares the assignor of the live members with the entry, and with the consumers that are registered to join them.
pub(super) fn check(
    name: &GroupName,
    meta: &GroupMeta,
    group: &GroupDescription,
    registered: &[LiveClient],
) -> Option<Finding> {
    let assignor = group.live_assignor()?;
    let (subject, supported) = (Subject::new("group", &name), Assignor::parse(assignor));
    let lacks = |client| format!("its members use the assignor {assignor}, which {client} does not offer");
    let set = |value| zmsctl!("group set {} --consumer {}={}", name, ASSIGNOR_PROPERTY, value).to_string();
    let has_java = registered.iter().any(|client| kind(client) == Some(Peer::RangeOnly));
    if supported.is_none() && !registered.is_empty() {
        let restart = if has_java { ", then restart ZMS's Java consumers" } else { "" };
        return Some(
            Finding::error(subject, lacks(if has_java { "ZMS's Java client" } else { "the SDK" }))
                .means("its registered consumers cannot join")
                .action(format!("add range to the members' {ASSIGNOR_PROPERTY}{restart}")),
        );
    }
    if has_java && supported != Some(Assignor::Range) {
        return Some(
            Finding::error(subject, lacks("ZMS's Java client"))
                .means("its registered Java consumers cannot join")
                .action(format!(
                    "run `{}`, change members that set their own assignor, then restart the Java consumers",
                    set("range")
                )),
        );
    }
    let setting = meta.consumer.get(ASSIGNOR_PROPERTY)?;
    setting.split(',').all(|offered| offered.trim() != assignor).then(|| {
        Finding::warning(subject, format!("sets the assignor {setting}, but its members use {assignor}"))
            .means(format!("SDK consumers cannot join unless every member also offers {setting}"))
            .action(zmsctl!("group set {} --unset-consumer {}", name, ASSIGNOR_PROPERTY).to_string())
    })
}

fn kind(client: &LiveClient) -> Option<Peer> {
    zms_core::migration::registration::classify_consumer(
        client.data.as_ref().map_or_default(ToString::to_string).as_bytes(),
    )
}
