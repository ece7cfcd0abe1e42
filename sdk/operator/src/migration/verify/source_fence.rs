//! Asks the source whether its write fence is still there. Tools such as Strimzi's operators revert it.

use zms_core::{
    migration::{BrokerQuery, BrokerResponse, Check, WriteState},
    zmsctl,
};

use super::Migration;
use crate::migration::text::unreadable;

pub(super) const NAME: &str = "write-fence";

/// Returns `None` if the migration has set no fence, or an operator has reopened the topic.
pub(super) async fn check(migration: &Migration<'_>) -> Option<Check> {
    let Migration { topic, source, record, .. } = *migration;
    if !record.closed.from || !record.has_fenced(source) {
        return None;
    }
    Some(match migration.ask(BrokerQuery::writes(source)).await {
        BrokerResponse::Writes(WriteState::Closed) => Check::pass(NAME, format!("{source} rejects writes")),
        BrokerResponse::Unreadable(_) if is_deleted(migration).await => {
            Check::pass(NAME, format!("the topic no longer exists on {source}"))
        }
        BrokerResponse::Unreadable(reason) => unreadable(NAME, "the write fence", source, &reason),
        _ => Check::block(
            NAME,
            format!(
                "the write fence on {source} is missing or incomplete, so records that no group reads can arrive"
            ),
            format!(
                "pause the tool that manages the topic and restore the fence, or give it up once no producer \
                 uses {source}: {}",
                zmsctl!("topic reopen {} --cluster {}", topic, source)
            ),
        ),
    })
}

pub(super) async fn is_deleted(migration: &Migration<'_>) -> bool {
    migration.ask(BrokerQuery::topic(migration.source)).await == BrokerResponse::Topic(None)
}
