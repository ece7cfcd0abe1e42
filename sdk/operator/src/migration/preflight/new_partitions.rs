//! Finds the groups that would skip the first records of a growth's new partitions, because they can get no
//! offsets there.

use futures_util::future::join_all;
use zms_core::migration::{Check, Risk};
use zms_sdk_client::engine::inspect::BrokerGroup;

use super::{context::Context, plain_groups::unreadable_nodes};
use crate::migration::hand_over::{Inquiry, NEW_PARTITIONS};

pub(super) async fn checks(context: &Context<'_>) -> Vec<Check> {
    let scan = context.source_groups().await;
    let checks = scan.users_of(context.topic).into_iter().map(|(name, group)| check(context, name, group));
    join_all(checks.collect::<Vec<_>>()).await.into_iter().flatten().collect()
}

async fn check(context: &Context<'_>, name: &str, group: &BrokerGroup) -> Option<Check> {
    let Context { shared, topic, source, .. } = *context;
    let inquiry = Inquiry::new(shared, topic);
    match inquiry.may_skip_new_partitions(&*context.source_groups().await, name).await {
        Ok(true) => {}
        Ok(false) => return None,
        Err(error) => return Some(unreadable_nodes(topic, &error.into())),
    }
    let (cause, remedy) = if !group.members.is_empty() {
        ("is running".to_owned(), "stop it until the partitions are added".to_owned())
    } else if inquiry.is_denied(source, name).await {
        (
            format!("gets no offsets, because {source} denies this principal"),
            format!("grant Read on group {name} and topic {topic} on {source}"),
        )
    } else {
        return Some(Check::pass(
            NEW_PARTITIONS,
            format!("group {name} will get offsets on the new partitions"),
        ));
    };
    let detail = format!(
        "group {name} {cause}: unless its auto.offset.reset is earliest, it skips the records that reach a \
         new partition before it does"
    );
    Some(Check::block(NEW_PARTITIONS, detail, remedy).unless_accepted(Risk::SkippedRecords))
}
