//! Finds records that reached the source after the migration's last reading of its end offsets.

use zms_core::{
    metadata::name::GroupName,
    migration::{BrokerQuery, BrokerResponse, Check, GroupKind, GroupState, Risk},
};

use super::{Migration, source_fence::is_deleted};

const NAME: &str = "late-records";

pub(super) async fn check(migration: &Migration<'_>, group: &GroupName) -> Option<Check> {
    let Migration { topic, source, record, state, .. } = *migration;
    let offsets = &state.marks.content()?.value;
    // A fence that is in place now may have been away in between.
    if offsets.id != record.id
        || offsets.final_to.is_empty()
        || migration.group_record(group)?.value.kind == GroupKind::Broadcast
        || migration.group_record(group)?.value.state == GroupState::Skipped
    {
        return None;
    }
    let remedy = format!("zmsctl doctor --topic {topic}");
    let ends = migration.ask(BrokerQuery::ends(source)).await;
    let commits = migration.ask(BrokerQuery::committed(source, group)).await;
    let (BrokerResponse::Ends(ends), BrokerResponse::Committed(commits)) = (ends, commits) else {
        let unknown = Check::unknown(NAME, format!("cannot check {source} for late records"), remedy);
        return (!is_deleted(migration).await).then_some(unknown);
    };
    for (partition, (ends, commit)) in ends.iter().zip(commits).enumerate() {
        let consumed = commit.map(|commit| commit.offset).max(offsets.final_to.get(partition).copied());
        let from = consumed.unwrap_or(0).max(ends.start);
        let unread = BrokerQuery::Remainder { cluster: source.clone(), partition, from, to: ends.high };
        if from < ends.high && migration.ask(unread).await != BrokerResponse::Remainder(false) {
            let detail = format!("records have reached {source} since group {group} left it");
            let remedy = format!("stop their producer, then run the commands from: {remedy}");
            return Some(Check::block(NAME, detail, remedy).unless_accepted(Risk::StrandedProducers));
        }
    }
    None
}
