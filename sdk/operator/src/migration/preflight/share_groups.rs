//! Reports the share groups that may read the topic. No migration can give them start offsets.

use zms_core::{
    migration::{Cause, Check, Risk, hand_over::ShareGroup},
    zmsctl,
};

use super::{consumers::NAME, context::Context, groups::PlannedGroup, plain_groups};
use crate::migration::{
    hand_over::{CHECK, Inquiry},
    options::PreflightScope,
    text::first_few,
};

pub(super) async fn checks(context: &Context<'_>) -> Vec<Check> {
    let Context { topic, target, .. } = *context;
    let Some(inquiry) = plain_groups::inquiry(context).await else { return Vec::new() };
    let groups = match inquiry.share_groups().await {
        Ok(groups) => groups.into_iter().map(|tracked| tracked.group),
        Err(error) => return vec![plain_groups::unreadable_nodes(topic, &error)],
    };
    let mut checks = Vec::new();
    for group in groups.filter(|group| group.is_on_home() || group.is_left_behind()) {
        checks.extend(left_behind(context, &group));
        checks.extend(group.is_on_home().then(|| on_source(context, &group)));
        context.plain_rows.lock().push(PlannedGroup {
            name: group.name,
            client: "share",
            running: None,
            unread: None,
            next: format!("may read the topic, and must then be moved to {target} by hand"),
            stands_for: None,
        });
    }
    checks
}

/// The group may be running, so it needs the same decision as a running plain group.
fn on_source(context: &Context<'_>, group: &ShareGroup) -> Check {
    let Context { topic, source, target, .. } = *context;
    let name = &group.name;
    let detail = format!(
        "the topics of share group {name} on {source} cannot be read; if it reads {topic}, it gets no new \
         records until it is moved to {target}"
    );
    let mut remedy =
        format!("move it after the migration, as `{}` will show", zmsctl!("migrate status {}", topic));
    if group.can_be_dismissed() && !group.is_left_behind() {
        let dismissal = zmsctl!("migrate dismiss {} {}", topic, name).to_string();
        remedy = format!("{remedy}, or if it does not read the topic: {dismissal}");
    }
    Check::block(NAME, detail, remedy).because(Cause::ShareGroup).unless_accepted(Risk::ConsumerRestarts)
}

fn left_behind(context: &Context<'_>, group: &ShareGroup) -> Option<Check> {
    let Context { topic, source, target, .. } = *context;
    let on = &group.found_on;
    let detail = format!("share group {} may still be on {on}, and lack the records on {source}", group.name);
    // Unlike a status, that command also finds a group that is not remembered yet.
    let remedy =
        format!("move it or dismiss it, as this shows: {}", zmsctl!("migrate wait {} --timeout 1s", topic));
    // If the topic returns to the group, the group gets new records again, and the source's copy stays
    // guarded. Only an operator may decide that it gets them before the older ones.
    let is_failback = context.options.checks == PreflightScope::SingleTopic;
    group.is_left_behind().then(|| {
        if on == target && !is_failback {
            Check::unknown(CHECK, detail, remedy)
        } else {
            Check::block(NAME, detail, remedy).unless_accepted(Risk::StrandedConsumers)
        }
    })
}

/// A share group keeps no order, but it may start a new partition at its end.
pub(super) async fn before_growth(context: &Context<'_>) -> Option<Check> {
    let Context { shared, topic, source, .. } = *context;
    let inquiry = Inquiry::new(shared, topic).searching(source, context.source_groups().await);
    let groups = match inquiry.share_groups().await {
        Ok(groups) => groups.into_iter().map(|tracked| tracked.group),
        Err(error) => return Some(plain_groups::unreadable_nodes(topic, &error)),
    };
    let names = first_few(groups.filter(ShareGroup::is_on_home).map(|group| group.name));
    let detail = format!("the topics of these share groups on {source} cannot be read: {names}");
    let remedy = "if one reads the topic, set its share.auto.offset.reset to earliest, so that it skips no record \
                  of a new partition";
    (!names.is_empty()).then(|| Check::unknown(NAME, detail, remedy))
}
