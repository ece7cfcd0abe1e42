//! Finds records that reached the source after the migration's last reading of its end offsets.

use zms_core::{
    metadata::name::GroupName,
    migration::{BrokerQuery, BrokerResponse, Check, GroupKind, GroupState, PartitionEnds, Risk},
    zmsctl,
};

use super::{Migration, source_fence::is_deleted};

pub(super) const NAME: &str = "late-records";

/// Checks a fenced source too, because its fence may have been away in between.
pub(super) async fn checks(migration: &Migration<'_>) -> Vec<Check> {
    let Migration { source, record, state, .. } = *migration;
    let Some(offsets) = state.marks.content().map(|stored| &stored.value) else { return Vec::new() };
    let has_drained = |group: &&GroupName| {
        migration.group_record(group).is_some_and(|stored| {
            stored.value.kind != GroupKind::Broadcast && stored.value.state != GroupState::Skipped
        })
    };
    let groups: Vec<_> = state.groups.keys().filter(has_drained).collect();
    if offsets.id != record.id || offsets.final_to.is_empty() || groups.is_empty() {
        return Vec::new();
    }
    let BrokerResponse::Ends(ends) = migration.ask(BrokerQuery::ends(source)).await else {
        return if is_deleted(migration).await { Vec::new() } else { vec![unknown(migration)] };
    };
    let mut checks = Vec::new();
    for group in groups {
        checks.extend(check_group(migration, group, &offsets.final_to, &ends).await);
    }
    checks.dedup();
    checks
}

async fn check_group(
    migration: &Migration<'_>,
    group: &GroupName,
    drained_to: &[i64],
    ends: &[PartitionEnds],
) -> Option<Check> {
    let Migration { topic, source, .. } = *migration;
    let BrokerResponse::Committed(commits) = migration.ask(BrokerQuery::committed(source, group)).await
    else {
        return Some(unknown(migration));
    };
    for (partition, (ends, commit)) in ends.iter().zip(commits).enumerate() {
        let uncommitted = ends.unread(commit.map(|commit| commit.offset));
        let from = uncommitted.start.max(ends.unread(drained_to.get(partition).copied()).start);
        let unread = BrokerQuery::Remainder { cluster: source.clone(), partition, from, to: ends.high };
        if from < ends.high && migration.ask(unread).await != BrokerResponse::Remainder(false) {
            let detail = format!("records have reached {source} since group {group} left it");
            let remedy = format!(
                "stop their producer, then run the commands from: {}",
                zmsctl!("doctor --topic {}", topic)
            );
            return Some(Check::block(NAME, detail, remedy).unless_accepted(Risk::StrandedProducers));
        }
    }
    None
}

fn unknown(migration: &Migration<'_>) -> Check {
    let Migration { topic, source, .. } = *migration;
    Check::unread(
        NAME,
        format!("cannot check {source} for late records"),
        zmsctl!("doctor --topic {}", topic).to_string(),
    )
}
